# The benchmarks, apart from the tests: a machine that others share flaps, so nothing waits for this job.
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
      - uses: actions/checkout@v4
      - run: sudo apt-get update && sudo apt-get install -y --no-install-recommends redis-server valgrind
      # the benchmarks start servers of their own
      - run: sudo systemctl stop redis-server || true
      - run: cargo bench -p lockruntime --features quorum --bench lock -- --gate
      - run: cargo run --release -p tests_postgres --bin payment_cost -- --gate
      - run: cargo fetch && tests/compile_cost/run --gate
        if: ${{ !cancelled() }}
      - uses: actions/upload-artifact@v4
        if: always()
        with:
          name: bench
          path: |
            target/bench/lock.json
            target/bench/lock-light.svg
            target/bench/lock-dark.svg
