//! Three controllers: the others replace the active one when it is killed, stopped or silent, and nothing is lost.

mod repair;

use std::sync::atomic::{AtomicBool, AtomicUsize, Ordering};
use std::time::Instant;

use millrace_protocol::ErrorCode;
use millrace_protocol::messages::controller_registration::ControllerRegistrationRequest;
use millrace_protocol::messages::describe_quorum::{
    DescribeQuorumPartition, DescribeQuorumRequest, DescribeQuorumTopic,
};
use millrace_protocol::messages::init_producer_id::InitProducerIdRequest;
use millrace_tests::{Cluster, Connection, until};
use rustix::process::{Pid, Signal, WaitOptions, waitpid};
use tokio::runtime::Runtime;

use super::administration::run;
use super::replication::{consume, produce, producer};

/// Another broker than this one.
fn other(than: i32) -> i32 {
    than % 3 + 1
}

/// Waits until a broker reports another active controller than `previous`.
fn new_controller(cluster: &Cluster, previous: i32) -> i32 {
    let according_to = other(previous);
    until("another controller is active", || {
        cluster.controller(according_to).filter(|controller| *controller != previous)
    })
}

fn wait_in_sync(cluster: &Cluster, topic: &str) {
    until("all replicas are in sync", || (cluster.partition(1, topic)?.isr_nodes.len() == 3).then_some(()));
}

#[test]
fn a_producer_continues_when_the_active_controller_is_killed() {
    const ROUNDS: usize = 5;
    const RECORDS_PER_ROUND: usize = 2_000;
    let mut cluster = Cluster::start(3, &["min.insync.replicas=2"]);
    cluster.create_topic(2, "t", 1, 3);
    let runtime = Runtime::new().unwrap();
    let producer = runtime.block_on(producer(&cluster));
    let (sent, is_done) = (AtomicUsize::new(0), AtomicBool::new(false));
    let numbers = (0..).take_while(|number| {
        sent.store(*number, Ordering::Relaxed);
        !is_done.load(Ordering::Relaxed)
    });
    let longest = std::thread::scope(|scope| {
        let producing = scope.spawn(|| runtime.block_on(produce(&producer, "t", numbers)));
        for round in 1..=ROUNDS {
            let before = sent.load(Ordering::Relaxed);
            until("the producer sends records", || {
                (sent.load(Ordering::Relaxed) > before + RECORDS_PER_ROUND).then_some(())
            });
            let killed = until("a controller is active", || cluster.controller(1));
            cluster.broker_mut(killed).process.kill();
            let started = Instant::now();
            let controller = new_controller(&cluster, killed);
            println!("round {round}: {controller} replaced {killed} after {:?}", started.elapsed());
            // The new controller decides.
            cluster.create_topic(other(killed), &format!("round-{round}"), 1, 2);
            cluster.broker_mut(killed).restart();
            wait_in_sync(&cluster, "t");
        }
        is_done.store(true, Ordering::Relaxed);
        producing.join().unwrap()
    });
    println!("the longest interruption took {longest:?}");
    let leader = cluster.partition(1, "t").unwrap().leader_id;
    assert!(consume(&cluster, leader, "t").into_iter().eq(0..sent.into_inner()));
    for (id, round) in (1..=3).flat_map(|id| (1..=ROUNDS).map(move |round| (id, round))) {
        assert!(cluster.partition(id, &format!("round-{round}")).is_some(), "{round} on {id}");
    }
}

#[test]
fn a_silent_controller_is_replaced() {
    let cluster = Cluster::start(3, &[]);
    let paused = until("a controller is active", || cluster.controller(1));
    cluster.broker(paused).process.signal(Signal::STOP);
    let controller = new_controller(&cluster, paused);
    cluster.create_topic(controller, "t", 1, 2);
    // It follows the new one then, and does not decide anything itself.
    cluster.broker(paused).process.signal(Signal::CONT);
    until("the old controller knows the topic", || cluster.partition(paused, "t"));
    assert_eq!(cluster.controller(paused), cluster.controller(controller));
}

#[test]
fn a_broker_that_is_no_controller_finds_the_new_one() {
    let mut cluster = Cluster::start(4, &[]);
    let killed = until("a controller is active", || cluster.controller(4));
    cluster.broker_mut(killed).process.kill();
    cluster.create_topic(4, "t", 1, 3);
    assert!(cluster.partition(4, "t").is_some());
    assert_ne!(cluster.controller(4), Some(killed));
}

