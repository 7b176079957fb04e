//! A transactional id gives no access to topics, groups or other ids.

use millrace_metadata::acls::{Operation, ResourceKind};
use millrace_protocol::{ErrorCode, messages as m};
use millrace_tests::{Millrace, until};

use super::every_api::new;
use super::{ADMIN, AUTHORIZER, GUEST, OPEN_AT_FIRST, allow, connect, create_acls, errors, restrict};
use crate::transactions::producer::{Producer, Protocol};

#[test]
fn a_producer_adds_and_sees_only_what_it_may() {
    let broker = Millrace::start(&[AUTHORIZER, OPEN_AT_FIRST, "transaction.state.log.num.partitions=1"]);
    ["mine", "secret"].iter().for_each(|topic| broker.create_topic(topic, &[]));
    Producer::new(broker.address, "secret", Protocol::Old).init();
    let mut producer = Producer::new(broker.address, "mine", Protocol::Old);
    assert_eq!(producer.init().switch_to("secret").add().notes(), "init epoch 0; add NONE");
    let (admin, guest) = (&mut connect(ADMIN, broker.address), &mut connect(GUEST, broker.address));
    restrict(admin);
    let kinds = [ResourceKind::TRANSACTIONAL_ID, ResourceKind::TOPIC];
    create_acls(admin, &kinds.map(|kind| allow(GUEST, Operation::WRITE, kind, "mine")));
    until("only the own id is listed", || {
        let listed =
            guest.request(&new!(list_transactions::ListTransactionsRequest {}), 2).transaction_states;
        listed.iter().map(|it| &*it.transactional_id).eq(["mine"]).then_some(())
    });

    let add = |topics: &[&str]| {
        let topic = |name: &&str| m::add_partitions_to_txn::AddPartitionsToTxnTopic {
            name: (*name).to_owned(),
            partitions: vec![0],
        };
        let request = new!(add_partitions_to_txn::AddPartitionsToTxnRequest {
            v3_and_below_transactional_id: "mine".to_owned(),
            v3_and_below_producer_id: producer.id,
            v3_and_below_topics: topics.iter().map(topic).collect()
        });
        errors(&format!("{:?}", connect(GUEST, broker.address).request(&request, 3))).join(" ")
    };
    assert_eq!(
        add(&["mine", "secret", "absent"]),
        "OPERATION_NOT_ATTEMPTED TOPIC_AUTHORIZATION_FAILED TOPIC_AUTHORIZATION_FAILED"
    );
    assert_eq!(add(&["mine"]), "");

    let request = new!(add_offsets_to_txn::AddOffsetsToTxnRequest {
        transactional_id: "mine".to_owned(),
        producer_id: producer.id,
        group_id: "secret".to_owned()
    });
    assert_eq!(guest.request(&request, 4).error_code, ErrorCode::GROUP_AUTHORIZATION_FAILED);

    let request = new!(describe_transactions::DescribeTransactionsRequest {
        transactional_ids: vec!["mine".to_owned()]
    });
    let topics = guest.request(&request, 0).transaction_states.remove(0).topics;
    assert_eq!(topics.iter().map(|it| &it.topic).collect::<Vec<_>>(), ["mine"]);
    assert_eq!(producer.state().topics.len(), 2);
}
