# See truemirror at work: two Kafka clusters, a producer, a mirror, Prometheus with the alert rules and Grafana with the board.
#
#   docker compose -f deploy/compose.yaml up --build
#
#   http://localhost:9495     status page of truemirror
#   http://localhost:3000     Grafana
#   http://localhost:9090     Prometheus
#
#   docker compose -f deploy/compose.yaml exec truemirror truemirror describe
#   docker compose -f deploy/compose.yaml down
#
# Needs Compose 2.23.1 or later. For a look only: nothing here has a password, and "down" deletes all records.
name: truemirror

x-kafka: &kafka
  image: apache/kafka:4.0.0
  restart: unless-stopped

x-broker: &broker
  KAFKA_NODE_ID: 1
  KAFKA_PROCESS_ROLES: broker,controller
  KAFKA_LISTENERS: PLAINTEXT://:9092,CONTROLLER://:9093
  KAFKA_CONTROLLER_LISTENER_NAMES: CONTROLLER
  KAFKA_LISTENER_SECURITY_PROTOCOL_MAP: PLAINTEXT:PLAINTEXT,CONTROLLER:PLAINTEXT
  KAFKA_CONTROLLER_QUORUM_VOTERS: 1@localhost:9093
  KAFKA_OFFSETS_TOPIC_REPLICATION_FACTOR: 1
  KAFKA_TRANSACTION_STATE_LOG_REPLICATION_FACTOR: 1
  KAFKA_TRANSACTION_STATE_LOG_MIN_ISR: 1
  KAFKA_GROUP_INITIAL_REBALANCE_DELAY_MS: 0
  KAFKA_NUM_PARTITIONS: 3

services:
  source:
    <<: *kafka
    environment:
      <<: *broker
      # The image gives every cluster the same id, and truemirror refuses to copy a cluster to itself.
      CLUSTER_ID: c291cmNlLWNsdXN0ZXItMQ
      KAFKA_ADVERTISED_LISTENERS: PLAINTEXT://source:9092

  destination:
    <<: *kafka
    environment:
      <<: *broker
      CLUSTER_ID: ZGVzdGluYXRpb24tY2x1LQ
      KAFKA_ADVERTISED_LISTENERS: PLAINTEXT://destination:9092

  producer:
    <<: *kafka
    depends_on: [source]
    command:
      - /opt/kafka/bin/kafka-producer-perf-test.sh
      - --topic
      - orders
      - --num-records
      - "1000000000"
      - --record-size
      - "200"
      - --throughput
      - "200"
      - --producer-props
      - bootstrap.servers=source:9092

  truemirror:
    build: ..
    image: truemirror
    restart: unless-stopped
    depends_on: [source, destination]
    read_only: true
    cap_drop: [ALL]
    ports: ["127.0.0.1:9495:9495"]
    # Not an inline config: Compose copies those into the container, and refuses that for a read-only service.
    volumes:
      - ./compose:/etc/truemirror:ro

  prometheus:
    image: prom/prometheus:v3.5.0
    restart: unless-stopped
    ports: ["127.0.0.1:9090:9090"]
    configs:
      - source: prometheus
        target: /etc/prometheus/prometheus.yml
    volumes:
      - ./prometheus/alerts.yml:/etc/prometheus/alerts.yml:ro

  grafana:
    image: grafana/grafana:12.2.0
    restart: unless-stopped
    depends_on: [prometheus]
    ports: ["127.0.0.1:3000:3000"]
    environment:
      GF_AUTH_ANONYMOUS_ENABLED: "true"
      GF_DASHBOARDS_DEFAULT_HOME_DASHBOARD_PATH: /boards/truemirror.json
    configs:
      - source: datasource
        target: /etc/grafana/provisioning/datasources/prometheus.yaml
      - source: boards
        target: /etc/grafana/provisioning/dashboards/truemirror.yaml
    volumes:
      - ./grafana:/boards:ro

configs:
  prometheus:
    content: |
      global:
        scrape_interval: 5s
        evaluation_interval: 5s
      rule_files: [alerts.yml]
      scrape_configs:
        - job_name: truemirror
          static_configs:
            - targets: ["truemirror:9495"]

  datasource:
    content: |
      apiVersion: 1
      datasources:
        - name: Prometheus
          type: prometheus
          url: http://prometheus:9090
          isDefault: true
          jsonData:
            timeInterval: 5s

  boards:
    content: |
      apiVersion: 1
      providers:
        - name: truemirror
          type: file
          options:
            path: /boards
