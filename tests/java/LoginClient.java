import com.fasterxml.jackson.databind.JsonNode;
import com.fasterxml.jackson.databind.ObjectMapper;
import com.fasterxml.jackson.databind.node.ObjectNode;
import java.time.Duration;
import java.util.ArrayList;
import java.util.HashMap;
import java.util.List;
import java.util.Map;
import org.apache.kafka.clients.consumer.ConsumerRecords;
import org.apache.kafka.clients.consumer.KafkaConsumer;
import org.apache.kafka.clients.producer.KafkaProducer;
import org.apache.kafka.clients.producer.ProducerRecord;
import org.apache.kafka.common.serialization.StringDeserializer;
import org.apache.kafka.common.serialization.StringSerializer;

/** Connects with credentials, produces a record and consumes it in a group. tests/README.md describes input and output. */
final class LoginClient {
    private static final ObjectMapper JSON = new ObjectMapper();
    private static final String SECURITY = "org.apache.kafka.common.security.";

    private LoginClient() {}

    public static void main(String[] arguments) throws Exception {
        JsonNode attempts = JSON.readTree(System.in);
        List<String> urls = attempts.findValuesAsText("token_file").stream().map(file -> "file:" + file).toList();
        System.setProperty("org.apache.kafka.sasl.oauthbearer.allowed.urls", String.join(",", urls));
        List<Thread> threads = new ArrayList<>();
        attempts.forEach(attempt -> threads.add(new Thread(() -> report(attempt))));
        threads.forEach(Thread::start);
        for (Thread thread : threads) {
            thread.join();
        }
    }

    private static void report(JsonNode attempt) {
        ObjectNode outcome = JSON.createObjectNode().put("name", attempt.get("name").asText());
        try {
            outcome.put("consumed", run(attempt));
        } catch (Exception error) {
            List<String> causes = new ArrayList<>();
            for (Throwable cause = error; cause != null; cause = cause.getCause()) {
                causes.add(cause.toString());
            }
            outcome.put("error", String.join(", caused by ", causes));
        }
        System.out.println(outcome);
    }

    private static String run(JsonNode attempt) throws Exception {
        Map<String, Object> settings = settings(attempt);
        String topic = attempt.get("topic").asText();
        try (var producer = new KafkaProducer<>(settings, new StringSerializer(), new StringSerializer())) {
            producer.send(new ProducerRecord<>(topic, attempt.get("name").asText())).get();
        }
        settings.putAll(Map.of("group.id", topic, "auto.offset.reset", "earliest"));
        try (var consumer = new KafkaConsumer<>(settings, new StringDeserializer(), new StringDeserializer())) {
            consumer.subscribe(List.of(topic));
            ConsumerRecords<String, String> records = consumer.poll(Duration.ofSeconds(100));
            consumer.commitSync();
            return records.iterator().next().value();
        }
    }

    private static Map<String, Object> settings(JsonNode attempt) {
        Map<String, Object> settings = new HashMap<>(Map.of("ssl.truststore.type", "PEM"));
        Map<String, String> keys = Map.of(
            "bootstrap", "bootstrap.servers",
            "protocol", "security.protocol",
            "ca", "ssl.truststore.location",
            "certificate", "ssl.keystore.location",
            "mechanism", "sasl.mechanism");
        keys.forEach((field, key) -> settings.compute(key, (same, unset) -> attempt.path(field).textValue()));
        if (attempt.has("certificate")) {
            settings.put("ssl.keystore.type", "PEM");
        }
        if (attempt.has("user")) {
            String module = settings.get("sasl.mechanism").equals("PLAIN") ? "plain.PlainLoginModule" : "scram.ScramLoginModule";
            String login = " required username=" + attempt.get("user") + " password=" + attempt.get("password") + ";";
            settings.put("sasl.jaas.config", SECURITY + module + login);
        }
        if (attempt.has("token_file")) {
            settings.put("sasl.jaas.config", SECURITY + "oauthbearer.OAuthBearerLoginModule required;");
            settings.put("sasl.login.callback.handler.class", SECURITY + "oauthbearer.OAuthBearerLoginCallbackHandler");
            settings.put("sasl.oauthbearer.token.endpoint.url", "file:" + attempt.get("token_file").asText());
        }
        attempt.path("properties").properties().forEach(each -> settings.put(each.getKey(), each.getValue().asText()));
        return settings;
    }
}
