# The servers of the tests in containers, for machines where they are not
# installed. ./test.sh uses it, and so may you:
#
#   GOCAP_PORT=55432 docker compose -f internal/testkit/testenv/compose.yaml up --wait postgres
#
# The port is given, not picked by Docker, because it would change when a test
# restarts its own node. Data are in anonymous volumes, not in memory: a test
# that kills its node expects them to be there afterwards.
services:
  postgres:
    image: postgres:17-alpine
    command: postgres -c max_connections=200 ${GOCAP_SETTINGS:-}
    environment:
      POSTGRES_HOST_AUTH_METHOD: trust
    ports: ["127.0.0.1:${GOCAP_PORT:-0}:5432"]
    healthcheck: &often
      test: ["CMD", "pg_isready", "--host=127.0.0.1", "--username=postgres"]
      interval: 1s
      timeout: 5s
      retries: 120

  mariadb:
    image: mariadb:11.4
    command: mariadbd --max-connections=300 --skip-name-resolve --skip-ssl ${GOCAP_SETTINGS:-}
    environment:
      MARIADB_ALLOW_EMPTY_ROOT_PASSWORD: "1"
    ports: ["127.0.0.1:${GOCAP_PORT:-0}:3306"]
    healthcheck:
      <<: *often
      test: ["CMD", "healthcheck.sh", "--connect", "--innodb_initialized"]

  rabbitmq:
    image: rabbitmq:4.2-alpine
    # Its data bear the name of the host.
    hostname: gocap
    environment:
      SETTINGS: ${GOCAP_SETTINGS:-}
    command: ["sh", "-c", "echo \"$$SETTINGS\" >/etc/rabbitmq/conf.d/90-test.conf && exec docker-entrypoint.sh rabbitmq-server"]
    ports: ["127.0.0.1:${GOCAP_PORT:-0}:5672"]
    healthcheck:
      <<: *often
      test: ["CMD", "rabbitmq-diagnostics", "--quiet", "check_port_connectivity"]
      timeout: 20s

  redis:
    image: redis:7.2-alpine
    command: redis-server ${GOCAP_SETTINGS:-}
    ports: ["127.0.0.1:${GOCAP_PORT:-0}:6379"]
    healthcheck:
      <<: *often
      test: ["CMD", "redis-cli", "ping"]

  nats:
    image: nats:2-alpine
    environment:
      SETTINGS: ${GOCAP_SETTINGS:-}
    command: ["sh", "-c", "echo \"$$SETTINGS\" >/tmp/nats.conf && exec nats-server -c /tmp/nats.conf -js -sd /data -m 8222"]
    volumes: [/data]
    ports: ["127.0.0.1:${GOCAP_PORT:-0}:4222"]
    healthcheck:
      <<: *often
      test: ["CMD", "wget", "--quiet", "--spider", "http://127.0.0.1:8222/healthz"]

  kafka:
    image: apache/kafka:4.0.1
    environment:
      KAFKA_NODE_ID: "1"
      KAFKA_PROCESS_ROLES: broker,controller
      # The broker cannot reach its published port, so it has an internal listener too.
      KAFKA_LISTENERS: HOST://:9092,CONTROLLER://:9093,INTERNAL://:9094
      KAFKA_ADVERTISED_LISTENERS: HOST://127.0.0.1:${GOCAP_PORT:-0},INTERNAL://localhost:9094
      KAFKA_LISTENER_SECURITY_PROTOCOL_MAP: HOST:PLAINTEXT,CONTROLLER:PLAINTEXT,INTERNAL:PLAINTEXT
      KAFKA_INTER_BROKER_LISTENER_NAME: INTERNAL
      KAFKA_CONTROLLER_LISTENER_NAMES: CONTROLLER
      KAFKA_CONTROLLER_QUORUM_VOTERS: 1@localhost:9093
      KAFKA_OFFSETS_TOPIC_REPLICATION_FACTOR: "1"
      KAFKA_TRANSACTION_STATE_LOG_REPLICATION_FACTOR: "1"
      KAFKA_TRANSACTION_STATE_LOG_MIN_ISR: "1"
      KAFKA_GROUP_MIN_SESSION_TIMEOUT_MS: "1000"
      KAFKA_GROUP_INITIAL_REBALANCE_DELAY_MS: "0"
    ports: ["127.0.0.1:${GOCAP_PORT:-0}:9092"]

  # It needs the command replSetInitiate, which test.sh sends.
  mongodb:
    image: mongo:8
    # The member is named after the host.
    hostname: gocap
    command: mongod --replSet rs --bind_ip_all ${GOCAP_SETTINGS:-}
    ulimits: {nofile: 64000}
    ports: ["127.0.0.1:${GOCAP_PORT:-0}:27017"]

  moto:
    image: motoserver/moto:5.1.22
    ports: ["127.0.0.1:${GOCAP_PORT:-0}:5000"]

  # In the network of the machine, to reach a PostgreSQL server that listens on
  # its loopback alone.
  pgbouncer:
    build:
      dockerfile_inline: |
        FROM alpine:3
        RUN apk add --no-cache pgbouncer
        USER nobody
    network_mode: host
    environment:
      SETTINGS: ${GOCAP_SETTINGS:-}
    command: ["sh", "-c", "echo \"$$SETTINGS\" >/tmp/pgbouncer.ini && exec pgbouncer /tmp/pgbouncer.ini"]

  # It uses the machine's network for the same reason.
  pgpool:
    build:
      dockerfile_inline: |
        FROM debian:bookworm-slim
        RUN apt-get update && apt-get install -y --no-install-recommends pgpool2
        USER nobody
        WORKDIR /tmp
    network_mode: host
    environment:
      SETTINGS: ${GOCAP_SETTINGS:-}
    command: ["sh", "-c", "echo \"$$SETTINGS\" >pgpool.conf && touch pcp.conf && exec pgpool -n -f pgpool.conf -F pcp.conf"]
