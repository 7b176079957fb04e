//! A leader that cannot do its job hands its partitions over, and producers with default settings continue.

use std::time::Duration;

use millrace_tests::{until, until_within};

use super::brokers::{Brokers, Layout};
use super::clients::{Client, Library};
use super::network::{self, Host};
use super::{TOPIC, check_clients};

#[test]
fn producers_leave_a_leader_that_is_cut_from_its_peers() {
    if network::isolate("handover::producers_leave_a_leader_that_is_cut_from_its_peers") {
        let links =
            |id: Host| (1..=3).filter(move |peer| *peer != id).flat_map(move |peer| [(id, peer), (peer, id)]);
        fail_leaders(
            Brokers::start("cut-from-peers", &Layout::default()),
            Duration::from_secs(10),
            |_, id| links(id).for_each(|(from, to)| network::cut(from, to)),
            |_, id| links(id).for_each(|(from, to)| network::restore(from, to)),
        );
    }
}

#[test]
fn producers_leave_a_hung_disk_with_2_threads() {
    if network::isolate("handover::producers_leave_a_hung_disk_with_2_threads") {
        freeze_disks(2);
    }
}

fn freeze_disks(threads: usize) {
    let layout = Layout { environment: &[&format!("TOKIO_WORKER_THREADS={threads}")], ..Layout::default() };
    fail_leaders(
        Brokers::start(&format!("hung-disk-{threads}"), &layout),
        Duration::from_secs(15),
        |brokers, id| brokers.disk(id).freeze(),
        |brokers, id| brokers.disk(id).restore(),
    );
}

/// A fault hits a leader, and then one that is also the active controller. No record waits longer than `wait_max`, and the
/// broker is in sync again after its fault.
fn fail_leaders(
    brokers: Option<Brokers>,
    wait_max: Duration,
    begin: impl Fn(&mut Brokers, Host),
    end: impl Fn(&mut Brokers, Host),
) {
    let Some(mut brokers) = brokers else { return };
    let controller = until("there is an active controller", || brokers.cluster.controller(1));
    let (other, last) = (controller % 3 + 1, (controller + 1) % 3 + 1);
    brokers.create_topic(TOPIC, &[[other, controller, last], [controller, last, other]], &[]);
    let Some(mut producers) = start_producers(&brokers) else { return };
    for (id, role) in [(other, "a leader"), (controller, "the active controller")] {
        let partitions = brokers.cluster.partitions(id, TOPIC);
        assert!(partitions.iter().any(|partition| partition.leader_id == id), "broker {id} leads nothing");
        println!("the fault hits broker {id}, {role}");
        begin(&mut brokers, id);
        assert_continue(&mut producers, wait_max);
        end(&mut brokers, id);
        brokers.wait_in_sync();
    }
    check_clients(producers, &brokers.target());
    brokers.finish();
}

#[test]
fn a_follower_replaces_a_leader_that_only_the_controller_reaches() {
    if network::isolate("handover::a_follower_replaces_a_leader_that_only_the_controller_reaches") {
        cut_from_followers();
    }
}

fn cut_from_followers() {
    let (leader, followers, controller) = (1, [2, 3], 4);
    let layout = Layout { brokers: 4, controllers: &[controller], ..Layout::default() };
    let Some(mut brokers) = Brokers::start("cut-from-followers", &layout) else { return };
    brokers.create_topic(TOPIC, &[[1, 2, 3]], &[]);
    let Some(mut producers) = start_producers(&brokers) else { return };

    followers.iter().for_each(|follower| network::cut(*follower, leader));
    until_within(Duration::from_secs(20), "a follower leads", || {
        followers.contains(&brokers.partition(controller).leader_id).then_some(())
    });
    assert_continue(&mut producers, Duration::from_secs(30));

    followers.iter().for_each(|follower| network::restore(*follower, leader));
    brokers.wait_in_sync();
    check_clients(producers, &brokers.target());
    brokers.finish();
}

fn start_producers(brokers: &Brokers) -> Option<Vec<Client>> {
    let mut producers = Vec::new();
    for (name, library) in [("java", Library::Java), ("confluent-kafka", Library::ConfluentKafka)] {
        producers.push(Client::start(name, library.command()?, &brokers.target(), &brokers.directory));
    }
    producers.iter_mut().for_each(Client::wait_progress);
    // The first records have waited for the start of the program.
    for producer in &producers {
        producer.take_longest_wait();
    }
    Some(producers)
}

/// All records that are sent in the first second of a fault are acknowledged within `wait_max`. They go to all partitions.
fn assert_continue(producers: &mut [Client], wait_max: Duration) {
    std::thread::sleep(Duration::from_secs(1));
    for producer in producers {
        producer.wait_progress_within(wait_max);
        let waited = producer.take_longest_wait();
        println!("{} has waited for {waited:.1?}", producer.name);
        assert!(waited <= wait_max, "{} has waited for {waited:.1?}", producer.name);
    }
}

mod long {
    use super::*;

    #[test]
    fn producers_leave_a_hung_disk_with_8_threads() {
        if network::isolate("handover::long::producers_leave_a_hung_disk_with_8_threads") {
            freeze_disks(8);
        }
    }
}
