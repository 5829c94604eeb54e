# What every change must pass on a forge. `basics` is what .ci/run does, and was run; the other jobs are written after their tools'
# documentation and have not run anywhere yet.
name: CI

on:
  push:
    branches: [main]
  pull_request:

env:
  CARGO_TERM_COLOR: always

permissions:
  contents: read

jobs:
  basics:
    runs-on: ubuntu-latest
    timeout-minutes: 40
    steps:
      - uses: actions/checkout@v4
        with:
          # tests/releases takes the last release from the history
          fetch-depth: 0
      - uses: dtolnay/rust-toolchain@stable
        with:
          components: clippy, rustfmt
      - run: .ci/run

  # the oldest compiler that is promised
  msrv:
    needs: basics
    runs-on: ubuntu-latest
    steps:
      - uses: actions/checkout@v4
      - id: msrv
        run: echo "version=$(sed -n 's/^rust-version = "\(.*\)"/\1/p' Cargo.toml)" >> "$GITHUB_OUTPUT"
      - uses: dtolnay/rust-toolchain@master
        with:
          toolchain: ${{ steps.msrv.outputs.version }}
      # every feature but sqlx-0_9, because sqlx needs a newer compiler
      - run: cargo check -p lockruntime --features actix,cli,dashboard,metrics,serde,testing,tracing

  features:
    needs: basics
    runs-on: ubuntu-latest
    steps:
      - uses: actions/checkout@v4
      - uses: dtolnay/rust-toolchain@stable
      - uses: taiki-e/install-action@v2
        with:
          tool: cargo-hack
      - run: cargo hack check -p lockruntime --each-feature --no-dev-deps

  # the oldest versions of dependencies that the manifests allow
  minimal-versions:
    needs: basics
    runs-on: ubuntu-latest
    steps:
      - uses: actions/checkout@v4
      - uses: dtolnay/rust-toolchain@nightly
      - uses: dtolnay/rust-toolchain@stable
      - uses: taiki-e/install-action@v2
        with:
          tool: cargo-hack,cargo-minimal-versions
      - run: cargo minimal-versions check -p lockruntime --all-features --direct

  servers:
    needs: basics
    runs-on: ubuntu-latest
    timeout-minutes: 40
    strategy:
      fail-fast: false
      matrix:
        include:
          - { name: redis, version: 6.2.19, url: "https://download.redis.io/releases/redis-6.2.19.tar.gz" }
          - { name: redis, version: 7.4.5, url: "https://download.redis.io/releases/redis-7.4.5.tar.gz" }
          - { name: redis, version: 8.2.1, url: "https://download.redis.io/releases/redis-8.2.1.tar.gz" }
          - { name: valkey, version: 8.1.3, url: "https://github.com/valkey-io/valkey/archive/refs/tags/8.1.3.tar.gz" }
    steps:
      - uses: actions/checkout@v4
      - uses: dtolnay/rust-toolchain@stable
      - name: build ${{ matrix.name }} ${{ matrix.version }}
        run: |
          mkdir -p "$RUNNER_TEMP/server/bin"
          curl -fsSL "${{ matrix.url }}" | tar xz --strip-components=1 -C "$RUNNER_TEMP/server"
          make -C "$RUNNER_TEMP/server" -j2 BUILD_TLS=yes MALLOC=libc
          for name in server cli; do ln -sf "../src/${{ matrix.name }}-$name" "$RUNNER_TEMP/server/bin/redis-$name"; done
          echo "$RUNNER_TEMP/server/bin" >> "$GITHUB_PATH"
      - run: cargo test -p tests --test conformance --test faults --test cases --test failover

  # the public interface: versions, foreign types, licences, spelling
  release:
    needs: basics
    runs-on: ubuntu-latest
    steps:
      - uses: actions/checkout@v4
      - uses: EmbarkStudios/cargo-deny-action@v2
        with:
          arguments: --config .deny.toml
      - uses: crate-ci/typos@v1
      - uses: dtolnay/rust-toolchain@stable
      - uses: dtolnay/rust-toolchain@nightly
      - uses: taiki-e/install-action@v2
        with:
          tool: cargo-check-external-types,cargo-semver-checks
      - run: cargo +nightly check-external-types --all-features --manifest-path lockruntime/Cargo.toml
      # needs a release to compare with
      - run: cargo +stable semver-checks -p lockruntime -p lockmacro
        continue-on-error: true
      - run: cargo +stable publish --workspace --dry-run
