"""Runs the commands that work with records."""

import json
import shlex
import subprocess
import time
from pathlib import Path

from harness.paths import MILLRACE, require
from harness.ports import free_port
from harness.process import Process, run_python
from harness.waiting import until

ORDERS = 9000
UNUSUAL = 6
# The timestamp of the first order.
START_MS = (int(time.time()) - 86_400) * 1000


class Commands:
    def __init__(self, broker, options=()):
        self.broker, self.directory = broker, broker.directory
        self.options = options or ["--bootstrap-server", broker.bootstrap]
        self.environment = {"XDG_STATE_HOME": str(self.directory / "state")}
        self.started = 0

    def argv(self, line):
        return [str(MILLRACE), *shlex.split(line), *self.options]

    def run(self, line, stdin="", status=0):
        done = subprocess.run(self.argv(line), input=stdin, capture_output=True, text=True, timeout=150, cwd=self.directory, env=self.environment, check=False)
        assert done.returncode == status, (line, done.stdout[-1000:], done.stderr)
        return done

    def out(self, line, stdin=""):
        return self.run(line, stdin).stdout

    def error(self, line, status=1):
        return self.run(line, status=status).stderr

    def lines(self, line):
        return [json.loads(text) for text in self.out(f"{line} -o json").split("\n") if text]

    def start(self, line):
        self.started += 1
        return Process(self.argv(line), self.directory / f"command-{self.started}.log", self.environment, self.directory)

    def client(self, *arguments):
        require("confluent-kafka")
        return run_python("confluent-kafka", Path(__file__).with_name("client.py"), *arguments, bootstrap=self.broker.bootstrap)

    def write_orders(self, topic, count=ORDERS, options=""):
        self.run(f"topics create {topic} --partitions 3 {options}")
        self.client("orders", topic, count, START_MS)

    def register(self, subject: str, schema: str, extension: str = "avsc") -> int:
        """Returns the id."""
        (self.directory / f"schema.{extension}").write_text(schema)
        return json.loads(self.out(f"schemas register {subject} schema.{extension} -o json"))["id"]

    def records(self, topic):
        """The committed records of each partition, without their offsets."""
        return [[record[1:] for record in partition] for partition in json.loads(self.client("read", topic))]

    def stored_bytes(self, topic):
        return sum(path.stat().st_size for path in self.broker.data.glob(f"**/{topic}-[0-9]/*.log"))

    def wait_for_write(self, topic, process, before):
        """Returns as soon as the topic has grown, or the process has ended."""
        until(process.log_tail, lambda: self.stored_bytes(topic) > before or process.exit_code() is not None, 90, 0.002)

    def write_dead_letters(self, name, count, copies=True):
        """The topic NAME with jobs in two partitions, which the queue NAME has rejected."""
        self.run(f"topics create {name} --partitions 2")
        self.run(f"topics create dlq.{name} --config errors.deadletterqueue.group.enable=true")
        prefix = "errors.deadletterqueue"
        self.run(f"config set group {name} {prefix}.topic.name=dlq.{name} {prefix}.copy.record.enable={str(copies).lower()}")
        self.run(f"groups reset {name} --queue --topic {name} --to earliest --yes")
        headers = [{"key": "raw", "value_hex": "ff00"}, {"key": "raw", "value": None}]
        jobs = ({"key": f"k{number}", "value": {"id": number, "padding": "x" * 1000}, "partition": number % 2, "headers": headers} for number in range(count))
        self.run(f"produce {name} --format json", "".join(json.dumps(job) + "\n" for job in jobs))
        # Into a pipe, the command would take one job at a time.
        reject = self.argv(f"consume {name} --queue {name} --reject --count {count}")
        subprocess.run(reject, stdout=subprocess.DEVNULL, timeout=150, env=self.environment, check=True)
        until("the dead letters are stored", lambda: len(self.lines(f"dead-letters list {name}")) == count, 90)


def stored(commands: Commands, topic: str) -> list[bytes]:
    """The bytes of the values."""
    return [bytes.fromhex(line["value_hex"]) if "value_hex" in line else line["value"].encode() for line in commands.lines(f"consume {topic} --to latest")]


def avro_record(**types: object) -> str:
    return json.dumps({"type": "record", "name": "Row", "fields": [{"name": name, "type": kind} for name, kind in types.items()]})


def secure(broker):
    """Starts a broker with ACLs, and returns the commands of an administrator and of the user `shop`."""
    address = f"127.0.0.1:{free_port()}"
    broker.overrides |= {
        "listeners": f"PLAINTEXT://{broker.bootstrap},SASL_PLAINTEXT://{address}",
        "sasl.enabled.mechanisms": "SCRAM-SHA-512",
        "sasl.scram.initial.users": "SCRAM-SHA-512=[name=shop,password=secret]",
        "authorizer.class.name": "org.apache.kafka.metadata.authorizer.StandardAuthorizer",
        "super.users": "User:ANONYMOUS",
    }
    broker.start()
    login = broker.directory / "shop.properties"
    login.write_text(
        "security.protocol=SASL_PLAINTEXT\nsasl.mechanism=SCRAM-SHA-512\n"
        'sasl.jaas.config=org.apache.kafka.common.security.scram.ScramLoginModule required username="shop" password="secret";\n'
    )
    return Commands(broker), Commands(broker, ["--bootstrap-server", address, "--command-config", str(login)])


def allow(admin, operations, resource):
    admin.run(f"kafka-acls --add --allow-principal User:shop {resource} " + " ".join(f"--operation {it}" for it in operations.split()))
