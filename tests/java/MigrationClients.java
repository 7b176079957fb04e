import java.io.BufferedReader;
import java.io.InputStreamReader;
import java.nio.charset.StandardCharsets;
import java.time.Duration;
import java.util.ArrayList;
import java.util.HashMap;
import java.util.List;
import java.util.Map;
import java.util.Set;
import java.util.TreeSet;
import java.util.concurrent.Callable;
import java.util.concurrent.ExecutionException;
import java.util.concurrent.Future;
import org.apache.kafka.clients.admin.Admin;
import org.apache.kafka.clients.admin.AlterConfigOp;
import org.apache.kafka.clients.admin.ConfigEntry;
import org.apache.kafka.clients.admin.ListTopicsOptions;
import org.apache.kafka.clients.admin.NewTopic;
import org.apache.kafka.clients.admin.OffsetSpec;
import org.apache.kafka.clients.admin.RaftVoterEndpoint;
import org.apache.kafka.clients.consumer.OffsetAndMetadata;
import org.apache.kafka.clients.producer.KafkaProducer;
import org.apache.kafka.clients.producer.ProducerRecord;
import org.apache.kafka.common.TopicPartition;
import org.apache.kafka.common.Uuid;
import org.apache.kafka.common.acl.AccessControlEntry;
import org.apache.kafka.common.acl.AclBinding;
import org.apache.kafka.common.acl.AclBindingFilter;
import org.apache.kafka.common.acl.AclOperation;
import org.apache.kafka.common.acl.AclPermissionType;
import org.apache.kafka.common.config.ConfigResource;
import org.apache.kafka.common.errors.RetriableException;
import org.apache.kafka.common.errors.TopicAuthorizationException;
import org.apache.kafka.common.resource.PatternType;
import org.apache.kafka.common.resource.ResourcePattern;
import org.apache.kafka.common.resource.ResourceType;
import org.apache.kafka.common.serialization.StringSerializer;
import org.apache.kafka.common.utils.Utils;

/**
 * The clients and the checker of tests/python/migration. Arguments: brokers, the login files of a super user and of the user "app",
 * the replication factor, megabytes, kinds of groups, and a directory for Kafka Streams. Reads one command per line, and answers
 * each with a line. Exits with 1 at the first error.
 */
final class MigrationClients {
    private static final Duration DEADLINE = Duration.ofMinutes(3);
    /** The user may do everything with names that start with "app-", except write to this topic. */
    private static final String SEALED = "app-sealed";
    /** A group without members. A running one would replace lost offsets with its next commit. */
    private static final String IDLE_GROUP = "app-idle";
    private static final ConfigResource SHARE_GROUP = new ConfigResource(ConfigResource.Type.GROUP, "app-share");
    private static final short SUBNET_ACLS_LEVEL = 32;

    private final Admin admin;
    private final Map<String, Object> app;
    private final short replicas;
    private final List<String> groups;
    private final String stateDirectory;
    private final MigrationArchive archive;
    private final MigrationWorkload workload;
    private Set<String> metadata;

    private MigrationClients(String[] arguments) throws Exception {
        Map<String, Object> brokers = Map.of("bootstrap.servers", arguments[0]);
        admin = Admin.create(with(brokers, Utils.propsToMap(Utils.loadProps(arguments[1]))));
        app = with(brokers, Utils.propsToMap(Utils.loadProps(arguments[2])));
        replicas = Short.parseShort(arguments[3]);
        archive = new MigrationArchive(app, Integer.parseInt(arguments[4]));
        groups = List.of(arguments[5].split(","));
        stateDirectory = arguments[6];
        workload = new MigrationWorkload(app);
    }

    public static void main(String[] arguments) throws Exception {
        Thread.setDefaultUncaughtExceptionHandler((thread, error) -> exitOn(error));
        MigrationClients clients = new MigrationClients(arguments);
        BufferedReader input = new BufferedReader(new InputStreamReader(System.in, StandardCharsets.UTF_8));
        for (String line = input.readLine(); line != null; line = input.readLine()) {
            System.out.println(clients.execute(line.split(" ")));
        }
        Runtime.getRuntime().halt(0);
    }

    private Object execute(String[] words) throws Exception {
        switch (words[0]) {
            case "start" -> start();
            case "progress" -> workload.awaitProgress();
            case "check" -> check();
            case "add-controller" -> {
                var endpoint = new RaftVoterEndpoint("CONTROLLER", words[3], Integer.parseInt(words[4]));
                admin.addRaftVoter(Integer.parseInt(words[1]), Uuid.fromString(words[2]), Set.of(endpoint)).all().get();
            }
            case "unregister-controller" -> admin.unregisterController(Integer.parseInt(words[1])).all().get();
            case "level" -> {
                return level();
            }
            case "finish" -> {
                return workload.finish();
            }
            default -> throw new IllegalArgumentException(words[0]);
        }
        return "done";
    }

    private short level() throws Exception {
        return admin.describeFeatures().featureMetadata().get().finalizedFeatures().get("metadata.version").maxVersionLevel();
    }

