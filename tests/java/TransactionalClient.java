// Writes and reads the transactions of tests/tests/broker/migration.rs. Arguments: `write` or `read`, and a broker.

import java.io.BufferedReader;
import java.io.InputStreamReader;
import java.time.Duration;
import java.util.HashMap;
import java.util.List;
import java.util.Map;
import java.util.concurrent.CompletableFuture;
import java.util.concurrent.TimeUnit;
import org.apache.kafka.clients.admin.Admin;
import org.apache.kafka.clients.admin.NewTopic;
import org.apache.kafka.clients.consumer.ConsumerGroupMetadata;
import org.apache.kafka.clients.consumer.KafkaConsumer;
import org.apache.kafka.clients.consumer.OffsetAndMetadata;
import org.apache.kafka.clients.producer.KafkaProducer;
import org.apache.kafka.clients.producer.ProducerRecord;
import org.apache.kafka.common.TopicPartition;
import org.apache.kafka.common.serialization.StringDeserializer;
import org.apache.kafka.common.serialization.StringSerializer;

public final class TransactionalClient {
    private static final TopicPartition EVENTS = new TopicPartition("events", 0);
    private static final TopicPartition TABLE = new TopicPartition("table", 0);
    private static final int ROUNDS = 30;
    private static final int KEYS = 100;
    private static final BufferedReader INPUT = new BufferedReader(new InputStreamReader(System.in));
    private static String bootstrap;

    public static void main(String[] args) throws Exception {
        bootstrap = args[1];
        // A client that waits forever would block the test.
        CompletableFuture.delayedExecutor(10, TimeUnit.MINUTES).execute(() -> Runtime.getRuntime().halt(1));
        if (args[0].equals("read")) {
            read();
            return;
        }
        writeHistory();
        pause("written");
        try (var producer = producer("open")) {
            begin(producer, "open", "pending", 3000);
            pause("open");
            producer.commitTransaction();
            pause("committed");
        }
    }

    /** Reports a step, and waits for a line. Ends the process at the end of the input. */
    private static void pause(String step) throws Exception {
        System.out.println(step);
        if (INPUT.readLine() == null) {
            Runtime.getRuntime().halt(0);
        }
    }

    private static void writeHistory() throws Exception {
        try (var admin = Admin.create(Map.<String, Object>of("bootstrap.servers", bootstrap))) {
            // The lag leaves the compaction to the broker that gets the topic later.
            var compacted = Map.of("cleanup.policy", "compact", "min.compaction.lag.ms", "3600000");
            // Segments are larger than a fetch of 1 MiB, so that Kafka's responses end inside a batch.
            var events = new NewTopic(EVENTS.topic(), 1, (short) 1).configs(Map.of("segment.bytes", "4194304"));
            var table = new NewTopic(TABLE.topic(), 1, (short) 1).configs(compacted);
            admin.createTopics(List.of(events, table)).all().get();
        }
        commitAsMember("streams", "classic", 5);
        commitAsMember("pending", "classic", 7);
        commitAsMember("converted", "classic", 77);
        commitAsMember("converted", "consumer", -1);
        commitAsMember("modern", "consumer", 88);
        try (var first = producer("first"); var second = producer("second")) {
            // The transactions overlap, the producers swap roles, and the last value of each key is aborted.
            for (int round = 1; round <= ROUNDS; round++) {
                var committing = round % 2 == 0 ? first : second;
                var aborting = round % 2 == 0 ? second : first;
                begin(committing, "committed-" + round, "streams", 1000 - ROUNDS + round);
                begin(aborting, "aborted-" + round, "streams", 2000);
                committing.commitTransaction();
                aborting.abortTransaction();
            }
            // More than a segment, so that all committed records can be compacted.
            for (int round = 0; round < 6; round++) {
                begin(first, "aborted-last", "streams", 2000);
                first.abortTransaction();
            }
        }
    }

    /** Starts a transaction with 1 MB of events, a value for each key of the table, and an offset. */
    @SuppressWarnings("removal")
    private static void begin(KafkaProducer<String, String> producer, String name, String group, long offset) {
        producer.beginTransaction();
        for (int key = 0; key < KEYS; key++) {
            producer.send(new ProducerRecord<>(EVENTS.topic(), "key-" + key, name + " ".repeat(10_000)));
            producer.send(new ProducerRecord<>(TABLE.topic(), "key-" + key, name + " ".repeat(2_000)));
        }
        producer.flush();
        producer.sendOffsetsToTransaction(Map.of(EVENTS, new OffsetAndMetadata(offset)), new ConsumerGroupMetadata(group));
    }

    /** Joins a group, commits the offset unless it is negative, and leaves. */
    private static void commitAsMember(String group, String protocol, long offset) {
        try (var consumer = consumer(Map.of("group.id", group, "group.protocol", protocol, "enable.auto.commit", false))) {
            consumer.subscribe(List.of(EVENTS.topic()));
            while (consumer.assignment().isEmpty()) {
                consumer.poll(Duration.ofMillis(100));
            }
            if (offset >= 0) {
                consumer.commitSync(Map.of(EVENTS, new OffsetAndMetadata(offset)));
            }
        }
    }

    /** Prints topic, offset, key and value of the committed records, and the end of each topic. */
    private static void read() {
        var output = new StringBuilder();
        try (var consumer = consumer(Map.of("isolation.level", "read_committed"))) {
            for (var partition : List.of(EVENTS, TABLE)) {
                consumer.assign(List.of(partition));
                consumer.seekToBeginning(List.of(partition));
                long end = consumer.endOffsets(List.of(partition)).get(partition);
                while (consumer.position(partition) < end) {
                    for (var record : consumer.poll(Duration.ofMillis(100))) {
                        output.append("%s %d %s %s\n".formatted(record.topic(), record.offset(), record.key(), record.value().trim()));
                    }
                }
                output.append("end %s %d\n".formatted(partition.topic(), end));
            }
        }
        System.out.print(output);
    }

    private static KafkaProducer<String, String> producer(String id) {
        Map<String, Object> settings = Map.of("bootstrap.servers", bootstrap, "transactional.id", id, "transaction.timeout.ms", 900_000);
        var producer = new KafkaProducer<>(settings, new StringSerializer(), new StringSerializer());
        producer.initTransactions();
        return producer;
    }

    private static KafkaConsumer<String, String> consumer(Map<String, Object> own) {
        var settings = new HashMap<>(own);
        settings.put("bootstrap.servers", bootstrap);
        return new KafkaConsumer<>(settings, new StringDeserializer(), new StringDeserializer());
    }
}
