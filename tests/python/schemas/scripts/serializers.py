"""confluent-kafka's three serializers with default settings. Arguments: the broker and the registry."""

import json
import sys

from confluent_kafka import Consumer, Producer
from confluent_kafka.schema_registry import (
    Metadata,
    MetadataProperties,
    Schema,
    SchemaReference,
    SchemaRegistryClient,
    header_schema_id_serializer,
)
from confluent_kafka.schema_registry.avro import AvroDeserializer, AvroSerializer
from confluent_kafka.schema_registry.error import SchemaRegistryError
from confluent_kafka.schema_registry.json_schema import JSONDeserializer, JSONSerializer
from confluent_kafka.schema_registry.protobuf import (
    ProtobufDeserializer,
    ProtobufSerializer,
)
from confluent_kafka.serialization import MessageField, SerializationContext
from google.protobuf.message_factory import GetMessageClass
from protos import compile_files, pool_of

BOOTSTRAP, URL = sys.argv[1:]


def registry():
    """A client with an empty cache."""
    return SchemaRegistryClient({"url": URL})


def through_topic(topic, serializers_and_values, deserializer):
    producer = Producer({"bootstrap.servers": BOOTSTRAP})
    for serializer, value in serializers_and_values:
        context = SerializationContext(topic, MessageField.VALUE, [])
        producer.produce(topic, serializer(value, context), headers=context.headers)
    assert producer.flush(60) == 0
    consumer = Consumer({"bootstrap.servers": BOOTSTRAP, "group.id": topic, "auto.offset.reset": "earliest"})
    consumer.subscribe([topic])
    records = consumer.consume(len(serializers_and_values), 60)
    consumer.close()
    return [deserializer(it.value(), SerializationContext(topic, MessageField.VALUE, it.headers())) for it in records]


def assert_refused(topic, serializer, value, reason):
    refusal = None
    try:
        serializer(value, SerializationContext(topic, MessageField.VALUE))
    except SchemaRegistryError as error:
        refusal = error
    assert refusal is not None and refusal.http_status_code == 409 and reason in refusal.error_message, refusal


def avro():
    registry().register_schema("money", Schema('{"type": "fixed", "name": "shop.Money", "size": 2}', "AVRO"))

    def schema(*fields):
        record = {"type": "record", "name": "shop.Order", "fields": [{"name": "total", "type": "Money"}, *fields]}
        return Schema(json.dumps(record), "AVRO", [SchemaReference("shop.Money", "money", 1)])

    second = schema({"name": "note", "type": "string", "default": "none"})
    with_guid = AvroSerializer(registry(), second, conf={"schema.id.serializer": header_schema_id_serializer})
    written = [(AvroSerializer(registry(), schema()), {"total": b"ab"}), (with_guid, {"total": b"cd", "note": "größer"})]
    read = through_topic("avro", written, AvroDeserializer(registry(), second))
    assert read == [{"total": b"ab", "note": "none"}, written[1][1]], read
    third = AvroSerializer(registry(), schema({"name": "count", "type": "int"}))
    assert_refused("avro", third, {"total": b"ab", "count": 1}, "field 'count'")
    metadata = Metadata(None, MetadataProperties({"owner": "Müller", "major": "2"}), [])
    owned_id = registry().register_schema("avro-value", Schema(second.schema_str, "AVRO", second.references, metadata))
    # This client percent-encodes the query twice, so it cannot search for the owner.
    found = registry().get_latest_with_metadata("avro-value", {"major": "2"})
    assert (found.schema_id, found.version, found.schema.metadata) == (owned_id, 3, metadata), found


def json_schema():
    registry().register_schema("address", Schema('{"type": "string", "minLength": 1}', "JSON"))

    def schema(required=(), **properties):
        properties["to"] = {"$ref": "address.json"}
        text = {"title": "Parcel", "type": "object", "properties": properties, "required": required, "additionalProperties": False}
        return Schema(json.dumps(text), "JSON", [SchemaReference("address.json", "address", 1)])

    second = schema(grams={"type": "integer"})
    written = [(JSONSerializer(schema(), registry()), {"to": "a"}), (JSONSerializer(second, registry()), {"to": "b", "grams": 2})]
    read = through_topic("json", written, JSONDeserializer(None, schema_registry_client=registry()))
    assert read == [value for _, value in written], read
    assert_refused("json", JSONSerializer(schema(["to"], grams={}), registry()), {"to": "c"}, "field 'to'")


def protobuf():
    def line_class(fields):
        files = {
            "unit.proto": 'syntax = "proto3"; package shop; enum Unit { PIECE = 0; GRAM = 1; }',
            "order.proto": f"""syntax = "proto3"; package shop;
                import "unit.proto"; import "google/protobuf/timestamp.proto"; import "google/type/money.proto";
                message Customer {{}}
                message Order {{
                  map<string, google.type.Money> prices = 1;
                  message Line {{ Unit unit = 1; google.protobuf.Timestamp at = 2; map<int32, string> notes = 3; {fields} }}
                }}""",
        }
        return GetMessageClass(pool_of(compile_files(files).values()).FindMessageTypeByName("shop.Order.Line"))

    first, second, third = line_class(""), line_class("optional int32 count = 4;"), line_class("string count = 4;")
    looking_up = ProtobufSerializer(second, registry(), {"auto.register.schemas": False})
    written = [
        (ProtobufSerializer(first, registry()), first(unit=1, at={"seconds": 5}, notes={1: "a"})),
        (ProtobufSerializer(second, registry()), second(count=0)),
        (looking_up, second(count=3)),
    ]
    read = through_topic("protobuf", written, ProtobufDeserializer(second, schema_registry_client=registry()))
    assert read == [second.FromString(value.SerializeToString()) for _, value in written], read
    assert registry().get_versions("protobuf-value") == [1, 2]
    # The client finds only top-level messages in the latest version.
    customer, context = GetMessageClass(second.DESCRIPTOR.file.message_types_by_name["Customer"]), SerializationContext("protobuf", "value")
    latest = ProtobufSerializer(customer, registry(), {"auto.register.schemas": False, "use.latest.version": True})
    assert latest(customer(), context)[:5] == looking_up(second(), context)[:5]
    # A client that has looked up a schema reads with the replies in its cache.
    shared = registry()
    record = ProtobufSerializer(second, shared, {"auto.register.schemas": False})(second(count=4), context)
    assert ProtobufDeserializer(second, schema_registry_client=shared)(record, context).count == 4
    assert_refused("protobuf", ProtobufSerializer(third, registry()), third(), "field 'shop.Order.Line.count'")


for scenario in (avro, json_schema, protobuf):
    scenario()
    print(scenario.__name__, "ok")
