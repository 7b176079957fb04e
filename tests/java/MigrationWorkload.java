import java.time.Duration;
import java.util.ArrayList;
import java.util.HashMap;
import java.util.HashSet;
import java.util.List;
import java.util.Map;
import java.util.Properties;
import java.util.Set;
import java.util.TreeMap;
import java.util.concurrent.Callable;
import java.util.concurrent.ConcurrentHashMap;
import java.util.concurrent.atomic.AtomicInteger;
import java.util.stream.IntStream;
import org.apache.kafka.clients.admin.NewTopic;
import org.apache.kafka.clients.consumer.CommitFailedException;
import org.apache.kafka.clients.consumer.ConsumerRecord;
import org.apache.kafka.clients.consumer.KafkaConsumer;
import org.apache.kafka.clients.consumer.KafkaShareConsumer;
import org.apache.kafka.clients.producer.KafkaProducer;
import org.apache.kafka.clients.producer.ProducerRecord;
import org.apache.kafka.common.TopicPartition;
import org.apache.kafka.common.errors.RebalanceInProgressException;
import org.apache.kafka.common.serialization.IntegerDeserializer;
import org.apache.kafka.common.serialization.IntegerSerializer;
import org.apache.kafka.common.serialization.LongDeserializer;
import org.apache.kafka.common.serialization.Serdes;
import org.apache.kafka.streams.KafkaStreams;
import org.apache.kafka.streams.StreamsBuilder;
import org.apache.kafka.streams.kstream.Consumed;
import org.apache.kafka.streams.kstream.Grouped;
import org.apache.kafka.streams.kstream.Materialized;
import org.apache.kafka.streams.kstream.Produced;
import org.apache.kafka.streams.state.Stores;

/**
 * The clients that keep running during a migration. A producer sends the numbers 0, 1, 2 and so on, groups consume them, and Kafka
 * Streams counts them by their last digit. An error of any client ends the program.
 */
final class MigrationWorkload {
    static final String ORDERS = "app-orders";
    private static final String COUNTS = "app-counts";
    private static final int PARTITIONS = 3;
    private static final int DIGITS = 10;
    private static final long INTERVAL_MS = 20;
    private static final Duration POLL = Duration.ofMillis(500);

    private record Position(int partition, long offset) {}

    private final Map<String, Object> settings;
    private final AtomicInteger sent = new AtomicInteger();
    private final Map<Integer, Position> acknowledged = new ConcurrentHashMap<>();
    /** The numbers that each group has committed or accepted. */
    private final Map<String, Map<Integer, Position>> confirmed = new TreeMap<>();
    private final Map<Integer, Long> counts = new ConcurrentHashMap<>();
    private volatile boolean isFinishing;
    private Thread producer;

    MigrationWorkload(Map<String, Object> settings) {
        this.settings = settings;
    }

    static List<NewTopic> topics(short replicas) {
        return List.of(new NewTopic(ORDERS, PARTITIONS, replicas), new NewTopic(COUNTS, 1, replicas));
    }

    /** A kind of group is "classic", "consumer" or "share". */
    void start(List<String> groups, short replicas, String stateDirectory) {
        producer = run(this::produce);
        for (String kind : groups) {
            Map<Integer, Position> own = new ConcurrentHashMap<>();
            confirmed.put(kind, own);
            run(() -> kind.equals("share") ? accept(own) : consume(kind, own));
        }
        count(replicas, stateDirectory);
        run(this::readCounts);
    }

    /** Waits until all clients have processed all records up to new ones in each partition. */
    void awaitProgress() throws Exception {
        await(sent.get() + PARTITIONS);
    }

    /** Stops the producer, and compares the results of all clients with its records. Returns their number. */
    int finish() throws Exception {
        isFinishing = true;
        producer.join();
        int total = sent.get();
        await(total);
        confirmed.forEach((kind, own) -> MigrationClients.require(own.equals(acknowledged), kind + " has other records than the producer"));
        for (int digit = 0; digit < DIGITS; digit++) {
            MigrationClients.require(counts.get(digit) == expectedCount(digit, total), "the counts of " + total + " records are " + counts);
        }
        return total;
    }

    private void await(int end) throws Exception {
        MigrationClients.until("the producer continues", () -> IntStream.range(0, end).allMatch(acknowledged::containsKey));
        for (var group : confirmed.entrySet()) {
            MigrationClients.until("the group " + group.getKey() + " continues", () -> IntStream.range(0, end).allMatch(group.getValue()::containsKey));
        }
        MigrationClients.until("Kafka Streams continues", () -> IntStream.range(0, DIGITS).allMatch(it -> counts.getOrDefault(it, 0L) >= expectedCount(it, end)));
    }

    private static long expectedCount(int digit, int end) {
        return (end - digit + DIGITS - 1) / DIGITS;
    }

    private static Thread run(Callable<Void> client) {
        Thread thread = new Thread(() -> {
            try {
                client.call();
            } catch (Exception error) {
                MigrationClients.exitOn(error);
            }
        });
        thread.start();
        return thread;
    }

