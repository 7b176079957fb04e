import java.util.HashMap;
import java.util.List;
import java.util.Map;
import java.util.OptionalLong;
import java.util.Set;
import org.apache.kafka.clients.admin.AbortTransactionSpec;
import org.apache.kafka.clients.admin.Admin;
import org.apache.kafka.clients.admin.ListOffsetsOptions;
import org.apache.kafka.clients.admin.ListTransactionsOptions;
import org.apache.kafka.clients.admin.OffsetSpec;
import org.apache.kafka.clients.admin.ProducerState;
import org.apache.kafka.clients.admin.TransactionDescription;
import org.apache.kafka.clients.admin.TransactionListing;
import org.apache.kafka.clients.admin.TransactionState;
import org.apache.kafka.clients.consumer.KafkaConsumer;
import org.apache.kafka.clients.consumer.OffsetAndMetadata;
import org.apache.kafka.clients.producer.KafkaProducer;
import org.apache.kafka.clients.producer.ProducerRecord;
import org.apache.kafka.common.IsolationLevel;
import org.apache.kafka.common.TopicPartition;
import org.apache.kafka.common.errors.InvalidProducerEpochException;
import org.apache.kafka.common.errors.ProducerFencedException;
import org.apache.kafka.common.errors.TransactionalIdNotFoundException;
import org.apache.kafka.common.serialization.ByteArraySerializer;

/** Transactions with default settings, and their admin methods. Each scenario uses one name for its topic, group and id. */
final class TransactionScenarios {
    private static final Admin ADMIN = Clients.ADMIN;

    private TransactionScenarios() {}

    /** Numbers from 100 are aborted. */
    static String transactions(String name, Map<String, Object> protocol) throws Exception {
        TopicPartition input = new TopicPartition(name + "-input", 0);
        Clients.createTopic(name, 2);
        Clients.createTopic(input.topic(), 1);
        Clients.produce(input.topic(), 0, 100);
        try (var consumer = Clients.consumer(name, protocol); var producer = producer(name)) {
            consumer.subscribe(List.of(input.topic()));
            Clients.read(consumer, 100);
            begin(producer, name, 0);
            producer.sendOffsetsToTransaction(Map.of(input, new OffsetAndMetadata(40)), consumer.groupMetadata());
            producer.commitTransaction();
            begin(producer, name, 100);
            producer.sendOffsetsToTransaction(Map.of(input, new OffsetAndMetadata(70)), consumer.groupMetadata());
            producer.abortTransaction();
            begin(producer, name, 10);
            producer.commitTransaction();
            begin(producer, name, 110);
            try (var successor = producer(name)) {
                checkFenced(producer);
                begin(successor, name, 20);
                successor.commitTransaction();
            }
            Report.equal(consumer.committed(Set.of(input)).get(input).offset(), 40L, "committed offset");
        }
        Report.equal(read(name, protocol, "read_committed", 30), Clients.range(0, 30), "committed numbers");
        Report.equal(read(name, protocol, "read_uncommitted", 50).subList(30, 50), Clients.range(100, 120), "aborted numbers");
        return "3 commits, an abort and a fenced producer; only committed records and offsets count";
    }

    static String listTransactions() throws Exception {
        Clients.createTopic("listed", 2);
        try (var producer = producer("listed")) {
            begin(producer, "listed", 0);
            ListTransactionsOptions ongoing = new ListTransactionsOptions().filterStates(Set.of(TransactionState.ONGOING));
            Report.check(ids(ongoing).contains("listed") && !ids(ongoing).contains("transactions"), "ongoing: " + ids(ongoing));
            Report.equal(ids(new ListTransactionsOptions().filterOnTransactionalIdPattern("trans.*")), List.of("transactions"), "by pattern");
            producer.commitTransaction();
        }
        return "by state and by pattern";
    }

