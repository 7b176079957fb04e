import java.io.BufferedReader;
import java.io.InputStreamReader;
import java.net.InetAddress;
import java.nio.charset.StandardCharsets;
import java.util.List;
import java.util.Map;

import org.apache.kafka.common.Uuid;
import org.apache.kafka.common.acl.AclOperation;
import org.apache.kafka.common.acl.AclPermissionType;
import org.apache.kafka.common.metrics.Metrics;
import org.apache.kafka.common.metrics.internals.PluginMetricsImpl;
import org.apache.kafka.common.protocol.ApiKeys;
import org.apache.kafka.common.requests.RequestContext;
import org.apache.kafka.common.requests.RequestHeader;
import org.apache.kafka.common.resource.PatternType;
import org.apache.kafka.common.resource.ResourcePattern;
import org.apache.kafka.common.resource.ResourceType;
import org.apache.kafka.common.utils.internals.SecurityUtils;
import org.apache.kafka.metadata.authorizer.StandardAcl;
import org.apache.kafka.metadata.authorizer.StandardAuthorizer;
import org.apache.kafka.server.authorizer.Action;

/**
 * Prints the decisions of Kafka's authorizer. The lines of standard input, with numbers for Kafka's enums:
 *
 * start SUPER_USERS ALLOW_EVERYONE
 * add ID TYPE NAME PATTERN PRINCIPAL HOST OPERATION PERMISSION
 * remove ID
 * decide PRINCIPAL ADDRESS OPERATION TYPE NAME
 * any PRINCIPAL ADDRESS OPERATION TYPE
 */
public class AuthorizerOracle {
    public static void main(String[] arguments) throws Exception {
        BufferedReader lines = new BufferedReader(new InputStreamReader(System.in, StandardCharsets.UTF_8));
        StandardAuthorizer authorizer = null;
        for (String line; (line = lines.readLine()) != null; ) {
            String[] words = line.split(" ", -1);
            switch (words[0]) {
                case "start" -> {
                    authorizer = new StandardAuthorizer();
                    authorizer.configure(Map.of("super.users", words[1], "allow.everyone.if.no.acl.found", words[2]));
                    authorizer.withPluginMetrics(new PluginMetricsImpl(new Metrics(), Map.of()));
                    authorizer.completeInitialLoad();
                }
                case "add" -> authorizer.addAcl(id(words[1]), new StandardAcl(type(words[2]), words[3],
                    PatternType.fromCode(Byte.parseByte(words[4])), words[5], words[6], operation(words[7]),
                    AclPermissionType.fromCode(Byte.parseByte(words[8]))));
                case "remove" -> authorizer.removeAcl(id(words[1]));
                case "decide" -> {
                    ResourcePattern resource = new ResourcePattern(type(words[4]), words[5], PatternType.LITERAL);
                    Action action = new Action(operation(words[3]), resource, 1, false, false);
                    System.out.println(authorizer.authorize(client(words), List.of(action)).get(0));
                }
                case "any" -> System.out.println(authorizer.authorizeByResourceType(client(words), operation(words[3]), type(words[4])));
                default -> throw new IllegalArgumentException(line);
            }
        }
    }

    private static RequestContext client(String[] words) throws Exception {
        RequestHeader header = new RequestHeader(ApiKeys.METADATA, (short) 1, "", 0);
        InetAddress address = InetAddress.getByName(words[2]);
        return new RequestContext(header, "", address, SecurityUtils.parseKafkaPrincipal(words[1]), null, null, null, false);
    }

    private static Uuid id(String number) {
        return new Uuid(1, Long.parseLong(number));
    }

    private static ResourceType type(String code) {
        return ResourceType.fromCode(Byte.parseByte(code));
    }

    private static AclOperation operation(String code) {
        return AclOperation.fromCode(Byte.parseByte(code));
    }
}
