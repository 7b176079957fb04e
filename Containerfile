# The image for those who build with Docker or Podman: the very files that `make image` packs without either.
#   podman build --format docker -t millrace . && podman run -p 9092:9092 millrace
FROM docker.io/library/rust:1.100-slim-bookworm AS build
RUN apt-get update && apt-get install -y --no-install-recommends ca-certificates gcc g++ libc6-dev make python3 \
    && rm -rf /var/lib/apt/lists/*
WORKDIR /src
COPY . .
# `--build-arg PROFILE=quick` builds in half the time, for a first try.
ARG PROFILE=release
RUN cargo build --profile "$PROFILE" --locked --package millrace --package millrace-operator \
    && .ci/image --release "target/$PROFILE" --root /root-of-image

FROM scratch
COPY --from=build /root-of-image /
# Copied files can belong to root.
RUN chown -R 1000:0 /bitnami /etc/confluent/docker /kafka /opt/bitnami/kafka/config \
    /tmp/kafka-logs /tmp/kraft-combined-logs /var/lib/kafka /var/lib/millrace
USER 1000:1000
WORKDIR /var/lib/millrace
VOLUME /var/lib/millrace
ENV PATH=/usr/local/bin:/bin \
    OPENSSL_armcap=~0x20000 \
    MILLRACE_PROPERTIES=/etc/millrace/server.properties \
    KAFKA_ADVERTISED_HOST_NAME=localhost
EXPOSE 9092 9644 8080
LABEL org.opencontainers.image.title="millrace" \
    org.opencontainers.image.description="A message log that speaks the Kafka wire protocol" \
    org.opencontainers.image.licenses="Apache-2.0"
HEALTHCHECK --interval=5s --start-period=300s CMD ["/usr/local/libexec/millrace/healthcheck"]
ENTRYPOINT ["/usr/local/libexec/millrace/entrypoint"]
CMD ["serve"]
