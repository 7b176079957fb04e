import java.util.ArrayList;
import java.util.Arrays;
import java.util.List;
import java.util.Map;
import java.util.concurrent.ExecutorService;
import java.util.concurrent.Executors;
import java.util.concurrent.Future;
import org.apache.kafka.clients.admin.AlterConfigOp;
import org.apache.kafka.clients.admin.ConfigEntry;
import org.apache.kafka.clients.admin.ConsumerGroupDescription;
import org.apache.kafka.common.GroupState;
import org.apache.kafka.common.GroupType;
import org.apache.kafka.common.config.ConfigResource;
import org.apache.kafka.common.errors.InvalidConfigurationException;

/** KIP-848 groups. The consumers keep their default timings, so the parts wait for heartbeats and run at once. */
final class ConsumerProtocolScenarios {
    static final Map<String, Object> CLASSIC = Map.of("group.protocol", "classic");
    private static final Map<String, Object> CONSUMER = Map.of("group.protocol", "consumer");
    private static final int PARTITIONS = 4;

    private ConsumerProtocolScenarios() {}

    /** Starts the parts. The result waits for them. */
    static Report.Scenario start() {
        ExecutorService pool = Executors.newCachedThreadPool();
        List<Future<String>> parts = List.of(
            pool.submit(ConsumerProtocolScenarios::rebalanceAndResume),
            pool.submit(ConsumerProtocolScenarios::regularExpression),
            pool.submit(ConsumerProtocolScenarios::changeProtocol),
            pool.submit(() -> TransactionScenarios.transactions("consumer-transactions", CONSUMER)));
        return () -> {
            List<String> results = new ArrayList<>();
            for (Future<String> part : parts) {
                results.add(part.get());
            }
            return String.join("; ", results);
        };
    }

    private static String rebalanceAndResume() throws Exception {
        String topic = "consumer-protocol";
        String seen = Scenarios.rebalance(topic, CONSUMER);
        Clients.produce(topic, 300, 100);
        Member member = new Member("group-of-" + topic, topic, CONSUMER);
        Member.untilRead(100, member);
        Report.equal(describe("group-of-" + topic).type(), GroupType.CONSUMER, "type");
        member.leave();
        Report.equal(Member.numbers(member), Clients.range(300, 400), "resumed");
        return seen + "; resumed";
    }

    private static String regularExpression() throws Exception {
        Clients.createTopic("matching-1", 1);
        Clients.produce("matching-1", 0, 10);
        Clients.createTopic("not-matching-1", 1);
        Clients.produce("not-matching-1", 100, 10);
        Member member = new Member("matching", "^matching-[0-9]+", CONSUMER);
        Member.untilRead(10, member);
        Clients.createTopic("matching-2", 1);
        Clients.produce("matching-2", 10, 10);
        Member.untilRead(20, member);
        Report.equal(member.share, List.of(0, 0), "partitions");
        member.leave();
        Report.equal(Member.numbers(member), Clients.range(0, 20), "numbers");
        return "a regular expression finds an old and a new topic";
    }

    /** Replaces one member after the other, so the group is never empty. */
    private static String changeProtocol() throws Exception {
        String name = "changing";
        Clients.createTopic(name, PARTITIONS);
        Member[] members = new Member[6];
        members[0] = new Member(name, name, CLASSIC);
        List<Map<String, Object>> protocols = List.of(CLASSIC, CONSUMER, CONSUMER, CLASSIC, CLASSIC);
        for (int step = 0; step < protocols.size(); step++) {
            if (step > 0) {
                members[step - 1].leave();
            }
            members[step + 1] = new Member(name, name, protocols.get(step));
            Member.untilShared(PARTITIONS, members[step], members[step + 1]);
            GroupType type = step == 0 || step == 4 ? GroupType.CLASSIC : GroupType.CONSUMER;
            Report.until("the group is stable in step " + step, () -> describe(name).groupState() == GroupState.STABLE);
            Report.equal(describe(name).type(), type, "type in step " + step);
            Clients.produce(name, step * 100, 100);
            Member.untilRead(step * 100 + 100, Arrays.copyOf(members, step + 2));
        }
        members[4].leave();
        members[5].leave();
        Report.equal(Member.numbers(members), Clients.range(0, 500), "each number once");
        return "from classic to consumer and back";
    }

    private static ConsumerGroupDescription describe(String group) throws Exception {
        return Clients.ADMIN.describeConsumerGroups(List.of(group)).all().get().get(group);
    }

    static String groupConfigs() throws Exception {
        String key = "consumer.session.timeout.ms";
        ConfigResource group = new ConfigResource(ConfigResource.Type.GROUP, "configured");
        AlterConfigOp valid = new AlterConfigOp(new ConfigEntry(key, "50000"), AlterConfigOp.OpType.SET);
        Clients.ADMIN.incrementalAlterConfigs(Map.of(group, List.of(valid))).all().get();
        Report.until("the change shows", () ->
            Clients.ADMIN.describeConfigs(List.of(group)).all().get().get(group).get(key).value().equals("50000"));
        AlterConfigOp tooShort = new AlterConfigOp(new ConfigEntry(key, "1"), AlterConfigOp.OpType.SET);
        AdminScenarios.refused(Clients.ADMIN.incrementalAlterConfigs(Map.of(group, List.of(tooShort))).all(),
            InvalidConfigurationException.class);
        return "the session timeout of one group, within the broker's limits";
    }
}
