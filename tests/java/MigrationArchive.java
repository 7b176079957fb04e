import java.nio.ByteBuffer;
import java.nio.charset.StandardCharsets;
import java.time.Duration;
import java.util.ArrayList;
import java.util.HashMap;
import java.util.List;
import java.util.Map;
import java.util.SplittableRandom;
import java.util.TreeMap;
import java.util.zip.CRC32C;
import org.apache.kafka.clients.admin.NewTopic;
import org.apache.kafka.clients.consumer.ConsumerRecord;
import org.apache.kafka.clients.consumer.KafkaConsumer;
import org.apache.kafka.clients.producer.KafkaProducer;
import org.apache.kafka.clients.producer.ProducerRecord;
import org.apache.kafka.common.TopicPartition;
import org.apache.kafka.common.header.Headers;
import org.apache.kafka.common.serialization.ByteArrayDeserializer;
import org.apache.kafka.common.serialization.ByteArraySerializer;

/** The records that are written before a migration: a plain topic, one for each codec, and a compacted one. */
final class MigrationArchive {
    private static final int PARTITIONS = 3;
    private static final String TABLE = "app-table";
    /** The topics, their codecs, and their shares of the size in percent. */
    private static final List<Topic> TOPICS = List.of(
        new Topic("app-plain", "none", 40),
        new Topic("app-gzip", "gzip", 10),
        new Topic("app-snappy", "snappy", 10),
        new Topic("app-lz4", "lz4", 10),
        new Topic("app-zstd", "zstd", 10),
        new Topic(TABLE, "none", 20));
    /** The random bytes in each value. It has a tenth more that can be compressed. */
    private static final int RANDOM_BYTES = 1000;

    private record Topic(String name, String codec, int percent) {}

    /** Checksums of records: of all in each partition, and of the last one with each key of the compacted topic. */
    private static final class Checksums {
        final Map<String, Long> partitions = new TreeMap<>();
        final Map<String, Long> table = new HashMap<>();

        synchronized void add(String topic, int partition, long offset, long timestamp, byte[] key, byte[] value, Headers headers) {
            String name = new String(key, StandardCharsets.UTF_8);
            if (value == null) {
                table.remove(name);
                return;
            }
            CRC32C checksum = new CRC32C();
            checksum.update(ByteBuffer.allocate(20).putInt(partition).putLong(offset).putLong(timestamp).array());
            checksum.update(key);
            checksum.update(value);
            checksum.update(headers.lastHeader("topic").value());
            if (topic.equals(TABLE)) {
                table.put(name, checksum.getValue());
            } else {
                partitions.merge(topic + "-" + partition, checksum.getValue(), (before, next) -> before * 31 + next);
            }
        }
    }

    private final Map<String, Object> settings;
    private final int megabytes;
    private final Checksums acknowledged = new Checksums();

    MigrationArchive(Map<String, Object> settings, int megabytes) {
        this.settings = settings;
        this.megabytes = megabytes;
    }

    List<NewTopic> topics(short replicas) {
        // Each partition has several segments, so that the table can be compacted.
        String segmentBytes = String.valueOf(Math.max(1, megabytes / 100) << 20);
        Map<String, String> plain = Map.of("segment.bytes", segmentBytes);
        Map<String, String> compacted = Map.of("segment.bytes", segmentBytes, "cleanup.policy", "compact");
        return TOPICS.stream().map(it -> new NewTopic(it.name, PARTITIONS, replicas).configs(it.name.equals(TABLE) ? compacted : plain)).toList();
    }

    /** Writes the records, and waits until the brokers have compacted some. */
    void write() throws Exception {
        SplittableRandom random = new SplittableRandom(1);
        for (Topic topic : TOPICS) {
            var own = MigrationClients.with(settings, Map.of("compression.type", topic.codec, "batch.size", 1 << 18));
            try (var producer = new KafkaProducer<>(own, new ByteArraySerializer(), new ByteArraySerializer())) {
                long count = megabytes * 1_000_000L * topic.percent / 100 / RANDOM_BYTES;
                for (int number = 0; number < count; number++) {
                    var record = record(topic.name, number, random);
                    producer.send(record, (stored, error) -> {
                        MigrationClients.exitOn(error);
                        acknowledged.add(topic.name, stored.partition(), stored.offset(), stored.timestamp(), record.key(), record.value(), record.headers());
                    });
                }
            }
        }
        try (var consumer = consumer()) {
            var first = List.of(new TopicPartition(TABLE, 0));
            consumer.assign(first);
            MigrationClients.until("the table is compacted", () -> {
                consumer.seekToBeginning(first);
                var records = consumer.poll(Duration.ofSeconds(5));
                return !records.isEmpty() && records.iterator().next().offset() > 0;
            });
        }
    }

    /** In each partition, every tenth record has the same key. In the table, some records delete the one before them. */
    private static ProducerRecord<byte[], byte[]> record(String topic, int number, SplittableRandom random) {
        int partition = number % PARTITIONS;
        int position = number / PARTITIONS;
        boolean deletes = topic.equals(TABLE) && position % 100 == 99;
        String key = partition + "-" + (position % 10 == 0 ? 0 : deletes ? position - 1 : position);
        byte[] value = null;
        if (!deletes) {
            byte[] noise = new byte[RANDOM_BYTES];
            random.nextBytes(noise);
            value = ByteBuffer.allocate(RANDOM_BYTES + RANDOM_BYTES / 10).put(noise).array();
        }
        var record = new ProducerRecord<>(topic, partition, key.getBytes(StandardCharsets.UTF_8), value);
        record.headers().add("topic", topic.getBytes(StandardCharsets.UTF_8));
        return record;
    }

    /** Reads all records, and compares them with the acknowledged ones. */
    void check() throws Exception {
        Checksums read = new Checksums();
        try (var consumer = consumer()) {
            List<TopicPartition> partitions = new ArrayList<>();
            for (int partition = 0; partition < PARTITIONS; partition++) {
                for (Topic topic : TOPICS) {
                    partitions.add(new TopicPartition(topic.name, partition));
                }
            }
            consumer.assign(partitions);
            consumer.seekToBeginning(partitions);
            Map<TopicPartition, Long> ends = consumer.endOffsets(partitions);
            while (partitions.stream().anyMatch(it -> consumer.position(it) < ends.get(it))) {
                MigrationClients.until("there are more records", () -> {
                    var records = consumer.poll(Duration.ofSeconds(1));
                    for (ConsumerRecord<byte[], byte[]> it : records) {
                        read.add(it.topic(), it.partition(), it.offset(), it.timestamp(), it.key(), it.value(), it.headers());
                    }
                    return !records.isEmpty();
                });
            }
        }
        MigrationClients.require(read.partitions.equals(acknowledged.partitions), "read " + read.partitions + ", wrote " + acknowledged.partitions);
        MigrationClients.require(read.table.equals(acknowledged.table), "the table differs: read " + read.table.size() + " keys, wrote " + acknowledged.table.size());
    }

    private KafkaConsumer<byte[], byte[]> consumer() {
        return new KafkaConsumer<>(settings, new ByteArrayDeserializer(), new ByteArrayDeserializer());
    }
}
