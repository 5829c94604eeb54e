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
    runs-on: ubuntu-latest
    timeout-minutes: 90
    steps:
      - uses: actions/checkout@v6
      - run: sudo apt-get update && sudo apt-get install -y --no-install-recommends redis-server postgresql valgrind
      # the benchmarks start servers of their own
      - run: sudo systemctl stop redis-server postgresql || true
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
