//! Share groups in the metrics and on the status page of three brokers.

use std::net::SocketAddr;
use std::time::Duration;

use millrace_client::{
    AcknowledgeType, Admin, AlterConfigOp, AlterOp, Client, ClientConfig, ConfigResource, ResourceKind,
    ShareConsumer, ShareConsumerConfig, TopicPartition,
};
use millrace_tests::records::{batch, produce};
use millrace_tests::{Cluster, local_address, metric, until};
use serde_json::json;

use crate::page::{column, get_json};
use crate::page_cluster::{GROUPS, create, row, status_when};

/// Waits until exactly one broker has a series, with this value.
fn assert_series(pages: &[SocketAddr], series: &str, value: i32) {
    until(&format!("{series} is {value}"), || {
        pages.iter().filter_map(|page| metric(*page, series)).eq([f64::from(value)]).then_some(())
    });
}

fn of_jobs(name: &str, group: &str) -> String {
    format!(r#"millrace_share_group_{name}{{group="{group}",topic="jobs",partition="0"}}"#)
}

pub(crate) async fn set(admin: &Admin, kind: ResourceKind, name: &str, (key, value): (&str, &str)) {
    let change = AlterConfigOp { name: key.to_owned(), op: AlterOp::Set, value: Some(value.to_owned()) };
    let changes = vec![(ConfigResource { kind, name: name.to_owned() }, vec![change])];
    admin.incremental_alter_configs(changes, false).await.unwrap().remove(0).1.unwrap();
}

/// Broker 1 has the only replica, and each broker coordinates one of the groups.
#[test]
fn every_broker_shows_the_lag_members_and_dead_letters_of_queues() {
    let pages = [(); 3].map(|()| local_address());
    let cluster = Cluster::start_with(3, |id| {
        let http = format!("http.listen={}", pages[id - 1]);
        [&http, "offsets.topic.num.partitions=3", "share.coordinator.state.topic.num.partitions=3"]
            .map(str::to_owned)
            .into()
    });
    let leader = cluster.broker(1);
    create(leader.address, "jobs", &[1]);
    until("the leader accepts records", || {
        produce(&mut leader.connect(), "jobs", batch(&[&b"job"[..]; 10])).error_code.is_ok().then_some(())
    });
    let (runtime, bootstrap) = (tokio::runtime::Runtime::new().unwrap(), leader.address.to_string());
    let _entered = runtime.enter();
    let admin = Admin::new(Client::new(ClientConfig::new(&bootstrap)).unwrap());
    runtime.block_on(async {
        set(&admin, ResourceKind::Group, "a", ("errors.deadletterqueue.topic.name", "dlq.jobs")).await;
        set(&admin, ResourceKind::Group, "a", ("share.record.lock.duration.ms", "60000")).await;
        for (group, start) in GROUPS.into_iter().zip([0, 2, 10]) {
            let offsets = vec![(TopicPartition::new("jobs", 0), start)];
            admin.alter_share_group_offsets(group, offsets).await.unwrap().remove(0).1.unwrap();
        }
    });

    let mut consumer = ShareConsumer::new(ShareConsumerConfig::new(&bootstrap, "a"), ["jobs"]).unwrap();
    let mut records = Vec::new();
    until("the member has all records", || {
        records.extend(runtime.block_on(consumer.poll(Duration::from_millis(100))).unwrap());
        (records.len() == 10).then_some(())
    });
    let kinds = [AcknowledgeType::Reject].into_iter().chain([AcknowledgeType::Accept; 4]);
    runtime.block_on(consumer.acknowledge(records.iter().zip(kinds))).into_iter().for_each(Result::unwrap);
    assert_series(&pages, &of_jobs("acquired_records", "a"), 5);
    assert_series(&pages, &of_jobs("dead_letters_waiting", "a"), 1);
    assert_eq!(metric(pages[0], r#"millrace_share_acknowledgements_total{type="accept"}"#), Some(4.0));
    for (group, (lag, members)) in GROUPS.into_iter().zip([(6, 1), (8, 0), (0, 0)]) {
        assert_series(&pages, &of_jobs("lag", group), lag);
        assert_series(&pages, &format!(r#"millrace_share_group_members{{group="{group}"}}"#), members);
        let age = of_jobs("oldest_record_age_seconds", group);
        let age = until(&age, || pages.iter().find_map(|page| metric(*page, &age)));
        assert_eq!(age > 0.0, lag > 0);
        let as_consumers = format!(r#"kafka_consumergroup_members{{consumergroup="{group}"}}"#);
        assert_eq!(pages.map(|page| metric(page, &as_consumers)), [None; 3]);
    }
    for page in pages {
        let status = status_when(page, "the page has all queues", |status| {
            GROUPS.map(|name| &row(status, "groups", name)["cause"])
                == ["dead-letters", "no-members", "caught-up"]
                && GROUPS.map(|name| &row(status, "groups", name)["lag"]) == [6, 8, 0]
        });
        let problem = json!("queues whose dead letters cannot be stored: 1, such as those for dlq.jobs");
        assert!(column(&status["problems"], "what").contains(&problem), "{status}");
        let group = get_json(page, "/api/group?name=a");
        assert_eq!([&group["type"], &group["dead_letter_topic"]], ["share", "dlq.jobs"]);
        assert_eq!(group["members"][0]["id"], consumer.member_id());
        let partition = &group["partitions"][0];
        assert_eq!(
            ["committed", "lag", "readers", "dead_letters"].map(|name| &partition[name]),
            [0, 6, 1, 1]
        );
    }

    create(leader.address, "dlq.jobs", &[2]);
    runtime.block_on(set(
        &admin,
        ResourceKind::Topic,
        "dlq.jobs",
        ("errors.deadletterqueue.group.enable", "true"),
    ));
    status_when(pages[2], "the dead letter is stored", |status| {
        row(status, "groups", "a")["lag"] == 5 && status["problems"] == json!([])
    });
    assert_eq!(metric(pages[0], "millrace_dead_letters_total"), Some(1.0));
}
