import java.io.BufferedReader;
import java.io.InputStreamReader;
import java.nio.charset.StandardCharsets;
import java.time.Duration;
import java.util.ArrayList;
import java.util.HashMap;
import java.util.HashSet;
import java.util.List;
import java.util.Map;
import java.util.Set;
import org.apache.kafka.clients.admin.Admin;
import org.apache.kafka.clients.admin.AlterConfigOp;
import org.apache.kafka.clients.admin.ConfigEntry;
import org.apache.kafka.clients.consumer.KafkaShareConsumer;
import org.apache.kafka.clients.producer.KafkaProducer;
import org.apache.kafka.clients.producer.ProducerRecord;
import org.apache.kafka.common.config.ConfigResource;
import org.apache.kafka.common.serialization.ByteArrayDeserializer;
import org.apache.kafka.common.serialization.ByteArraySerializer;

/**
 * The load of tests/bench/queues.py, in one JVM that stays warm. It answers each line {@code COMMAND BROKERS TOPIC NUMBER...} with a
 * JSON object. The share group has the name of its topic.
 *
 * <ul>
 *   <li>{@code fill COUNT BYTES} produces records.
 *   <li>{@code start MEMBERS POLL_RECORDS JOB_MS} creates members. With 0 records they have the default settings.
 *   <li>{@code work COUNT} lets them accept at least COUNT records. They do not poll before or after.
 *   <li>{@code stop} closes them.
 * </ul>
 */
final class QueueLoad {
    private final List<Thread> members = new ArrayList<>();
    private final Set<Thread> active = new HashSet<>();
    private long accepted;
    private long wanted;
    private boolean isStopped;

    public static void main(String[] arguments) throws Exception {
        Thread.setDefaultUncaughtExceptionHandler((thread, error) -> {
            error.printStackTrace();
            Runtime.getRuntime().halt(1);
        });
        Map<String, QueueLoad> groups = new HashMap<>();
        BufferedReader input = new BufferedReader(new InputStreamReader(System.in, StandardCharsets.UTF_8));
        for (String line = input.readLine(); line != null; line = input.readLine()) {
            String[] words = line.split(" ");
            String brokers = words[1];
            String topic = words[2];
            QueueLoad group = groups.computeIfAbsent(brokers + " " + topic, key -> new QueueLoad());
            String answer = "{}";
            switch (words[0]) {
                case "fill" -> fill(brokers, topic, Integer.parseInt(words[3]), Integer.parseInt(words[4]));
                case "start" -> group.start(brokers, topic, Integer.parseInt(words[3]), Integer.parseInt(words[4]), Integer.parseInt(words[5]));
                case "work" -> answer = group.work(Integer.parseInt(words[3]));
                case "stop" -> group.stop();
                default -> throw new IllegalArgumentException(line);
            }
            System.out.println(answer);
        }
        Runtime.getRuntime().halt(0);
    }

    private static void fill(String brokers, String topic, int count, int bytes) {
        byte[] value = new byte[bytes];
        try (var producer = new KafkaProducer<>(Map.<String, Object>of("bootstrap.servers", brokers), new ByteArraySerializer(), new ByteArraySerializer())) {
            for (int number = 0; number < count; number++) {
                producer.send(new ProducerRecord<>(topic, value));
            }
        }
    }

    private void start(String brokers, String topic, int count, int pollRecords, int jobMs) throws Exception {
        try (Admin admin = Admin.create(Map.<String, Object>of("bootstrap.servers", brokers))) {
            var earliest = new AlterConfigOp(new ConfigEntry("share.auto.offset.reset", "earliest"), AlterConfigOp.OpType.SET);
            admin.incrementalAlterConfigs(Map.of(new ConfigResource(ConfigResource.Type.GROUP, topic), List.of(earliest))).all().get();
        }
        Map<String, Object> settings = new HashMap<>(Map.of("bootstrap.servers", brokers, "group.id", topic));
        if (pollRecords > 0) {
            settings.putAll(Map.of("max.poll.records", pollRecords, "share.acquire.mode", "record_limit"));
        }
        for (int number = 0; number < count; number++) {
            Thread member = new Thread(() -> consume(settings, topic, jobMs));
            members.add(member);
            member.start();
        }
    }

    private void consume(Map<String, Object> settings, String topic, int jobMs) {
        try (var consumer = new KafkaShareConsumer<>(settings, new ByteArrayDeserializer(), new ByteArrayDeserializer())) {
            consumer.subscribe(List.of(topic));
            while (waitForWork()) {
                int count = consumer.poll(Duration.ofMillis(100)).count();
                if (jobMs > 0) {
                    Thread.sleep((long) jobMs * count);
                }
                // Otherwise the next poll accepts them.
                if (add(count)) {
                    consumer.commitSync();
                }
            }
        } catch (InterruptedException error) {
            throw new IllegalStateException(error);
        }
    }

    /** Returns false when the members must end. */
    private synchronized boolean waitForWork() throws InterruptedException {
        while (accepted >= wanted && !isStopped) {
            wait();
        }
        return !isStopped;
    }

    /** Returns whether the work is done. */
    private synchronized boolean add(int count) {
        accepted += count;
        if (count > 0) {
            active.add(Thread.currentThread());
        }
        if (accepted >= wanted) {
            notifyAll();
        }
        return accepted >= wanted;
    }

    private synchronized String work(int count) throws InterruptedException {
        long started = System.nanoTime();
        accepted = 0;
        wanted = count;
        active.clear();
        notifyAll();
        while (accepted < wanted) {
            wait();
        }
        return "{\"records\": " + accepted + ", \"members\": " + active.size() + ", \"seconds\": " + (System.nanoTime() - started) / 1e9 + "}";
    }

    private void stop() throws InterruptedException {
        synchronized (this) {
            isStopped = true;
            notifyAll();
        }
        for (Thread member : members) {
            member.join();
        }
    }
}
