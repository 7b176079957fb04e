# After docker/examples of apache/kafka: separate controllers, and certificates for all clients of the brokers.
x-common: &common
  CLUSTER_ID: 4L6g3nShT-eMCtK--X86sw
  KAFKA_CONTROLLER_QUORUM_VOTERS: 1@controller-1:29092,2@controller-2:29092,3@controller-3:29092
  KAFKA_CONTROLLER_LISTENER_NAMES: CONTROLLER
  KAFKA_OFFSETS_TOPIC_REPLICATION_FACTOR: 1
  KAFKA_GROUP_INITIAL_REBALANCE_DELAY_MS: 0
  KAFKA_TRANSACTION_STATE_LOG_MIN_ISR: 1
  KAFKA_TRANSACTION_STATE_LOG_REPLICATION_FACTOR: 1
  KAFKA_SHARE_COORDINATOR_STATE_TOPIC_REPLICATION_FACTOR: 1
  KAFKA_SHARE_COORDINATOR_STATE_TOPIC_MIN_ISR: 1
x-controller: &controller
  KAFKA_PROCESS_ROLES: controller
  KAFKA_LISTENERS: CONTROLLER://:29092
x-broker: &broker
  KAFKA_PROCESS_ROLES: broker
  KAFKA_LISTENERS: SSL-INTERNAL://:19093,SSL://:9093
  KAFKA_LISTENER_SECURITY_PROTOCOL_MAP: SSL:SSL,CONTROLLER:PLAINTEXT,SSL-INTERNAL:SSL
  KAFKA_INTER_BROKER_LISTENER_NAME: SSL-INTERNAL
  KAFKA_SECURITY_PROTOCOL: SSL
  KAFKA_SSL_KEYSTORE_FILENAME: unnamed.keystore.jks
  KAFKA_SSL_KEYSTORE_CREDENTIALS: password
  KAFKA_SSL_KEY_CREDENTIALS: password
  KAFKA_SSL_TRUSTSTORE_FILENAME: truststore.jks
  KAFKA_SSL_TRUSTSTORE_CREDENTIALS: password
  KAFKA_SSL_CLIENT_AUTH: required
  KAFKA_SSL_ENDPOINT_IDENTIFICATION_ALGORITHM: ""
services:
  controller-1:
    environment: {<<: [*common, *controller], KAFKA_NODE_ID: 1}
  controller-2:
    environment: {<<: [*common, *controller], KAFKA_NODE_ID: 2}
  controller-3:
    environment: {<<: [*common, *controller], KAFKA_NODE_ID: 3}
  kafka-1:
    ports: ["29093:9093"]
    volumes: ["./secrets:/etc/kafka/secrets"]
    environment:
      <<: [*common, *broker]
      KAFKA_NODE_ID: 4
      KAFKA_ADVERTISED_LISTENERS: SSL-INTERNAL://kafka-1:19093,SSL://localhost:29093
  kafka-2:
    ports: ["39093:9093"]
    volumes: ["./secrets:/etc/kafka/secrets"]
    environment:
      <<: [*common, *broker]
      KAFKA_NODE_ID: 5
      KAFKA_ADVERTISED_LISTENERS: SSL-INTERNAL://kafka-2:19093,SSL://localhost:39093
  kafka-3:
    ports: ["49093:9093"]
    volumes: ["./secrets:/etc/kafka/secrets"]
    environment:
      <<: [*common, *broker]
      KAFKA_NODE_ID: 6
      KAFKA_ADVERTISED_LISTENERS: SSL-INTERNAL://kafka-3:19093,SSL://localhost:49093
