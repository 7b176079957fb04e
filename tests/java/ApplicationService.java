import java.io.BufferedReader;
import java.io.InputStreamReader;
import java.io.PrintStream;
import java.nio.charset.StandardCharsets;
import java.time.Duration;
import java.util.List;
import java.util.Map;
import org.apache.kafka.clients.consumer.KafkaConsumer;
import org.apache.kafka.clients.producer.KafkaProducer;
import org.apache.kafka.clients.producer.ProducerRecord;
import org.apache.kafka.common.serialization.StringDeserializer;
import org.apache.kafka.common.serialization.StringSerializer;

/** A producer and a consumer with default settings; python/soak/services.py describes the commands and the output. */
final class ApplicationService {
    private static final String BOOTSTRAP = System.getenv("MATRIX_BOOTSTRAP");
    private static final PrintStream OUT = new PrintStream(System.out, true, StandardCharsets.UTF_8);
    private static volatile boolean stopping = false;

    private ApplicationService() {}

    public static void main(String[] arguments) throws Exception {
        Thread.setDefaultUncaughtExceptionHandler((thread, error) -> {
            error.printStackTrace();
            Runtime.getRuntime().halt(1);
        });
        var commands = new BufferedReader(new InputStreamReader(System.in, StandardCharsets.UTF_8));
        var producer = newProducer();
        for (String line = commands.readLine(); line != null; line = commands.readLine()) {
            String[] words = line.split(" ", -1);
            switch (words[0]) {
                case "send" -> producer.send(
                    new ProducerRecord<>(words[2], words[3], words[4].isEmpty() ? null : words[4]),
                    (metadata, error) -> OUT.println(error == null ? "acknowledged " + words[1] : "failed " + words[1] + " " + error));
                case "renew" -> {
                    producer.close();
                    producer = newProducer();
                }
                case "start" -> {
                    stopping = false;
                    new Thread(() -> consume(words[1], words[2])).start();
                }
                case "stop" -> stopping = true;
                default -> throw new IllegalArgumentException(line);
            }
        }
        Runtime.getRuntime().halt(0);
    }

    private static KafkaProducer<String, String> newProducer() {
        return new KafkaProducer<>(Map.<String, Object>of("bootstrap.servers", BOOTSTRAP), new StringSerializer(), new StringSerializer());
    }

    private static void consume(String group, String topic) {
        Map<String, Object> settings = Map.of("bootstrap.servers", BOOTSTRAP, "group.id", group);
        try (var consumer = new KafkaConsumer<>(settings, new StringDeserializer(), new StringDeserializer())) {
            consumer.subscribe(List.of(topic));
            while (!stopping) {
                for (var record : consumer.poll(Duration.ofMillis(500))) {
                    OUT.println("processed " + record.partition() + " " + record.offset() + " " + record.key() + " " + record.value());
                }
            }
        }
        OUT.println("stopped");
    }
}
