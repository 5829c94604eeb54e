# Add this to Alertmanager's configuration, so that an outage of the backend doesn't also notify you of each of its
# effects. LockLost still pages, because somebody must check what the cancelled functions had already done.
# If you add labels to the rules in prometheus-alerts.yml to tell your services apart, add them to `equal` too.
inhibit_rules:
  - source_matchers: ['alertname = "LockStorageDown"']
    target_matchers:
      - 'alertname =~ "LockCallsFail|LockServerDown|LockRenewalsFail|LockWaitsTimeOut|NoLeader|JobMissedAPeriod"'
    equal: [namespace, job]
