import com.fasterxml.jackson.databind.ObjectMapper;
import java.io.BufferedReader;
import java.io.ByteArrayOutputStream;
import java.io.InputStreamReader;
import java.io.PrintStream;
import java.nio.charset.StandardCharsets;
import java.util.Locale;
import java.util.Map;
import org.apache.kafka.tools.ProducerPerformance;

/** Runs Kafka's ProducerPerformance with the arguments in each input line, in one JVM that stays warm. Answers with its output in JSON. */
final class ProducerPerformanceLoad {
    public static void main(String[] arguments) throws Exception {
        Locale.setDefault(Locale.ROOT);
        PrintStream answers = System.out;
        BufferedReader input = new BufferedReader(new InputStreamReader(System.in, StandardCharsets.UTF_8));
        for (String line = input.readLine(); line != null; line = input.readLine()) {
            ByteArrayOutputStream output = new ByteArrayOutputStream();
            System.setOut(new PrintStream(output, true, StandardCharsets.UTF_8));
            ProducerPerformance.main(line.split(" "));
            answers.println(new ObjectMapper().writeValueAsString(Map.of("output", output.toString(StandardCharsets.UTF_8))));
        }
    }
}
