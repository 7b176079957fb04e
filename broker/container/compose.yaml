# One broker. Clients on this machine connect to localhost:9092, and other services to kafka:19092.
# The status page is at http://localhost:9644/.
services:
  kafka:
    image: millrace:0.1.0
    ports: ["127.0.0.1:9092:9092", "127.0.0.1:9644:9644"]
    volumes: ["data:/var/lib/millrace"]
    environment:
      KAFKA_LISTENERS: HOST://:9092,SERVICES://:19092
      KAFKA_ADVERTISED_LISTENERS: HOST://localhost:9092,SERVICES://kafka:19092
      KAFKA_LISTENER_SECURITY_PROTOCOL_MAP: HOST:PLAINTEXT,SERVICES:PLAINTEXT
      KAFKA_INTER_BROKER_LISTENER_NAME: SERVICES

volumes:
  data:
