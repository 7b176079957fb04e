"""Prints what fastavro reads. Arguments: the schema, and the bytes of each record in hexadecimal."""

import io
import json
import sys

from fastavro import schemaless_reader

for record in sys.argv[2:]:
    print(json.dumps(schemaless_reader(io.BytesIO(bytes.fromhex(record)), json.loads(sys.argv[1])), default=str))
