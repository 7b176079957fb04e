"""Prints random rows that fastavro, Protobuf's runtime and json have encoded, for each extension of a schema's file.

A row has its bytes after the schema's id, the JSON that the readable format must show, and another spelling that it must take.
Arguments: the seed and the number of rows.
"""

import io
import json
import random
import struct
import sys
from datetime import UTC, datetime, time, timedelta, timezone
from decimal import Decimal
from pathlib import Path
from typing import Any
from uuid import UUID

import fastavro
from google.protobuf import json_format
from google.protobuf.message_factory import GetMessageClass

sys.path.append(str(Path(__file__).parents[1] / "schemas/scripts"))
from protos import compile_files, pool_of

Row = dict[str, Any]
rng = random.Random(int(sys.argv[1]))
EPOCH = datetime(1970, 1, 1, tzinfo=UTC)
EDGES = [datetime(2026, 1, 31, 12, tzinfo=UTC), EPOCH, EPOCH - timedelta(microseconds=1), datetime.min.replace(tzinfo=UTC), datetime.max.replace(tzinfo=UTC)]


def logical(kind: str, name: str, **attributes: object) -> Row:
    return {"type": kind, "logicalType": name, **attributes}


AVRO_TYPES = {
    "id": "long",
    "name": "string",
    "at": ["null", logical("long", "timestamp-micros")],
    "at_ms": logical("long", "timestamp-millis"),
    "at_ns": logical("long", "timestamp-nanos"),
    "local": logical("long", "local-timestamp-micros"),
    "local_ms": logical("long", "local-timestamp-millis"),
    "local_ns": logical("long", "local-timestamp-nanos"),
    "days": {"type": "array", "items": logical("int", "date")},
    "clock": logical("long", "time-micros"),
    "clock_ms": logical("int", "time-millis"),
    "price": logical("bytes", "decimal", precision=12, scale=2),
    "uuid": logical("string", "uuid"),
    "uuid_fixed": logical("fixed", "uuid", size=16) | {"name": "Uuid"},
    "period": logical("fixed", "duration", size=12) | {"name": "Period"},
}
AVRO = {"type": "record", "name": "Row", "fields": [{"name": name, "type": kind} for name, kind in AVRO_TYPES.items()]}
IMPORTS = "".join(f'import "google/protobuf/{name}.proto";' for name in ["any", "duration", "field_mask", "struct", "timestamp", "wrappers"])
PROTO = f"""syntax = "proto3"; {IMPORTS}
message Row {{
  int64 id = 1; string name = 2; google.protobuf.Timestamp at = 3; google.protobuf.Duration age = 4;
  google.protobuf.FieldMask mask = 5; google.protobuf.Any detail = 6; google.protobuf.Value extra = 7;
  google.protobuf.Int32Value limit = 8; repeated bool flags = 9; map<string, int32> counts = 10; optional int32 unset = 11;
}}"""
POOL = pool_of(compile_files({"row.proto": PROTO}).values())


def shown(value: object) -> object:
    if isinstance(value, datetime | time):
        digits = "microseconds" if value.microsecond % 1000 else "milliseconds" if value.microsecond else "seconds"
        return value.isoformat(timespec=digits).replace("+00:00", "Z")
    return float(value) if isinstance(value, Decimal) else str(value)


def spelled(value: object) -> str:
    """As `str` writes it in another zone."""
    if isinstance(value, datetime) and value.tzinfo and value not in EDGES:
        return str(value.astimezone(timezone(timedelta(minutes=rng.randrange(-720, 720)))))
    return str(value)


def avro(row: Row) -> Row:
    at, uuid = row["at"], UUID(int=rng.getrandbits(128))
    at_ms = at.replace(microsecond=at.microsecond // 1000 * 1000)
    row = row | {"at_ms": at_ms, "local": at.replace(tzinfo=None), "local_ms": at_ms.replace(tzinfo=None), "days": [at.date()]}
    row |= {"clock": at.time(), "clock_ms": at_ms.time(), "price": Decimal(rng.randrange(-(10**11), 10**11)).scaleb(-2), "uuid": uuid}
    # fastavro takes these only as their underlying types.
    nanos, months, days, ms = rng.randrange(-(2**63), 2**63) | 1, rng.getrandbits(32), rng.getrandbits(32), rng.getrandbits(32) | 1
    underlying = {"at_ns": nanos, "local_ns": nanos, "uuid_fixed": uuid.bytes, "period": struct.pack("<3I", months, days, ms)}
    local_ns = f"{EPOCH + timedelta(seconds=nanos // 10**9):%Y-%m-%dT%H:%M:%S}.{nanos % 10**9:09}"
    row |= {"at_ns": f"{local_ns}Z", "local_ns": local_ns, "uuid_fixed": uuid, "period": f"P{months}M{days}DT{ms / 1000:.3f}S"}
    period = f"P{months // 12}Y{months % 12}M{days // 7}W{days % 7}DT{ms // 3_600_000}H{ms // 60_000 % 60}M{ms % 60_000 / 1000}S"
    out = io.BytesIO()
    fastavro.schemaless_writer(out, AVRO, row | underlying)
    return {"hex": out.getvalue().hex(), "shown": row, "spelled": json.dumps(row | {"period": period, "at_ms": str(at_ms)}, default=spelled)}


def protobuf(row: Row) -> Row:
    message = GetMessageClass(POOL.FindMessageTypeByName("Row"))(id=row["id"], name=row["name"])
    message.at.FromDatetime(row["at"])
    message.age.FromMilliseconds((row["id"] - 5) * 1500)
    message.mask.paths.extend(["user.display_name", "photo"][: row["id"] % 3])
    message.limit.value = rng.randrange(2)
    json_format.ParseDict(rng.choice([None, 1.5, {"a": ["b", True]}]), message.extra)
    message.detail.Pack(rng.choice([message, message.at, message.mask, message.limit, message.extra]))
    return {
        "hex": "00" + message.SerializeToString().hex(),
        "shown": json_format.MessageToDict(message, always_print_fields_with_no_presence=True, descriptor_pool=POOL),
        "spelled": json_format.MessageToJson(message, indent=None, descriptor_pool=POOL),
    }


def json_schema(row: Row) -> Row:
    text = json.dumps(row, default=spelled)
    return {"hex": text.encode().hex(), "shown": json.loads(text), "spelled": text}


times = EDGES + [EPOCH + timedelta(microseconds=rng.randrange(-(10**16), 10**16)) for _ in range(int(sys.argv[2]) - len(EDGES))]
rows = [{"id": number, "name": rng.choice(["", "x", "Müller", "支付"]), "at": at} for number, at in enumerate(times)]
formats = {"avsc": (json.dumps(AVRO), avro), "proto": (PROTO, protobuf), "json": ('{"type": "object"}', json_schema)}
print(json.dumps({name: {"schema": schema, "rows": list(map(encode, rows))} for name, (schema, encode) in formats.items()}, default=shown))
