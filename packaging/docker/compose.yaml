# Three nodes for development, without TLS or logins. Start them with `docker compose up --wait`.
#
# On the host, clients use localhost:19092, 29092 and 39092, and the console is at http://localhost:19404.
# Other containers use ottla-1:9092, ottla-2:9092 and ottla-3:9092.
name: ottla

x-node: &node
  image: ottla:0.6.0
  # Build or load the image first.
  pull_policy: never
  stop_grace_period: 1m
  healthcheck:
    test: [CMD, wget, -q, -O, /dev/null, "http://127.0.0.1:9404/health/ready"]
    interval: 5s
    start_period: 1m

x-environment: &environment
  CLUSTER_ID: b3R0bGEtY29tcG9zZS0wMQ
  KAFKA_PROCESS_ROLES: broker,controller
  KAFKA_CONTROLLER_QUORUM_VOTERS: 1@ottla-1:9093,2@ottla-2:9093,3@ottla-3:9093
  KAFKA_LISTENERS: INTERNAL://:9092,CONTROLLER://:9093,HOST://:9094
  KAFKA_LISTENER_SECURITY_PROTOCOL_MAP: INTERNAL:PLAINTEXT,CONTROLLER:PLAINTEXT,HOST:PLAINTEXT
  KAFKA_CONTROLLER_LISTENER_NAMES: CONTROLLER
  KAFKA_INTER_BROKER_LISTENER_NAME: INTERNAL
  KAFKA_HTTP_LISTENER: 0.0.0.0:9404
  # The console shows records without a login, as the Kafka ports do.
  KAFKA_HTTP_CONSOLE_MODE: read-only
  KAFKA_LOG_DIRS: /var/lib/kafka/data
  KAFKA_DEFAULT_REPLICATION_FACTOR: 3
  KAFKA_MIN_INSYNC_REPLICAS: 2

services:
  ottla-1:
    <<: *node
    environment:
      <<: *environment
      KAFKA_NODE_ID: 1
      KAFKA_ADVERTISED_LISTENERS: INTERNAL://ottla-1:9092,HOST://localhost:19092
    ports: ["127.0.0.1:19092:9094", "127.0.0.1:19404:9404"]
    volumes: ["data-1:/var/lib/kafka/data"]

  ottla-2:
    <<: *node
    environment:
      <<: *environment
      KAFKA_NODE_ID: 2
      KAFKA_ADVERTISED_LISTENERS: INTERNAL://ottla-2:9092,HOST://localhost:29092
    ports: ["127.0.0.1:29092:9094", "127.0.0.1:29404:9404"]
    volumes: ["data-2:/var/lib/kafka/data"]

  ottla-3:
    <<: *node
    environment:
      <<: *environment
      KAFKA_NODE_ID: 3
      KAFKA_ADVERTISED_LISTENERS: INTERNAL://ottla-3:9092,HOST://localhost:39092
    ports: ["127.0.0.1:39092:9094", "127.0.0.1:39404:9404"]
    volumes: ["data-3:/var/lib/kafka/data"]

volumes:
  data-1:
  data-2:
  data-3:
