# Shared by the scripts in this folder, which source it in the repository's root.

# The last release.
release=cfaa66f
root=$PWD
export CARGO_TARGET_DIR=${CARGO_TARGET_DIR:-$root/target}
mkdir -p "$CARGO_TARGET_DIR/releases"
CARGO_TARGET_DIR=$(cd "$CARGO_TARGET_DIR" && pwd)
folder=$CARGO_TARGET_DIR/releases

# Puts the files of a commit into $folder/COMMIT, unless they are there.
unpack() {
  [ ! -d "$folder/$1" ] || return 0
  if ! git cat-file -e "$1^{commit}" 2> /dev/null; then
    echo "tests/releases: the release $1 isn't in this checkout's history." >&2
    echo "Run \`git fetch --unshallow\` in a shallow clone, or else clone the repository with its history. In GitHub Actions, set \`fetch-depth: 0\`." >&2
    exit 1
  fi
  rm -rf "$folder/unpacking"
  mkdir "$folder/unpacking"
  git archive "$1" | tar -x -C "$folder/unpacking"
  mv "$folder/unpacking" "$folder/$1"
}

# Makes a workspace with today's packages and three more: `peer` against the given release, and the release's examples and `macro_pass`
# against today's crates. With today's packages in it, cargo selects the same features as for the tests, and builds no dependency again.
make_workspace() {
  unpack "$1"
  local old=$folder/$1 name
  workspace=$folder/workspace-$1
  rm -rf "$workspace"
  mkdir -p "$workspace/released/peer" "$workspace-crates"
  for name in lockmacro lockruntime examples tests README.md; do ln -s "$root/$name" "$workspace/$name"; done
  cp Cargo.lock "$workspace"
  sed 's|^members = \[|&"released/*", |' Cargo.toml > "$workspace/Cargo.toml"

  # One lock file can't have two local packages with the same name and version.
  cp -Rp "$old"/{lockmacro,lockruntime,README.md} "$workspace-crates"
  sed -E '/^(version|lockmacro|lockruntime) = /s/"(=?)[0-9]+\.[0-9]+\.[0-9]+"/"\10.0.0"/' "$old/Cargo.toml" > "$workspace-crates/Cargo.toml"
  local features=
  if [ -e "$old/lockruntime/src/once.rs" ]; then features='once = []'; fi
  # As an example, it is built with the features that the tests' dependencies add.
  cat > "$workspace/released/peer/Cargo.toml" << END
package = { name = "released_peer", edition = "2024" }
example = [{ name = "released_peer", path = "../../tests/releases/peer/main.rs" }]
features = { $features }
[dependencies]
$(sed -n '/^\[dependencies\]/,/^$/p' tests/releases/Cargo.toml | grep -v -e '^\[' -e '^lockruntime')
lockruntime = { path = "$workspace-crates/lockruntime", features = ["actix", "axum"] }
END

  [ "$1" = "$release" ] || return 0
  # The sources stay as they are. Only the names of packages and targets get a prefix.
  cp -Rp "$old/examples" "$workspace/released"
  sed -e 's/^name = "/&old_/' -e 's/^path = "web\/lib.rs"/name = "examples"\n&/' "$old/examples/Cargo.toml" > "$workspace/released/examples/Cargo.toml"
  mkdir "$workspace/released/tests"
  cp -Rp "$old"/tests/{macro_pass,src} "$workspace/released/tests"
  echo 'pub mod rival; pub mod stall; pub mod timing;' > "$workspace/released/tests/src/lib.rs"
  cat > "$workspace/released/tests/Cargo.toml" << END
package = { name = "old_tests", edition = "2024", autobins = false }
lib = { name = "tests" }
test = [{ name = "old_macro_pass", path = "macro_pass/main.rs" }]
[dependencies]
async-trait = "0.1"
lockruntime.workspace = true
tokio.workspace = true
tracing.workspace = true
END
}

# Runs cargo in that workspace.
in_workspace() { (cd "$workspace" && cargo "$@" --workspace --all-features); }

# Builds `peer` against the release of that workspace.
build_peer() {
  in_workspace build --example released_peer
  export LOCK_RELEASED_PEER=$CARGO_TARGET_DIR/debug/examples/released_peer
}
