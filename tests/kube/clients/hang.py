"""Writes a transactional record of producer 4711 to partition 0 without a coordinator. Brokers accept it only with
transaction.partition.verification.enable=false.

    python3 /app/hang.py TOPIC
"""

import os
import socket
import struct
import sys

from kafka.record.default_records import DefaultRecordBatchBuilder

topic = sys.argv[1].encode()
builder = DefaultRecordBatchBuilder(2, 0, True, 4711, 0, 0, 1024)
builder.append(0, None, None, b"lost", [])
batch = bytes(builder.build())
# Produce, version 3, with acks=all.
request = struct.pack(f">hhih h4shi ih{len(topic)}s iii", 0, 3, 1, -1, 4, b"lost", -1, 10_000, 1, len(topic), topic, 1, 0, len(batch))
host, port = os.environ["BOOTSTRAP_SERVERS"].split(":")
with socket.create_connection((host, int(port)), timeout=30) as connection:
    connection.sendall(struct.pack(">i", len(request) + len(batch)) + request + batch)
    # The error follows the size, the correlation id, the topic and the partition.
    error = struct.unpack(">h", connection.makefile("rb").read(24 + len(topic))[-2:])[0]
sys.exit(f"error {error}" if error else 0)
