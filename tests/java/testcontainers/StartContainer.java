// Starts an image with the class of Testcontainers for Apache's or Confluent's image, prints the address for clients, and
// keeps the container until standard input ends. The arguments are `apache` or `confluent`, and the image.

import java.io.IOException;
import org.testcontainers.kafka.ConfluentKafkaContainer;
import org.testcontainers.kafka.KafkaContainer;
import org.testcontainers.utility.DockerImageName;

public final class StartContainer {
    private StartContainer() {}

    public static void main(String[] args) throws IOException {
        DockerImageName image = DockerImageName.parse(args[1]);
        if (args[0].equals("apache")) {
            try (var kafka = new KafkaContainer(image.asCompatibleSubstituteFor("apache/kafka"))) {
                kafka.start();
                serve(kafka.getBootstrapServers());
            }
        } else {
            try (var kafka = new ConfluentKafkaContainer(image.asCompatibleSubstituteFor("confluentinc/cp-kafka"))) {
                kafka.start();
                serve(kafka.getBootstrapServers());
            }
        }
    }

    private static void serve(String address) throws IOException {
        System.out.println(address);
        System.in.readAllBytes();
    }
}
