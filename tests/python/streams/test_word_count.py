"""Kafka Streams with exactly_once_v2 counts words on three brokers, while its instances and the brokers are killed."""

import contextlib
import os
import random
import select
import shutil
import subprocess
from pathlib import Path

from harness import java
from harness.cluster import Cluster
from harness.paths import CACHE, TESTS, python_of, require
from harness.process import Process
from harness.tools import OurTools
from harness.waiting import until

# Five kills hit each broker and each instance once.
KILLS = int(os.environ.get("MILLRACE_STREAMS_KILLS") or 5)
SEED = int(os.environ.get("MILLRACE_FAULTS_SEED") or random.randrange(2**32))
PARTITIONS = 4
DEADLINE_S = 240
LOGGER = TESTS / "java/org/slf4j/impl/StaticLoggerBinder.java"


class Instance:
    """A process of the application."""

    def __init__(self, name, directory, bootstrap):
        self.state, self._log = directory / name, directory / f"{name}.log"
        self._argv = java.command("WordCount", bootstrap, name, self.state, classpath=[CACHE / "java", directory / "logger"])
        # RocksDB unpacks its library, which a killed process leaves behind.
        self._variables = {"ROCKSDB_SHAREDLIB_DIR": str(self.state)}
        self.start()

    def start(self):
        self.state.mkdir(exist_ok=True)
        self.process = Process(self._argv, self._log, env=self._variables)

    def kill(self):
        self.process.kill()


def test_counts_are_exact_while_instances_and_brokers_are_killed(tmp_path):
    require("kafka-libs", "java", "confluent-kafka")
    print(f"MILLRACE_FAULTS_SEED={SEED}")
    plan = random.Random(SEED)
    subprocess.run(["javac", "-nowarn", "-d", tmp_path / "logger", "-cp", f"{java.kafka_libs()}/*", LOGGER], check=True, timeout=120)
    with contextlib.ExitStack() as stack:
        cluster = stack.enter_context(contextlib.closing(Cluster(tmp_path)))
        cluster.start()
        tools = OurTools(tmp_path / "bin", cluster.bootstrap)
        for topic in ["lines", "counts"]:
            created = tools.run("kafka-topics", "--create", "--topic", topic, "--partitions", PARTITIONS)
            assert created.code == 0, str(created)
        argv = [python_of("confluent-kafka"), Path(__file__).parent / "scripts/words.py", cluster.bootstrap, PARTITIONS]
        words = Process(argv, tmp_path / "words.log", stdin=subprocess.PIPE, stdout=subprocess.PIPE)
        stack.callback(words.kill)
        instances = []
        for name in ["first", "second"]:
            instances.append(Instance(name, tmp_path, cluster.bootstrap))
            stack.callback(instances[-1].kill)

        def running():
            return [each.process for each in [*instances, *cluster.brokers] if each.process]

        def has_answered():
            for process in running():
                assert process.exit_code() is None, f"{process.log} ends with:\n{process.log_tail()}"
            return select.select([words.stdout], [], [], 0)[0]

        def ask(command):
            """Returns the number of counted words."""
            os.write(words.stdin.fileno(), f"{command}\n".encode())
            until(lambda: "the words are counted\n" + "\n\n".join(each.log_tail(15) for each in running()), has_answered, DEADLINE_S)
            answer = words.stdout.readline()
            assert answer, words.log_tail()
            return int(answer)

        def is_in_sync():
            described = tools.run("kafka-topics", "--describe", "--under-replicated-partitions")
            return described.code == 0 and not described.out.strip()

        ask("catch-up")
        victims, instance_kills = [], 0
        for kill in range(1, KILLS + 1):
            victims = victims or plan.sample([*instances, *cluster.brokers], 5)
            victim = victims.pop()
            name = victim.process.log.relative_to(tmp_path)
            victim.kill()
            if victim in instances:
                instance_kills += 1
                # Without its directory, an instance gets another transactional id. The old transaction must time out.
                if instance_kills % 2 == 0:
                    shutil.rmtree(victim.state)
                victim.start()
                count = ask("catch-up")
            else:
                count = ask("catch-up")
                cluster.start()
                until("all replicas are in sync", is_in_sync, DEADLINE_S, 0.3)
            print(f"kill {kill} ({name}): {count} words are counted", flush=True)
        print(f"all {ask('finish')} words are counted exactly")
        assert words.wait() == 0, words.log_tail()
