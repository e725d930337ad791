# Prometheus for the three nodes of docker-compose.yml. docs/operate/monitoring.md shows how to scrape your own cluster.

global:
  scrape_interval: 15s
  evaluation_interval: 15s

rule_files: [alerts.yml]

alerting:
  alertmanagers:
    - static_configs:
        - targets: ["alertmanager:9093"]

scrape_configs:
  # Each cluster needs its own job, whose name begins with "palisade".
  - job_name: palisade
    static_configs:
      - targets: ["n1:7172", "n2:7172", "n3:7172"]
