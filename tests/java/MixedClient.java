// The transactional producer and the consumer group of tests/tests/broker/migration/long.rs. Arguments: the ids of two brokers,
// and an address. Reads a command from each line of the input, and prints one line for each.

import java.io.BufferedReader;
import java.io.InputStreamReader;
import java.time.Duration;
import java.util.ArrayList;
import java.util.Collection;
import java.util.List;
import java.util.Map;
import java.util.concurrent.CompletableFuture;
import java.util.concurrent.TimeUnit;
import org.apache.kafka.clients.admin.Admin;
import org.apache.kafka.clients.admin.NewTopic;
import org.apache.kafka.clients.consumer.ConsumerRebalanceListener;
import org.apache.kafka.clients.consumer.KafkaConsumer;
import org.apache.kafka.clients.consumer.OffsetAndMetadata;
import org.apache.kafka.clients.producer.KafkaProducer;
import org.apache.kafka.clients.producer.ProducerRecord;
import org.apache.kafka.common.TopicPartition;
import org.apache.kafka.common.serialization.StringDeserializer;
import org.apache.kafka.common.serialization.StringSerializer;

public final class MixedClient {
    private static final List<String> TOPICS = List.of("first", "second");
    private static final String INPUT = "input";
    private static final Duration POLL = Duration.ofMillis(50);
    private static final List<KafkaConsumer<String, String>> MEMBERS = new ArrayList<>();
    private static String bootstrap;
    private static KafkaProducer<String, String> producer;
    /** Partitions that members have lost because the coordinator did not know them. */
    private static int lost;

    private MixedClient() {}

    public static void main(String[] args) throws Exception {
        bootstrap = args[2];
        // A client that waits forever would block the test.
        CompletableFuture.delayedExecutor(30, TimeUnit.MINUTES).execute(() -> Runtime.getRuntime().halt(1));
        try (var admin = Admin.create(Map.<String, Object>of("bootstrap.servers", bootstrap))) {
            var topics = new ArrayList<>(List.of(new NewTopic(INPUT, 2, (short) 1)));
            for (int index = 0; index < TOPICS.size(); index++) {
                topics.add(new NewTopic(TOPICS.get(index), Map.of(0, List.of(Integer.parseInt(args[index])))));
            }
            admin.createTopics(topics).all().get();
        }
        restart("first");
        join();
        join();
        System.out.println("started");
        var input = new BufferedReader(new InputStreamReader(System.in));
        for (String line = input.readLine(); line != null; line = input.readLine()) {
            System.out.println(run(line.split(" ")));
        }
    }

    private static String run(String[] command) {
        switch (command[0]) {
            case "begin" -> begin(command[1]);
            case "commit" -> producer.commitTransaction();
            case "abort" -> producer.abortTransaction();
            case "restart" -> restart(command[1]);
            case "read" -> {
                var member = MEMBERS.get(1);
                long offset = member.committed(member.assignment()).values().iterator().next().offset();
                return read(TOPICS.get(0)) + " " + read(TOPICS.get(1)) + " offset " + offset;
            }
            case "rebalance" -> {
                MEMBERS.remove(0).close();
                awaitAssignment();
                join();
                return "lost " + lost;
            }
            default -> throw new IllegalArgumentException(command[0]);
        }
        return "done";
    }

    private static void begin(String number) {
        producer.beginTransaction();
        TOPICS.forEach(topic -> producer.send(new ProducerRecord<>(topic, number)));
        producer.flush();
        // The member that has joined last has the latest epoch.
        var member = MEMBERS.get(1);
        var offsets = Map.of(member.assignment().iterator().next(), new OffsetAndMetadata(Long.parseLong(number)));
        producer.sendOffsetsToTransaction(offsets, member.groupMetadata());
    }

    /** Starts a producer without ending the transaction of the previous one. */
    private static void restart(String id) {
        var previous = producer;
        Map<String, Object> settings = Map.of("bootstrap.servers", bootstrap, "transactional.id", id, "transaction.timeout.ms", 900_000);
        producer = new KafkaProducer<>(settings, new StringSerializer(), new StringSerializer());
        producer.initTransactions();
        if (previous != null) {
            previous.close(Duration.ZERO);
        }
    }

    private static void join() {
        var member = consumer(Map.of("bootstrap.servers", bootstrap, "group.id", "mixed", "group.protocol", "consumer", "enable.auto.commit", false));
        member.subscribe(List.of(INPUT), new ConsumerRebalanceListener() {
            @Override
            public void onPartitionsAssigned(Collection<TopicPartition> partitions) {}

            @Override
            public void onPartitionsRevoked(Collection<TopicPartition> partitions) {}

            @Override
            public void onPartitionsLost(Collection<TopicPartition> partitions) {
                lost += partitions.size();
            }
        });
        MEMBERS.add(member);
        awaitAssignment();
    }

    private static void awaitAssignment() {
        while (!MEMBERS.stream().allMatch(member -> member.assignment().size() == 2 / MEMBERS.size())) {
            MEMBERS.forEach(member -> member.poll(POLL));
        }
    }

    /** The committed values. No transaction is open, so the last stable offset must reach the end. */
    private static List<String> read(String topic) {
        var partition = new TopicPartition(topic, 0);
        var values = new ArrayList<String>();
        try (var all = consumer(Map.of("bootstrap.servers", bootstrap));
                var committed = consumer(Map.of("bootstrap.servers", bootstrap, "isolation.level", "read_committed"))) {
            long end = all.endOffsets(List.of(partition)).get(partition);
            committed.assign(List.of(partition));
            committed.seekToBeginning(List.of(partition));
            while (committed.position(partition) < end) {
                committed.poll(POLL).forEach(record -> values.add(record.value()));
            }
        }
        return values;
    }

    private static KafkaConsumer<String, String> consumer(Map<String, Object> settings) {
        return new KafkaConsumer<>(settings, new StringDeserializer(), new StringDeserializer());
    }
}
