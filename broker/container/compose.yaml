# One broker. Clients on this machine connect to localhost:9092, and other services to kafka:19092.
# The status page is at http://localhost:9644/.
# The HTTP API and the schema registry are at http://localhost:18081, and for other services at http://kafka:8081.
services:
  kafka:
    image: millrace:0.1.0
    ports: ["127.0.0.1:9092:9092", "127.0.0.1:9644:9644", "127.0.0.1:${MILLRACE_API_PORT:-18081}:8081"]
    volumes: ["data:/var/lib/millrace"]
    environment:
      KAFKA_LISTENERS: HOST://:9092,SERVICES://:19092
      KAFKA_ADVERTISED_LISTENERS: HOST://localhost:9092,SERVICES://kafka:19092
      KAFKA_LISTENER_SECURITY_PROTOCOL_MAP: HOST:PLAINTEXT,SERVICES:PLAINTEXT
      KAFKA_INTER_BROKER_LISTENER_NAME: SERVICES
      # Everyone who reaches the ports 8081 and 9644 can read records, so keep them on 127.0.0.1.
      KAFKA_HTTP_API_LISTEN: ":8081"
      KAFKA_HTTP_API_LISTENER_NAME: HOST
      KAFKA_HTTP_RECORDS_ENABLE: "true"

volumes:
  data:
