"""A service whose values are Avro records. Each new producer registers a new version of the schema."""

import json
import os
import time
from collections.abc import Callable
from typing import Any

from confluent_kafka.schema_registry import SchemaRegistryClient, SchemaRegistryError
from confluent_kafka.schema_registry.avro import AvroDeserializer, AvroSerializer
from confluent_kafka.serialization import MessageField, SerializationContext

from . import with_confluent
from .librdkafka import log
from .service import main

REGISTRY = {"url": os.environ["REGISTRY_URLS"]}
CONTEXT = SerializationContext("events", MessageField.VALUE)


def convert(codec: Callable[[Any, SerializationContext], Any], value: Any) -> Any:
    """Repeats the call while the registry is unavailable."""
    while True:
        try:
            return codec(value, CONTEXT)
        except SchemaRegistryError as error:
            if error.http_status_code < 500:
                raise
            log(error)
            time.sleep(0.5)


def new_sender() -> with_confluent.Sender:
    release = f"release_{time.time_ns()}"
    fields = [{"name": release, "type": "string", "default": ""}, {"name": "text", "type": "string"}]
    serializer = AvroSerializer(SchemaRegistryClient(REGISTRY), json.dumps({"type": "record", "name": "Event", "fields": fields}))
    return with_confluent.Sender(lambda text: convert(serializer, {release: release, "text": text}))


def consume(group: str, topic: str) -> None:
    deserializer = AvroDeserializer(SchemaRegistryClient(REGISTRY))

    def decode(value: bytes) -> str:
        (field, release), (_, text) = convert(deserializer, value).items()
        assert field == release, f"a record of {release} has the schema of {field}"
        return text

    with_confluent.consume(group, topic, decode)


main(new_sender, consume)
