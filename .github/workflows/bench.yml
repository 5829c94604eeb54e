# The gates of the benchmarks: see lockruntime/benches/README.md. No pull request waits for this job.
name: bench

on:
  schedule:
    - cron: "17 3 * * 1"
  workflow_dispatch:

permissions:
  contents: read

jobs:
  lock:
    runs-on: ubuntu-24.04
    # Instruction counts change with the compiler, the C library and the servers. The gates are for
    # this compiler and Debian 12, which has Redis 7.0 and PostgreSQL 15, so update them together.
    container: rust:1.100.1-bookworm
    timeout-minutes: 90
    steps:
      - uses: actions/checkout@v6
      - run: apt-get update && DEBIAN_FRONTEND=noninteractive apt-get install -y --no-install-recommends redis-server postgresql valgrind
      - run: cargo bench -p lockruntime --features quorum --bench lock -- --gate --short
      - run: cargo run --release -p tests_postgres --bin payment_cost -- --gate --short
        if: ${{ !cancelled() }}
      - run: cargo fetch && tests/tools/compile_cost/run --gate 100
        if: ${{ !cancelled() }}
      - uses: actions/upload-artifact@v7
        if: always()
        with:
          name: bench
          path: target/bench/lock.json
