# Three brokers, of which one may fail. Clients on this machine connect to localhost:9092,localhost:9093,localhost:9094, and
# other services to kafka-1:19092,kafka-2:19092,kafka-3:19092. The status page is at http://localhost:9644/.
# The HTTP API and the schema registry are at http://localhost:18081, and for other services at http://kafka-1:8081.
x-settings: &settings
  KAFKA_LISTENERS: HOST://:9092,SERVICES://:19092,CONTROLLER://:9091
  KAFKA_LISTENER_SECURITY_PROTOCOL_MAP: HOST:PLAINTEXT,SERVICES:PLAINTEXT,CONTROLLER:PLAINTEXT
  KAFKA_INTER_BROKER_LISTENER_NAME: SERVICES
  KAFKA_CONTROLLER_LISTENER_NAMES: CONTROLLER
  KAFKA_CONTROLLER_QUORUM_VOTERS: 1@kafka-1:9091,2@kafka-2:9091,3@kafka-3:9091
  KAFKA_DEFAULT_REPLICATION_FACTOR: 3
  KAFKA_MIN_INSYNC_REPLICAS: 2
  # Everyone who reaches the ports 8081 and 9644 can read records, so keep them on 127.0.0.1.
  KAFKA_HTTP_API_LISTEN: ":8081"
  KAFKA_HTTP_API_LISTENER_NAME: HOST
  KAFKA_HTTP_RECORDS_ENABLE: "true"

services:
  kafka-1:
    image: millrace:0.1.0
    ports: ["127.0.0.1:9092:9092", "127.0.0.1:9644:9644", "127.0.0.1:${MILLRACE_API_PORT:-18081}:8081"]
    volumes: ["data-1:/var/lib/millrace"]
    environment:
      <<: *settings
      KAFKA_NODE_ID: 1
      KAFKA_ADVERTISED_LISTENERS: HOST://localhost:9092,SERVICES://kafka-1:19092
  kafka-2:
    image: millrace:0.1.0
    ports: ["127.0.0.1:9093:9092", "127.0.0.1:9645:9644", "127.0.0.1:18082:8081"]
    volumes: ["data-2:/var/lib/millrace"]
    environment:
      <<: *settings
      KAFKA_NODE_ID: 2
      KAFKA_ADVERTISED_LISTENERS: HOST://localhost:9093,SERVICES://kafka-2:19092
  kafka-3:
    image: millrace:0.1.0
    ports: ["127.0.0.1:9094:9092", "127.0.0.1:9646:9644", "127.0.0.1:18083:8081"]
    volumes: ["data-3:/var/lib/millrace"]
    environment:
      <<: *settings
      KAFKA_NODE_ID: 3
      KAFKA_ADVERTISED_LISTENERS: HOST://localhost:9094,SERVICES://kafka-3:19092

volumes:
  data-1:
  data-2:
  data-3:
