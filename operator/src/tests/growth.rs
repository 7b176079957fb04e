//! Topics start wide, and one with keys grows only if its Topic allows that.

use millrace_client::{GrowthError, TopicPartition};
use millrace_tests::Millrace;

use super::apply::row;
use super::fixture::{Fixture, topic};
use crate::controllers::topic::ValidatedTopic;
use crate::controllers::topic::growth::standing_refusal;
use crate::controllers::topic::validate::validate;
use crate::model::problem::Problem;

/// Applies a Topic, and returns its row.
fn apply(cluster: &Fixture, name: &str, spec: &str) -> String {
    cluster.write(&topic(name, spec));
    row(&cluster.apply(&[]), name).to_string()
}

/// Creates a topic with a record with a key in each of two partitions.
fn create_keyed(cluster: &Fixture, name: &str) {
    cluster.create(name, 2);
    (0..2).for_each(|partition| cluster.produce_keyed(name, partition));
}

pub(crate) fn a_topic_with_keys_grows_only_if_that_is_allowed(cluster: &Fixture) {
    cluster.create("keyless", 2);
    cluster.produce("keyless", 0, 1);
    let grown = apply(cluster, "keyless", "partitions: 3");
    assert_eq!(cluster.partitions("keyless"), 3, "{grown}");

    create_keyed(cluster, "keyed");
    let refused =
        apply(cluster, "keyed", "partitions: 4, autoscaling: {maxPartitions: 8, allowReordering: true}");
    for text in ["HasKeys", "set partitions to 2", "stop the producers", "set allowReordering: true"] {
        assert!(refused.contains(text), "{refused}");
    }
    assert!(row(&cluster.dry_run(&[]), "keyed").contains("HasKeys"));
    assert_eq!(cluster.partitions("keyed"), 2);

    apply(cluster, "keyed", "partitions: 3, allowReordering: true");
    assert_eq!(cluster.partitions("keyed"), 3);

    apply(cluster, "starts-wide", "autoscaling: {maxPartitions: 6}");
    assert_eq!(cluster.partitions("starts-wide"), 6);
    apply(cluster, "keyless", "autoscaling: {maxPartitions: 6}");
    assert_eq!(cluster.partitions("keyless"), 3, "only a new topic starts wide");
}

#[test]
fn only_the_waiver_of_spec_partitions_covers_a_join_and_none_a_compacted_topic() {
    let broker = Millrace::start(&[]);
    let cluster = Fixture::new(&broker.address.to_string());
    let refusal_of_autoscaling = |spec: &str, is_of_tenant| {
        let spec = serde_yaml::from_str(&format!("{{clusterRef: {{name: main}}, {spec}}}")).unwrap();
        let topic = ValidatedTopic { is_of_tenant, ..validate("orders", &spec).unwrap() };
        match cluster.wait(cluster.admin.check_growth(&topic.growth_to(4))) {
            Err(GrowthError::Refused(refusal)) => format!("{}: {refusal}", refusal.reason.name()),
            allowed => allowed.map(|_| String::new()).unwrap(),
        }
    };
    let waived = "autoscaling: {maxPartitions: 8, allowReordering: true}";
    create_keyed(&cluster, "orders");
    assert!(
        refusal_of_autoscaling("allowReordering: true, autoscaling: {maxPartitions: 8}", false)
            .starts_with("HasKeys")
    );
    assert_eq!(refusal_of_autoscaling(waived, false), "");

    create_keyed(&cluster, "payments");
    ["orders", "payments"].into_iter().for_each(|name| cluster.commit("joiner", name, 0, 1));
    assert!(
        refusal_of_autoscaling(waived, false)
            .starts_with("CoPartitioned: group 'joiner' also reads 'payments'")
    );
    assert!(refusal_of_autoscaling(waived, true).contains("also reads another topic"));
    let refused = apply(&cluster, "orders", "partitions: 4");
    assert!(refused.contains("CoPartitioned") && refused.contains("joiner"), "{refused}");
    for partitions in [4, 5] {
        apply(&cluster, "orders", &format!("partitions: {partitions}, allowReordering: true"));
        assert_eq!(cluster.partitions("orders"), partitions);
    }

    create_keyed(&cluster, "table");
    let compacted = apply(&cluster, "table", "partitions: 4, config: {cleanup.policy: 'compact,delete'}");
    assert!(cluster.partitions("table") == 2 && compacted.contains("WouldDeleteRecords"), "{compacted}");
    cluster.set_config("table", "cleanup.policy", "compact,delete");
    let compacted = apply(&cluster, "table", "partitions: 4, allowReordering: true");
    assert!(cluster.partitions("table") == 2 && compacted.contains("Compacted"), "{compacted}");

    cluster.create("emptied", 1);
    cluster.produce("emptied", 0, 1);
    let mut deleted =
        cluster.wait(cluster.admin.delete_records(vec![(TopicPartition::new("emptied", 0), 1)])).unwrap();
    assert_eq!(deleted.remove(0).1.unwrap(), 1);
    let unknown = apply(&cluster, "emptied", "partitions: 2");
    assert!(cluster.partitions("emptied") == 1 && unknown.contains("KeysUnknown"), "{unknown}");
    cluster.produce("emptied", 0, 1);
    apply(&cluster, "emptied", "partitions: 2");
    assert_eq!(cluster.partitions("emptied"), 2);

    cluster.create("empty", 1);
    let marked = apply(
        &cluster,
        "empty",
        "partitions: 2, keepKeyOrder: {timeoutSeconds: 5, producerRefreshSeconds: 5}",
    );
    assert!(cluster.partitions("empty") == 1 && marked.contains("HasKeys"), "{marked}");
}

#[test]
fn autoscaling_keeps_its_last_answer_while_topics_are_emptied() {
    let broker = Millrace::start(&[]);
    let cluster = Fixture::new(&broker.address.to_string());
    let reason = |name: &str, last| {
        let spec =
            serde_yaml::from_str("{clusterRef: {name: main}, autoscaling: {maxPartitions: 8}}").unwrap();
        let answer = cluster.wait(cluster.admin.check_growth(&validate(name, &spec).unwrap().growth_to(0)));
        standing_refusal(Some(answer), last).map(|problem| problem.reason)
    };
    for name in ["clicks", "views"] {
        cluster.create(name, 1);
        cluster.produce(name, 0, 1);
        cluster.commit("counter", name, 0, 1);
        let mut deleted =
            cluster.wait(cluster.admin.delete_records(vec![(TopicPartition::new(name, 0), 1)])).unwrap();
        assert_eq!(deleted.remove(0).1.unwrap(), 1);
        assert_eq!(reason(name, None), None, "{name}");
    }
    assert_eq!(reason("views", Some(Problem::new("HasKeys", "earlier"))), Some("HasKeys"));

    cluster.produce("clicks", 0, 1);
    cluster.produce_keyed("views", 0);
    assert_eq!(reason("views", None), Some("HasKeys"));
}

#[test]
fn a_topic_does_not_start_wide_if_the_brokers_limit_the_size_of_each_partition() {
    let broker = Millrace::start(&["log.retention.bytes=1000000"]);
    let cluster = Fixture::new(&broker.address.to_string());
    apply(&cluster, "limited", "autoscaling: {maxPartitions: 6}");
    apply(&cluster, "unlimited", "autoscaling: {maxPartitions: 6}, config: {retention.bytes: -1}");
    assert_eq!(["limited", "unlimited"].map(|name| cluster.partitions(name)), [1, 6]);
}
