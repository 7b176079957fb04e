"""Apache Kafka starts on the data directory of a broker that has used its journal."""

from contextlib import closing

import pytest

from harness.broker import KafkaBroker, MillraceBroker
from harness.paths import require
from harness.waiting import until

from .test_kill import COMPACTED, TOPIC, Program, create_topics, read_topic


@pytest.mark.parametrize("is_killed", [False, True])
def test_kafka_serves_the_records_and_removes_the_markers_of_the_journal(tmp_path, is_killed):
    require("kafka-libs", "confluent-kafka")
    with closing(MillraceBroker(tmp_path)) as millrace, closing(KafkaBroker(tmp_path)) as kafka:

        def journal():
            return list(millrace.data.glob("millrace-journal-*"))

        def markers():
            return list(millrace.data.glob(f"{TOPIC}-?/*.index.deleted"))

        create_topics(millrace.start())
        producer = Program("produce_continuously", millrace, tmp_path, TOPIC, COMPACTED)
        try:
            producer.wait_for_more(1000)
            until(lambda: "the journal is in use", lambda: journal() and markers(), 30)
            producer.finish()
        finally:
            producer.kill()
        acknowledged = sorted(tuple(map(int, line.split())) for line in producer.lines()[:-1])

        millrace.kill() if is_killed else millrace.stop()
        assert bool(journal()) == bool(markers()) == is_killed
        assert sorted(read_topic(kafka.start(), TOPIC)) == acknowledged
        # With its marker, a later replay could write old entries over Kafka's records.
        assert not markers()
