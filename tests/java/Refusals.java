// Calls Java's clients as a user who lacks permissions, and prints how each call ends: `CALL with ACLS: EXCEPTION`.
// The arguments are a listener for a super user, and one on which `guest` logs in with PLAIN.

import java.lang.reflect.Method;
import java.time.Duration;
import java.util.*;
import java.util.concurrent.Callable;
import java.util.concurrent.ExecutionException;
import org.apache.kafka.clients.admin.*;
import org.apache.kafka.clients.consumer.*;
import org.apache.kafka.clients.producer.*;
import org.apache.kafka.common.*;
import org.apache.kafka.common.acl.*;
import org.apache.kafka.common.config.ConfigResource;
import org.apache.kafka.common.quota.*;
import org.apache.kafka.common.resource.*;
import org.apache.kafka.common.serialization.*;

public final class Refusals {
    private static final TopicPartition PARTITION = new TopicPartition("t", 0);
    private static final Set<TopicPartition> PARTITIONS = Set.of(PARTITION);
    private static final List<String> TOPICS = List.of("t");
    private static final List<String> GROUPS = List.of("g");
    private static final Map<TopicPartition, OffsetAndMetadata> OFFSETS = Map.of(PARTITION, new OffsetAndMetadata(0));
    private static final Duration TIMEOUT = Duration.ofSeconds(30);

    private final String acls;
    private final Map<String, Object> login;

    private Refusals(String acls, String address) {
        this.acls = acls;
        String jaas = "org.apache.kafka.common.security.plain.PlainLoginModule required username=guest password=guest;";
        login = Map.of("bootstrap.servers", address, "security.protocol", "SASL_PLAINTEXT", "sasl.mechanism", "PLAIN",
                "sasl.jaas.config", jaas);
    }

    public static void main(String[] args) throws Exception {
        Map<String, List<AclBinding>> cases = new LinkedHashMap<>();
        cases.put("no ACL", List.of());
        cases.put("Describe", allow(AclOperation.DESCRIBE, ResourceType.TOPIC, ResourceType.GROUP,
                ResourceType.TRANSACTIONAL_ID, ResourceType.CLUSTER));
        cases.put("Read on topics", allow(AclOperation.READ, ResourceType.TOPIC));
        cases.put("Write on topics and ids", allow(AclOperation.WRITE, ResourceType.TOPIC, ResourceType.TRANSACTIONAL_ID));
        cases.put("All on groups and ids", allow(AclOperation.ALL, ResourceType.GROUP, ResourceType.TRANSACTIONAL_ID));
        try (Admin admin = Admin.create(Map.of("bootstrap.servers", args[0]))) {
            Uuid id = admin.createTopics(List.of(new NewTopic("t", 1, (short) 1))).topicId("t").get();
            admin.listOffsets(Map.of(PARTITION, OffsetSpec.latest())).all().get();
            admin.alterConsumerGroupOffsets("g", OFFSETS).all().get();
            for (var entry : cases.entrySet()) {
                admin.deleteAcls(List.of(AclBindingFilter.ANY)).all().get();
                admin.createAcls(entry.getValue()).all().get();
                while (!Set.copyOf(admin.describeAcls(AclBindingFilter.ANY).values().get()).equals(Set.copyOf(entry.getValue()))) {
                    Thread.yield();
                }
                Refusals refusals = new Refusals(entry.getKey(), args[1]);
                refusals.administer(id);
                refusals.produceAndConsume();
            }
        }
    }

    private static List<AclBinding> allow(AclOperation operation, ResourceType... types) {
        var entry = new AccessControlEntry("User:guest", "*", operation, AclPermissionType.ALLOW);
        return Arrays.stream(types)
                .map(type -> new ResourcePattern(type, type == ResourceType.CLUSTER ? "kafka-cluster" : "*", PatternType.LITERAL))
                .map(pattern -> new AclBinding(pattern, entry))
                .toList();
    }

