# Connects Grafana to the Prometheus of docker-compose.yml.
apiVersion: 1
datasources:
  - name: Prometheus
    uid: prometheus
    type: prometheus
    access: proxy
    url: http://prometheus:9090
    isDefault: true
    # This must equal the scrape interval, because Grafana derives the windows of rates from it.
    jsonData: {timeInterval: 15s}
