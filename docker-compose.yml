# A cluster of three nodes on one machine, for trying Palisade. It uses TLS and access tokens.
#
#   docker compose up -d                                                      builds the image if there is none
#   docker compose run --rm client lock nightly -- palisade who nightly       runs a command under a lock
#   docker compose --profile monitoring up -d                                 adds Prometheus and Grafana (docs/operate/monitoring.md)
#   docker compose down                                                       keeps the data; `down -v` deletes it
#
# docs/operate/docker.md says how to connect from the host. Every version of Docker Compose since 1.29 works.

x-container: &container
  image: ${PALISADE_IMAGE:-palisade}
  # A container only writes to its volumes, and to temporary files.
  read_only: true
  tmpfs: /tmp
  cap_drop: [ALL]
  security_opt: ["no-new-privileges:true"]

x-node: &node
  <<: *container
  command: serve
  depends_on: {context: {condition: service_completed_successfully}}
  restart: unless-stopped
  # A stop takes up to 9 s: the node transfers its leadership, and closes its client connections gradually if it has many.
  stop_grace_period: 10s
  healthcheck:
    # Checks that this node reaches a leader with a majority, and has caught up.
    test: ["CMD", "palisade", "status", "--local", "--endpoints", "127.0.0.1:7170", "--timeout", "2s"]
    interval: 3s
    timeout: 5s
    retries: 3
    start_period: 30s
  # There is no CPU limit, because a throttled leader misses its heartbeats.
  mem_limit: 1g
  pids_limit: 512
  logging:
    driver: json-file
    options: {max-size: 10m, max-file: "3"}

x-environment: &environment
  PALISADE_MEMBERS: n1=n1-peer:7171,n2=n2-peer:7171,n3=n3-peer:7171
  PALISADE_DATA_DIR: /var/lib/palisade
  PALISADE_LISTEN: 0.0.0.0:7170
  # This port needs no access token, so it isn't published. It has only metrics and health checks.
  PALISADE_METRICS_LISTEN: 0.0.0.0:7172
  PALISADE_KEY: /etc/palisade/key/cluster.key
  # Programs such as curl on the host expect these names in the certificate.
  PALISADE_TLS_NAMES: 127.0.0.1,localhost
  # The health check uses this context.
  PALISADE_CONTEXT: /etc/palisade/context/root.json

x-monitoring: &monitoring
  <<: *container
  profiles: [monitoring]
  restart: unless-stopped

