# Alert rules for the metrics of lockruntime (feature `metrics`). For Prometheus: rule_files: [prometheus-alerts.yml]
# A counter only exists after its first event, and `increase` ignores that event. So a rule for single events has three lines:
#   1. The counter is new, or has changed. This looks back an hour further, because a failed scrape also makes a counter vanish.
#   2. A successful scrape didn't have the counter, so a restarted process has counted to the same value again.
#   3. The counter has increased.
# A rule's window counts towards its `for`, so a cause can be shorter than that. The comments say how long it must last.
# Each rule keeps namespace and job, so that staging can't hide production, and its annotation `runbook` names its steps.
# Test: promtool test rules prometheus-alerts.test.yml
# If other labels tell your services or environments apart, add those to each `by` and to each `on` that names the namespace. The Helm
# chart's job kubernetes-pods needs that, for example with app_kubernetes_io_name: otherwise any other pod of the namespace hides that all
# your workers are down.
groups:
  - name: locks
    rules:
      - alert: LockLost
        expr: |
          sum by (namespace, job, template, reason) (
            (lockruntime_lost_total unless lockruntime_lost_total == last_over_time(lockruntime_lost_total[1h] offset 10m))
            or (lockruntime_lost_total unless lockruntime_lost_total offset 10m) and on (namespace, job, instance) up offset 10m == 1
            or increase(lockruntime_lost_total[10m])
          ) > 0
        labels:
          severity: critical
        annotations:
          summary: A lock on {{ $labels.template }} was lost
          description: "The reason is {{ $labels.reason }}. lease_over: the backend was unreachable or the process was paused. taken: the lock was deleted, evicted or released by an operator, or the backend lost its data. shut_down: a shutdown ran out of time. Check what the function had already done."
          runbook: lockruntime/src/docs/operating.md#locklost
      # It fires after one minute, unless the server is in a quorum that still has a majority. The second half keeps it
      # firing for 4 minutes after the outage, so that it survives a restart of your instances, and still inhibits
      # LockCallsFail until that has resolved.
      # Leave gauges out of your exporter's idle_timeout, or this alert resolves during the outage.
      - alert: LockStorageDown
        expr: |
          min by (namespace, job, address) (
            lockruntime_backend_up < 1 unless min without (backend) (lockruntime_backend_available) == 1
          )
          or min by (namespace, job, address) (
            min_over_time(lockruntime_backend_up[4m]) < 1
            unless min without (backend) (min_over_time(lockruntime_backend_available[4m])) == 1
          ) and on (namespace, job, address) ALERTS{alertname="LockStorageDown", alertstate="firing"}
        for: 1m
        labels:
          severity: critical
        annotations:
          summary: The lock backend at {{ $labels.address }} is unreachable or refuses writes
          description: "Locks that need this server can't be acquired or renewed. If it is in a quorum, that has lost its majority. Run lockctl doctor. This alert ends 4 minutes after the outage."
          runbook: lockruntime/src/docs/operating.md#lockstoragedown
      # It fires after 5 minutes, so that you can restart a master.
      - alert: LockServerDown
        expr: |
          min by (namespace, job, address) (
            lockruntime_backend_up < 1 and min without (backend) (lockruntime_backend_available) == 1
          )
        for: 5m
        labels:
          severity: warning
        annotations:
          summary: The quorum master at {{ $labels.address }} is unreachable or refuses writes
          description: "Locks still work, because a majority of the masters is up. Run lockctl doctor, and restore this master before another fails."
          runbook: lockruntime/src/docs/operating.md#lockserverdown
      # It fires 6 minutes after the first failure, if failures have gone on for over 3 minutes, at most 3 minutes apart.
      # So one call a minute is enough, and one short failover isn't. An outage of 4 minutes fires it after its end.
      # The first line also remembers the failures of a process that has just ended.
      - alert: LockCallsFail
        expr: |
          sum by (namespace, job) (
            (last_over_time(lockruntime_backend_failures_total[3m]) unless last_over_time(lockruntime_backend_failures_total[3m]) == last_over_time(lockruntime_backend_failures_total[1h] offset 3m))
            or (lockruntime_backend_failures_total unless lockruntime_backend_failures_total offset 3m) and on (namespace, job, instance) up offset 3m == 1
            or increase(lockruntime_backend_failures_total[3m])
          ) > 0
        for: 6m
        labels:
          severity: critical
        annotations:
          summary: Locked calls of {{ $labels.job }} keep failing because of their backend
          description: "The service's warnings and errors name the cause. Run lockctl doctor. If Redis isn't declared, it may have lost its data, so follow the runbook before you run lockctl init. If payments are paused, they wait for a standby."
          runbook: lockruntime/src/docs/operating.md#lockcallsfail
      # It fires 5 minutes after the first failures, even if they have only gone on for a few scrapes.
      - alert: LockRenewalsFail
        expr: sum by (namespace, job, template) (rate(lockruntime_renewals_total{result="failed"}[5m])) > 0
        for: 5m
        labels:
          severity: warning
        annotations:
          summary: Lease renewals for {{ $labels.template }} are failing
          description: "Renewals are failing or timing out. A lock is lost if none succeeds before its lease expires. Run lockctl doctor."
          runbook: lockruntime/src/docs/operating.md#lockrenewalsfail
      # It fires while the gauge counts a stuck hold or wait, and 2 minutes longer, in case a scrape fails. A long queue
      # has no gauge, so its events fire it for 10 minutes.
      - alert: LockStuck
        expr: |
          sum by (namespace, job, template, what) (
            max_over_time(lockruntime_stuck_calls[2m])
            or (
              (lockruntime_stuck_total unless lockruntime_stuck_total == last_over_time(lockruntime_stuck_total[1h] offset 10m))
              or (lockruntime_stuck_total unless lockruntime_stuck_total offset 10m) and on (namespace, job, instance) up offset 10m == 1
              or increase(lockruntime_stuck_total[10m])
            ) unless last_over_time(lockruntime_stuck_calls[10m])
          ) > 0
        labels:
          severity: warning
        annotations:
          summary: A lock on {{ $labels.template }} may be stuck ({{ $labels.what }})
          description: "A call has held or waited for the lock for longer than warn_after, a job's run has outlasted that and its period, or the queue is longer than warn_queue. Run lockctl ls to find the holder, and lockctl show KEY to see why calls are waiting. If the log says 'possible deadlock', follow operating.md#two-keys-stay-locked."
          runbook: lockruntime/src/docs/operating.md#lockstuck
      # It fires after 10 minutes with over 30 such calls in the last 5, so they must go on for at least 5 minutes.
      # Without a `wait`, it is the client that gives up, which only counts as a withdrawal.
      - alert: LockWaitsTimeOut
        expr: |
          sum by (namespace, job, template) (rate(lockruntime_refused_total{reason="wait_timed_out"}[5m])) > 0.1
          or sum by (namespace, job, template) (rate(lockruntime_withdrawn_total[5m])) > 0.1
        for: 10m
        labels:
          severity: warning
        annotations:
          summary: Calls are timing out or giving up waiting for {{ $labels.template }}
          description: "The lock may be held for too long, its key may be too coarse, or the backend may be slow. Run lockctl ls to find the key, and lockctl show KEY. If lockctl doctor shows a long round trip, follow operating.md#the-backend-is-slow."
          runbook: lockruntime/src/docs/operating.md#lockwaitstimeout
      - alert: LockHoldsReachTheirCap
        expr: |
          sum by (namespace, job, template) (
            (lockruntime_cap_reached_total unless lockruntime_cap_reached_total == last_over_time(lockruntime_cap_reached_total[1h] offset 30m))
            or (lockruntime_cap_reached_total unless lockruntime_cap_reached_total offset 30m) and on (namespace, job, instance) up offset 30m == 1
            or increase(lockruntime_cap_reached_total[30m])
          ) > 0
        labels:
          severity: warning
        annotations:
          summary: A function holding {{ $labels.template }} reached its maximum hold time
          description: "It exceeded max_hold, its job's limit, or its lease with watchdog = false. Check what it had already done."
          runbook: lockruntime/src/docs/operating.md#lockholdsreachtheircap
      # This leaves out the periods of jobs, which run again by themselves. A killed process counts nothing, and one whose
      # shutdown cancels a function usually exits before the next scrape, so only the next rule and MarksAreLeft find those.
      - alert: LockOutcomeUnknown
        expr: |
          sum by (namespace, job, template, cause) (
            (lockruntime_interrupted_total{template!~".*:<period>"} unless lockruntime_interrupted_total == last_over_time(lockruntime_interrupted_total[1h] offset 30m))
            or (lockruntime_interrupted_total{template!~".*:<period>"} unless lockruntime_interrupted_total offset 30m) and on (namespace, job, instance) up offset 30m == 1
            or increase(lockruntime_interrupted_total{template!~".*:<period>"}[30m])
          ) > 0
        labels:
          severity: warning
        annotations:
          summary: A call for {{ $labels.template }} ended with an unknown outcome
          description: "The cause is {{ $labels.cause }}. error: it failed after start_effect. dropped: its caller dropped it. stopped: it panicked, lost its lock or ran out of time. Run lockctl ls --interrupted, wait for late requests, find out whether each effect has happened, and record that with lockctl resolve. The marks outlast this alert."
          runbook: lockruntime/src/docs/operating.md#lockoutcomeunknown
      - alert: LockRetryRefused
        expr: |
          sum by (namespace, job, template) (
            (lockruntime_marks_found_total{action="refused"} unless lockruntime_marks_found_total == last_over_time(lockruntime_marks_found_total[1h] offset 30m))
            or (lockruntime_marks_found_total{action="refused"} unless lockruntime_marks_found_total offset 30m) and on (namespace, job, instance) up offset 30m == 1
            or increase(lockruntime_marks_found_total{action="refused"}[30m])
          ) > 0
        labels:
          severity: critical
        annotations:
          summary: Retries for {{ $labels.template }} are refused, because an earlier outcome is unknown
          description: "They stay refused until somebody decides, or until the mark expires and a retry runs again. Run lockctl ls --interrupted, wait for late requests, find out whether each effect has happened, and record that with lockctl resolve. The marks outlast this alert."
          runbook: lockruntime/src/docs/operating.md#lockretryrefused
      # Some clients always reuse keys, so this compares the share of mismatches among all retries with that of the week before.
      - record: lock:mismatches:count6h
        expr: |
          sum by (namespace, job, template) (
            (lockruntime_mismatches_total unless lockruntime_mismatches_total offset 6h) or increase(lockruntime_mismatches_total[6h])
          )
      - record: lock:mismatches:share6h
        expr: |
          lock:mismatches:count6h / (
            lock:mismatches:count6h + sum by (namespace, job, template) (increase(lockruntime_replayed_total[6h]))
            or lock:mismatches:count6h
          ) >= 0
      - alert: RetriesStoppedMatching
        expr: |
          lock:mismatches:count6h >= 3
          and lock:mismatches:share6h > 0.05
          unless lock:mismatches:share6h < 3 * avg_over_time(lock:mismatches:share6h[7d] offset 6h)
        for: 10m
        labels:
          severity: warning
        annotations:
          summary: Retries for {{ $labels.template }} no longer match their stored results
          description: "They get OtherRequest or NoResult. If this started with a deploy, that has probably changed a fingerprint, a result's type or a function's name. Stop the rollout. Don't forget these results, and don't let clients retry with new keys, because both pay again."
          runbook: lockruntime/src/docs/operating.md#retriesstoppedmatching
  # A job or a leader whose gauges vanish counts as removed while any target of its service is up, and otherwise as down, for a week.
  - name: background
    rules:
      # For `every`, the first gauge is the start of the last finished period, so 1.75 periods later, a quarter of the next period is left. The minimum
      # of 10 minutes covers the scrape interval. That gauge is missing after a restart until a period finishes, so the rule looks back a
      # day. A job without any takes 0 once it is 10 minutes old.
      # If healthy runs take over three quarters of a period, raise the 1.75 to 1 plus their share of the period.
      # For `cron`, the instances export the time by which a run must have succeeded. If they are all gone, their last one counts, but at
      # most four days from then, because this rule would have forgotten a monthly job by its due time.
      - alert: JobMissedAPeriod
        expr: |
          time() - (
            max by (namespace, job, template) (max_over_time(lockruntime_job_finished_timestamp_seconds[1d]))
            or 0 * max by (namespace, job, template) (max_over_time(lockruntime_job_period_seconds[7d] offset 10m))
          ) > clamp_min(1.75 * (
            max by (namespace, job, template) (lockruntime_job_period_seconds)
            or (max by (namespace, job, template) (last_over_time(lockruntime_job_period_seconds[7d])) unless on (namespace, job) up == 1)
          ), 600)
          or time() > max by (namespace, job, template) (lockruntime_job_deadline_timestamp_seconds)
          or (
            time() > max by (namespace, job, template) (last_over_time(lockruntime_job_deadline_timestamp_seconds[7d]))
            or max by (namespace, job, template) (last_over_time(lockruntime_job_deadline_timestamp_seconds[3d] offset 4d))
              unless max by (namespace, job, template) (last_over_time(lockruntime_job_deadline_timestamp_seconds[4d]))
          ) unless on (namespace, job) up == 1
        labels:
          severity: warning
        annotations:
          summary: The job {{ $labels.template }} is missing a period
          description: "The job has given up, no run has succeeded in time, or all of its instances are gone. Run lockctl jobs, check that the workers are up, and search their logs for the job's key."
          runbook: lockruntime/src/docs/operating.md#jobmissedaperiod
      # The reconciling job of guide/once.md sets both gauges on the instance that ran it. The other instances keep their older counts,
      # so this takes the count with the newest timestamp. It looks back a week, because that instance may have restarted or gone since.
      # A run misses a mark while a retry holds its key, so the highest count of 10 minutes decides. Keep that above several of its periods.
      # If one service has several such jobs, give their gauges a label, and add it to each `by` and `on` here.
      - alert: MarksAreLeft
        expr: |
          max_over_time(max by (namespace, job) (
            last_over_time(unresolved_marks[7d]) and (
              last_over_time(unresolved_marks_timestamp_seconds[7d])
              == on (namespace, job) group_left max by (namespace, job) (last_over_time(unresolved_marks_timestamp_seconds[7d]))
            )
          )[10m:1m]) > 0
        labels:
          severity: critical
        annotations:
          summary: The reconciling job of {{ $labels.job }} has left up to {{ $value }} marks
          description: "Their outcomes are unknown, and once a mark expires, a retry pays again. Run lockctl ls --interrupted, and resolve each mark. This alert ends when the job has counted no marks for 10 minutes, which also happens if they expire unresolved."
          runbook: lockruntime/src/docs/operating.md#marksareleft
      # This also fires if all instances have resigned, and for the followers' job if two Prometheus jobs share an election. In that case,
      # remove `job` from this rule.
      - alert: NoLeader
        expr: |
          (
            max by (namespace, job, template) (lockruntime_leading)
            or (0 * max by (namespace, job, template) (last_over_time(lockruntime_leading[7d])) unless on (namespace, job) up == 1)
          ) == 0
        for: 5m
        labels:
          severity: critical
        annotations:
          summary: No instance leads {{ $labels.template }}
          description: "The instances are down, can't get the lock, were refused at their start, or end each term at once. Search their logs for the key, and run lockctl doctor."
          runbook: lockruntime/src/docs/operating.md#noleader
      # Instances that lock in different places each elect a leader, and none of them can notice that. It fires after 3 minutes.
      # A leader only counts if it has led 2 minutes ago and has been scraped since. That lets a handover pass, even if your
      # Prometheus has no staleness markers, and shows a stopped leader for another 5 minutes. Scrape at least once a
      # minute, because with scrapes 2 minutes apart, any delay resets this alert.
      # The `without` counts a target once if it is scraped twice. Add any other label in which its copies differ, and keep the
      # port in `instance`, because that tells two containers of a pod apart.
      - alert: TwoLeaders
        expr: |
          sum by (namespace, job, template) (max without (container, endpoint, service) (
            lockruntime_leading and lockruntime_leading offset 2m == 1 and time() - timestamp(lockruntime_leading) < 120
          )) > 1
        for: 1m
        labels:
          severity: critical
        annotations:
          summary: Several instances lead {{ $labels.template }}
          description: "They probably don't share their locks, so any of their calls can overlap. They reach different servers, or have another app or env."
          runbook: lockruntime/src/docs/operating.md#twoleaders
      # A term that returns Ok is no failure, and NoLeader misses short terms. It fires after 15 minutes with over 30 terms
      # in the last 10, so terms must keep ending for at least 5 minutes, which lets a rolling deploy pass.
      - alert: LeaderKeepsChanging
        expr: |
          sum by (namespace, job, template) (increase(lockruntime_hold_seconds_count[10m])) > 30
          and on (namespace, job, template) last_over_time(lockruntime_leading[10m])
        for: 15m
        labels:
          severity: warning
        annotations:
          summary: The terms of the leader {{ $labels.template }} keep ending
          description: "It has had over 30 terms in 10 minutes. Its function probably returns early, for example because its feed has closed. Search the logs for its key."
          runbook: lockruntime/src/docs/operating.md#leaderkeepschanging
      # Only a leader with `run` has steps. Keep the 300 s above its longest step. They end at the last scrape, because
      # without staleness markers, a leader that has stopped would seem to hang.
      - alert: LeaderStepHangs
        expr: |
          timestamp(lockruntime_step_finished_timestamp_seconds) - lockruntime_step_finished_timestamp_seconds > 300
          and lockruntime_leading == 1
        for: 1m
        labels:
          severity: critical
        annotations:
          summary: The leader of {{ $labels.template }} has stopped finishing its steps
          description: "Its step hangs, and either has no timeout or blocks its thread, so no other instance takes over. Restart {{ $labels.instance }}."
          runbook: lockruntime/src/docs/operating.md#leaderstephangs
      # It fires 20 minutes after the first failure, if failures have gone on for over 10 minutes, at most 10 minutes apart.
      # JobMissedAPeriod finds a job that backs off for longer.
      - alert: BackgroundWorkKeepsFailing
        expr: |
          sum by (namespace, job, template) (
            (lockruntime_background_failures_total unless lockruntime_background_failures_total == last_over_time(lockruntime_background_failures_total[1h] offset 10m))
            or (lockruntime_background_failures_total unless lockruntime_background_failures_total offset 10m) and on (namespace, job, instance) up offset 10m == 1
            or increase(lockruntime_background_failures_total[10m])
          ) > 0
        for: 20m
        labels:
          severity: warning
        annotations:
          summary: The job or leader {{ $labels.template }} keeps failing
          description: "Its runs, steps or terms return errors, panic or are cancelled. Search the logs for its key."
          runbook: lockruntime/src/docs/operating.md#backgroundworkkeepsfailing
