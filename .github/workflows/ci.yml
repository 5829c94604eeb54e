# Each job is one command that you can run on your own machine. See CONTRIBUTING.md.
# The compiler is pinned, because each version has new lints and messages. weekly.yml tries stable.
# To update it, also change tests/macro/ui/compiler.rs.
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
  # Together, these jobs do what .ci/run does, and run the groups that it leaves out.
  tests:
    name: ${{ matrix.command }}
    runs-on: ubuntu-latest
    timeout-minutes: 40
    strategy:
      fail-fast: false
      matrix:
        command:
          - .ci/lint
          - tests/run
          - tests/run --rest redis
          - tests/run --rest postgres
          # The jobs aren't root, so chaos may skip its partitions of packets. The summary says so.
          - tests/run --rest deep
          - tests/run --rest macro
          - tests/run --rest examples browser
          - tests/run --rest releases && tests/releases/run
    steps:
      - uses: actions/checkout@v6
        with:
          # the releases are taken from the history
          fetch-depth: 0
      - uses: dtolnay/rust-toolchain@1.100.1
        with:
          components: clippy, rustfmt
      - uses: Swatinem/rust-cache@v2
        with:
          key: ${{ matrix.command }}
      # tests/run would unpack the servers into target/, where tests/releases/run doesn't look.
      - run: sudo apt-get update && sudo apt-get install -y --no-install-recommends redis-server postgresql pgbouncer
      - run: ${{ matrix.command }}

  more:
    name: ${{ matrix.command }}
    runs-on: ubuntu-latest
    timeout-minutes: 40
    strategy:
      fail-fast: false
      matrix:
        command:
          # The runner has PostgreSQL but no Redis, so this only fails if one of its tests needs Redis.
          - cargo test
          - .ci/features
          - .ci/package --advisories
          - tests/releases/semver
          - tests/tools/other_servers/run
          - tests/redis/proxies/run
    steps:
      - uses: actions/checkout@v6
        with:
          fetch-depth: 0
      - uses: dtolnay/rust-toolchain@1.100.1
        with:
          components: clippy
      - uses: Swatinem/rust-cache@v2
        with:
          key: ${{ matrix.command }}
      - uses: mamba-org/setup-micromamba@v3
      - run: ${{ matrix.command }}

  frameworks:
    name: examples/frameworks/run
    runs-on: ubuntu-latest
    timeout-minutes: 40
    steps:
      - uses: actions/checkout@v6
      - uses: dtolnay/rust-toolchain@1.100.1
        with:
          components: clippy, rustfmt
      - uses: Swatinem/rust-cache@v2
        with:
          workspaces: examples/frameworks
      - run: sudo apt-get update && sudo apt-get install -y --no-install-recommends redis-server
      - run: examples/frameworks/run

  platforms:
    name: .ci/platforms
    runs-on: ubuntu-latest
    timeout-minutes: 40
    steps:
      - uses: actions/checkout@v6
      - uses: dtolnay/rust-toolchain@1.100.1
        with:
          components: clippy
          targets: aarch64-apple-darwin, x86_64-pc-windows-msvc
      - uses: Swatinem/rust-cache@v2
      - run: .ci/platforms

  readme:
    name: the README's commands on ${{ matrix.os }}
    runs-on: ${{ matrix.os }}
    timeout-minutes: 40
    strategy:
      fail-fast: false
      matrix:
        os: [macos-latest, windows-latest]
    steps:
      - uses: actions/checkout@v6
      - uses: dtolnay/rust-toolchain@1.100.1
      - uses: Swatinem/rust-cache@v2
      - run: cargo run -p examples --example quickstart
      # On Windows, the tests need WSL.
      - if: runner.os == 'macOS'
        run: ./tests/run
