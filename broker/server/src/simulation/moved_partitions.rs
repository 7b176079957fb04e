//! What a broker answers about a partition of which it has no replica.

use millrace_client::net::{Connection, RequestOptions};
use millrace_protocol::ErrorCode;
use millrace_protocol::messages::delete_records::{
    DeleteRecordsPartition, DeleteRecordsRequest, DeleteRecordsTopic,
};
use millrace_protocol::messages::describe_producers::{DescribeProducersRequest, TopicRequest};
use millrace_protocol::messages::list_offsets::{ListOffsetsPartition, ListOffsetsRequest, ListOffsetsTopic};
use millrace_protocol::messages::offset_for_leader_epoch::{
    OffsetForLeaderEpochRequest, OffsetForLeaderPartition, OffsetForLeaderTopic,
};
use millrace_tests::records::{batch, fetch_request, produce_request};
use tokio::time::sleep;

use super::topic::{Nodes, STEP_MAX, Topic, scenario, seconds};
use super::workload::connect;

/// The errors of six APIs that name the topic `t`.
async fn errors(broker: &Connection, index: i32) -> [ErrorCode; 6] {
    let by_name = RequestOptions { version_max: 12, ..RequestOptions::with_timeout(STEP_MAX) };
    let request = produce_request("t", index, -1, Some(batch(&[b"x"])));
    let produced = broker.send_with(by_name, |_| request).await.unwrap();

    let mut request = fetch_request("t", 0, 1 << 20);
    request.topics[0].partitions[0].partition = index;
    let fetched = broker.send_with(by_name, |_| request).await.unwrap();

    let partitions =
        vec![ListOffsetsPartition { partition_index: index, current_leader_epoch: -1, timestamp: -1 }];
    let topics = vec![ListOffsetsTopic { name: "t".into(), partitions }];
    let offsets =
        broker.send(ListOffsetsRequest { replica_id: -1, topics, ..Default::default() }).await.unwrap();

    let partitions = vec![OffsetForLeaderPartition { partition: index, ..Default::default() }];
    let topics = vec![OffsetForLeaderTopic { topic: "t".into(), partitions }];
    let epochs = broker.send(OffsetForLeaderEpochRequest { replica_id: -1, topics }).await.unwrap();

    let partitions = vec![DeleteRecordsPartition { partition_index: index, offset: 0 }];
    let topics = vec![DeleteRecordsTopic { name: "t".into(), partitions }];
    let deleted = broker.send(DeleteRecordsRequest { topics, timeout_ms: 1000 }).await.unwrap();

    let topics = vec![TopicRequest { name: "t".into(), partition_indexes: vec![index] }];
    let producers = broker.send(DescribeProducersRequest { topics }).await.unwrap();

    [
        produced.responses[0].partition_responses[0].error_code,
        fetched.responses[0].partitions[0].error_code,
        offsets.topics[0].partitions[0].error_code,
        epochs.topics[0].partitions[0].error_code,
        deleted.topics[0].partitions[0].error_code,
        producers.topics[0].partitions[0].error_code,
    ]
}

#[test]
fn all_apis_tell_a_moved_partition_from_a_missing_one() {
    scenario(Nodes::Four, &[], async |mut cluster| {
        let mut topic = Topic::create(&mut cluster, &[2, 3], &[]).await;
        topic.replicas = vec![3, 4];
        topic.move_leader(3).await;
        topic.wait_for(STEP_MAX, "the end of the move", |state| !state.isr.contains(&2)).await;
        sleep(seconds(1)).await;

        // Broker 1 has never had a replica.
        let client = cluster.client();
        for id in [1, 2] {
            let broker = connect(&client, id).await.unwrap();
            assert_eq!(errors(&broker, 0).await, [ErrorCode::NOT_LEADER_OR_FOLLOWER; 6], "broker {id}");
            assert_eq!(errors(&broker, 1).await, [ErrorCode::UNKNOWN_TOPIC_OR_PARTITION; 6], "broker {id}");
            let by_id = topic.fetch(id, 0).await;
            assert_eq!(
                (by_id.error_code, by_id.current_leader.leader_id),
                (ErrorCode::NOT_LEADER_OR_FOLLOWER, 3)
            );
        }

        topic.admin.delete_topics(vec!["t".to_owned()]).await.unwrap().remove(0).1.unwrap();
        sleep(seconds(1)).await;
        for id in [1, 2, 3] {
            let broker = connect(&client, id).await.unwrap();
            assert_eq!(errors(&broker, 0).await, [ErrorCode::UNKNOWN_TOPIC_OR_PARTITION; 6], "broker {id}");
            assert_eq!(topic.fetch(id, 0).await.error_code, ErrorCode::UNKNOWN_TOPIC_ID);
        }
    });
}
