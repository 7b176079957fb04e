# After examples/kafka-cluster-ssl of confluentinc/kafka-images: the host's network, and TLS also for controllers.
x-service: &service
  network_mode: host
  volumes: ["./secrets:/etc/kafka/secrets"]
x-common: &common
  # The only addition: nodes on one host cannot all have the default port of the status page.
  KAFKA_HTTP_LISTEN: ""
  CLUSTER_ID: 4L6g3nShT-eMCtK--X86sw
  KAFKA_CONTROLLER_QUORUM_VOTERS: 1@localhost:19093,2@localhost:29093,3@localhost:39093
  KAFKA_CONTROLLER_LISTENER_NAMES: CONTROLLER
  KAFKA_LISTENER_NAME_CONTROLLER_SSL_CLIENT_AUTH: requested
x-controller: &controller
  KAFKA_PROCESS_ROLES: controller
  KAFKA_LISTENER_SECURITY_PROTOCOL_MAP: CONTROLLER:SSL
  KAFKA_LISTENER_NAME_CONTROLLER_SSL_KEYSTORE_FILENAME: unnamed.keystore.jks
  KAFKA_LISTENER_NAME_CONTROLLER_SSL_KEYSTORE_LOCATION: /etc/kafka/secrets/unnamed.keystore.jks
  KAFKA_LISTENER_NAME_CONTROLLER_SSL_KEYSTORE_PASSWORD: store-secret
  KAFKA_LISTENER_NAME_CONTROLLER_SSL_KEYSTORE_CREDENTIALS: password
  KAFKA_LISTENER_NAME_CONTROLLER_SSL_KEY_CREDENTIALS: password
  KAFKA_LISTENER_NAME_CONTROLLER_SSL_TRUSTSTORE_FILENAME: truststore.jks
  KAFKA_LISTENER_NAME_CONTROLLER_SSL_TRUSTSTORE_LOCATION: /etc/kafka/secrets/truststore.jks
  KAFKA_LISTENER_NAME_CONTROLLER_SSL_TRUSTSTORE_PASSWORD: store-secret
  KAFKA_LISTENER_NAME_CONTROLLER_SSL_TRUSTSTORE_CREDENTIALS: password
  KAFKA_LISTENER_NAME_CONTROLLER_SSL_ENDPOINT_IDENTIFICATION_ALGORITHM: " "
x-broker: &broker
  KAFKA_PROCESS_ROLES: broker
  KAFKA_LISTENER_SECURITY_PROTOCOL_MAP: CONTROLLER:SSL,SSL:SSL
  KAFKA_INTER_BROKER_LISTENER_NAME: SSL
  KAFKA_LISTENER_NAME_SSL_SSL_CLIENT_AUTH: requested
  KAFKA_SSL_CLIENT_AUTH: requested
  KAFKA_SSL_KEYSTORE_FILENAME: unnamed.keystore.jks
  KAFKA_SSL_KEYSTORE_CREDENTIALS: password
  KAFKA_SSL_KEY_CREDENTIALS: password
  KAFKA_SSL_TRUSTSTORE_FILENAME: truststore.jks
  KAFKA_SSL_TRUSTSTORE_CREDENTIALS: password
  KAFKA_SSL_ENDPOINT_IDENTIFICATION_ALGORITHM: " "
services:
  controller-1:
    <<: *service
    environment: {<<: [*common, *controller], KAFKA_NODE_ID: 1, KAFKA_LISTENERS: "CONTROLLER://localhost:19093"}
  controller-2:
    <<: *service
    environment: {<<: [*common, *controller], KAFKA_NODE_ID: 2, KAFKA_LISTENERS: "CONTROLLER://localhost:29093"}
  controller-3:
    <<: *service
    environment: {<<: [*common, *controller], KAFKA_NODE_ID: 3, KAFKA_LISTENERS: "CONTROLLER://localhost:39093"}
  kafka-1:
    <<: *service
    environment: {<<: [*common, *broker], KAFKA_NODE_ID: 4, KAFKA_ADVERTISED_LISTENERS: "SSL://localhost:19092"}
  kafka-2:
    <<: *service
    environment: {<<: [*common, *broker], KAFKA_NODE_ID: 5, KAFKA_ADVERTISED_LISTENERS: "SSL://localhost:29092"}
  kafka-3:
    <<: *service
    environment: {<<: [*common, *broker], KAFKA_NODE_ID: 6, KAFKA_ADVERTISED_LISTENERS: "SSL://localhost:39092"}