services:
  # `key` and `context` run before the nodes, and then exit. They create the cluster key, and a context (the connection file of
  # a client) with all rights.
  key:
    <<: *container
    # Only this service builds the image, because Compose would run several builds of one name side by side. A trial doesn't wait for
    # profile-guided optimization.
    build: {context: ., args: {PGO: "no"}}
    command: key new --if-missing --marker /etc/palisade/key/uninitialized /etc/palisade/key/cluster.key
    network_mode: none
    volumes: ["key:/etc/palisade/key"]
  context:
    <<: *container
    entrypoint: palisade context new --key /etc/palisade/key/cluster.key
    command: /etc/palisade/context/root.json --force --endpoints n1:7170,n2:7170,n3:7170
    # Your containers may run as any user. Only those that mount the volume can read the file.
    environment: {PALISADE_READABLE: "true"}
    depends_on: {key: {condition: service_completed_successfully}}
    network_mode: none
    volumes: ["key:/etc/palisade/key:ro", "context:/etc/palisade/context"]

  n1:
    <<: *node
    environment: {<<: *environment, PALISADE_NAME: n1, PALISADE_ADVERTISE: "n1:7170", PALISADE_PEER_LISTEN: "n1-peer:7171"}
    networks: {default: {}, peers: {aliases: [n1-peer]}}
    ports: ["127.0.0.1:${PALISADE_N1_PORT:-7170}:7170"]
    volumes: ["n1:/var/lib/palisade", "key:/etc/palisade/key:ro", "context:/etc/palisade/context:ro"]
  n2:
    <<: *node
    environment: {<<: *environment, PALISADE_NAME: n2, PALISADE_ADVERTISE: "n2:7170", PALISADE_PEER_LISTEN: "n2-peer:7171"}
    networks: {default: {}, peers: {aliases: [n2-peer]}}
    ports: ["127.0.0.1:${PALISADE_N2_PORT:-7180}:7170"]
    volumes: ["n2:/var/lib/palisade", "key:/etc/palisade/key:ro", "context:/etc/palisade/context:ro"]
  n3:
    <<: *node
    environment: {<<: *environment, PALISADE_NAME: n3, PALISADE_ADVERTISE: "n3:7170", PALISADE_PEER_LISTEN: "n3-peer:7171"}
    networks: {default: {}, peers: {aliases: [n3-peer]}}
    ports: ["127.0.0.1:${PALISADE_N3_PORT:-7190}:7170"]
    volumes: ["n3:/var/lib/palisade", "key:/etc/palisade/key:ro", "context:/etc/palisade/context:ro"]

  # `init` creates the cluster while the marker exists, which was created with the cluster key, and then removes the marker. So nodes
  # whose volumes are emptied later wait for an admin, instead of granting locks that are still held.
  init:
    <<: *container
    command: init --marker /etc/palisade/key/uninitialized
    environment:
      PALISADE_CONTEXT: /etc/palisade/context/root.json
    depends_on: {n1: {condition: service_started}, n2: {condition: service_started}, n3: {condition: service_started}}
    volumes: ["key:/etc/palisade/key", "context:/etc/palisade/context:ro"]
  # This service has no container. `up --wait` treats the exit of `init` as a failure unless another service waits for that exit.
  initialized:
    <<: *container
    deploy: {replicas: 0}
    depends_on: {init: {condition: service_completed_successfully}}

  # `up` doesn't start this service. `docker compose run client` runs a command of palisade. It has no access to the cluster key.
  client:
    <<: *container
    profiles: [client]
    environment:
      PALISADE_CONTEXT: /etc/palisade/context/root.json
    volumes: ["context:/etc/palisade/context:ro"]

  prometheus:
    <<: *monitoring
    image: prom/prometheus:v3.5.0
    ports: ["127.0.0.1:${PALISADE_PROMETHEUS_PORT:-9090}:9090"]
    volumes: ["./deploy/monitoring:/etc/prometheus:ro", "prometheus:/prometheus"]
  alertmanager:
    <<: *monitoring
    image: prom/alertmanager:v0.28.1
    ports: ["127.0.0.1:${PALISADE_ALERTMANAGER_PORT:-9093}:9093"]
    volumes: ["./deploy/monitoring:/etc/alertmanager:ro", "alertmanager:/alertmanager"]
  grafana:
    <<: *monitoring
    image: grafana/grafana:12.1.0
    environment:
      # Visitors can see the dashboard without a login. Logins are off, because the admin has a default password.
      GF_AUTH_ANONYMOUS_ENABLED: "true"
      GF_AUTH_DISABLE_LOGIN_FORM: "true"
      GF_AUTH_BASIC_ENABLED: "false"
      GF_DASHBOARDS_DEFAULT_HOME_DASHBOARD_PATH: /etc/grafana/dashboards/palisade.json
    ports: ["127.0.0.1:${PALISADE_GRAFANA_PORT:-3000}:3000"]
    volumes:
      - ./deploy/monitoring/grafana/datasource.yml:/etc/grafana/provisioning/datasources/palisade.yml:ro
      - ./deploy/monitoring/grafana/provider.yml:/etc/grafana/provisioning/dashboards/palisade.yml:ro
      - ./deploy/monitoring/grafana/dashboard.json:/etc/grafana/dashboards/palisade.json:ro
      - grafana:/var/lib/grafana

networks:
  # The peer ports listen only in this network, so clients can't reach them.
  peers: {internal: true}

volumes:
  key:
  context:
  n1:
  n2:
  n3:
  prometheus:
  alertmanager:
  grafana:
