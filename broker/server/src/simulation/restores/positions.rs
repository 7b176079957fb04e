//! The positions of groups and queues in a topic that is deleted and restored under its own name.

use millrace_protocol::messages::create_topics::{CreatableTopic, CreatableTopicConfig, CreateTopicsRequest};

use super::super::cluster::CONTROLLER_PORT;
use super::*;

/// Deletes the topic `t`, in which the groups `readers` and `workers` are at offset 7. Broker 2 is their coordinator.
async fn read_and_delete(cluster: &mut Cluster) -> (Admin, TopicPartition) {
    let admin = admin_of(cluster);
    create(&admin, "__consumer_offsets", &[2, 3, 4], &["cleanup.policy=compact"]).await;
    create(&admin, "__share_group_state", &[3, 4, 2], &[]).await;
    let partition = create(&admin, "t", &[1, 3, 4], &[]).await;
    write(cluster, "t", numbers(0..10)).await;
    await_point(&admin).await;

    let commit = vec![(partition.clone(), CommittedOffset::at(7))];
    admin.alter_group_offsets("readers", commit).await.unwrap().remove(0).1.unwrap();
    admin
        .alter_share_group_offsets("workers", vec![(partition.clone(), 7)])
        .await
        .unwrap()
        .remove(0)
        .1
        .unwrap();
    admin.delete_topics(vec!["t".to_owned()]).await.unwrap().remove(0).1.unwrap();
    sleep(seconds(1)).await;
    assert_eq!(committed_offset(&admin, "readers", &partition).await, Some(-1));
    (admin, partition)
}

async fn await_queue(admin: &Admin, partition: &TopicPartition) {
    let start_offset = within(STEP_MAX, async || {
        let found = admin.describe_share_group_offsets(vec!["workers".to_owned()]).await;
        let start_offset =
            found.into_iter().next().and_then(|(_, found)| found.ok()?.remove(partition)?.ok()?.start_offset);
        start_offset.ok_or_else(|| "the queue has no state".to_owned())
    });
    assert_eq!(start_offset.await, 7);
}

#[test]
fn a_coordinator_that_has_not_learned_of_an_undelete_does_not_answer_without_the_commit() {
    scenario(Nodes::Four, &BACKUP, async |mut cluster| {
        let (admin, partition) = read_and_delete(&mut cluster).await;
        let client = cluster.client();
        cluster.network.cut_port(2, 1, CONTROLLER_PORT);
        cluster.network.cut_port(1, 2, CONTROLLER_PORT);

        let from = CreatableTopicConfig {
            name: "object.storage.restore.from".to_owned(),
            value: Some("t".to_owned()),
        };
        let topic = CreatableTopic {
            name: "t".to_owned(),
            num_partitions: -1,
            replication_factor: -1,
            configs: vec![from],
            ..CreatableTopic::default()
        };
        let request = CreateTopicsRequest { topics: vec![topic], ..CreateTopicsRequest::default() };
        // The response waits for broker 2.
        connect(&client, 1).await.unwrap().send(request).await.ok();
        assert!(!describe(&client, 1, "t").await.unwrap().topic_id.is_zero());
        assert!(describe(&client, 2, "t").await.unwrap().topic_id.is_zero());

        let repair = async {
            sleep(seconds(1)).await;
            cluster.network.repair();
        };
        assert_eq!(tokio::join!(committed_offset(&admin, "readers", &partition), repair).0, Some(7));
        await_queue(&admin, &partition).await;
    });
}

mod long {
    use super::*;

    #[test]
    fn positions_come_back_once_while_their_coordinators_fail() {
        scenario(Nodes::Four, &BACKUP, async |mut cluster| {
            let (admin, partition) = read_and_delete(&mut cluster).await;
            cluster.stop_broker(2).await;
            restore_as(&admin, "t", "t").await.unwrap();
            cluster.crash_broker(3, Crash::Kill);
            (2..=3).for_each(|id| cluster.start_broker(id));
            await_queue(&admin, &partition).await;
            assert_eq!(committed_offset(&admin, "readers", &partition).await, Some(7));

            let commit = vec![(partition.clone(), CommittedOffset::at(2))];
            admin.alter_group_offsets("readers", commit).await.unwrap().remove(0).1.unwrap();
            (2..=4).for_each(|id| cluster.crash_broker(id, Crash::Kill));
            (2..=4).for_each(|id| cluster.start_broker(id));
            await_queue(&admin, &partition).await;
            assert_eq!(committed_offset(&admin, "readers", &partition).await, Some(2));
        });
    }
}