/// With `node.principal`, only the sender may repeat a request at the next controller.
#[test]
fn a_controller_that_resigns_returns_waiting_requests_to_their_senders() {
    let cluster = Cluster::start(4, &[]);
    let leader = until("a controller is active", || cluster.controller(4));
    let partitions = vec![DescribeQuorumPartition::default()];
    let topics = vec![DescribeQuorumTopic { topic_name: "__cluster_metadata".to_owned(), partitions }];
    let nodes = cluster.broker(leader).connect().request(&DescribeQuorumRequest { topics }, 2).nodes;
    let listener = &nodes.iter().find(|node| node.node_id == leader).unwrap().listeners[0];
    let mut node = Connection::open(format!("{}:{}", listener.host, listener.port).parse().unwrap());
    let mut producer = cluster.broker(4).connect();
    let followers = [other(leader), other(other(leader))].map(|id| &cluster.broker(id).process);

    followers.iter().for_each(|process| process.signal(Signal::STOP));
    for process in followers {
        let pid = Pid::from_raw(process.id().try_into().unwrap());
        until("the follower is paused", || {
            waitpid(pid, WaitOptions::UNTRACED | WaitOptions::NOHANG).unwrap()
        });
    }
    node.send(&ControllerRegistrationRequest { controller_id: 9, ..Default::default() }, 0);
    producer.send(&InitProducerIdRequest { transactional_id: None, ..Default::default() }, 1);
    until("the controller resigns", || cluster.controller(leader).is_none().then_some(()));
    followers.iter().for_each(|process| process.signal(Signal::CONT));

    assert_eq!(node.receive::<ControllerRegistrationRequest>(0).error_code, ErrorCode::NOT_CONTROLLER);
    assert_eq!(producer.receive::<InitProducerIdRequest>(1).error_code, ErrorCode::NONE);
}

#[test]
fn nothing_is_decided_without_a_majority() {
    let mut cluster = Cluster::start(3, &[]);
    cluster.create_topic(1, "before", 1, 3);
    cluster.broker_mut(1).process.kill();
    cluster.broker_mut(2).process.kill();
    until("there is no active controller", || cluster.controller(3).is_none().then_some(()));
    // Clients are still served with the last metadata.
    assert!(cluster.partition(3, "before").is_some());
    cluster.broker_mut(1).restart();
    cluster.create_topic(3, "after", 1, 2);
    cluster.broker_mut(2).restart();
    cluster.wait_complete();
    assert!((1..=3).all(|id| cluster.partition(id, "before").is_some()));
    until("broker 2 knows the new topic", || cluster.partition(2, "after"));
}

/// Otherwise, two controllers that lost their disks would create a second cluster beside the data of the third.
#[test]
fn a_new_cluster_needs_all_controllers() {
    let mut cluster = Cluster::start(3, &[]);
    let cluster_id = |cluster: &Cluster, id: i32| {
        let properties = std::fs::read_to_string(cluster.broker(id).data.join("meta.properties")).ok()?;
        properties.lines().find_map(|line| line.strip_prefix("cluster.id=")).map(str::to_owned)
    };
    let id = cluster_id(&cluster, 1);
    assert!(id.is_some() && cluster_id(&cluster, 2) == id && cluster_id(&cluster, 3) == id);
    cluster.create_topic(1, "t", 1, 3);
    for broker in &mut cluster.brokers {
        broker.process.kill();
    }
    for lost in [1, 2] {
        let broker = cluster.broker_mut(lost);
        std::fs::remove_dir_all(&broker.data).unwrap();
        broker.respawn();
    }
    for lost in [1, 2] {
        until("the controller waits for the others", || {
            let output = cluster.broker(lost).process.output();
            output.contains("a new cluster needs all controllers: cannot connect to").then_some(())
        });
        assert_eq!(cluster_id(&cluster, lost), None);
    }
    // The last one has no majority alone.
    let data = cluster.broker(3).data.display().to_string();
    run(&cluster, &format!("recover-quorum --override node.id=3 --data-dir {data} --yes"));
    cluster.broker_mut(3).respawn();
    cluster.brokers.iter_mut().for_each(millrace_tests::Millrace::wait_ready);
    cluster.wait_complete();
    assert!((1..=3).all(|lost| cluster_id(&cluster, lost) == id && cluster.partition(lost, "t").is_some()));
}
