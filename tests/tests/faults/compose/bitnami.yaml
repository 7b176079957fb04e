# After the README of bitnami/kafka: the image finds the keystores by their names, and chooses the mechanisms.
services:
  kafka:
    hostname: kafka.example.com
    volumes:
      - ./secrets/named.keystore.jks:/opt/bitnami/kafka/config/certs/kafka.keystore.jks:ro
      - ./secrets/truststore.jks:/opt/bitnami/kafka/config/certs/kafka.truststore.jks:ro
    environment:
      KAFKA_CFG_NODE_ID: 0
      KAFKA_CFG_PROCESS_ROLES: controller,broker
      KAFKA_CFG_CONTROLLER_QUORUM_VOTERS: 0@kafka:9093
      KAFKA_CFG_CONTROLLER_LISTENER_NAMES: CONTROLLER
      KAFKA_CFG_LISTENERS: SASL_SSL://:9092,CONTROLLER://:9093
      KAFKA_CFG_ADVERTISED_LISTENERS: SASL_SSL://:9092
      KAFKA_CFG_LISTENER_SECURITY_PROTOCOL_MAP: CONTROLLER:SASL_PLAINTEXT,SASL_SSL:SASL_SSL
      KAFKA_CFG_INTER_BROKER_LISTENER_NAME: SASL_SSL
      KAFKA_CFG_SASL_MECHANISM_CONTROLLER_PROTOCOL: PLAIN
      KAFKA_CFG_SASL_MECHANISM_INTER_BROKER_PROTOCOL: PLAIN
      KAFKA_CONTROLLER_USER: controller
      KAFKA_CONTROLLER_PASSWORD: controller-secret
      KAFKA_INTER_BROKER_USER: broker
      KAFKA_INTER_BROKER_PASSWORD: broker-secret
      KAFKA_CLIENT_LISTENER_NAME: SASL_SSL
      KAFKA_CLIENT_USERS: alice
      KAFKA_CLIENT_PASSWORDS: alice-secret
      KAFKA_TLS_TYPE: JKS
      KAFKA_CERTIFICATE_PASSWORD: store-secret
