"""Connects with credentials, produces a record and consumes it in a group: login.py LIBRARY. tests/README.md describes input and
output."""

import asyncio
import json
import os
import ssl
import subprocess
import sys
from concurrent.futures import ThreadPoolExecutor
from pathlib import Path
from typing import Any

Attempt = dict[str, str]


def token(attempt: Attempt) -> str:
    return Path(attempt["token_file"]).read_text()


def python_settings(attempt: Attempt, tokens: object) -> dict[str, Any]:
    settings: dict[str, Any] = {"bootstrap_servers": attempt["bootstrap"], "security_protocol": attempt["protocol"]}
    if "ca" in attempt:
        settings["ssl_context"] = ssl.create_default_context(cafile=attempt["ca"])
    if "certificate" in attempt:
        settings["ssl_context"].load_cert_chain(attempt["certificate"])
    if "mechanism" in attempt:
        settings["sasl_mechanism"] = attempt["mechanism"]
    if "user" in attempt:
        settings |= {"sasl_plain_username": attempt["user"], "sasl_plain_password": attempt["password"]}
    if "token_file" in attempt:
        settings["sasl_oauth_token_provider"] = tokens
    return settings


def with_kafka_python(attempt: Attempt) -> bytes:
    class Tokens(AbstractTokenProvider):
        def token(self) -> str:
            return token(attempt)

    settings, topic = python_settings(attempt, Tokens()), attempt["topic"]
    # Version 3 repeats a failed login for 30 s.
    is_hopeless = attempt["name"].startswith("wrong") and kafka.__version__ >= "3"
    producer = kafka.KafkaProducer(**settings, **({"bootstrap_timeout_ms": 5000} if is_hopeless else {}))
    producer.send(topic, attempt["name"].encode()).get()
    producer.close()
    consumer = kafka.KafkaConsumer(topic, group_id=topic, auto_offset_reset="earliest", **settings)
    record = next(consumer)
    consumer.commit()
    consumer.close()
    return record.value


async def with_aiokafka(attempt: Attempt) -> bytes:
    class Tokens(AbstractTokenProvider):
        async def token(self) -> str:
            return token(attempt)

    settings, topic = python_settings(attempt, Tokens()), attempt["topic"]
    async with aiokafka.AIOKafkaProducer(**settings) as producer:
        await producer.send_and_wait(topic, attempt["name"].encode())
    async with aiokafka.AIOKafkaConsumer(topic, group_id=topic, auto_offset_reset="earliest", **settings) as consumer:
        record = await consumer.getone()
        await consumer.commit()
    return record.value


def librdkafka_settings(attempt: Attempt) -> dict[str, Any]:
    keys = {
        "bootstrap.servers": "bootstrap",
        "security.protocol": "protocol",
        "ssl.ca.location": "ca",
        "ssl.certificate.location": "certificate",
        "ssl.key.location": "certificate",
        "sasl.mechanism": "mechanism",
        "sasl.username": "user",
        "sasl.password": "password",
    }
    settings = {key: attempt[field] for key, field in keys.items() if field in attempt}
    if "token_url" in attempt:
        settings["sasl.oauthbearer.method"] = "oidc"
        settings["sasl.oauthbearer.token.endpoint.url"] = attempt["token_url"]
        settings |= {"sasl.oauthbearer.client.id": "tests", "sasl.oauthbearer.client.secret": "unused"}
    return settings


def with_confluent_kafka(attempt: Attempt) -> bytes:
    def check(error: object, _message: object = None) -> None:
        # Metadata still lists a broker that has just stopped. librdkafka reports that, and uses another one.
        if error and "Connection refused" not in str(error):
            raise confluent_kafka.KafkaException(error)

    settings, topic = {**librdkafka_settings(attempt), "error_cb": check}, attempt["topic"]
    producer = confluent_kafka.Producer(settings)
    producer.produce(topic, attempt["name"].encode(), on_delivery=check)
    # flush() does not return when a callback raises an error.
    while len(producer):
        producer.poll(0.1)
    consumer = confluent_kafka.Consumer({**settings, "group.id": topic, "auto.offset.reset": "earliest"})
    consumer.subscribe([topic])
    message = consumer.poll()
    check(message.error())
    consumer.commit(asynchronous=False)
    consumer.close()
    return message.value()


def with_kcat(attempt: Attempt) -> bytes:
    def kcat(*arguments: str, text: str = "") -> bytes:
        settings = [f"-X{key}={value}" for key, value in librdkafka_settings(attempt).items()]
        done = subprocess.run(["kcat", *settings, *arguments], input=text.encode(), capture_output=True, timeout=100, check=False)
        if done.returncode:
            raise RuntimeError(done.stderr.decode())
        return done.stdout.strip()

    topic = attempt["topic"]
    kcat("-P", "-t", topic, text=attempt["name"])
    return kcat("-Xauto.offset.reset=earliest", "-c", "1", "-G", topic, topic)


def report(attempt: Attempt) -> None:
    try:
        outcome = {"consumed": run(attempt).decode()}
    except Exception as error:  # noqa: BLE001
        outcome = {"error": f"{error!r}, caused by {error.__cause__!r}"}
    os.write(1, json.dumps({"name": attempt["name"], **outcome}).encode() + b"\n")


match sys.argv[1]:
    case "kafka-python-2":
        import kafka
        from kafka.oauth import AbstractTokenProvider

        run = with_kafka_python
    case "kafka-python-3":
        import kafka
        from kafka.net.sasl.oauth import AbstractTokenProvider

        run = with_kafka_python
    case "aiokafka":
        import aiokafka
        from aiokafka.abc import AbstractTokenProvider

        def run(attempt: Attempt) -> bytes:
            return asyncio.run(with_aiokafka(attempt))
    case "confluent-kafka":
        import confluent_kafka

        run = with_confluent_kafka
    case "kcat":
        run = with_kcat

attempts = json.load(sys.stdin)
list(ThreadPoolExecutor(len(attempts)).map(report, attempts))
# Clients that have failed still have threads.
os._exit(0)
