"""Command lines for Java programs in Kafka's jars."""

from .paths import CACHE, kafka_libs

# The fastest options for a short-lived JVM.
_QUICK = ["-XX:+UseSerialGC", "-XX:TieredStopAtLevel=1", "-Xshare:auto"]

# Kafka 4.1.1, which can form a cluster with Millrace, and which has MirrorMaker.
KAFKA_4_1 = CACHE / "kafka-4.1-libs"

# The main classes of Kafka's shell scripts.
TOOLS = {
    "kafka-topics": "org.apache.kafka.tools.TopicCommand",
    "kafka-console-producer": "org.apache.kafka.tools.ConsoleProducer",
    "kafka-console-consumer": "org.apache.kafka.tools.consumer.ConsoleConsumer",
    "kafka-consumer-groups": "org.apache.kafka.tools.consumer.group.ConsumerGroupCommand",
    "kafka-configs": "org.apache.kafka.tools.ConfigCommand",
    "kafka-get-offsets": "org.apache.kafka.tools.GetOffsetShell",
    "kafka-delete-records": "org.apache.kafka.tools.DeleteRecordsCommand",
    "kafka-broker-api-versions": "org.apache.kafka.tools.BrokerApiVersionsCommand",
    "kafka-log-dirs": "org.apache.kafka.tools.LogDirsCommand",
    "kafka-dump-log": "org.apache.kafka.tools.DumpLogSegments",
}


def command(main_class, *arguments, heap="256m", classpath=(), libs=None):
    """The argument list that runs `main_class` with Kafka's jars, or those in the directory `libs`."""
    path = ":".join([*map(str, classpath), f"{libs or kafka_libs()}/*"])
    return ["java", f"-Xmx{heap}", *_QUICK, "-cp", path, main_class, *map(str, arguments)]


def tool_of_4_1(name: str, *arguments: object) -> list[str]:
    """The argument list that runs a tool of Kafka 4.1.1, the version of Millrace's tools. Later console tools print notices among
    the records."""
    main_class = "kafka.admin.ConfigCommand" if name == "kafka-configs" else TOOLS[name]
    return command(main_class, *arguments, libs=KAFKA_4_1)
