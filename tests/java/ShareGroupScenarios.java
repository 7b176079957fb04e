import java.time.Duration;
import java.util.ArrayList;
import java.util.HashMap;
import java.util.List;
import java.util.Map;
import java.util.Optional;
import java.util.Queue;
import java.util.Set;
import java.util.TreeMap;
import java.util.concurrent.ConcurrentLinkedQueue;
import java.util.concurrent.ExecutorService;
import java.util.concurrent.Executors;
import java.util.concurrent.Future;
import java.util.concurrent.atomic.AtomicBoolean;
import java.util.concurrent.atomic.AtomicInteger;
import org.apache.kafka.clients.admin.Admin;
import org.apache.kafka.clients.admin.AlterConfigOp;
import org.apache.kafka.clients.admin.ConfigEntry;
import org.apache.kafka.clients.admin.GroupListing;
import org.apache.kafka.clients.admin.ListGroupsOptions;
import org.apache.kafka.clients.admin.ListShareGroupOffsetsSpec;
import org.apache.kafka.clients.admin.ShareGroupDescription;
import org.apache.kafka.clients.admin.ShareMemberDescription;
import org.apache.kafka.clients.admin.SharePartitionOffsetInfo;
import org.apache.kafka.clients.consumer.AcknowledgeType;
import org.apache.kafka.clients.consumer.ConsumerRecord;
import org.apache.kafka.clients.consumer.KafkaShareConsumer;
import org.apache.kafka.common.GroupState;
import org.apache.kafka.common.TopicPartition;
import org.apache.kafka.common.config.ConfigResource;
import org.apache.kafka.common.errors.GroupIdNotFoundException;
import org.apache.kafka.common.errors.GroupNotEmptyException;
import org.apache.kafka.common.serialization.ByteArrayDeserializer;

/** Share groups (KIP-932) with default settings. Each group has the name of its topic, which has one partition. */
final class ShareGroupScenarios {
    private static final Admin ADMIN = Clients.ADMIN;
    private static final ExecutorService POOL = Executors.newCachedThreadPool();
    private static final Duration POLL = Duration.ofMillis(200);
    /** More records than one fetch acquires, and than a partition may have locked. */
    private static final int BACKLOG = 6000;
    private static final String ADMINISTERED = "share-admin";
    private static final TopicPartition PARTITION = new TopicPartition(ADMINISTERED, 0);

    private ShareGroupScenarios() {}

    /** Starts the parts. The result waits for them. */
    static Report.Scenario start() {
        Future<String> members = POOL.submit(ShareGroupScenarios::membersShareOnePartition);
        Future<String> acknowledgements = POOL.submit(ShareGroupScenarios::acknowledgements);
        return () -> members.get() + "; " + acknowledgements.get();
    }

    private static void createQueue(String name) throws Exception {
        Clients.createTopic(name, 1);
        AlterConfigOp earliest = new AlterConfigOp(new ConfigEntry("share.auto.offset.reset", "earliest"), AlterConfigOp.OpType.SET);
        ADMIN.incrementalAlterConfigs(Map.of(new ConfigResource(ConfigResource.Type.GROUP, name), List.of(earliest))).all().get();
    }

    private static KafkaShareConsumer<byte[], byte[]> join(String name, Map<String, Object> more) {
        Map<String, Object> settings = new HashMap<>(more);
        settings.putAll(Map.of("bootstrap.servers", Clients.BOOTSTRAP, "group.id", name));
        KafkaShareConsumer<byte[], byte[]> consumer =
            new KafkaShareConsumer<>(settings, new ByteArrayDeserializer(), new ByteArrayDeserializer());
        consumer.subscribe(List.of(name));
        return consumer;
    }

    private static void commit(KafkaShareConsumer<byte[], byte[]> consumer) {
        consumer.commitSync().values().forEach(error -> Report.equal(error, Optional.empty(), "acknowledgement"));
    }

    private static String membersShareOnePartition() throws Exception {
        String name = "share-members";
        createQueue(name);
        AtomicBoolean leave = new AtomicBoolean();
        List<Queue<Integer>> received = new ArrayList<>();
        List<Future<?>> members = new ArrayList<>();
        for (int member = 0; member < 3; member++) {
            Queue<Integer> numbers = new ConcurrentLinkedQueue<>();
            received.add(numbers);
            members.add(POOL.submit(() -> {
                try (KafkaShareConsumer<byte[], byte[]> consumer = join(name, Map.of())) {
                    while (!leave.get()) {
                        consumer.poll(POLL).forEach(record -> numbers.add(Clients.number(record)));
                    }
                    commit(consumer);
                }
            }));
        }
        AtomicInteger sent = new AtomicInteger();
        try {
            Report.until("each member has records", () -> {
                Clients.produce(name, sent.getAndAdd(10), 10);
                return received.stream().noneMatch(Queue::isEmpty);
            });
            Clients.produce(name, sent.getAndAdd(BACKLOG), BACKLOG);
            Report.until("all records are read", () -> received.stream().mapToInt(Queue::size).sum() >= sent.get());
        } finally {
            leave.set(true);
            for (Future<?> member : members) {
                member.get();
            }
        }
        Report.equal(Clients.sorted(received.stream().flatMap(Queue::stream).toList()), Clients.range(0, sent.get()), "each number once");
        Report.equal(offsets(name).get(new TopicPartition(name, 0)).lag(), Optional.of(0L), "lag");
        return "3 members share one partition";
    }

