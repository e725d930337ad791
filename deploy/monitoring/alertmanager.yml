# Sends critical alerts to the receiver `page`, and all others to `ticket`.

route:
  receiver: ticket
  # With `lock` and `jobs`, each late or failed job gets its own notification.
  group_by: [job, alertname, lock, jobs]
  group_wait: 30s
  group_interval: 5m
  routes:
    - matchers: ['severity="critical"']
      receiver: page

# Nobody is notified until you give each receiver an integration, for example:
#   webhook_configs: [{url: "https://alerts.example.com/hook"}]
receivers:
  - name: page
  - name: ticket

inhibit_rules:
  # One alert is enough if all nodes are down.
  - source_matchers: ['alertname="PalisadeClusterDown"']
    target_matchers: ['alertname="PalisadeNodeDown"']
    equal: [job]