    static String describeTransactions() throws Exception {
        String name = "described";
        Clients.createTopic(name, 2);
        try (var producer = producer(name)) {
            begin(producer, name, 0);
            TransactionDescription open = describe(name);
            Report.equal(open.state(), TransactionState.ONGOING, "state");
            Report.equal(open.topicPartitions(), Set.of(new TopicPartition(name, 0), new TopicPartition(name, 1)), "partitions");
            Report.equal(open.transactionTimeoutMs(), 60_000L, "timeout");
            Report.equal(producerState(name).producerId(), open.producerId(), "producer id");
            Report.equal(producerState(name).currentTransactionStartOffset(), OptionalLong.of(0), "first offset");
            Report.equal(lastStableOffset(name), 0L, "last stable offset");
            producer.commitTransaction();
        }
        Report.until("the commit is complete", () -> describe(name).state() == TransactionState.COMPLETE_COMMIT);
        Report.equal(lastStableOffset(name), 6L, "last stable offset after 5 records and a marker");
        AdminScenarios.refused(ADMIN.describeTransactions(List.of("no-such")).all(), TransactionalIdNotFoundException.class);
        return "ongoing, then committed";
    }

    static String fenceProducers() throws Exception {
        Clients.createTopic("fenced", 2);
        try (var producer = producer("fenced")) {
            begin(producer, "fenced", 0);
            ADMIN.fenceProducers(List.of("fenced")).all().get();
            checkFenced(producer);
        }
        Report.equal(lastStableOffset("fenced"), 6L, "last stable offset after 5 records and a marker");
        return "the open transaction is aborted";
    }

    static String abortTransaction() throws Exception {
        Clients.createTopic("aborted", 2);
        try (var producer = producer("aborted")) {
            begin(producer, "aborted", 0);
            ProducerState state = producerState("aborted");
            ADMIN.abortTransaction(new AbortTransactionSpec(new TopicPartition("aborted", 0), state.producerId(),
                (short) state.producerEpoch(), state.coordinatorEpoch().orElse(0))).all().get();
            Report.equal(lastStableOffset("aborted"), 6L, "last stable offset after 5 records and a marker");
            producer.abortTransaction();
        }
        return "one partition is released";
    }

    private static KafkaProducer<byte[], byte[]> producer(String id) {
        Map<String, Object> settings = Map.of("bootstrap.servers", Clients.BOOTSTRAP, "transactional.id", id);
        var producer = new KafkaProducer<>(settings, new ByteArraySerializer(), new ByteArraySerializer());
        producer.initTransactions();
        return producer;
    }

    /** Begins a transaction, and writes ten numbers to two partitions. */
    private static void begin(KafkaProducer<byte[], byte[]> producer, String topic, int first) {
        producer.beginTransaction();
        for (int n = first; n < first + 10; n++) {
            producer.send(new ProducerRecord<>(topic, n % 2, null, Clients.value(n)));
        }
        producer.flush();
    }

    private static void checkFenced(KafkaProducer<byte[], byte[]> producer) {
        try {
            producer.commitTransaction();
        } catch (ProducerFencedException | InvalidProducerEpochException expected) {
            return;
        }
        throw new AssertionError("a fenced producer has committed");
    }

    private static List<Integer> read(String topic, Map<String, Object> protocol, String isolation, int count) throws Exception {
        Map<String, Object> settings = new HashMap<>(protocol);
        settings.put("isolation.level", isolation);
        try (KafkaConsumer<byte[], byte[]> consumer = Clients.consumer(topic + "-" + isolation, settings)) {
            consumer.assign(List.of(new TopicPartition(topic, 0), new TopicPartition(topic, 1)));
            return Clients.sorted(Clients.numbers(Clients.read(consumer, count)));
        }
    }

    private static List<String> ids(ListTransactionsOptions options) throws Exception {
        return ADMIN.listTransactions(options).all().get().stream().map(TransactionListing::transactionalId).toList();
    }

    private static TransactionDescription describe(String id) throws Exception {
        return ADMIN.describeTransactions(List.of(id)).description(id).get();
    }

    private static ProducerState producerState(String topic) throws Exception {
        TopicPartition partition = new TopicPartition(topic, 0);
        return ADMIN.describeProducers(List.of(partition)).partitionResult(partition).get().activeProducers().get(0);
    }

    private static long lastStableOffset(String topic) throws Exception {
        TopicPartition partition = new TopicPartition(topic, 0);
        ListOffsetsOptions committed = new ListOffsetsOptions(IsolationLevel.READ_COMMITTED);
        return ADMIN.listOffsets(Map.of(partition, OffsetSpec.latest()), committed).partitionResult(partition).get().offset();
    }
}
