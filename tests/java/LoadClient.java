import java.io.BufferedReader;
import java.io.FileReader;
import java.io.InputStreamReader;
import java.time.Duration;
import java.util.HashMap;
import java.util.List;
import java.util.Map;
import java.util.Properties;
import java.util.Random;
import java.util.stream.IntStream;
import org.apache.kafka.clients.consumer.KafkaConsumer;
import org.apache.kafka.clients.producer.KafkaProducer;
import org.apache.kafka.clients.producer.ProducerRecord;
import org.apache.kafka.common.TopicPartition;
import org.apache.kafka.common.serialization.ByteArrayDeserializer;
import org.apache.kafka.common.serialization.ByteArraySerializer;

/**
 * The load of tests/bench/security.py, in one JVM that stays warm. It reads lines such as {@code produce 1000 FILE} and
 * {@code consume 1000 FILE}, and answers each with {@code done}. The file has the properties of a broker's clients.
 */
final class LoadClient {
    private static final String TOPIC = "load";
    private static final int PARTITIONS = 6;
    private static final int RECORD_BYTES = 1024;

    private final KafkaProducer<byte[], byte[]> producer;
    private final KafkaConsumer<byte[], byte[]> consumer;
    private final List<TopicPartition> partitions = IntStream.range(0, PARTITIONS).mapToObj(at -> new TopicPartition(TOPIC, at)).toList();

    private LoadClient(String file) throws Exception {
        Properties settings = new Properties();
        try (FileReader reader = new FileReader(file)) {
            settings.load(reader);
        }
        settings.put("auto.offset.reset", "earliest");
        producer = new KafkaProducer<>(settings, new ByteArraySerializer(), new ByteArraySerializer());
        consumer = new KafkaConsumer<>(settings, new ByteArrayDeserializer(), new ByteArrayDeserializer());
        consumer.assign(partitions);
    }

    public static void main(String[] arguments) throws Exception {
        Map<String, LoadClient> clients = new HashMap<>();
        BufferedReader input = new BufferedReader(new InputStreamReader(System.in));
        for (String line = input.readLine(); line != null; line = input.readLine()) {
            String[] words = line.split(" ", 3);
            if (!clients.containsKey(words[2])) {
                clients.put(words[2], new LoadClient(words[2]));
            }
            if (words[0].equals("produce")) {
                clients.get(words[2]).produce(Integer.parseInt(words[1]));
            } else {
                clients.get(words[2]).consume(Integer.parseInt(words[1]));
            }
            System.out.println("done");
        }
    }

    private void produce(int count) {
        byte[] value = new byte[RECORD_BYTES];
        new Random().nextBytes(value);
        for (int number = 0; number < count; number++) {
            producer.send(new ProducerRecord<>(TOPIC, value), (metadata, error) -> {
                if (error != null) {
                    error.printStackTrace();
                    Runtime.getRuntime().halt(1);
                }
            });
        }
        producer.flush();
    }

    /** Between two calls, the consumer sends no further request, so it costs the broker nothing while the producer is measured. */
    private void consume(int count) {
        for (int left = count; left > 0; ) {
            int received = consumer.poll(Duration.ofSeconds(60)).count();
            if (received == 0) {
                System.err.println(left + " records are missing");
                Runtime.getRuntime().halt(1);
            }
            left -= received;
        }
    }
}