    private void start() throws Exception {
        List<AclBinding> acls = new ArrayList<>();
        for (ResourceType type : List.of(ResourceType.TOPIC, ResourceType.GROUP, ResourceType.TRANSACTIONAL_ID)) {
            var entry = new AccessControlEntry("User:app", "*", AclOperation.ALL, AclPermissionType.ALLOW);
            acls.add(new AclBinding(new ResourcePattern(type, "app-", PatternType.PREFIXED), entry));
        }
        var denial = new AccessControlEntry("User:app", level() >= SUBNET_ACLS_LEVEL ? "127.0.0.0/8" : "*", AclOperation.WRITE, AclPermissionType.DENY);
        acls.add(new AclBinding(new ResourcePattern(ResourceType.TOPIC, SEALED, PatternType.LITERAL), denial));
        admin.createAcls(acls).all().get();
        if (groups.contains("share")) {
            var earliest = new AlterConfigOp(new ConfigEntry("share.auto.offset.reset", "earliest"), AlterConfigOp.OpType.SET);
            admin.incrementalAlterConfigs(Map.of(SHARE_GROUP, List.of(earliest))).all().get();
        }
        List<NewTopic> topics = new ArrayList<>(archive.topics(replicas));
        topics.addAll(MigrationWorkload.topics(replicas));
        topics.add(new NewTopic(SEALED, 1, replicas));
        admin.createTopics(topics).all().get();
        // A broker that leads these partitions also has the ACLs.
        Map<TopicPartition, OffsetSpec> partitions = new HashMap<>();
        for (NewTopic topic : topics) {
            for (int partition = 0; partition < topic.numPartitions(); partition++) {
                partitions.put(new TopicPartition(topic.name(), partition), OffsetSpec.latest());
            }
        }
        until("all partitions have leaders", () -> admin.listOffsets(partitions).all().get() != null);
        archive.write();
        workload.start(groups, replicas, stateDirectory);
        workload.awaitProgress();
        admin.alterConsumerGroupOffsets(IDLE_GROUP, Map.of(new TopicPartition(MigrationWorkload.ORDERS, 1), new OffsetAndMetadata(1, "kept"))).all().get();
        checkPermissions();
        metadata = describe();
    }

    private void check() throws Exception {
        workload.awaitProgress();
        archive.check();
        checkPermissions();
        Set<String> current = describe();
        Set<String> lost = new TreeSet<>(metadata);
        lost.removeAll(current);
        current.removeAll(metadata);
        require(lost.isEmpty() && current.isEmpty(), "the metadata had " + lost + ", and now has " + current);
    }

    /** The second request goes to the controller, which must see the client's principal instead of the broker's. */
    private void checkPermissions() throws Exception {
        try (var producer = new KafkaProducer<>(app, new StringSerializer(), new StringSerializer()); var own = Admin.create(app)) {
            requireDenied(producer.send(new ProducerRecord<>(SEALED, "denied")));
            requireDenied(own.createTopics(List.of(new NewTopic("foreign", 1, replicas))).all());
        }
    }

    private static void requireDenied(Future<?> request) throws InterruptedException {
        try {
            request.get();
            require(false, "the ACLs are not enforced");
        } catch (ExecutionException error) {
            require(error.getCause() instanceof TopicAuthorizationException, "not denied: " + error);
        }
    }

    /** What a migration must not change. */
    private Set<String> describe() throws Exception {
        Set<String> lines = new TreeSet<>();
        lines.add("cluster " + admin.describeCluster().clusterId().get());
        admin.describeFeatures().featureMetadata().get().finalizedFeatures().forEach((name, level) -> lines.add(name + "=" + level.maxVersionLevel()));
        admin.describeAcls(AclBindingFilter.ANY).values().get().forEach(acl -> lines.add(acl.toString()));
        lines.add("users " + admin.describeUserScramCredentials().all().get());
        lines.add("offsets " + admin.listConsumerGroupOffsets(IDLE_GROUP).partitionsToOffsetAndMetadata().get());
        Set<String> topics = admin.listTopics(new ListTopicsOptions().listInternal(true)).names().get();
        admin.describeTopics(topics).allTopicNames().get().forEach((name, topic) ->
            lines.add(name + " " + topic.topicId() + " " + topic.partitions().stream().map(it -> it.replicas().size()).toList()));
        List<ConfigResource> resources = new ArrayList<>(groups.contains("share") ? List.of(SHARE_GROUP) : List.of());
        topics.forEach(name -> resources.add(new ConfigResource(ConfigResource.Type.TOPIC, name)));
        var own = Set.of(ConfigEntry.ConfigSource.DYNAMIC_TOPIC_CONFIG, ConfigEntry.ConfigSource.DYNAMIC_GROUP_CONFIG);
        admin.describeConfigs(resources).all().get().forEach((resource, config) ->
            config.entries().stream().filter(it -> own.contains(it.source())).forEach(it -> lines.add(resource.name() + " " + it.name() + "=" + it.value())));
        return lines;
    }

    static Map<String, Object> with(Map<String, Object> settings, Map<String, Object> more) {
        Map<String, Object> all = new HashMap<>(settings);
        all.putAll(more);
        return all;
    }

    /** Waits for a condition. An error after which Kafka's clients try again counts as false. */
    static void until(String what, Callable<Boolean> condition) throws Exception {
        long deadline = System.nanoTime() + DEADLINE.toNanos();
        while (true) {
            try {
                if (condition.call()) {
                    return;
                }
            } catch (ExecutionException error) {
                if (!(error.getCause() instanceof RetriableException)) {
                    throw error;
                }
            }
            require(System.nanoTime() < deadline, "waited " + DEADLINE.toSeconds() + " s until " + what);
            Thread.sleep(100);
        }
    }

    static void require(boolean condition, String otherwise) {
        if (!condition) {
            exitOn(new AssertionError(otherwise));
        }
    }

    /** Does nothing with null. */
    static void exitOn(Throwable error) {
        if (error != null) {
            error.printStackTrace();
            Runtime.getRuntime().halt(1);
        }
    }
}
