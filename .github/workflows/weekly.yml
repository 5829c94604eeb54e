# The checks that take too long for a pull request. Each job is one command that you can run on your own machine.
name: weekly

on:
  schedule:
    - cron: "17 3 * * 0"
  workflow_dispatch:

env:
  CARGO_TERM_COLOR: always

permissions:
  contents: read

jobs:
  check:
    name: ${{ matrix.command }}
    runs-on: ubuntu-latest
    timeout-minutes: 300
    strategy:
      fail-fast: false
      matrix:
        command:
          # on the newest stable compiler, while ci.yml pins its own
          - .ci/run
          - tests/run --long
          - tests/deep/mutants/run
    steps:
      - uses: actions/checkout@v6
        with:
          # the releases are taken from the history
          fetch-depth: 0
      - uses: dtolnay/rust-toolchain@stable
        with:
          components: clippy, llvm-tools, rustfmt
      - uses: mamba-org/setup-micromamba@v3
      # The jobs aren't root, so ./tests/run installs nothing, and the mutants need the servers too.
      - run: sudo apt-get update && sudo apt-get install -y --no-install-recommends redis-server postgresql pgbouncer
      - if: matrix.command == 'tests/run --long'
        run: |
          sudo apt-get install -y --no-install-recommends lua-check prometheus nutcracker haproxy libpq-dev
          command -v chromium || sudo apt-get install -y --no-install-recommends chromium
      # the tests start servers of their own
      - run: sudo systemctl stop redis-server postgresql pgbouncer || true
      - run: ${{ matrix.command }}
      - uses: actions/upload-artifact@v7
        if: failure() && matrix.command == 'tests/deep/mutants/run'
        with:
          name: mutants
          path: target/mutants/logs
