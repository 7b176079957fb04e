import java.io.BufferedReader;
import java.io.InputStreamReader;
import java.nio.ByteBuffer;
import java.nio.charset.StandardCharsets;
import java.time.Duration;
import java.util.BitSet;
import java.util.HashMap;
import java.util.List;
import java.util.Map;
import java.util.concurrent.locks.LockSupport;
import java.util.function.Function;
import org.HdrHistogram.Histogram;
import org.apache.kafka.clients.consumer.ConsumerRecords;
import org.apache.kafka.clients.consumer.KafkaConsumer;
import org.apache.kafka.clients.consumer.KafkaShareConsumer;
import org.apache.kafka.clients.producer.KafkaProducer;
import org.apache.kafka.clients.producer.ProducerRecord;
import org.apache.kafka.common.serialization.ByteArrayDeserializer;
import org.apache.kafka.common.serialization.ByteArraySerializer;

/**
 * The load of tests/bench/delivery.py, in one JVM that stays warm. It answers each line {@code BROKERS KIND COUNT RATE BYTES} with a JSON
 * object. KIND is {@code group} or {@code queue}, and names the topic and the group. Each kind has one producer and one member with
 * default settings. Any error ends the program.
 */
final class DeliveryLoad {
    /** The number of a record that only shows whether the member reads its partition. */
    private static final int PROBE = -1;

    private final String topic;
    private final KafkaProducer<byte[], byte[]> producer;
    private final Histogram latenciesUs = new Histogram(3);
    private final BitSet probedPartitions = new BitSet();
    private final BitSet delivered = new BitSet();
    private int sent;

    private DeliveryLoad(String brokers, String kind) {
        topic = kind;
        producer = new KafkaProducer<>(Map.<String, Object>of("bootstrap.servers", brokers), new ByteArraySerializer(), new ByteArraySerializer());
        Map<String, Object> settings = Map.of("bootstrap.servers", brokers, "group.id", kind);
        Function<Duration, ConsumerRecords<byte[], byte[]>> poll;
        if (kind.equals("queue")) {
            var member = new KafkaShareConsumer<>(settings, new ByteArrayDeserializer(), new ByteArrayDeserializer());
            member.subscribe(List.of(topic));
            poll = member::poll;
        } else {
            var member = new KafkaConsumer<>(settings, new ByteArrayDeserializer(), new ByteArrayDeserializer());
            member.subscribe(List.of(topic));
            poll = member::poll;
        }
        new Thread(() -> {
            while (true) {
                receive(poll.apply(Duration.ofSeconds(1)));
            }
        }).start();
    }

    public static void main(String[] arguments) throws Exception {
        Thread.setDefaultUncaughtExceptionHandler((thread, error) -> failIf(error));
        Map<String, DeliveryLoad> loads = new HashMap<>();
        BufferedReader input = new BufferedReader(new InputStreamReader(System.in, StandardCharsets.UTF_8));
        for (String line = input.readLine(); line != null; line = input.readLine()) {
            String[] words = line.split(" ");
            DeliveryLoad load = loads.computeIfAbsent(words[0] + " " + words[1], key -> new DeliveryLoad(words[0], words[1]));
            load.waitUntilReading();
            System.out.println(load.run(Integer.parseInt(words[2]), Integer.parseInt(words[3]), Integer.parseInt(words[4])));
        }
        Runtime.getRuntime().halt(0);
    }

    private static void failIf(Throwable error) {
        if (error != null) {
            error.printStackTrace();
            Runtime.getRuntime().halt(1);
        }
    }

    /** A new group begins at the end of each partition, and would miss earlier records. */
    private synchronized void waitUntilReading() throws InterruptedException {
        int partitions = producer.partitionsFor(topic).size();
        for (int partition = 0; partition < partitions; partition++) {
            while (!probedPartitions.get(partition)) {
                send(partition, ByteBuffer.allocate(Integer.BYTES).putInt(PROBE));
                wait(100);
            }
        }
    }

    private void send(Integer partition, ByteBuffer value) {
        producer.send(new ProducerRecord<>(topic, partition, null, value.array()), (metadata, error) -> failIf(error));
    }

    private synchronized void receive(ConsumerRecords<byte[], byte[]> records) {
        long now = System.nanoTime();
        for (var record : records) {
            ByteBuffer value = ByteBuffer.wrap(record.value());
            int number = value.getInt();
            if (number == PROBE) {
                probedPartitions.set(record.partition());
            } else if (!delivered.get(number)) {
                // A queue may deliver a record again.
                delivered.set(number);
                latenciesUs.recordValue((now - value.getLong()) / 1000);
            }
        }
        notifyAll();
    }

    private String run(int count, int rate, int bytes) throws InterruptedException {
        long start = System.nanoTime();
        for (int number = 0; number < count; number++) {
            // The latency counts from here, even if this thread is late.
            long due = start + number * 1_000_000_000L / rate;
            while (due - System.nanoTime() > 0) {
                LockSupport.parkNanos(due - System.nanoTime());
            }
            send(null, ByteBuffer.allocate(bytes).putInt(sent++).putLong(due));
        }
        synchronized (this) {
            while (latenciesUs.getTotalCount() < count) {
                wait();
            }
            String answer = "{\"records\": " + count + ", \"seconds\": " + (System.nanoTime() - start) / 1e9 + ", \"p50_ms\": " + ms(50)
                    + ", \"p99_ms\": " + ms(99) + ", \"p999_ms\": " + ms(99.9) + "}";
            latenciesUs.reset();
            return answer;
        }
    }

    private double ms(double percentile) {
        return latenciesUs.getValueAtPercentile(percentile) / 1e3;
    }
}
