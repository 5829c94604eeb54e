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
          summary: A lock on {{ $labels.template }} was lost
          description: "The reason is {{ $labels.reason }}. lease_over: the backend was unreachable or the process was paused. taken: the lock was deleted, evicted or released by an operator, or the backend lost its data. shut_down: a shutdown ran out of time. Check what the function had already done."
      - alert: LockStorageDown
        expr: min by (address) (lockruntime_backend_up) < 1
        for: 1m
        labels:
          severity: critical
        annotations:
          summary: The lock backend at {{ $labels.address }} is unreachable or refuses writes
          description: "Locks that need this server can't be acquired or renewed. On a quorum, locks still work while a majority of the masters is up. Run lockctl doctor."
      - alert: LockRenewalsFail
        expr: sum by (template) (rate(lockruntime_renewals_total{result="failed"}[5m])) > 0
        for: 5m
        labels:
          severity: warning
        annotations:
          summary: Lease renewals for {{ $labels.template }} are failing
          description: "Renewals are failing or timing out. A lock is lost if none succeeds before its lease expires. Run lockctl doctor."
      - alert: LockStuck
        expr: sum by (template, what) ((lockruntime_stuck_total unless lockruntime_stuck_total offset 10m) or increase(lockruntime_stuck_total[10m])) > 0
        labels:
          severity: warning
        annotations:
          summary: A lock on {{ $labels.template }} may be stuck ({{ $labels.what }})
          description: "A call has held or waited for the lock for longer than warn_after, or the queue is longer than warn_queue. Run lockctl ls to find the holder, and lockctl show KEY to see why calls are waiting."
      - alert: LockWaitsTimeOut
        expr: sum by (template) (rate(lockruntime_refused_total{reason="wait_timed_out"}[5m])) > 0.1
        for: 10m
        labels:
          severity: warning
        annotations:
          summary: Calls are timing out waiting for {{ $labels.template }}
          description: "The lock may be held for too long, or its key may be too coarse. Run lockctl show KEY."
      - alert: LockHoldsReachTheirCap
        expr: sum by (template) ((lockruntime_cap_reached_total unless lockruntime_cap_reached_total offset 30m) or increase(lockruntime_cap_reached_total[30m])) > 0
        labels:
          severity: warning
        annotations:
          summary: A function holding {{ $labels.template }} reached its maximum hold time
          description: "It exceeded max_hold, or its lease with watchdog = false. Check what it had already done."
      # The gauge is missing after a restart until a period finishes, so the rule looks back a day, and takes 0 for a job without any.
      # The extra two minutes cover the scrape interval.
      - alert: JobMissedAPeriod
        expr: time() - (max by (template) (max_over_time(lockruntime_job_finished_timestamp_seconds[1d])) or 0 * max by (template) (lockruntime_job_period_seconds)) > 2 * max by (template) (lockruntime_job_period_seconds) + 120
        for: 5m
        labels:
          severity: warning
        annotations:
          summary: The job {{ $labels.template }} has missed a period
          description: "No instance has finished a run in the last whole period, or a new job hasn't finished its first run yet. Search the logs for the job's key."