    private void administer(Uuid id) throws Exception {
        try (Admin admin = Admin.create(login)) {
            var ids = TopicCollection.ofTopicIds(List.of(id));
            print("createTopics", admin.createTopics(List.of(new NewTopic("u", 1, (short) 1))));
            print("deleteTopics", admin.deleteTopics(TOPICS));
            print("deleteTopics by id", admin.deleteTopics(ids));
            print("listTopics", admin.listTopics());
            print("describeTopics", admin.describeTopics(TOPICS));
            print("describeTopics by id", admin.describeTopics(ids));
            print("createPartitions", admin.createPartitions(Map.of("t", NewPartitions.increaseTo(2))));
            print("deleteRecords", admin.deleteRecords(Map.of(PARTITION, RecordsToDelete.beforeOffset(0))));
            print("listOffsets", admin.listOffsets(Map.of(PARTITION, OffsetSpec.latest())));

            var replica = new TopicPartitionReplica("t", 0, 1);
            print("describeCluster", admin.describeCluster());
            print("describeLogDirs", admin.describeLogDirs(List.of(1)));
            print("describeReplicaLogDirs", admin.describeReplicaLogDirs(List.of(replica)));
            print("alterReplicaLogDirs", admin.alterReplicaLogDirs(Map.of(replica, "/absent")));
            print("electLeaders", admin.electLeaders(ElectionType.PREFERRED, PARTITIONS));
            print("electLeaders of all", admin.electLeaders(ElectionType.PREFERRED, null));
            print("alterPartitionReassignments", admin.alterPartitionReassignments(Map.of(PARTITION, Optional.empty())));
            print("listPartitionReassignments", admin.listPartitionReassignments());
            print("describeFeatures", admin.describeFeatures());
            var update = new FeatureUpdate((short) 1, FeatureUpdate.UpgradeType.UPGRADE);
            print("updateFeatures", admin.updateFeatures(Map.of("group.version", update), new UpdateFeaturesOptions()));
            print("describeMetadataQuorum", admin.describeMetadataQuorum());
            print("unregisterBroker", admin.unregisterBroker(9));
            print("unregisterController", admin.unregisterController(9));
            print("addRaftVoter", admin.addRaftVoter(9, id, Set.of(new RaftVoterEndpoint("CONTROLLER", "127.0.0.1", 1))));
            print("removeRaftVoter", admin.removeRaftVoter(9, id));

            print("listConfigResources", admin.listConfigResources());
            configure(admin, ConfigResource.Type.TOPIC, "t", "retention.ms", "50000");
            configure(admin, ConfigResource.Type.GROUP, "g", "consumer.session.timeout.ms", "50000");
            configure(admin, ConfigResource.Type.BROKER, "1", "log.retention.ms", "50000");
            configure(admin, ConfigResource.Type.BROKER, "", "log.retention.ms", "50000");
            configure(admin, ConfigResource.Type.BROKER_LOGGER, "1", "root", "ERROR");
            configure(admin, ConfigResource.Type.CLIENT_METRICS, "m", "interval.ms", "50000");

            var user = new ClientQuotaEntity(Map.of(ClientQuotaEntity.USER, "guest"));
            var quota = new ClientQuotaAlteration(user, List.of(new ClientQuotaAlteration.Op("producer_byte_rate", 1.0)));
            print("describeAcls", admin.describeAcls(AclBindingFilter.ANY));
            print("createAcls", admin.createAcls(allow(AclOperation.ALL, ResourceType.TOPIC)));
            print("deleteAcls", admin.deleteAcls(List.of(AclBindingFilter.ANY)));
            print("describeClientQuotas", admin.describeClientQuotas(ClientQuotaFilter.all()));
            print("alterClientQuotas", admin.alterClientQuotas(List.of(quota)));
            print("describeUserScramCredentials", admin.describeUserScramCredentials());
            print("describeUserScramCredentials of one", admin.describeUserScramCredentials(List.of("guest")));
            var deletion = new UserScramCredentialDeletion("guest", ScramMechanism.SCRAM_SHA_256);
            print("alterUserScramCredentials", admin.alterUserScramCredentials(List.of(deletion)));

            print("describeProducers", admin.describeProducers(PARTITIONS));
            print("abortTransaction", admin.abortTransaction(new AbortTransactionSpec(PARTITION, 7, (short) 0, 0)));
            print("listTransactions", admin.listTransactions());
            print("fenceProducers", admin.fenceProducers(List.of("x")));
            print("describeTransactions", admin.describeTransactions(List.of("x")));

            var member = new RemoveMembersFromConsumerGroupOptions(List.of(new MemberToRemove("instance")));
            var ofPartition = new ListConsumerGroupOffsetsSpec().topicPartitions(PARTITIONS);
            var ofQueue = new ListShareGroupOffsetsSpec().topicPartitions(PARTITIONS);
            print("listGroups", admin.listGroups());
            print("describeConsumerGroups", admin.describeConsumerGroups(GROUPS));
            print("describeClassicGroups", admin.describeClassicGroups(GROUPS));
            print("describeStreamsGroups", admin.describeStreamsGroups(GROUPS));
            print("listConsumerGroupOffsets", admin.listConsumerGroupOffsets("g"));
            print("listConsumerGroupOffsets of one", admin.listConsumerGroupOffsets(Map.of("g", ofPartition)));
            print("alterConsumerGroupOffsets", admin.alterConsumerGroupOffsets("g", OFFSETS));
            print("deleteConsumerGroupOffsets", admin.deleteConsumerGroupOffsets("g", PARTITIONS));
            print("removeMembersFromConsumerGroup", admin.removeMembersFromConsumerGroup("g", member));
            print("deleteConsumerGroups", admin.deleteConsumerGroups(GROUPS));
            print("describeShareGroups", admin.describeShareGroups(List.of("q")));
            print("alterShareGroupOffsets", admin.alterShareGroupOffsets("q", Map.of(PARTITION, 0L)));
            print("listShareGroupOffsets", admin.listShareGroupOffsets(Map.of("q", ofQueue)));
            print("deleteShareGroupOffsets", admin.deleteShareGroupOffsets("q", Set.of("t")));
            print("deleteShareGroups", admin.deleteShareGroups(List.of("q")));
        }
    }