    /** Record 0 is accepted, 1 released once, 2 rejected, 3 always released, and 4 renewed, which returns it again. */
    private static String acknowledgements() throws Exception {
        String name = "share-acknowledgements";
        createQueue(name);
        Clients.produce(name, 0, 5);
        Map<Integer, List<Integer>> counts = new TreeMap<>();
        try (KafkaShareConsumer<byte[], byte[]> consumer = join(name, Map.of("share.acknowledgement.mode", "explicit"))) {
            // Lower offsets are delivered first, so a wrong delivery would precede the last record.
            Report.until("the last record is read", () -> {
                for (ConsumerRecord<byte[], byte[]> record : consumer.poll(POLL)) {
                    int number = Clients.number(record);
                    List<Integer> seen = counts.computeIfAbsent(number, key -> new ArrayList<>());
                    seen.add((int) record.deliveryCount().orElseThrow());
                    consumer.acknowledge(record, switch (number) {
                        case 1 -> seen.size() == 1 ? AcknowledgeType.RELEASE : AcknowledgeType.ACCEPT;
                        case 2 -> AcknowledgeType.REJECT;
                        case 3 -> AcknowledgeType.RELEASE;
                        case 4 -> seen.size() == 1 ? AcknowledgeType.RENEW : AcknowledgeType.ACCEPT;
                        default -> AcknowledgeType.ACCEPT;
                    });
                    if (number == 3 && seen.size() == 5) {
                        Clients.produce(name, 5, 1);
                    }
                }
                commit(consumer);
                return counts.containsKey(5);
            });
            Report.equal(consumer.acquisitionLockTimeoutMs(), Optional.of(30_000), "lock duration");
        }
        Report.equal(counts.toString(), "{0=[1], 1=[1, 2], 2=[1], 3=[1, 2, 3, 4, 5], 4=[1, 1], 5=[1]}", "delivery counts");
        return "accept, release, reject, renew, and the limit of deliveries";
    }

    private static Map<TopicPartition, SharePartitionOffsetInfo> offsets(String group) throws Exception {
        return ADMIN.listShareGroupOffsets(Map.of(group, new ListShareGroupOffsetsSpec())).partitionsToOffsetInfo(group).get();
    }

    private static ShareGroupDescription describe() throws Exception {
        return ADMIN.describeShareGroups(List.of(ADMINISTERED)).all().get().get(ADMINISTERED);
    }

    private static List<String> listed(ListGroupsOptions options) throws Exception {
        return ADMIN.listGroups(options).all().get().stream().map(GroupListing::groupId).toList();
    }

    // The admin methods use one group, in this order.

    static String alterOffsets() throws Exception {
        Clients.createTopic(ADMINISTERED, 1);
        Clients.produce(ADMINISTERED, 0, 10);
        ADMIN.alterShareGroupOffsets(ADMINISTERED, Map.of(PARTITION, 4L)).all().get();
        Report.equal(describe().groupState(), GroupState.EMPTY, "state");
        return "creates a group that starts at offset 4";
    }

    static String listOffsets() throws Exception {
        SharePartitionOffsetInfo offset = offsets(ADMINISTERED).get(PARTITION);
        Report.equal(offset.startOffset() + " " + offset.lag(), "4 Optional[6]", "start offset and lag");
        return "start offset and lag";
    }

    static String describeGroup() throws Exception {
        try (KafkaShareConsumer<byte[], byte[]> consumer = join(ADMINISTERED, Map.of("client.id", "worker"))) {
            List<Integer> numbers = new ArrayList<>();
            Report.until("the records are read", () -> {
                consumer.poll(POLL).forEach(record -> numbers.add(Clients.number(record)));
                return numbers.size() >= 6;
            });
            Report.equal(numbers, Clients.range(4, 10), "numbers");
            ShareGroupDescription group = describe();
            ShareMemberDescription member = group.members().iterator().next();
            Report.equal(group.groupState() + " " + member.clientId() + " " + member.host(), "Stable worker /127.0.0.1", "member");
            Report.equal(member.assignment().topicPartitions(), Set.of(PARTITION), "assignment");
            AdminScenarios.refused(ADMIN.deleteShareGroups(List.of(ADMINISTERED)).all(), GroupNotEmptyException.class);
            AdminScenarios.refused(ADMIN.alterShareGroupOffsets(ADMINISTERED, Map.of(PARTITION, 0L)).all(), GroupNotEmptyException.class);
        }
        Report.until("the group is empty", () -> describe().groupState() == GroupState.EMPTY);
        Report.check(listed(ListGroupsOptions.forShareGroups()).contains(ADMINISTERED), "listed as a share group");
        Report.check(!listed(ListGroupsOptions.forConsumerGroups()).contains(ADMINISTERED), "not listed as a consumer group");
        AdminScenarios.refused(ADMIN.describeShareGroups(List.of("committing")).all(), GroupIdNotFoundException.class);
        return "a live group: state, member, assignment; listed by type";
    }

    static String deleteOffsets() throws Exception {
        ADMIN.deleteShareGroupOffsets(ADMINISTERED, Set.of(ADMINISTERED)).all().get();
        Report.equal(offsets(ADMINISTERED), Map.of(), "offsets");
        return "deleted";
    }

    static String deleteGroup() throws Exception {
        ADMIN.deleteShareGroups(List.of(ADMINISTERED)).all().get();
        AdminScenarios.refused(ADMIN.describeShareGroups(List.of(ADMINISTERED)).all(), GroupIdNotFoundException.class);
        return "deleted";
    }
}
