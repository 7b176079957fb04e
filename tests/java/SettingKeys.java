import java.lang.reflect.Field;
import java.util.List;
import org.apache.kafka.clients.admin.AdminClientConfig;
import org.apache.kafka.clients.consumer.ConsumerConfig;
import org.apache.kafka.clients.producer.ProducerConfig;
import org.apache.kafka.common.config.ConfigDef;
import org.apache.kafka.coordinator.group.GroupConfig;
import org.apache.kafka.server.config.AbstractKafkaConfig;
import org.apache.kafka.storage.internals.log.LogConfig;

/** Prints the settings in Kafka's jars, one per line: SCOPE|NAME|TYPE|DEFAULT. */
public final class SettingKeys {
    private SettingKeys() {}

    public static void main(String[] arguments) throws ReflectiveOperationException {
        print("broker", AbstractKafkaConfig.CONFIG_DEF);
        print("topic", LogConfig.configDefCopy());
        Field group = GroupConfig.class.getDeclaredField("CONFIG_DEF");
        group.setAccessible(true);
        print("group", (ConfigDef) group.get(null));
        for (ConfigDef client : List.of(ProducerConfig.configDef(), ConsumerConfig.configDef(), AdminClientConfig.configDef())) {
            print("client", client);
        }
    }

    private static void print(String scope, ConfigDef definitions) {
        for (ConfigDef.ConfigKey key : definitions.configKeys().values()) {
            String value = key.hasDefault() ? ConfigDef.convertToString(key.defaultValue, key.type) : null;
            System.out.println(scope + "|" + key.name + "|" + key.type + "|" + value);
        }
    }
}
