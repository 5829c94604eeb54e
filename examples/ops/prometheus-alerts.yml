# Alert rules for the metrics of lockruntime (feature `metrics-0_25`). For Prometheus: rule_files: [prometheus-alerts.yml]
# A counter only exists after its first event, and `increase` ignores that event. So the rules also count new counters.
# Test: promtool test rules prometheus-alerts.test.yml
groups:
  - name: locks
    rules:
      - alert: LockLost
        expr: sum by (template, reason) ((lockruntime_lost_total unless lockruntime_lost_total offset 10m) or increase(lockruntime_lost_total[10m])) > 0
        labels:
          severity: critical
        annotations:
          summary: A lock of {{ $labels.template }} was lost
          description: "The reason is {{ $labels.reason }}. lease_over: the storage was out of reach or the process stood still. taken: the lock was deleted, evicted, or released by an operator. Check what the stopped function had already done."
      - alert: LockStorageDown
        expr: min by (address) (lockruntime_backend_up) < 1
        for: 1m
        labels:
          severity: critical
        annotations:
          summary: The lock storage at {{ $labels.address }} can't be reached
          description: "Locks that need this server can't be acquired or renewed. On a quorum, locks still work while a majority of the masters is up. Run lockctl doctor."
      - alert: LockRenewalsFail
        expr: sum by (template) (rate(lockruntime_renewals_total{result="failed"}[5m])) > 0
        for: 5m
        labels:
          severity: warning
        annotations:
          summary: Leases of {{ $labels.template }} are renewed late
          description: "Renewals fail or get no reply. If this lasts for a whole lease, the lock is lost."
      - alert: LockStuck
        expr: sum by (template, what) ((lockruntime_stuck_total unless lockruntime_stuck_total offset 10m) or increase(lockruntime_stuck_total[10m])) > 0
        labels:
          severity: warning
        annotations:
          summary: A {{ $labels.what }} of {{ $labels.template }} takes too long
          description: "Longer than warn_after, or a queue longer than warn_queue. lockctl ls shows who holds the lock, lockctl show why others wait."
      - alert: LockWaitsTimeOut
        expr: sum by (template) (rate(lockruntime_refused_total{reason="wait_timed_out"}[5m])) > 0.1
        for: 10m
        labels:
          severity: warning
        annotations:
          summary: Callers of {{ $labels.template }} stop waiting
          description: "They don't get the lock within their wait. The lock may be held for too long, or its key may be too coarse."
      - alert: LockHoldsReachTheirCap
        expr: sum by (template) ((lockruntime_cap_reached_total unless lockruntime_cap_reached_total offset 30m) or increase(lockruntime_cap_reached_total[30m])) > 0
        labels:
          severity: warning
        annotations:
          summary: A function with {{ $labels.template }} was stopped by max_hold
          description: "It took longer than max_hold allows. Check what it had already done."
