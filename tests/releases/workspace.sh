# Shared by the scripts in this folder, which source it in the repository's root.

# The last release.
release=d64af35c
root=$PWD
export CARGO_TARGET_DIR=${CARGO_TARGET_DIR:-$root/target}
mkdir -p "$CARGO_TARGET_DIR/releases"
CARGO_TARGET_DIR=$(cd "$CARGO_TARGET_DIR" && pwd)
folder=$CARGO_TARGET_DIR/releases

# Puts the files of a commit into $folder/COMMIT, unless they are there.
unpack() {
  # A CI cache can restore the folders without their files.
  [ ! -f "$folder/$1/Cargo.toml" ] || return 0
  if ! git cat-file -e "$1^{commit}" 2> /dev/null; then
    echo "tests/releases: the release $1 isn't in this checkout's history." >&2
    echo "Run \`git fetch --unshallow\` in a shallow clone, or else clone the repository with its history. In GitHub Actions, set \`fetch-depth: 0\`." >&2
    exit 1
  fi
  rm -rf "$folder/unpacking" "${folder:?}/$1"
  mkdir "$folder/unpacking"
  git archive "$1" | tar -x -C "$folder/unpacking"
  mv "$folder/unpacking" "$folder/$1"
}

# Prints the section [dependencies] of the package in a folder.
dependencies() { sed -n '/^\[dependencies\]/,/^$/p' "$1/Cargo.toml"; }

# Whether today's version may break the programs of the last release, by Cargo's rule.
is_breaking() {
  local series='s/^version = "(0\.[0-9]+|[0-9]+)\..*/\1/p'
  [ "$(sed -En "$series" Cargo.toml)" != "$(sed -En "$series" "$folder/$release/Cargo.toml")" ]
}

# Makes a workspace with today's packages, and with `peer` and the sweep against the last release. Unless today's version is breaking, it
# also has the release's examples against today's crates. With today's packages in it, cargo selects the same features as for the tests,
# and builds no dependency again.
make_workspace() {
  unpack "$release"
  local old=$folder/$release name members='"released/peer", "released/sweep", '
  workspace=$folder/workspace-$release
  # Cargo can't tell the packages of two releases apart. It only builds them again if the files that it read last are gone.
  rm -rf "$workspace" "$folder"/workspace-*/released
  mkdir -p "$workspace"/released/{peer,sweep} "$workspace-crates"
  for name in lockmacro lockruntime examples tests README.md; do ln -s "$root/$name" "$workspace/$name"; done
  cp Cargo.lock "$workspace"

  # One lock file can't have two local packages with the same name and version.
  cp -Rp "$old"/{lockmacro,lockruntime,README.md} "$workspace-crates"
  sed -E '/^(version|lockmacro|lockruntime) = /s/"(=?)[0-9]+\.[0-9]+\.[0-9]+"/"\10.0.0"/' "$old/Cargo.toml" > "$workspace-crates/Cargo.toml"
  # As an example, it is built with the features that the tests' dependencies add.
  cat > "$workspace/released/peer/Cargo.toml" << END
package = { name = "released_peer", edition = "2024" }
example = [{ name = "released_peer", path = "../../tests/releases/peer/main.rs" }]
features = { $(grep '^postgres = ' tests/releases/Cargo.toml)${unreleased:+, $(grep '^unreleased = ' tests/releases/Cargo.toml)} }
lints.rust.unexpected_cfgs = "allow"
$(dependencies tests/releases | grep -v '^lockruntime')
lockruntime = { path = "$workspace-crates/lockruntime", features = ["actix", "axum", "cli"] }
END

  # The sweep measures the release's library, and takes its servers and links from today's kit.
  cat > "$workspace/released/sweep/Cargo.toml" << END
package = { name = "released_sweep", edition = "2024" }
example = [{ name = "released_sweep", path = "../../lockruntime/benches/sweep/main.rs" }]
lints = {}
[dependencies]
futures-util.workspace = true
lockruntime = { path = "$workspace-crates/lockruntime", features = ["postgres"] }
redis.workspace = true
tests.path = "../../tests"
tokio.workspace = true
tokio-postgres.workspace = true
END

  if ! is_breaking; then
    members+='"released/examples", '
    # The sources stay as they are. Only the names of the package and its targets get a prefix.
    cp -Rp "$old/examples" "$workspace/released"
    # A workspace can only link one SQLite, so they get today's rusqlite.
    sed -e 's/^name = "/&old_/' -e 's/^path = "web\/lib.rs"/name = "examples"\n&/' \
      -e "s/^rusqlite = .*/$(grep '^rusqlite = ' examples/Cargo.toml)/" "$old/examples/Cargo.toml" > "$workspace/released/examples/Cargo.toml"
  fi
  sed "s|^members = \[|&$members|" Cargo.toml > "$workspace/Cargo.toml"
}

# Runs cargo in that workspace.
in_workspace() { (cd "$workspace" && cargo "$@" --workspace --all-features); }

# Builds `peer` against the release of that workspace.
build_peer() {
  in_workspace build --example released_peer
  export LOCK_RELEASED_PEER=$CARGO_TARGET_DIR/debug/examples/released_peer
}
