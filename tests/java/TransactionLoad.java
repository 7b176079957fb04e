import java.io.BufferedReader;
import java.io.InputStreamReader;
import java.nio.charset.StandardCharsets;
import java.util.HashMap;
import java.util.Map;
import org.apache.kafka.clients.producer.KafkaProducer;
import org.apache.kafka.clients.producer.ProducerRecord;
import org.apache.kafka.common.serialization.ByteArraySerializer;

/**
 * The load of tests/bench/transactions.py, in one JVM that stays warm. For a line {@code COUNT BROKERS ID} it commits COUNT
 * transactions of ten records in three partitions, and prints {@code done}.
 */
final class TransactionLoad {
    private TransactionLoad() {}

    public static void main(String[] arguments) throws Exception {
        Map<String, KafkaProducer<byte[], byte[]>> producers = new HashMap<>();
        BufferedReader input = new BufferedReader(new InputStreamReader(System.in, StandardCharsets.UTF_8));
        byte[] value = new byte[100];
        for (String line = input.readLine(); line != null; line = input.readLine()) {
            String[] words = line.split(" ");
            var producer = producers.computeIfAbsent(words[1], brokers -> start(brokers, words[2]));
            for (int left = Integer.parseInt(words[0]); left > 0; left--) {
                producer.beginTransaction();
                for (int number = 0; number < 10; number++) {
                    producer.send(new ProducerRecord<>("load", number % 3, null, value));
                }
                producer.commitTransaction();
            }
            System.out.println("done");
        }
    }

    private static KafkaProducer<byte[], byte[]> start(String brokers, String id) {
        Map<String, Object> settings = Map.of("bootstrap.servers", brokers, "transactional.id", id);
        var producer = new KafkaProducer<>(settings, new ByteArraySerializer(), new ByteArraySerializer());
        producer.initTransactions();
        return producer;
    }
}
