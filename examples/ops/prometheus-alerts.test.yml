# promtool test rules prometheus-alerts.test.yml
rule_files: [prometheus-alerts.yml]
evaluation_interval: 1m
tests:
  - name: the first event of a process
    interval: 1m
    input_series:
      - series: 'lockruntime_lost_total{template="boleto:<id>", reason="taken"}'
        values: '_x5 1x40'
      - series: 'lockruntime_stuck_total{template="boleto:<id>", what="hold"}'
        values: '_x5 1x40'
      - series: 'lockruntime_cap_reached_total{template="boleto:<id>"}'
        values: '_x5 1x40'
    promql_expr_test:
      - expr: count(ALERTS{alertname=~"LockLost|LockStuck|LockHoldsReachTheirCap", alertstate="firing"}) or vector(0)
        eval_time: 4m
        exp_samples: [{value: 0}]
      - expr: count(ALERTS{alertname=~"LockLost|LockStuck|LockHoldsReachTheirCap", alertstate="firing"}) or vector(0)
        eval_time: 8m
        exp_samples: [{value: 3}]
      - expr: count(ALERTS{alertname=~"LockLost|LockStuck|LockHoldsReachTheirCap", alertstate="firing"}) or vector(0)
        eval_time: 40m
        exp_samples: [{value: 0}]
  - name: a later event of a process
    interval: 1m
    input_series:
      - series: 'lockruntime_lost_total{template="boleto:<id>", reason="taken"}'
        values: '4x35 5x40'
      - series: 'lockruntime_stuck_total{template="boleto:<id>", what="hold"}'
        values: '4x35 5x40'
      - series: 'lockruntime_cap_reached_total{template="boleto:<id>"}'
        values: '4x35 5x40'
    promql_expr_test:
      - expr: count(ALERTS{alertstate="firing"}) or vector(0)
        eval_time: 34m
        exp_samples: [{value: 0}]
      - expr: count(ALERTS{alertstate="firing"}) or vector(0)
        eval_time: 38m
        exp_samples: [{value: 3}]
  - name: the backend, renewals and waits
    interval: 1m
    input_series:
      - series: 'lockruntime_backend_up{address="redis:6379"}'
        values: '1x5 0x20'
      - series: 'lockruntime_renewals_total{template="boleto:<id>", result="failed"}'
        values: '0x5 1+1x30'
      - series: 'lockruntime_refused_total{template="boleto:<id>", mode="queue", reason="wait_timed_out"}'
        values: '0x5 20+20x30'
    promql_expr_test:
      - expr: count(ALERTS{alertstate="firing"}) or vector(0)
        eval_time: 5m
        exp_samples: [{value: 0}]
      - expr: count by (alertname) (ALERTS{alertstate="firing"})
        eval_time: 20m
        exp_samples:
          - {labels: '{alertname="LockStorageDown"}', value: 1}
          - {labels: '{alertname="LockRenewalsFail"}', value: 1}
          - {labels: '{alertname="LockWaitsTimeOut"}', value: 1}
  - name: hourly jobs
    interval: 1m
    input_series:
      - series: 'lockruntime_job_period_seconds{template="healthy"}'
        values: '3600x180'
      - series: 'lockruntime_job_finished_timestamp_seconds{template="healthy"}'
        values: '0x89 3600x59 7200x30'
      - series: 'lockruntime_job_period_seconds{template="fails after a deploy"}'
        values: '3600x180'
      - series: 'lockruntime_job_finished_timestamp_seconds{template="fails after a deploy"}'
        values: '0x30 stale'
      - series: 'lockruntime_job_period_seconds{template="never finished"}'
        values: '_x130 3600x50'
      - series: 'lockruntime_job_period_seconds{template="removed"}'
        values: '3600x30 stale'
      - series: 'lockruntime_job_finished_timestamp_seconds{template="removed"}'
        values: '0x30 stale'
    promql_expr_test:
      - expr: count(ALERTS{alertstate="firing"}) or vector(0)
        eval_time: 119m
        exp_samples: [{value: 0}]
      - expr: count by (template) (ALERTS{alertname="JobMissedAPeriod", alertstate="firing"})
        eval_time: 145m
        exp_samples:
          - {labels: '{template="fails after a deploy"}', value: 1}
          - {labels: '{template="never finished"}', value: 1}
