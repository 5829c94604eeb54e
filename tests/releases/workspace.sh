# Shared by the scripts in this folder, which source it in the repository's root.

# The last release.
release=e1d1099c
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

# Makes a workspace with today's packages and six more: `peer` and the sweep against the given release, and the release's examples,
# `macro_pass`, driver for diesel-async and tests of `transaction` and `within` against today's crates. With today's packages in it, cargo
# selects the same features as for the tests, and builds no dependency again.
make_workspace() {
  unpack "$1"
  local old=$folder/$1 name more=
  workspace=$folder/workspace-$1
  # Cargo can't tell the packages of two releases apart. It only builds them again if the files that it read last are gone.
  rm -rf "$workspace" "$folder"/workspace-*/released
  mkdir -p "$workspace/released/peer" "$workspace-crates"
  for name in lockmacro lockruntime examples tests README.md; do ln -s "$root/$name" "$workspace/$name"; done
  cp Cargo.lock "$workspace"
  if [ "$1" = "$release" ]; then more='"released/driver", "released/examples", "released/sweep", "released/tests", "released/tests/postgres", '; fi
  sed 's|^members = \[|&"released/peer", '"$more"'|' Cargo.toml > "$workspace/Cargo.toml"

  # One lock file can't have two local packages with the same name and version.
  cp -Rp "$old"/{lockmacro,lockruntime,README.md} "$workspace-crates"
  sed -E '/^(version|lockmacro|lockruntime) = /s/"(=?)[0-9]+\.[0-9]+\.[0-9]+"/"\10.0.0"/' "$old/Cargo.toml" > "$workspace-crates/Cargo.toml"
  local features=
  case $1 in
    50c7129) ;;
    cfaa66f) features='once = []' ;;
    5d0f2e8 | e00d9c2) features="once = [], $(grep '^postgres = ' tests/releases/Cargo.toml)" ;;
    *) features="once = [], within = [], $(grep '^postgres = ' tests/releases/Cargo.toml)" ;;
  esac
  # As an example, it is built with the features that the tests' dependencies add.
  cat > "$workspace/released/peer/Cargo.toml" << END
package = { name = "released_peer", edition = "2024" }
example = [{ name = "released_peer", path = "../../tests/releases/peer/main.rs" }]
features = { $features }
$(dependencies tests/releases | grep -v '^lockruntime')
lockruntime = { path = "$workspace-crates/lockruntime", features = ["actix", "axum"] }
END

  [ "$1" = "$release" ] || return 0
  # The sweep measures the release's library, and takes its servers and links from today's kit.
  mkdir "$workspace/released/sweep"
  cat > "$workspace/released/sweep/Cargo.toml" << END
package = { name = "released_sweep", edition = "2024" }
example = [{ name = "released_sweep", path = "../../lockruntime/benches/sweep/main.rs" }]
[dependencies]
futures-util.workspace = true
lockruntime = { path = "$workspace-crates/lockruntime", features = ["postgres"] }
redis.workspace = true
tests.path = "../../tests"
tokio.workspace = true
tokio-postgres.workspace = true
END

  # The sources stay as they are. Only the names of packages and targets get a prefix.
  cp -Rp "$old/examples" "$workspace/released"
  sed -e 's/^name = "/&old_/' -e 's/^path = "web\/lib.rs"/name = "examples"\n&/' "$old/examples/Cargo.toml" > "$workspace/released/examples/Cargo.toml"
  mkdir -p "$workspace"/released/{tests,lockruntime/src}
  # the release's tests include code from its pages
  ln -s "$old/lockruntime/src/docs" "$workspace/released/lockruntime/src"
  ln -s "$old/README.md" "$workspace/released"
  # This driver is a crate of its own, so it uses `Driver`, `Connection` and `TransactionClient` as anybody's driver does.
  cp -Rp "$old/lockruntime/diesel-async" "$workspace/released/driver"
  sed -e 's/^name = "/&old_/' -e 's|path = "\.\."|path = "../../lockruntime"|' "$old/lockruntime/diesel-async/Cargo.toml" > "$workspace/released/driver/Cargo.toml"
  # Releases up to ea02b87 have these two folders under other names.
  local kit=kit forms=macro/pass
  [ -d "$old/tests/kit" ] || kit=src forms=macro_pass
  cp -Rp "$old/tests/$kit" "$workspace/released/tests/src"
  cp -Rp "$old/tests/$forms" "$workspace/released/tests/macro_pass"
  cp -Rp "$old/tests/postgres" "$workspace/released/tests"
  # The tests of the drivers include blocks of the guide, which releases up to 433f4e38 keep in tests/postgres.
  if [ -d "$old/tests/pages/guide" ]; then
    mkdir "$workspace/released/tests/pages"
    cp -Rp "$old/tests/pages/guide" "$workspace/released/tests/pages"
  fi
  cat > "$workspace/released/tests/Cargo.toml" << END
package = { name = "old_tests", edition = "2024", autobins = false }
lib = { name = "tests" }
test = [{ name = "old_macro_pass", path = "macro_pass/main.rs" }]
$(dependencies "$old/tests")
async-trait = "0.1"
END
  # A module's `path` goes with it, or it would apply to the next module.
  sed -E -e '/^mod (backend|chaos|current_schema|guide|lockctl|pages|service);/d' -e '/^#\[path = "\.\.\/pages\//d' \
    "$old/tests/postgres/main.rs" > "$workspace/released/tests/postgres/main.rs"
  local own_client=
  [ ! -f "$old/tests/postgres/own_client.rs" ] || own_client=', { name = "old_own_client", path = "own_client.rs" }'
  cat > "$workspace/released/tests/postgres/Cargo.toml" << END
package = { name = "old_tests_postgres", edition = "2024" }
lib = { name = "tests_postgres", path = "kit/lib.rs" }
test = [{ name = "old_postgres", path = "main.rs" }$own_client]
lints.rust.dead_code = "allow"
$(dependencies "$old/tests/postgres" | sed -e 's/^examples = { /&package = "old_examples", /' -e '/^tests\./d' -e '/^lockruntime-diesel-async /d')
async-trait = "0.1"
lockruntime-diesel-async = { package = "old_lockruntime-diesel-async", path = "../../driver", features = ["bb8", "deadpool"] }
tests = { package = "old_tests", path = ".." }
tower-service = "0.3.3"
END
}

# Runs cargo in that workspace.
in_workspace() { (cd "$workspace" && cargo "$@" --workspace --all-features); }

# Builds `peer` against the release of that workspace.
build_peer() {
  in_workspace build --example released_peer
  export LOCK_RELEASE=$release LOCK_RELEASED_PEER=$CARGO_TARGET_DIR/debug/examples/released_peer
}