    private Void produce() throws InterruptedException {
        try (var client = new KafkaProducer<>(settings, new IntegerSerializer(), new IntegerSerializer())) {
            while (!isFinishing) {
                int number = sent.getAndIncrement();
                client.send(new ProducerRecord<>(ORDERS, number % PARTITIONS, number, number), (stored, error) -> {
                    MigrationClients.exitOn(error);
                    acknowledged.put(number, new Position(stored.partition(), stored.offset()));
                });
                Thread.sleep(INTERVAL_MS);
            }
        }
        return null;
    }

    /** The topic has no other records, so a lost, repeated or reordered one changes the positions of all later ones. */
    private static Position positionOf(ConsumerRecord<Integer, Integer> record) {
        Position position = new Position(record.partition(), record.offset());
        MigrationClients.require(position.equals(new Position(record.value() % PARTITIONS, record.value() / PARTITIONS)), "misplaced: " + record);
        return position;
    }

    private Void consume(String protocol, Map<Integer, Position> committed) {
        var own = MigrationClients.with(settings, Map.of(
            "group.id", "app-" + protocol, "group.protocol", protocol, "auto.offset.reset", "earliest", "enable.auto.commit", false));
        try (var client = new KafkaConsumer<>(own, new IntegerDeserializer(), new IntegerDeserializer())) {
            client.subscribe(List.of(ORDERS));
            Map<Integer, Position> pending = new HashMap<>();
            while (true) {
                for (var record : client.poll(POLL)) {
                    MigrationClients.require(!committed.containsKey(record.value()), protocol + " has committed " + record);
                    pending.put(record.value(), positionOf(record));
                }
                if (pending.isEmpty()) {
                    continue;
                }
                try {
                    client.commitSync();
                } catch (CommitFailedException | RebalanceInProgressException error) {
                    System.err.println(protocol + ": " + error);
                    continue;
                }
                // After a rebalance, the consumer may be before some of them again.
                pending.entrySet().removeIf(it -> {
                    var partition = new TopicPartition(ORDERS, it.getValue().partition());
                    boolean isCommitted = client.assignment().contains(partition) && it.getValue().offset() < client.position(partition);
                    if (isCommitted) {
                        committed.put(it.getKey(), it.getValue());
                    }
                    return isCommitted;
                });
            }
        }
    }

    /** An acknowledgement that fails may have been stored nevertheless, so its record counts, but may be delivered again. */
    private Void accept(Map<Integer, Position> processed) {
        var own = MigrationClients.with(settings, Map.of("group.id", "app-share", "share.acknowledgement.mode", "explicit"));
        try (var client = new KafkaShareConsumer<>(own, new IntegerDeserializer(), new IntegerDeserializer())) {
            client.subscribe(List.of(ORDERS));
            Set<Integer> accepted = new HashSet<>();
            while (true) {
                List<ConsumerRecord<Integer, Integer>> records = new ArrayList<>();
                for (var record : client.poll(POLL)) {
                    MigrationClients.require(!accepted.contains(record.value()), "the share group has accepted " + record);
                    client.acknowledge(record);
                    records.add(record);
                }
                if (records.isEmpty()) {
                    continue;
                }
                client.commitSync().forEach((partition, error) -> {
                    error.ifPresent(it -> System.err.println("share: " + partition + ": " + it));
                    records.stream().filter(it -> error.isEmpty() && it.partition() == partition.partition()).forEach(it -> accepted.add(it.value()));
                });
                records.forEach(it -> processed.put(it.value(), positionOf(it)));
            }
        }
    }

    private void count(short replicas, String stateDirectory) {
        Properties own = new Properties();
        own.putAll(settings);
        own.putAll(Map.of(
            "application.id", "app-streams",
            "processing.guarantee", "exactly_once_v2",
            "replication.factor", (int) replicas,
            "state.dir", stateDirectory));
        StreamsBuilder builder = new StreamsBuilder();
        // Without the cache, each record has a result of its own.
        var store = Materialized.<Integer, Long>as(Stores.inMemoryKeyValueStore("counts")).withKeySerde(Serdes.Integer()).withCachingDisabled();
        builder.stream(ORDERS, Consumed.with(Serdes.Integer(), Serdes.Integer()))
            .groupBy((key, number) -> number % DIGITS, Grouped.with(Serdes.Integer(), Serdes.Integer()))
            .count(store)
            .toStream()
            .to(COUNTS, Produced.with(Serdes.Integer(), Serdes.Long()));
        KafkaStreams streams = new KafkaStreams(builder.build(), own);
        streams.setStateListener((state, previous) -> MigrationClients.require(state != KafkaStreams.State.ERROR, "Kafka Streams has failed"));
        streams.start();
    }

    private Void readCounts() {
        var own = MigrationClients.with(settings, Map.of("isolation.level", "read_committed", "auto.offset.reset", "earliest"));
        try (var client = new KafkaConsumer<>(own, new IntegerDeserializer(), new LongDeserializer())) {
            client.assign(List.of(new TopicPartition(COUNTS, 0)));
            while (true) {
                for (var record : client.poll(POLL)) {
                    long before = counts.getOrDefault(record.key(), 0L);
                    MigrationClients.require(record.value() == before + 1, "after the count " + before + " follows " + record);
                    counts.put(record.key(), record.value());
                }
            }
        }
    }
}
