# Makes Grafana load dashboard.json, which docker-compose.yml mounts into this folder.
apiVersion: 1
providers:
  - name: Palisade
    type: file
    options: {path: /etc/grafana/dashboards}
