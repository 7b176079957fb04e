"""Serializers that may not register find the schemas of files, and records of editions equal those of Protobuf's runtime.
Arguments: the broker, the registry, the program and an empty directory."""

import importlib
import json
import os
import subprocess
import sys
from pathlib import Path

import grpc_tools
from confluent_kafka.schema_registry import (
    Schema,
    SchemaReference,
    SchemaRegistryClient,
)
from confluent_kafka.schema_registry.avro import AvroSerializer
from confluent_kafka.schema_registry.protobuf import (
    ProtobufDeserializer,
    ProtobufSerializer,
)
from confluent_kafka.serialization import MessageField, SerializationContext
from google.protobuf import json_format
from grpc_tools import protoc

BOOTSTRAP, URL, MILLRACE, DIRECTORY = sys.argv[1:]
LOOK_UP = {"auto.register.schemas": False}

RULES = """syntax = "proto2"; package rules; import "google/protobuf/descriptor.proto"; import "google/protobuf/duration.proto";
enum Level { option allow_alias = true; LOW = 0; HIGH = 1; TOP = 1; }
message Text { optional uint64 min = 1; optional uint64 max = 2; repeated string in = 3; extensions 100 to max; }
message Rule {
  optional Text text = 1; optional float ratio = 2 [default = 0.1234567891]; optional bool on = 3; optional Level level = 4;
  repeated Rule any = 5; map<string, int32> weights = 6; optional google.protobuf.Duration age = 7;
  optional string note = 8 [retention = RETENTION_SOURCE];
}
extend Text { optional bool trimmed = 100; }
extend google.protobuf.FieldOptions { optional Rule rule = 5000 [targets = TARGET_TYPE_FIELD]; }"""

OPTIONS = """syntax = "proto3"; package rules.use; import "rules.proto"; option java_multiple_files = false;
message Record {
  string first_name = 1 [(rule).text.max = 0x10, json_name = "firstName", (.rules.rule).text.min = 1, (rule).text.(trimmed) = true];
  string b = 2 [(rule) = { on: True level: HIGH ratio: 0.1234567891 note: "größer" age { seconds: 0 nanos: 1 } }];
  string c = 3 [(rule).any = { level: 1 }, (rule).any = { ratio: -Infinity }, (rule).text.in = "y", (rule).text.in = "x"];
  string d = 4 [(rule) = { weights: [{ key: "z" value: 1 }, { key: "a" }] text < in: [] [rules.trimmed]: f > }];
  repeated int32 e = 5 [packed = false, (rule).age.seconds = 0, (rule).note = "a"];
}"""

EDITION_2023 = """edition = "2023"; package first; import "rules.proto"; option features.message_encoding = DELIMITED;
message Record {
  int32 explicit = 1 [default = 5, (rules.rule).on = true]; int32 implicit = 2 [features.field_presence = IMPLICIT];
  repeated int32 packed = 3; repeated int32 expanded = 4 [features = { repeated_field_encoding: EXPANDED }];
  Record next = 5; repeated Part parts = 6; Part sized = 7 [features.message_encoding = LENGTH_PREFIXED];
  map<string, Part> named = 8 [features.utf8_validation = NONE]; Closed closed = 9; Open open = 10; oneof choice { Part part = 11; }
  message Part { int32 id = 1 [features.field_presence = LEGACY_REQUIRED]; }
  reserved gone, lost;
}
enum Closed { option features.enum_type = CLOSED; ONE = 1; }
enum Open { ZERO = 0; }"""

EDITION_2024 = """edition = "2024"; package second; import option "rules.proto"; import option "google/protobuf/go_features.proto";
option features.field_presence = IMPLICIT; option features.repeated_field_encoding = EXPANDED; option features.(pb.go).api_level = API_OPEN;
export message Record {
  option features.enforce_naming_style = STYLE_LEGACY;
  int32 implicit = 1 [(rules.rule).on = true]; int32 explicit = 2 [features.field_presence = EXPLICIT]; repeated Kind kinds = 3; Record next = 4;
  local enum Kind { KIND_NONE = 0; }
}"""

PART = {"id": 0}
ZEROS = {"explicit": 0, "implicit": 0}
NESTED = {"next": {"next": {}, "part": PART}, "parts": [PART, PART], "sized": PART, "named": {"ü": PART}}
FILES: dict[str, tuple[str, dict[str, object]]] = {
    "options": (OPTIONS, {"firstName": "支付", "e": [1, 2]}),
    "edition_2023": (EDITION_2023, {**ZEROS, **NESTED, "packed": [0, 1], "expanded": [0, 1], "closed": 1, "open": 7}),
    "edition_2024": (EDITION_2024, {**ZEROS, "kinds": [0, 3], "next": {}}),
}


def registry() -> SchemaRegistryClient:
    return SchemaRegistryClient({"url": URL})


def millrace(*arguments: str, text: str = "") -> bytes:
    argv = [MILLRACE, *arguments, "--bootstrap-server", BOOTSTRAP]
    return subprocess.run(argv, input=text.encode(), stdout=subprocess.PIPE, timeout=120, check=True).stdout


def generate(name: str, text: str) -> None:
    Path(f"{name}.proto").write_text(text, encoding="utf-8")
    assert protoc.main(["protoc", "-I.", f"-I{Path(grpc_tools.__file__).parent / '_proto'}", "--python_out=.", f"{name}.proto"]) == 0
    importlib.invalidate_caches()


def protobuf() -> None:
    generate("rules", RULES)
    millrace("schemas", "register", "rules.proto", "rules.proto")
    for name, (text, value) in FILES.items():
        generate(name, text)
        references = [SchemaReference("rules.proto", "rules.proto", 1)] if 'import "rules.proto"' in text else []
        registry().register_schema(f"{name}-value", Schema(text, "PROTOBUF", references))
        kind, context = importlib.import_module(f"{name}_pb2").Record, SerializationContext(name, MessageField.VALUE)
        message = json_format.ParseDict(value, kind())
        theirs = ProtobufSerializer(kind, registry(), LOOK_UP)(message, context)
        millrace("topics", "create", name, "--config", "value.schema.validation=record")
        millrace("produce", name, "--schema", f"{name}-value", text=json.dumps(value))
        ours = millrace("consume", name, "--from-beginning", "--until-end")[:-1]
        assert ours == theirs, (name, ours, theirs)
        assert ProtobufDeserializer(kind, schema_registry_client=registry())(ours, context) == message
        decoded = json.loads(millrace("consume", name, "--from-beginning", "--until-end", "--decode"))
        assert decoded == json_format.MessageToDict(message), decoded


def avro() -> None:
    def text(**attributes: object) -> str:
        return json.dumps({"type": "record", "name": "Order", "fields": [{"name": "count", "type": "int", **attributes}], **attributes})

    number = registry().register_schema("avro-value", Schema(text(aliases=[], doc=""), "AVRO"))
    record = AvroSerializer(registry(), text(), conf=LOOK_UP)({"count": 1}, SerializationContext("avro", MessageField.VALUE))
    assert record == number.to_bytes(5, "big") + b"\2", record


os.chdir(DIRECTORY)
sys.path.append(DIRECTORY)
for scenario in (protobuf, avro):
    scenario()
    print(scenario.__name__, "ok")
