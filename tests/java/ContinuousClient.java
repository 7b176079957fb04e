import java.nio.charset.StandardCharsets;
import java.time.Duration;
import java.util.HashMap;
import java.util.List;
import java.util.Map;
import org.apache.kafka.clients.consumer.CommitFailedException;
import org.apache.kafka.clients.consumer.ConsumerRecord;
import org.apache.kafka.clients.consumer.ConsumerRecords;
import org.apache.kafka.clients.consumer.KafkaConsumer;
import org.apache.kafka.clients.producer.KafkaProducer;
import org.apache.kafka.clients.producer.ProducerRecord;
import org.apache.kafka.common.TopicPartition;
import org.apache.kafka.common.errors.RebalanceInProgressException;
import org.apache.kafka.common.errors.TimeoutException;
import org.apache.kafka.common.serialization.ByteArrayDeserializer;
import org.apache.kafka.common.serialization.ByteArraySerializer;

/** Produces and consumes while brokers fail; tests/README.md describes arguments and output. */
final class ContinuousClient {
    private static final long INTERVAL_MS = 5;
    private static final String BOOTSTRAP = System.getenv("MATRIX_BOOTSTRAP");
    private static volatile boolean finishing = false;

    private ContinuousClient() {}

    public static void main(String[] arguments) throws Exception {
        Thread.setDefaultUncaughtExceptionHandler((thread, error) -> {
            error.printStackTrace();
            Runtime.getRuntime().halt(1);
        });
        new Thread(() -> produce(arguments[0], arguments[1])).start();
        if (arguments.length > 2) {
            new Thread(() -> consume(arguments[2], arguments[1])).start();
        }
        while (System.in.read() >= 0) {
            finishing = true;
        }
        Runtime.getRuntime().halt(0);
    }

    /** Adds the addresses, and the login if there is one. */
    private static Map<String, Object> settings(Map<String, Object> own) {
        Map<String, Object> settings = new HashMap<>(own);
        settings.put("bootstrap.servers", BOOTSTRAP);
        if (System.getenv("MATRIX_CA") != null) {
            String login = "org.apache.kafka.common.security.scram.ScramLoginModule required username=\"%s\" password=\"%s\";";
            settings.putAll(Map.of(
                "security.protocol", "SASL_SSL",
                "ssl.truststore.type", "PEM",
                "ssl.truststore.location", System.getenv("MATRIX_CA"),
                "sasl.mechanism", "SCRAM-SHA-512",
                "sasl.jaas.config", String.format(login, System.getenv("MATRIX_USER"), System.getenv("MATRIX_PASSWORD"))));
        }
        return settings;
    }

    private static void produce(String name, String topic) {
        int number = 0;
        Map<String, Object> settings = settings(Map.of());
        try (var producer = new KafkaProducer<>(settings, new ByteArraySerializer(), new ByteArraySerializer())) {
            for (; !finishing; number++) {
                send(producer, topic, name, number);
                Thread.sleep(INTERVAL_MS);
            }
        } catch (InterruptedException error) {
            throw new IllegalStateException(error);
        }
        System.out.println("sent " + number);
    }

    private static void send(KafkaProducer<byte[], byte[]> producer, String topic, String name, int number) {
        long started = System.nanoTime();
        byte[] value = (name + " " + number).getBytes(StandardCharsets.UTF_8);
        byte[] key = ("key-" + number % 7).getBytes(StandardCharsets.UTF_8);
        producer.send(new ProducerRecord<>(topic, key, value), (metadata, error) -> {
            if (error != null) {
                System.err.println("record " + number + " failed");
                error.printStackTrace();
                Runtime.getRuntime().halt(1);
            }
            long milliseconds = (System.nanoTime() - started) / 1_000_000;
            System.out.printf("acknowledged %d %d %d %d%n", number, metadata.partition(), metadata.offset(), milliseconds);
        });
    }

    private static void consume(String group, String topic) {
        // In the faults test, brokers have racks.
        Map<String, Object> settings = settings(Map.of(
            "group.id", group,
            "auto.offset.reset", "earliest",
            "enable.auto.commit", false,
            "client.rack", "a"));
        try (var consumer = new KafkaConsumer<>(settings, new ByteArrayDeserializer(), new ByteArrayDeserializer())) {
            consumer.subscribe(List.of(topic));
            while (true) {
                ConsumerRecords<byte[], byte[]> records = consumer.poll(Duration.ofMillis(200));
                for (ConsumerRecord<byte[], byte[]> record : records) {
                    String value = new String(record.value(), StandardCharsets.UTF_8);
                    System.out.printf("consumed %d %d %s%n", record.partition(), record.offset(), value);
                }
                if (!records.isEmpty()) {
                    commit(consumer, records);
                }
            }
        }
    }

    /** If the commit fails, the owner of the partitions reads the records again. */
    private static void commit(KafkaConsumer<byte[], byte[]> consumer, ConsumerRecords<byte[], byte[]> records) {
        try {
            consumer.commitSync();
        } catch (CommitFailedException | RebalanceInProgressException | TimeoutException error) {
            System.err.println(error);
            return;
        }
        for (TopicPartition partition : records.partitions()) {
            List<ConsumerRecord<byte[], byte[]>> committed = records.records(partition);
            long next = committed.get(committed.size() - 1).offset() + 1;
            System.out.printf("committed %d %d%n", partition.partition(), next);
        }
    }
}
