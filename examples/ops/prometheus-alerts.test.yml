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
      - series: 'up'
        values: '1x180'
    promql_expr_test:
      - expr: count(ALERTS{alertstate="firing"}) or vector(0)
        eval_time: 104m
        exp_samples: [{value: 0}]
      - expr: count by (template) (ALERTS{alertname="JobMissedAPeriod", alertstate="firing"})
        eval_time: 145m
        exp_samples:
          - {labels: '{template="fails after a deploy"}', value: 1}
          - {labels: '{template="never finished"}', value: 1}
  - name: a daily job misses one day
    interval: 1m
    input_series:
      - series: 'lockruntime_job_period_seconds{namespace="prod", job="worker", instance="a", template="daily"}'
        values: '86400x3000'
      - series: 'lockruntime_job_finished_timestamp_seconds{namespace="prod", job="worker", instance="a", template="daily"}'
        values: '0x2880 172800x119'
    promql_expr_test:
      - expr: count(max_over_time(ALERTS{alertstate="firing"}[41h])) or vector(0)
        eval_time: 41h
        exp_samples: [{value: 0}]
      - expr: count by (alertname, namespace, template) (ALERTS{alertstate="firing"})
        eval_time: 43h
        exp_samples:
          - {labels: '{alertname="JobMissedAPeriod", namespace="prod", template="daily"}', value: 1}
      - expr: count by (alertname, namespace, template) (ALERTS{alertstate="firing"})
        eval_time: 49h
        exp_samples: []
  - name: a job of 15 minutes misses one period
    interval: 1m
    input_series:
      - series: 'lockruntime_job_period_seconds{namespace="prod", job="worker", instance="a", template="report"}'
        values: '900x60'
      - series: 'lockruntime_job_finished_timestamp_seconds{namespace="prod", job="worker", instance="a", template="report"}'
        values: '0x14 900x29 2700x14'
    promql_expr_test:
      - expr: count(max_over_time(ALERTS{alertstate="firing"}[40m])) or vector(0)
        eval_time: 40m
        exp_samples: [{value: 0}]
      - expr: count by (alertname, namespace, template) (ALERTS{alertstate="firing"})
        eval_time: 43m
        exp_samples:
          - {labels: '{alertname="JobMissedAPeriod", namespace="prod", template="report"}', value: 1}
      - expr: count by (alertname, namespace, template) (ALERTS{alertstate="firing"})
        eval_time: 46m
        exp_samples: []
  - name: a healthy staging hides nothing in production
    interval: 1m
    input_series:
      - series: 'lockruntime_job_period_seconds{namespace="prod", job="worker", instance="a", template="hourly"}'
        values: '3600x120'
      - series: 'lockruntime_job_finished_timestamp_seconds{namespace="prod", job="worker", instance="a", template="hourly"}'
        values: '0x120'
      - series: 'lockruntime_leading{namespace="prod", job="worker", instance="a", template="feed"}'
        values: '0x120'
      - series: 'lockruntime_job_period_seconds{namespace="staging", job="worker", instance="a", template="hourly"}'
        values: '3600x120'
      - series: 'lockruntime_job_finished_timestamp_seconds{namespace="staging", job="worker", instance="a", template="hourly"}'
        values: '0x59 3600x60'
      - series: 'lockruntime_leading{namespace="staging", job="worker", instance="a", template="feed"}'
        values: '1x120'
    promql_expr_test:
      - expr: count by (alertname, namespace, template) (ALERTS{alertstate="firing"})
        eval_time: 110m
        exp_samples:
          - {labels: '{alertname="JobMissedAPeriod", namespace="prod", template="hourly"}', value: 1}
          - {labels: '{alertname="NoLeader", namespace="prod", template="feed"}', value: 1}
  - name: a job is refused at its start
    interval: 1m
    input_series:
      - series: 'lockruntime_job_period_seconds{namespace="prod", job="worker", instance="a", template="refused"}'
        values: '_x119 3600x30'
    promql_expr_test:
      - expr: count(max_over_time(ALERTS{alertstate="firing"}[128m])) or vector(0)
        eval_time: 128m
        exp_samples: [{value: 0}]
      - expr: count by (alertname, namespace, template) (ALERTS{alertstate="firing"})
        eval_time: 132m
        exp_samples:
          - {labels: '{alertname="JobMissedAPeriod", namespace="prod", template="refused"}', value: 1}
  - name: all workers are down, with or without their targets
    interval: 1m
    input_series:
      - series: 'lockruntime_job_period_seconds{namespace="prod", job="worker", instance="a", template="daily"}'
        values: '86400x30 stale'
      - series: 'lockruntime_job_finished_timestamp_seconds{namespace="prod", job="worker", instance="a", template="daily"}'
        values: '0x30 stale'
      - series: 'lockruntime_leading{namespace="prod", job="worker", instance="a", template="feed"}'
        values: '1x30 stale'
      - series: 'up{namespace="prod", job="worker", instance="a"}'
        values: '1x30 0x2600'
      - series: 'lockruntime_job_period_seconds{namespace="gone", job="worker", instance="a", template="daily"}'
        values: '86400x30 stale'
      - series: 'lockruntime_job_finished_timestamp_seconds{namespace="gone", job="worker", instance="a", template="daily"}'
        values: '0x30 stale'
      - series: 'lockruntime_leading{namespace="gone", job="worker", instance="a", template="feed"}'
        values: '1x30 stale'
      - series: 'up{namespace="gone", job="worker", instance="a"}'
        values: '1x30 stale'
    promql_expr_test:
      - expr: count(max_over_time(ALERTS{alertstate="firing"}[35m])) or vector(0)
        eval_time: 35m
        exp_samples: [{value: 0}]
      - expr: count by (alertname, namespace, template) (ALERTS{alertstate="firing"})
        eval_time: 43h
        exp_samples:
          - {labels: '{alertname="JobMissedAPeriod", namespace="prod", template="daily"}', value: 1}
          - {labels: '{alertname="NoLeader", namespace="prod", template="feed"}', value: 1}
          - {labels: '{alertname="JobMissedAPeriod", namespace="gone", template="daily"}', value: 1}
          - {labels: '{alertname="NoLeader", namespace="gone", template="feed"}', value: 1}
  # The deadline is an hour after the first due time without a success, and ten minutes after it once the job has given up.
  - name: calendars are quiet over a weekend, for a month and before their first run, and loud if they give up
    interval: 5m
    input_series:
      - series: 'lockruntime_job_deadline_timestamp_seconds{namespace="prod", job="worker", instance="a", template="weekdays"}'
        values: '3600 262800x863 349200x40'
      - series: 'lockruntime_job_deadline_timestamp_seconds{namespace="prod", job="worker", instance="cut off", template="weekdays"}'
        values: '3600x904'
      - series: 'lockruntime_job_deadline_timestamp_seconds{namespace="prod", job="worker", instance="a", template="monthly"}'
        values: '3600 2682000x903'
      - series: 'lockruntime_job_deadline_timestamp_seconds{namespace="prod", job="worker", instance="a", template="new"}'
        values: '_x100 608400x804'
      - series: 'lockruntime_job_deadline_timestamp_seconds{namespace="prod", job="worker", instance="a", template="removed"}'
        values: '90000x10 stale'
      - series: 'lockruntime_job_deadline_timestamp_seconds{namespace="prod", job="worker", instance="a", template="gives up"}'
        values: '262800x864 259800x19 349200x19'
      - series: 'up{namespace="prod", job="worker", instance="a"}'
        values: '1x904'
    promql_expr_test:
      - expr: count(max_over_time(ALERTS{alertstate="firing"}[73h])) or vector(0)
        eval_time: 72h9m
        exp_samples: [{value: 0}]
      - expr: count by (alertname, template) (ALERTS{alertstate="firing"})
        eval_time: 72h12m
        exp_samples:
          - {labels: '{alertname="JobMissedAPeriod", template="gives up"}', value: 1}
      - expr: count by (alertname, template) (ALERTS{alertstate="firing"})
        eval_time: 74h
        exp_samples: []
  - name: all instances of two calendars are gone
    interval: 5m
    input_series:
      - series: 'lockruntime_job_deadline_timestamp_seconds{namespace="prod", job="worker", instance="a", template="weekdays"}'
        values: '262800x10 stale'
      - series: 'lockruntime_job_deadline_timestamp_seconds{namespace="prod", job="worker", instance="a", template="monthly"}'
        values: '2682000x10 stale'
      - series: 'up{namespace="prod", job="worker", instance="a"}'
        values: '1x10 stale'
    promql_expr_test:
      - expr: count(max_over_time(ALERTS{alertstate="firing"}[73h])) or vector(0)
        eval_time: 72h59m
        exp_samples: [{value: 0}]
      - expr: count by (alertname, template) (ALERTS{alertstate="firing"})
        eval_time: 73h2m
        exp_samples:
          - {labels: '{alertname="JobMissedAPeriod", template="weekdays"}', value: 1}
      - expr: count by (alertname, template) (ALERTS{alertstate="firing"})
        eval_time: 97h
        exp_samples:
          - {labels: '{alertname="JobMissedAPeriod", template="weekdays"}', value: 1}
          - {labels: '{alertname="JobMissedAPeriod", template="monthly"}', value: 1}
  - name: a deploy removes a job and a leader
    interval: 1m
    input_series:
      - series: 'lockruntime_job_period_seconds{namespace="prod", job="worker", instance="a", template="hourly"}'
        values: '3600x30 stale'
      - series: 'lockruntime_job_finished_timestamp_seconds{namespace="prod", job="worker", instance="a", template="hourly"}'
        values: '0x30 stale'
      - series: 'lockruntime_leading{namespace="prod", job="worker", instance="a", template="feed"}'
        values: '1x30 stale'
      - series: 'up{namespace="prod", job="worker", instance="a"}'
        values: '1x30 stale'
      - series: 'up{namespace="prod", job="worker", instance="b"}'
        values: '_x30 1x150'
    promql_expr_test:
      - expr: count(max_over_time(ALERTS{alertstate="firing"}[180m])) or vector(0)
        eval_time: 180m
        exp_samples: [{value: 0}]
  - name: only followers are left
    interval: 1m
    input_series:
      - series: 'lockruntime_leading{namespace="prod", job="worker", instance="a", template="feed"}'
        values: '1x10 stale'
      - series: 'lockruntime_leading{namespace="prod", job="worker", instance="b", template="feed"}'
        values: '0x30'
    promql_expr_test:
      - expr: count(max_over_time(ALERTS{alertstate="firing"}[15m])) or vector(0)
        eval_time: 15m
        exp_samples: [{value: 0}]
      - expr: count by (alertname, namespace, template) (ALERTS{alertstate="firing"})
        eval_time: 17m
        exp_samples:
          - {labels: '{alertname="NoLeader", namespace="prod", template="feed"}', value: 1}
  - name: a step hangs, while a former leader follows
    interval: 1m
    input_series:
      - series: 'lockruntime_leading{namespace="prod", job="worker", instance="a", template="feed"}'
        values: '0x4 1x30'
      - series: 'lockruntime_step_finished_timestamp_seconds{namespace="prod", job="worker", instance="a", template="feed"}'
        values: '_x5 300+60x5 600x24'
      - series: 'lockruntime_leading{namespace="prod", job="worker", instance="b", template="feed"}'
        values: '1x4 0x30'
      - series: 'lockruntime_step_finished_timestamp_seconds{namespace="prod", job="worker", instance="b", template="feed"}'
        values: '0+60x4 240x30'
    promql_expr_test:
      - expr: count(max_over_time(ALERTS{alertstate="firing"}[15m])) or vector(0)
        eval_time: 15m
        exp_samples: [{value: 0}]
      - expr: count by (alertname, namespace, template) (ALERTS{alertstate="firing"})
        eval_time: 18m
        exp_samples:
          - {labels: '{alertname="LeaderStepHangs", namespace="prod", template="feed"}', value: 1}
  - name: failures go on, or pass
    interval: 1m
    input_series:
      - series: 'lockruntime_background_failures_total{namespace="prod", job="worker", instance="a", template="feed", kind="step"}'
        values: '_x5 60+60x60'
      - series: 'lockruntime_background_failures_total{namespace="prod", job="worker", instance="a", template="hourly", kind="run"}'
        values: '_x5 1 2 2 3x3 4x7 5x45'
      - series: 'lockruntime_background_failures_total{namespace="prod", job="worker", instance="a", template="blip", kind="term"}'
        values: '_x5 60+60x3 240x57'
    promql_expr_test:
      - expr: count(max_over_time(ALERTS{alertstate="firing"}[24m])) or vector(0)
        eval_time: 24m
        exp_samples: [{value: 0}]
      - expr: count by (alertname, namespace, template) (ALERTS{alertstate="firing"})
        eval_time: 26m
        exp_samples:
          - {labels: '{alertname="BackgroundWorkKeepsFailing", namespace="prod", template="feed"}', value: 1}
          - {labels: '{alertname="BackgroundWorkKeepsFailing", namespace="prod", template="hourly"}', value: 1}
      - expr: count by (alertname, namespace, template) (ALERTS{alertstate="firing"})
        eval_time: 60m
        exp_samples:
          - {labels: '{alertname="BackgroundWorkKeepsFailing", namespace="prod", template="feed"}', value: 1}
  - name: a healthy deploy, with a gap of two minutes and a new job
    interval: 1m
    input_series:
      - series: 'up{namespace="prod", job="worker", instance="a"}'
        values: '1x58 stale'
      - series: 'lockruntime_leading{namespace="prod", job="worker", instance="a", template="feed"}'
        values: '1x57 0 stale'
      - series: 'lockruntime_step_finished_timestamp_seconds{namespace="prod", job="worker", instance="a", template="feed"}'
        values: '0+60x58 stale'
      - series: 'lockruntime_leading{namespace="prod", job="worker", instance="a", template="cache"}'
        values: '1x58 stale'
      - series: 'lockruntime_job_period_seconds{namespace="prod", job="worker", instance="a", template="hourly"}'
        values: '3600x58 stale'
      - series: 'lockruntime_job_finished_timestamp_seconds{namespace="prod", job="worker", instance="a", template="hourly"}'
        values: '0x58 stale'
      - series: 'lockruntime_job_period_seconds{namespace="prod", job="worker", instance="a", template="minutely"}'
        values: '60x58 stale'
      - series: 'lockruntime_job_finished_timestamp_seconds{namespace="prod", job="worker", instance="a", template="minutely"}'
        values: '-60+60x58 stale'
      - series: 'up{namespace="prod", job="worker", instance="b"}'
        values: '_x61 1x89'
      - series: 'lockruntime_leading{namespace="prod", job="worker", instance="b", template="feed"}'
        values: '_x61 0 1x88'
      - series: 'lockruntime_step_finished_timestamp_seconds{namespace="prod", job="worker", instance="b", template="feed"}'
        values: '_x62 3720+60x88'
      - series: 'lockruntime_leading{namespace="prod", job="worker", instance="b", template="cache"}'
        values: '_x61 0 1x88'
      - series: 'lockruntime_job_period_seconds{namespace="prod", job="worker", instance="b", template="hourly"}'
        values: '_x61 3600x89'
      - series: 'lockruntime_job_finished_timestamp_seconds{namespace="prod", job="worker", instance="b", template="hourly"}'
        values: '_x85 3600x59 7200x5'
      - series: 'lockruntime_job_period_seconds{namespace="prod", job="worker", instance="b", template="minutely"}'
        values: '_x61 60x89'
      - series: 'lockruntime_job_finished_timestamp_seconds{namespace="prod", job="worker", instance="b", template="minutely"}'
        values: '_x62 3660+60x88'
      - series: 'lockruntime_job_period_seconds{namespace="prod", job="worker", instance="b", template="new"}'
        values: '_x61 1800x89'
      - series: 'lockruntime_job_finished_timestamp_seconds{namespace="prod", job="worker", instance="b", template="new"}'
        values: '_x69 3600x20 5400x29 7200x29 9000'
    promql_expr_test:
      - expr: count(max_over_time(ALERTS{alertstate="firing"}[150m])) or vector(0)
        eval_time: 150m
        exp_samples: [{value: 0}]
  - name: failed scrapes bring no old event back
    interval: 1m
    input_series:
      - series: 'lockruntime_lost_total{job="api", instance="a", template="boleto:<id>", reason="taken"}'
        values: '1x60 stale 1x20 stale _x24 1x60'
      - series: 'lockruntime_stuck_total{job="api", instance="a", template="boleto:<id>", what="hold"}'
        values: '1x60 stale 1x20 stale _x24 1x60'
      - series: 'lockruntime_cap_reached_total{job="api", instance="a", template="boleto:<id>"}'
        values: '1x60 stale 1x20 stale _x24 1x60'
      - series: 'lockruntime_interrupted_total{job="api", instance="a", template="boleto:<id>", cause="error"}'
        values: '1x60 stale 1x20 stale _x24 1x60'
      - series: 'lockruntime_marks_found_total{job="api", instance="a", template="boleto:<id>", action="refused"}'
        values: '1x60 stale 1x20 stale _x24 1x60'
      - series: 'lockruntime_background_failures_total{job="api", instance="a", template="feed", kind="term"}'
        values: '1x60 stale 1x20 stale _x24 1x60'
      - series: 'up{job="api", instance="a"}'
        values: '1x60 0 1x20 0x24 1x60'
    promql_expr_test:
      - expr: count(max_over_time(ALERTS[135m])) or vector(0)
        eval_time: 167m
        exp_samples: [{value: 0}]
  - name: an event while the scrapes fail
    interval: 1m
    input_series:
      - series: 'lockruntime_lost_total{job="api", instance="a", template="boleto:<id>", reason="taken"}'
        values: '1x60 stale _x39 2x60'
      - series: 'lockruntime_stuck_total{job="api", instance="a", template="boleto:<id>", what="hold"}'
        values: '1x60 stale _x39 2x60'
      - series: 'lockruntime_cap_reached_total{job="api", instance="a", template="boleto:<id>"}'
        values: '1x60 stale _x39 2x60'
      - series: 'lockruntime_interrupted_total{job="api", instance="a", template="boleto:<id>", cause="error"}'
        values: '1x60 stale _x39 2x60'
      - series: 'lockruntime_marks_found_total{job="api", instance="a", template="boleto:<id>", action="refused"}'
        values: '1x60 stale _x39 2x60'
      - series: 'up{job="api", instance="a"}'
        values: '1x60 0x39 1x60'
    promql_expr_test:
      - expr: count(ALERTS{alertstate="firing"}) or vector(0)
        eval_time: 100m
        exp_samples: [{value: 0}]
      - expr: count(ALERTS{alertstate="firing"}) or vector(0)
        eval_time: 102m
        exp_samples: [{value: 5}]
      - expr: count(ALERTS{alertstate="firing"}) or vector(0)
        eval_time: 140m
        exp_samples: [{value: 0}]
  - name: a restarted process counts to the same value again
    interval: 1m
    input_series:
      - series: 'lockruntime_lost_total{job="api", instance="a", template="boleto:<id>", reason="taken"}'
        values: '1x60 stale _x39 1x60'
      - series: 'lockruntime_stuck_total{job="api", instance="a", template="boleto:<id>", what="hold"}'
        values: '1x60 stale _x39 1x60'
      - series: 'lockruntime_cap_reached_total{job="api", instance="a", template="boleto:<id>"}'
        values: '1x60 stale _x39 1x60'
      - series: 'lockruntime_interrupted_total{job="api", instance="a", template="boleto:<id>", cause="error"}'
        values: '1x60 stale _x39 1x60'
      - series: 'lockruntime_marks_found_total{job="api", instance="a", template="boleto:<id>", action="refused"}'
        values: '1x60 stale _x39 1x60'
      - series: 'up{job="api", instance="a"}'
        values: '1x60 0 1x99'
    promql_expr_test:
      - expr: count(ALERTS{alertstate="firing"}) or vector(0)
        eval_time: 100m
        exp_samples: [{value: 0}]
      - expr: count(ALERTS{alertstate="firing"}) or vector(0)
        eval_time: 102m
        exp_samples: [{value: 5}]
      - expr: count(ALERTS{alertstate="firing"}) or vector(0)
        eval_time: 140m
        exp_samples: [{value: 0}]
  - name: unknown outcomes and refused retries
    interval: 1m
    input_series:
      - series: 'lockruntime_interrupted_total{job="api", instance="a", template="boleto:<id>", cause="error"}'
        values: '_x5 1x44 2x40'
      - series: 'lockruntime_marks_found_total{job="api", instance="a", template="boleto:<id>", action="refused"}'
        values: '_x5 1x44 2x40'
      - series: 'lockruntime_interrupted_total{job="api", instance="a", template="refund:<id>", cause="stopped"}'
        values: '_x5 1x85'
      - series: 'lockruntime_interrupted_total{job="api", instance="a", template="job:report:<period>", cause="stopped"}'
        values: '_x5 1x85'
      - series: 'lockruntime_marks_found_total{job="api", instance="a", template="refund:<id>", action="ran"}'
        values: '_x5 1x85'
    promql_expr_test:
      - expr: count(max_over_time(ALERTS[4m])) or vector(0)
        eval_time: 4m
        exp_samples: [{value: 0}]
      - expr: count by (alertname, template, cause) (ALERTS{alertstate="firing"})
        eval_time: 5m
        exp_samples:
          - {labels: '{alertname="LockOutcomeUnknown", template="boleto:<id>", cause="error"}', value: 1}
          - {labels: '{alertname="LockOutcomeUnknown", template="refund:<id>", cause="stopped"}', value: 1}
          - {labels: '{alertname="LockRetryRefused", template="boleto:<id>"}', value: 1}
      - expr: count(ALERTS{alertstate="firing"}) or vector(0)
        eval_time: 45m
        exp_samples: [{value: 0}]
      - expr: count(ALERTS{alertstate="firing"}) or vector(0)
        eval_time: 50m
        exp_samples: [{value: 2}]
  - name: terms keep ending without an error, beside a deploy and a busy lock
    interval: 1m
    input_series:
      - series: 'lockruntime_hold_seconds_count{job="api", instance="a", template="feed", release="awaited"}'
        values: '0+47x40'
      - series: 'lockruntime_hold_seconds_count{job="api", instance="a", template="boleto:<id>", release="awaited"}'
        values: '0+47x40'
      - series: 'lockruntime_leading{job="api", instance="a", template="feed"}'
        values: '0 0 0 1 0 0 0 1 0 0 0 1 0 0 0 1 0 0 0 1 0 0 0 1 0 0 0 1 0 0 0 1 0 0 0 1 0 0 0 1'
      - series: 'lockruntime_hold_seconds_count{job="api", instance="a", template="deployed", release="awaited"}'
        values: '0+20x3 60x36'
      - series: 'lockruntime_leading{job="api", instance="a", template="deployed"}'
        values: '1x40'
    promql_expr_test:
      - expr: count by (alertname, template) (max_over_time(ALERTS{alertstate="firing"}[30m]))
        eval_time: 30m
        exp_samples:
          - {labels: '{alertname="LeaderKeepsChanging", template="feed"}', value: 1}
  - name: the newest count of marks decides, whichever instance has it
    interval: 1m
    input_series:
      - series: 'unresolved_marks{job="api", instance="a"}'
        values: '3x29 1x9'
      - series: 'unresolved_marks_timestamp_seconds{job="api", instance="a"}'
        values: '1x29 1800x9'
      - series: 'unresolved_marks{job="api", instance="b"}'
        values: '_x10 0x29'
      - series: 'unresolved_marks_timestamp_seconds{job="api", instance="b"}'
        values: '_x10 600x29'
    promql_expr_test:
      - expr: count(ALERTS{alertname="MarksAreLeft", alertstate="firing"}) or vector(0)
        eval_time: 9m
        exp_samples: [{value: 1}]
      - expr: count(ALERTS{alertname="MarksAreLeft", alertstate="firing"}) or vector(0)
        eval_time: 20m
        exp_samples: [{value: 0}]
      - expr: count(ALERTS{alertname="MarksAreLeft", alertstate="firing"}) or vector(0)
        eval_time: 30m
        exp_samples: [{value: 1}]
  - name: marks are left through failed scrapes and a restart, until the next count
    interval: 1m
    input_series:
      - series: 'unresolved_marks{job="api", instance="a"}'
        values: '0x119 0x19'
      - series: 'unresolved_marks_timestamp_seconds{job="api", instance="a"}'
        values: '1x119 7200x19'
      - series: 'unresolved_marks{job="api", instance="b"}'
        values: '_ 2x4 stale _x9 2x4 stale'
      - series: 'unresolved_marks_timestamp_seconds{job="api", instance="b"}'
        values: '_ 60x4 stale _x9 60x4 stale'
    promql_expr_test:
      - expr: sum(count_over_time(ALERTS{alertname="MarksAreLeft", alertstate="firing"}[3h]))
        eval_time: 125m
        exp_samples: [{value: 125}]
      - expr: count(ALERTS{alertname="MarksAreLeft", alertstate="firing"}) or vector(0)
        eval_time: 130m
        exp_samples: [{value: 0}]
  - name: marks are left although some runs count none, because a retry holds the key
    interval: 1m
    input_series:
      - series: 'unresolved_marks{job="api", instance="a"}'
        values: '1 1 0 1 0 0 0 1 1 1'
      - series: 'unresolved_marks_timestamp_seconds{job="api", instance="a"}'
        values: '1+60x9'
    promql_expr_test:
      - expr: sum(count_over_time(ALERTS{alertname="MarksAreLeft", alertstate="firing"}[1h]))
        eval_time: 9m
        exp_samples: [{value: 10}]
  - name: an older count of marks stays void when the instance with the newest one is gone
    interval: 1m
    input_series:
      - series: 'unresolved_marks{job="api", instance="a"}'
        values: '3x120'
      - series: 'unresolved_marks_timestamp_seconds{job="api", instance="a"}'
        values: '1x120'
      - series: 'unresolved_marks{job="api", instance="b"}'
        values: '_ 0 stale'
      - series: 'unresolved_marks_timestamp_seconds{job="api", instance="b"}'
        values: '_ 60 stale'
    promql_expr_test:
      - expr: sum(count_over_time(ALERTS{alertname="MarksAreLeft", alertstate="firing"}[109m])) or vector(0)
        eval_time: 120m
        exp_samples: [{value: 0}]
  - name: the newer count of another service or environment hides no marks
    interval: 1m
    input_series:
      - series: 'unresolved_marks{namespace="prod", job="api", instance="a"}'
        values: '2x5'
      - series: 'unresolved_marks_timestamp_seconds{namespace="prod", job="api", instance="a"}'
        values: '1x5'
      - series: 'unresolved_marks{namespace="prod", job="refunds", instance="b"}'
        values: '0x5'
      - series: 'unresolved_marks_timestamp_seconds{namespace="prod", job="refunds", instance="b"}'
        values: '60x5'
      - series: 'unresolved_marks{namespace="staging", job="api", instance="c"}'
        values: '0x5'
      - series: 'unresolved_marks_timestamp_seconds{namespace="staging", job="api", instance="c"}'
        values: '60x5'
    promql_expr_test:
      - expr: count by (namespace, job) (ALERTS{alertname="MarksAreLeft", alertstate="firing"})
        eval_time: 5m
        exp_samples: [{labels: '{namespace="prod", job="api"}', value: 1}]
  - name: calls fail from minute 20 to 40, however few they are, and through restarts
    interval: 1m
    input_series:
      - series: 'lockruntime_backend_failures_total{job="busy", instance="a", template="boleto:<id>", kind="no_quorum"}'
        values: '_x20 240+240x20 5040x20'
      - series: 'lockruntime_backend_failures_total{job="rare", instance="a", template="boleto:<id>", kind="no_quorum"}'
        values: '_x20 1+1x20 21x20'
      - series: 'lockruntime_backend_failures_total{job="uneven", instance="a", template="boleto:<id>", kind="no_quorum"}'
        values: '7x19 8 8 10 10 12 12 14 14 16 16 18 18 20 20 22 22 24 24 26 26 28x20'
      # Each call is the first failure of another series.
      - series: 'lockruntime_backend_failures_total{job="spread", instance="a", template="boleto:<id>", kind="no_quorum"}'
        values: '_x20 1x7 2x7 3x20'
      - series: 'lockruntime_backend_failures_total{job="spread", instance="b", template="boleto:<id>", kind="no_quorum"}'
        values: '_x22 1x7 2x7 3x20'
      - series: 'lockruntime_backend_failures_total{job="spread", instance="c", template="boleto:<id>", kind="no_quorum"}'
        values: '_x24 1x7 2x7 3x20'
      - series: 'lockruntime_backend_failures_total{job="spread", instance="d", template="boleto:<id>", kind="no_quorum"}'
        values: '_x26 1x7 2x7 3x20'
      # A restart during the outage, and one after which a process counts to its old value again.
      - series: 'lockruntime_backend_failures_total{job="restarted", instance="a", template="boleto:<id>", kind="no_quorum"}'
        values: '_x20 1 2 3 stale _ 1+1x15 16x20'
      - series: 'lockruntime_backend_failures_total{job="again", instance="a", template="boleto:<id>", kind="no_quorum"}'
        values: '1x9 stale _x9 1 1 2+1x18 20x20'
      - series: 'up{job="again", instance="a"}'
        values: '1x9 0 1x50'
    promql_expr_test:
      - expr: count by (job) (ALERTS{alertname="LockCallsFail", alertstate="firing"})
        eval_time: 25m
        exp_samples: []
      - expr: count by (job) (ALERTS{alertname="LockCallsFail", alertstate="firing"})
        eval_time: 26m
        exp_samples:
          - {labels: '{job="busy"}', value: 1}
          - {labels: '{job="rare"}', value: 1}
          - {labels: '{job="uneven"}', value: 1}
          - {labels: '{job="spread"}', value: 1}
          - {labels: '{job="restarted"}', value: 1}
          - {labels: '{job="again"}', value: 1}
      - expr: count by (job) (ALERTS{alertname="LockCallsFail", alertstate="firing"})
        eval_time: 38m
        exp_samples:
          - {labels: '{job="busy"}', value: 1}
          - {labels: '{job="rare"}', value: 1}
          - {labels: '{job="uneven"}', value: 1}
          - {labels: '{job="spread"}', value: 1}
          - {labels: '{job="restarted"}', value: 1}
          - {labels: '{job="again"}', value: 1}
      - expr: count by (job) (ALERTS{alertname="LockCallsFail", alertstate="firing"})
        eval_time: 46m
        exp_samples: []
  - name: a deploy, contention, bad keys and a failover of 30 s fail no calls for long
    interval: 30s
    input_series:
      # Calls without a `wait` fail up to a lease after the failover.
      - series: 'lockruntime_backend_failures_total{job="failover", instance="a", template="boleto:<id>", kind="unreachable"}'
        values: '_x40 50 90 95x78'
      - series: 'lockruntime_backend_failures_total{job="failover", instance="b", template="boleto:<id>", kind="read_only"}'
        values: '3x40 4 60 61x77'
      - series: 'up{job="failover", instance="a"}'
        values: '1x120'
      - series: 'up{job="failover", instance="b"}'
        values: '1x120'
      # The old process has counted an earlier failover.
      - series: 'lockruntime_backend_failures_total{job="deploy", instance="a", template="boleto:<id>", kind="no_quorum"}'
        values: '12x60 stale'
      - series: 'up{job="deploy", instance="a"}'
        values: '1x60 stale'
      - series: 'up{job="deploy", instance="b"}'
        values: '_x58 1x62'
      - series: 'lockruntime_refused_total{job="deploy", instance="b", template="boleto:<id>", mode="reject", reason="busy"}'
        values: '_x58 20+20x62'
      - series: 'lockruntime_refused_total{job="deploy", instance="b", template="boleto:<id>", mode="reject", reason="failed"}'
        values: '_x58 20+20x62'
    promql_expr_test:
      - expr: count(max_over_time(ALERTS{alertstate="firing"}[1h])) or vector(0)
        eval_time: 60m
        exp_samples: [{value: 0}]
      - expr: count by (job) (ALERTS{alertname="LockCallsFail", alertstate="pending"})
        eval_time: 22m
        exp_samples: [{labels: '{job="failover"}', value: 1}]
  - name: a quorum's minority warns, and only a lost majority pages
    interval: 1m
    input_series:
      - series: 'lockruntime_backend_up{job="api", instance="a", address="q1"}'
        values: '1x4 0x35'
      - series: 'lockruntime_backend_available{job="api", instance="a", address="q1", backend="q1,q2,q3"}'
        values: '1x19 0x4 1x15'
      - series: 'lockruntime_backend_up{job="api", instance="a", address="q2"}'
        values: '1x19 0x4 1x15'
      - series: 'lockruntime_backend_available{job="api", instance="a", address="q2", backend="q1,q2,q3"}'
        values: '1x19 0x4 1x15'
      - series: 'lockruntime_backend_up{job="api", instance="a", address="q3"}'
        values: '1x40'
      - series: 'lockruntime_backend_available{job="api", instance="a", address="q3", backend="q1,q2,q3"}'
        values: '1x40'
    promql_expr_test:
      - expr: count by (alertname, job, address) (ALERTS{alertstate="firing"})
        eval_time: 9m
        exp_samples: []
      - expr: count by (alertname, job, address) (ALERTS{alertstate="firing"})
        eval_time: 10m
        exp_samples:
          - {labels: '{alertname="LockServerDown", job="api", address="q1"}', value: 1}
      - expr: count by (severity) (max_over_time(ALERTS{alertstate="firing"}[20m]))
        eval_time: 20m
        exp_samples:
          - {labels: '{severity="warning"}', value: 1}
      - expr: count by (alertname, job, address) (ALERTS{alertstate="firing"})
        eval_time: 21m
        exp_samples:
          - {labels: '{alertname="LockStorageDown", job="api", address="q1"}', value: 1}
          - {labels: '{alertname="LockStorageDown", job="api", address="q2"}', value: 1}
      - expr: count by (alertname, job, address) (ALERTS{alertstate="firing"})
        eval_time: 30m
        exp_samples:
          - {labels: '{alertname="LockServerDown", job="api", address="q1"}', value: 1}
  - name: every other dead server pages after a minute, also beside a healthy quorum
    interval: 1m
    input_series:
      - series: 'lockruntime_backend_up{job="cluster", instance="a", address="c1"}'
        values: '1x4 0x10'
      - series: 'lockruntime_backend_available{job="cluster", instance="a", address="c1", backend="c1"}'
        values: '1x4 0x10'
      - series: 'lockruntime_backend_up{job="cluster", instance="a", address="c2"}'
        values: '1x15'
      - series: 'lockruntime_backend_available{job="cluster", instance="a", address="c2", backend="c1"}'
        values: '1x15'
      - series: 'lockruntime_backend_up{job="cluster", instance="a", address="c3"}'
        values: '1x15'
      - series: 'lockruntime_backend_available{job="cluster", instance="a", address="c3", backend="c1"}'
        values: '1x15'
      - series: 'lockruntime_backend_up{job="beside", instance="a", address="redis"}'
        values: '1x4 0x10'
      - series: 'lockruntime_backend_available{job="beside", instance="a", address="redis", backend="redis"}'
        values: '1x4 0x10'
      - series: 'lockruntime_backend_up{job="beside", instance="a", address="q1"}'
        values: '1x15'
      - series: 'lockruntime_backend_available{job="beside", instance="a", address="q1", backend="q1,q2,q3"}'
        values: '1x15'
      - series: 'lockruntime_backend_up{job="beside", instance="a", address="q2"}'
        values: '1x15'
      - series: 'lockruntime_backend_available{job="beside", instance="a", address="q2", backend="q1,q2,q3"}'
        values: '1x15'
      - series: 'lockruntime_backend_up{job="beside", instance="a", address="q3"}'
        values: '1x15'
      - series: 'lockruntime_backend_available{job="beside", instance="a", address="q3", backend="q1,q2,q3"}'
        values: '1x15'
      # One manager uses a master of another's quorum as its only Redis.
      - series: 'lockruntime_backend_up{job="shared", instance="a", address="q1"}'
        values: '1x4 0x10'
      - series: 'lockruntime_backend_available{job="shared", instance="a", address="q1", backend="q1"}'
        values: '1x4 0x10'
      - series: 'lockruntime_backend_available{job="shared", instance="a", address="q1", backend="q1,q2,q3"}'
        values: '1x15'
    promql_expr_test:
      - expr: count by (alertname, job, address) (ALERTS{alertstate="firing"})
        eval_time: 5m
        exp_samples: []
      - expr: count by (alertname, job, address) (ALERTS{alertstate="firing"})
        eval_time: 6m
        exp_samples:
          - {labels: '{alertname="LockStorageDown", job="cluster", address="c1"}', value: 1}
          - {labels: '{alertname="LockStorageDown", job="beside", address="redis"}', value: 1}
          - {labels: '{alertname="LockStorageDown", job="shared", address="q1"}', value: 1}
      - expr: count by (alertname, job, address) (ALERTS{alertstate="firing"})
        eval_time: 15m
        exp_samples:
          - {labels: '{alertname="LockStorageDown", job="cluster", address="c1"}', value: 1}
          - {labels: '{alertname="LockStorageDown", job="beside", address="redis"}', value: 1}
          - {labels: '{alertname="LockStorageDown", job="shared", address="q1"}', value: 1}
  - name: an outage keeps paging while its instances are replaced
    interval: 1m
    input_series:
      - series: 'lockruntime_backend_up{job="api", instance="a", address="redis"}'
        values: '0x5 stale'
      - series: 'lockruntime_backend_available{job="api", instance="a", address="redis", backend="redis"}'
        values: '0x5 stale'
      - series: 'lockruntime_backend_up{job="api", instance="b", address="redis"}'
        values: '_x8 0x7'
      - series: 'lockruntime_backend_available{job="api", instance="b", address="redis", backend="redis"}'
        values: '_x8 0x7'
    promql_expr_test:
      - expr: sum(count_over_time(ALERTS{alertname="LockStorageDown", alertstate="firing"}[1h]))
        eval_time: 15m
        exp_samples:
          - {labels: '{}', value: 15}
  - name: LockCallsFail needs over 3 minutes of failures, and never outlasts the alert that inhibits it
    interval: 15s
    input_series:
      - series: 'lockruntime_backend_failures_total{job="2.5 minutes", instance="a", template="boleto:<id>", kind="unreachable"}'
        values: '_x20 1+1x10 11x80'
      - series: 'lockruntime_backend_failures_total{job="3.5 minutes", instance="a", template="boleto:<id>", kind="unreachable"}'
        values: '_x20 1+1x14 15x80'
      - series: 'lockruntime_backend_failures_total{job="10 minutes", instance="a", template="boleto:<id>", kind="unreachable"}'
        values: '_x20 1+1x40 41x80'
      - series: 'lockruntime_backend_up{job="3.5 minutes", instance="a", address="redis"}'
        values: '1x19 0x13 1x80'
      - series: 'lockruntime_backend_available{job="3.5 minutes", instance="a", address="redis", backend="redis"}'
        values: '1x19 0x13 1x80'
      - series: 'lockruntime_backend_up{job="10 minutes", instance="a", address="redis"}'
        values: '1x19 0x39 1x80'
      - series: 'lockruntime_backend_available{job="10 minutes", instance="a", address="redis", backend="redis"}'
        values: '1x19 0x39 1x80'
    promql_expr_test:
      - expr: count by (job) (ALERTS{alertname="LockCallsFail", alertstate="firing"})
        eval_time: 10m
        exp_samples: []
      - expr: count by (job) (max_over_time(ALERTS{alertname="LockCallsFail", alertstate="firing"}[25m]))
        eval_time: 25m
        exp_samples:
          - {labels: '{job="3.5 minutes"}', value: 1}
          - {labels: '{job="10 minutes"}', value: 1}
      - expr: max_over_time((ALERTS{alertname="LockCallsFail", alertstate="firing"} unless on (job) ALERTS{alertname="LockStorageDown", alertstate="firing"})[25m:1m])
        eval_time: 25m
        exp_samples: []
      - expr: count by (job) (ALERTS{alertstate="firing"})
        eval_time: 19m
        exp_samples: []
  - name: a cause must last as long as its rule's comment says
    interval: 15s
    input_series:
      # The counters rise once or for 1.5 minutes, for 4 or 6 minutes (twice), and for 9 or 11 minutes.
      - series: 'lockruntime_renewals_total{job="shorter", instance="a", template="k", result="failed"}'
        values: '0x9 1x200'
      - series: 'lockruntime_renewals_total{job="longer", instance="a", template="k", result="failed"}'
        values: '0x9 1+1x6 7x200'
      - series: 'lockruntime_withdrawn_total{job="shorter", instance="a", template="k"}'
        values: '0x9 50+50x15 800x200'
      - series: 'lockruntime_withdrawn_total{job="longer", instance="a", template="k"}'
        values: '0x9 50+50x24 1250x200'
      - series: 'lockruntime_hold_seconds_count{job="shorter", instance="a", template="k"}'
        values: '0x9 50+50x15 800x200'
      - series: 'lockruntime_hold_seconds_count{job="longer", instance="a", template="k"}'
        values: '0x9 50+50x24 1250x200'
      - series: 'lockruntime_background_failures_total{job="shorter", instance="a", template="k", kind="run"}'
        values: '_x10 1+1x35 36x200'
      - series: 'lockruntime_background_failures_total{job="longer", instance="a", template="k", kind="run"}'
        values: '_x10 1+1x44 45x200'
      - series: 'lockruntime_leading{job="shorter", instance="a", template="k"}'
        values: '1x220'
      - series: 'lockruntime_leading{job="longer", instance="a", template="k"}'
        values: '1x220'
    promql_expr_test:
      - expr: count by (alertname, job) (max_over_time(ALERTS{alertstate="firing"}[40m]))
        eval_time: 40m
        exp_samples:
          - {labels: '{alertname="LockRenewalsFail", job="longer"}', value: 1}
          - {labels: '{alertname="LockWaitsTimeOut", job="longer"}', value: 1}
          - {labels: '{alertname="LeaderKeepsChanging", job="longer"}', value: 1}
          - {labels: '{alertname="BackgroundWorkKeepsFailing", job="longer"}', value: 1}
  - name: LockStuck lasts as long as a call is stuck, through a failed scrape
    interval: 1m
    input_series:
      - series: 'lockruntime_stuck_total{job="deadlock", instance="a", template="k", what="hold"}'
        values: '_x5 1x19 stale 1x40'
      - series: 'lockruntime_stuck_calls{job="deadlock", instance="a", template="k", what="hold"}'
        values: '_x5 1x19 stale 1x13 0x26'
      - series: 'lockruntime_stuck_total{job="short", instance="a", template="k", what="wait"}'
        values: '_x5 1x60'
      - series: 'lockruntime_stuck_calls{job="short", instance="a", template="k", what="wait"}'
        values: '_x5 1 0x59'
      - series: 'lockruntime_stuck_total{job="killed", instance="a", template="k", what="hold"}'
        values: '_x5 1 2 2 stale'
      - series: 'lockruntime_stuck_calls{job="killed", instance="a", template="k", what="hold"}'
        values: '_x5 1 2 2 stale'
      - series: 'lockruntime_stuck_total{job="queue", instance="a", template="k", what="queue"}'
        values: '_x5 1x60'
    promql_expr_test:
      - expr: count by (job) (ALERTS{alertname="LockStuck", alertstate="firing"})
        eval_time: 5m
        exp_samples:
          - {labels: '{job="deadlock"}', value: 1}
          - {labels: '{job="short"}', value: 1}
          - {labels: '{job="killed"}', value: 1}
          - {labels: '{job="queue"}', value: 1}
      - expr: count by (job) (ALERTS{alertname="LockStuck", alertstate="firing"})
        eval_time: 10m
        exp_samples:
          - {labels: '{job="deadlock"}', value: 1}
          - {labels: '{job="queue"}', value: 1}
      - expr: sum(count_over_time(ALERTS{job="deadlock", alertstate="firing"}[1h]))
        eval_time: 39m
        exp_samples:
          - {labels: '{}', value: 35}
      - expr: count by (job) (ALERTS{alertname="LockStuck", alertstate="firing"})
        eval_time: 42m
        exp_samples: []
  - name: clients that give up fire LockWaitsTimeOut without any wait that expires
    interval: 1m
    input_series:
      - series: 'lockruntime_withdrawn_total{job="busy", instance="a", template="k"}'
        values: '_x5 240+240x20'
      - series: 'lockruntime_withdrawn_total{job="rare", instance="a", template="k"}'
        values: '_x5 2+2x20'
    promql_expr_test:
      - expr: count by (alertname, job) (ALERTS{alertstate="firing"})
        eval_time: 15m
        exp_samples: []
      - expr: count by (alertname, job) (ALERTS{alertstate="firing"})
        eval_time: 16m
        exp_samples:
          - {labels: '{alertname="LockWaitsTimeOut", job="busy"}', value: 1}
  - name: two leaders page, unless they hand over or belong to two environments
    interval: 1m
    input_series:
      - series: 'lockruntime_leading{namespace="prod", job="split", instance="a", template="feed"}'
        values: '1x20'
      - series: 'lockruntime_leading{namespace="prod", job="split", instance="b", template="feed"}'
        values: '_x5 1x9 0x5'
      - series: 'lockruntime_leading{namespace="prod", job="handover", instance="a", template="feed"}'
        values: '1x6 0x13'
      - series: 'lockruntime_leading{namespace="prod", job="handover", instance="b", template="feed"}'
        values: '0x4 1x15'
      - series: 'lockruntime_leading{namespace="staging", job="handover", instance="a", template="feed"}'
        values: '1x20'
    promql_expr_test:
      - expr: count by (job) (ALERTS{alertstate="firing"})
        eval_time: 6m
        exp_samples: []
      - expr: count by (alertname, namespace, job) (ALERTS{alertstate="firing"})
        eval_time: 8m
        exp_samples:
          - {labels: '{alertname="TwoLeaders", namespace="prod", job="split"}', value: 1}
      - expr: count by (job) (ALERTS{alertstate="firing"})
        eval_time: 15m
        exp_samples: []
      - expr: count by (job) (max_over_time(ALERTS{alertstate="firing"}[20m]))
        eval_time: 20m
        exp_samples:
          - {labels: '{job="split"}', value: 1}
  - name: a leader that is scraped twice doesn't page
    interval: 1m
    input_series:
      - series: 'lockruntime_leading{job="containers", instance="a:80", container="app", template="feed"}'
        values: '1x20'
      - series: 'lockruntime_leading{job="containers", instance="a:80", container="mesh", template="feed"}'
        values: '1x20'
      - series: 'lockruntime_leading{job="services", instance="a:80", service="api", endpoint="http", template="feed"}'
        values: '1x20'
      - series: 'lockruntime_leading{job="services", instance="a:80", service="headless", endpoint="metrics", template="feed"}'
        values: '1x20'
    promql_expr_test:
      - expr: count by (alertname, job) (max_over_time(ALERTS{alertstate="firing"}[20m]))
        eval_time: 20m
        exp_samples: []
  - name: without staleness markers, a deploy doesn't page, even if each old pod leads in turn
    interval: 1m
    input_series:
      - series: 'lockruntime_leading{job="deploy", instance="a", template="feed"}'
        values: '1x10'
      - series: 'lockruntime_leading{job="deploy", instance="b", template="feed"}'
        values: '_x9 1x20'
      - series: 'lockruntime_leading{job="rolling", instance="a", template="feed"}'
        values: '1x10'
      - series: 'lockruntime_leading{job="rolling", instance="b", template="feed"}'
        values: '0x10 1'
      - series: 'lockruntime_leading{job="rolling", instance="c", template="feed"}'
        values: '0x11 1 1'
      - series: 'lockruntime_leading{job="rolling", instance="d", template="feed"}'
        values: '0x13 1'
      - series: 'lockruntime_leading{job="rolling", instance="e", template="feed"}'
        values: '0x14 1'
      - series: 'lockruntime_leading{job="rolling", instance="f", template="feed"}'
        values: '_x16 1x14'
    promql_expr_test:
      - expr: count by (alertname, job) (max_over_time(ALERTS{alertstate="firing"}[29m]))
        eval_time: 29m
        exp_samples: []
  - name: without staleness markers, a leader that has gone during a long step doesn't page
    interval: 1m
    input_series:
      - series: 'lockruntime_leading{job="deploy", instance="a", template="feed"}'
        values: '1x10'
      - series: 'lockruntime_step_finished_timestamp_seconds{job="deploy", instance="a", template="feed"}'
        values: '0+60x7 420x2'
      - series: 'lockruntime_leading{job="deploy", instance="b", template="feed"}'
        values: '_x11 1x9'
    promql_expr_test:
      - expr: count by (alertname, job) (max_over_time(ALERTS{alertstate="firing"}[20m]))
        eval_time: 20m
        exp_samples: []
  - name: a split pages within 5 minutes, also in one pod or on one host
    interval: 1m
    input_series:
      - series: 'lockruntime_leading{job="pod", instance="a:80", pod="a", container="one", template="feed"}'
        values: '1x20'
      - series: 'lockruntime_leading{job="pod", instance="a:81", pod="a", container="two", template="feed"}'
        values: '0x4 1x15'
      - series: 'lockruntime_leading{job="host", instance="host", worker="1", template="feed"}'
        values: '1x20'
      - series: 'lockruntime_leading{job="host", instance="host", worker="2", template="feed"}'
        values: '_x5 1x15'
      - series: 'lockruntime_leading{job="seldom", instance="a", template="feed"}'
        values: '1 _ 1 _ 1 _ 1 _ 1 _ 1'
      - series: 'lockruntime_leading{job="seldom", instance="b", template="feed"}'
        values: '_x5 1 _ 1 _ 1'
    promql_expr_test:
      - expr: count by (job) (ALERTS{alertname="TwoLeaders", alertstate="firing"})
        eval_time: 9m
        exp_samples:
          - {labels: '{job="pod"}', value: 1}
          - {labels: '{job="host"}', value: 1}
          - {labels: '{job="seldom"}', value: 1}
  - name: an alert in staging doesn't swallow the same one in production
    interval: 1m
    input_series:
      - series: 'lockruntime_backend_up{namespace="prod", job="api", instance="a", address="redis"}'
        values: '0x20'
      - series: 'lockruntime_lost_total{namespace="prod", job="api", instance="a", template="k", reason="taken"}'
        values: '20+20x20'
      - series: 'lockruntime_renewals_total{namespace="prod", job="api", instance="a", template="k", result="failed"}'
        values: '20+20x20'
      - series: 'lockruntime_stuck_total{namespace="prod", job="api", instance="a", template="k", what="queue"}'
        values: '20+20x20'
      - series: 'lockruntime_refused_total{namespace="prod", job="api", instance="a", template="k", reason="wait_timed_out"}'
        values: '20+20x20'
      - series: 'lockruntime_cap_reached_total{namespace="prod", job="api", instance="a", template="k"}'
        values: '20+20x20'
      - series: 'lockruntime_interrupted_total{namespace="prod", job="api", instance="a", template="k", cause="error"}'
        values: '20+20x20'
      - series: 'lockruntime_marks_found_total{namespace="prod", job="api", instance="a", template="k", action="refused"}'
        values: '20+20x20'
      - series: 'lockruntime_backend_up{namespace="staging", job="api", instance="a", address="redis"}'
        values: '0x20'
      - series: 'lockruntime_lost_total{namespace="staging", job="api", instance="a", template="k", reason="taken"}'
        values: '20+20x20'
      - series: 'lockruntime_renewals_total{namespace="staging", job="api", instance="a", template="k", result="failed"}'
        values: '20+20x20'
      - series: 'lockruntime_stuck_total{namespace="staging", job="api", instance="a", template="k", what="queue"}'
        values: '20+20x20'
      - series: 'lockruntime_refused_total{namespace="staging", job="api", instance="a", template="k", reason="wait_timed_out"}'
        values: '20+20x20'
      - series: 'lockruntime_cap_reached_total{namespace="staging", job="api", instance="a", template="k"}'
        values: '20+20x20'
      - series: 'lockruntime_interrupted_total{namespace="staging", job="api", instance="a", template="k", cause="error"}'
        values: '20+20x20'
      - series: 'lockruntime_marks_found_total{namespace="staging", job="api", instance="a", template="k", action="refused"}'
        values: '20+20x20'
    promql_expr_test:
      - expr: count by (namespace, job) (ALERTS{alertstate="firing"})
        eval_time: 20m
        exp_samples:
          - {labels: '{namespace="prod", job="api"}', value: 8}
          - {labels: '{namespace="staging", job="api"}', value: 8}
  - name: a target with the same address in another namespace brings no old event back
    interval: 1m
    input_series:
      - series: 'lockruntime_lost_total{namespace="prod", job="api", instance="a", template="k", reason="taken"}'
        values: '1x30 stale 1x20'
      - series: 'up{namespace="prod", job="api", instance="a"}'
        values: '1x30 0 1x20'
      - series: 'up{namespace="staging", job="api", instance="a"}'
        values: '1x52'
    promql_expr_test:
      - expr: count by (job) (max_over_time(ALERTS{alertstate="firing"}[30m]))
        eval_time: 50m
        exp_samples: []
  - name: a jump in the share of mismatches, but not a client that always reuses its keys
    interval: 5m
    input_series:
      # A deploy at 12 h, in a process that had no mismatch before, and in one that had a few.
      - series: 'lockruntime_mismatches_total{template="first", reason="other_request"}'
        values: '_x143 5x24'
      - series: 'lockruntime_mismatches_total{template="jump", reason="no_result"}'
        values: '0+1x143 144+100x24'
      - series: 'lockruntime_replayed_total{template="jump"}'
        values: '0+100x168'
      - series: 'lockruntime_mismatches_total{template="steady", reason="other_request"}'
        values: '0+10x168'
      - series: 'lockruntime_replayed_total{template="steady"}'
        values: '0+90x168'
    promql_expr_test:
      - expr: count(ALERTS{alertname="RetriesStoppedMatching", alertstate="firing"}) or vector(0)
        eval_time: 11h
        exp_samples: [{value: 0}]
      - expr: count by (template) (ALERTS{alertname="RetriesStoppedMatching", alertstate="firing"})
        eval_time: 13h
        exp_samples:
          - {labels: '{template="first"}', value: 1}
          - {labels: '{template="jump"}', value: 1}