    private void configure(Admin admin, ConfigResource.Type type, String name, String key, String value) throws Exception {
        var resource = new ConfigResource(type, name);
        var change = new AlterConfigOp(new ConfigEntry(key, value), AlterConfigOp.OpType.SET);
        print("describeConfigs " + type + " " + name, admin.describeConfigs(List.of(resource)));
        print("incrementalAlterConfigs " + type + " " + name, admin.incrementalAlterConfigs(Map.of(resource, List.of(change))));
    }

    private void produceAndConsume() {
        var text = new StringSerializer();
        for (String idempotence : List.of("true", "false")) {
            try (var producer = new KafkaProducer<>(with("enable.idempotence", idempotence), text, text)) {
                run("send, idempotence " + idempotence, () -> producer.send(new ProducerRecord<>("t", "value")).get());
            }
        }
        try (var producer = new KafkaProducer<>(with("transactional.id", "x"), text, text);
                var consumer = new KafkaConsumer<>(with("group.id", "g"), new StringDeserializer(), new StringDeserializer())) {
            run("transaction", () -> {
                producer.initTransactions();
                producer.beginTransaction();
                producer.sendOffsetsToTransaction(OFFSETS, consumer.groupMetadata());
                return null;
            });
        }
        for (String protocol : List.of("classic", "consumer")) {
            var settings = with("group.protocol", protocol);
            settings.put("group.id", protocol);
            var consumer = new KafkaConsumer<>(settings, new StringDeserializer(), new StringDeserializer());
            run("committed, " + protocol, () -> consumer.committed(PARTITIONS));
            run("commit, " + protocol, () -> {
                consumer.commitSync(OFFSETS);
                return null;
            });
            consumer.subscribe(TOPICS);
            poll(protocol, () -> consumer.poll(TIMEOUT), () -> consumer.close(CloseOptions.timeout(Duration.ZERO)));
        }
        var consumer = new KafkaShareConsumer<>(with("group.id", "q"), new StringDeserializer(), new StringDeserializer());
        consumer.subscribe(TOPICS);
        poll("share", () -> consumer.poll(TIMEOUT), () -> consumer.close(Duration.ZERO));
    }

    private void poll(String protocol, Callable<?> action, Runnable close) {
        // Without any ACL, the refusal of the topic and that of the group race.
        if (!acls.equals("no ACL")) {
            run("poll, " + protocol, action);
        }
        try {
            close.run();
        } catch (KafkaException repeated) {
            // A consumer can report its error again when it leaves the group.
        }
    }

    private Map<String, Object> with(String key, String value) {
        Map<String, Object> settings = new HashMap<>(login);
        settings.put(key, value);
        return settings;
    }

    /** Waits for each future of a result of the admin client, and for each one in its maps. */
    private void print(String call, Object result) throws ReflectiveOperationException {
        Method[] methods = result.getClass().getMethods();
        Arrays.sort(methods, Comparator.comparing(Method::getName));
        for (Method method : methods) {
            Class<?> type = method.getReturnType();
            if (method.getParameterCount() == 0 && (type == KafkaFuture.class || type == Map.class)) {
                run(call + "." + method.getName(), () -> resolve(method.invoke(result)));
            }
        }
    }

    /** Some futures have the errors of partitions as their values. */
    private static Object resolve(Object value) throws Exception {
        if (value instanceof KafkaFuture<?> future) {
            return resolve(future.get());
        } else if (value instanceof Map<?, ?> map) {
            return resolve(map.values());
        } else if (value instanceof Optional<?> optional) {
            return resolve(optional.orElse(null));
        } else if (value instanceof Exception exception) {
            throw exception;
        } else if (value instanceof Collection<?> collection) {
            for (Object element : collection) {
                resolve(element);
            }
        }
        return value;
    }

    private void run(String call, Callable<?> action) {
        String outcome = "allowed";
        try {
            action.call();
        } catch (Exception exception) {
            Throwable cause = exception;
            while (cause.getCause() != null && (cause instanceof ExecutionException || cause.getClass() == KafkaException.class)) {
                cause = cause.getCause();
            }
            outcome = cause.getClass().getSimpleName();
        }
        System.out.println(call + " with " + acls + ": " + outcome);
    }
}
