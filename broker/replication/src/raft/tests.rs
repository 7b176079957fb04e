//! Random simulations, and single scenarios of the quorum. Each rule that a scenario protects is also switched off, and
//! the scenario must then fail.

use millrace_protocol::{ErrorCode, Uuid};

use super::rules::{DISABLED, Rule};
use super::simulation::{CallerFault, Simulation, Value, simulate};
use super::*;

/// Seeds of a normal run. `MILLRACE_SIMULATION_SEEDS` runs as many new seeds instead, and `MILLRACE_SIMULATION_FIRST`
/// repeats a failed one.
const SEEDS: u64 = 250;

/// Seeds after which a broken rule must have been noticed.
const SEEDS_FOR_BROKEN_RULE: u64 = 3000;

type Checked = Result<(), String>;

#[test]
fn random_faults_lose_nothing() {
    let variable = |name| std::env::var(name).ok().and_then(|value| value.parse::<u64>().ok());
    let count = variable("MILLRACE_SIMULATION_SEEDS");
    let first = variable("MILLRACE_SIMULATION_FIRST")
        .unwrap_or_else(|| if count.is_some() { fastrand::u64(..1 << 48) } else { 0 });
    let seeds = first..first + count.unwrap_or(SEEDS);
    println!("seeds {seeds:?}");
    for seed in seeds {
        if let Err(error) = simulate(seed, None) {
            panic!("seed {seed}: {error}");
        }
    }
}

/// Runs a scenario without a rule.
fn without(rule: Rule, scenario: impl Fn() -> Checked) -> Checked {
    DISABLED.set(Some(rule));
    let result = scenario();
    DISABLED.set(None);
    result
}

fn find_failure(scenario: impl Fn(u64) -> Result<u64, String>) -> Checked {
    (0..SEEDS_FOR_BROKEN_RULE)
        .try_for_each(|seed| scenario(seed).map(drop).map_err(|error| format!("seed {seed}: {error}")))
}

#[test]
fn a_seed_repeats_a_run() {
    for seed in 0..20 {
        assert_eq!(simulate(seed, None), simulate(seed, None));
    }
}

#[test]
fn random_faults_show_each_broken_rule() {
    for rule in [Rule::OneVote, Rule::CompleteLog, Rule::DirectoryId, Rule::OneVoterChange] {
        let result = without(rule, || find_failure(|seed| simulate(seed, None)));
        println!("{rule:?}: {:.120}", result.as_ref().err().map_or("", |error| error));
        assert!(result.is_err(), "nothing fails without {rule:?}");
    }
    for fault in [CallerFault::UnsyncedVote, CallerFault::UnsyncedRecords] {
        let result = find_failure(|seed| simulate(seed, Some(fault)));
        println!("{fault:?}: {:.120}", result.as_ref().err().map_or("", |error| error));
        assert!(result.is_err(), "nothing fails with {fault:?}");
    }
}

/// Three voters with a leader and a committed record.
fn three_voters(seed: u64) -> Result<(Simulation, usize), String> {
    let mut simulation = Simulation::new(seed, 3, 0);
    simulation.run_until(2000, "a first leader", |quorum| quorum.leader().is_some())?;
    simulation.commit_everywhere(1000)?;
    let leader = simulation.leader().ok_or("the leader is gone")?;
    Ok((simulation, leader))
}

fn has_other_leader(than: usize) -> impl Fn(&Simulation) -> bool {
    move |quorum| quorum.leader().is_some_and(|leader| leader != than)
}

#[test]
fn the_only_voter_leads_at_once_and_needs_no_timer() {
    let mut simulation = Simulation::new(1, 1, 0);
    simulation.run_for(0).unwrap();
    assert_eq!(simulation.nodes[0].leads, Some(1));
    assert_eq!(simulation.nodes[0].committed, 1);
    assert_eq!(simulation.nodes[0].raft.as_ref().unwrap().deadline(), None);
}

/// The simulation checks that no epoch begins twice.
fn leader_restarts(voters: usize) -> Checked {
    let mut simulation = Simulation::new(1, voters, 0);
    simulation.commit_everywhere(3000)?;
    let leader = simulation.leader().ok_or("no leader")?;
    simulation.crash(leader);
    simulation.start(leader);
    simulation.commit_everywhere(3000)
}

#[test]
fn a_restarted_leader_begins_a_new_epoch() {
    leader_restarts(1).unwrap();
    leader_restarts(3).unwrap();
    without(Rule::NewEpoch, || leader_restarts(1)).unwrap_err();
}

#[test]
fn a_killed_leader_is_replaced_within_200_ms() {
    for seed in 0..50 {
        let (mut simulation, leader) = three_voters(seed).unwrap();
        simulation.crash(leader);
        let outcome = simulation.run_until(200, "a new leader", has_other_leader(leader));
        outcome.unwrap_or_else(|error| panic!("seed {seed}: {error}"));
    }
}

/// A voter has a record that the two others lack, so it wins every election that it starts first.
fn voter_with_an_unreadable_record(seed: u64) -> Result<(Simulation, usize), String> {
    let (mut simulation, broken) = three_voters(seed)?;
    let others = [(broken + 1) % 3, (broken + 2) % 3];
    others.into_iter().for_each(|other| simulation.crash(other));
    simulation.write(broken, Value::Number(7))?;
    simulation.run_until(3000, "the leader resigns", |quorum| quorum.nodes[broken].leads.is_none())?;
    let now = simulation.now;
    simulation.nodes[broken].raft.as_mut().ok_or("the voter has stopped")?.postpone_candidacy(now);
    Ok((simulation, broken))
}

#[test]
fn a_voter_that_cannot_read_its_log_leaves_the_election_to_the_others() {
    for seed in 0..20 {
        let (mut simulation, broken) = voter_with_an_unreadable_record(seed).unwrap();
        simulation.start((broken + 1) % 3);
        simulation.start((broken + 2) % 3);
        simulation.run_until(4000, "a new leader", |quorum| quorum.leader().is_some()).unwrap();
        assert_ne!(simulation.leader(), Some(broken), "seed {seed}");
    }
}

#[test]
fn a_voter_that_could_not_read_its_log_leads_again_if_no_other_can() {
    let (mut simulation, broken) = voter_with_an_unreadable_record(1).unwrap();
    simulation.start((broken + 1) % 3);
    simulation.run_for(4000).unwrap();
    assert_eq!(simulation.leader(), None);
    simulation.run_until(4000, "the voter leads again", |quorum| quorum.leader() == Some(broken)).unwrap();
}

/// Figure 8 of the Raft paper: a majority has a record of an earlier epoch, and a later epoch replaces it nevertheless.
fn earlier_epoch_is_replaced() -> Checked {
    let (mut simulation, first) = three_voters(1)?;
    simulation.delays = 5..=5;
    simulation.fetch_records_max = 1;
    simulation.isolate(first);
    let offset = simulation.nodes[first].log.end().offset;
    simulation.write(first, Value::Number(7))?;
    // The second leader dies before it can send a record of its epoch.
    simulation.run_until(3000, "a second leader", has_other_leader(first))?;
    let second = simulation.leader().ok_or("no leader")?;
    let third = 3 - first - second;
    simulation.crash(second);
    simulation.reconnect_all();
    simulation
        .run_until(5000, "the record is copied", |quorum| quorum.nodes[third].log.end().offset > offset)?;
    // Time for one more Fetch, but not for its response.
    simulation.run_for(7)?;
    simulation.crash(first);
    simulation.crash(third);
    simulation.start(second);
    simulation.start(third);
    simulation.run_until(3000, "a last leader", |quorum| quorum.leader() == Some(second))?;
    simulation.start(first);
    simulation.commit_everywhere(3000)
}

#[test]
fn a_leader_commits_earlier_epochs_only_with_its_own() {
    earlier_epoch_is_replaced().unwrap();
    let error = without(Rule::OwnEpochCommit, earlier_epoch_is_replaced).unwrap_err();
    assert!(error.contains("committed records") || error.contains("offset"), "{error}");
}

fn isolated_leader_resigns() -> Checked {
    let (mut simulation, leader) = three_voters(1)?;
    simulation.isolate(leader);
    simulation.run_until(2000, "the leader resigns", |quorum| quorum.nodes[leader].leads.is_none())?;
    simulation.run_until(1500, "a new leader", has_other_leader(leader))?;
    simulation.reconnect_all();
    simulation.commit_everywhere(2000)
}

#[test]
fn a_leader_without_a_majority_resigns() {
    isolated_leader_resigns().unwrap();
    without(Rule::Resign, isolated_leader_resigns).unwrap_err();
}

/// KAFKA-15489: an observer that still reaches the isolated leader must not stay with it.
#[test]
fn an_observer_of_an_isolated_leader_finds_the_new_one() {
    let mut simulation = Simulation::new(1, 3, 1);
    simulation.commit_everywhere(3_000).unwrap();
    let leader = simulation.leader().unwrap();
    for other in (0..3).filter(|other| *other != leader) {
        simulation.cut(leader, other);
        simulation.cut(other, leader);
    }
    let found = |quorum: &Simulation| {
        let known = quorum.nodes[3].raft.as_ref().and_then(Raft::leader);
        known.is_some_and(|id| id != quorum.nodes[leader].key.id)
    };
    simulation.run_until(6_000, "the observer finds the new leader", found).unwrap();
}

/// A follower sends requests but receives nothing.
fn follower_receives_nothing() -> Checked {
    let (mut simulation, leader) = three_voters(1)?;
    let (follower, other) = ((leader + 1) % 3, (leader + 2) % 3);
    simulation.cut(leader, follower);
    simulation.cut(other, follower);
    simulation.run_for(20_000)?;
    if simulation.leaders.len() > 1 {
        return Err(format!("new leaders: {:?}", simulation.leaders));
    }
    simulation.write(leader, Value::Number(7))?;
    simulation.run_until(100, "a commit", |quorum| {
        quorum.committed.last().is_some_and(|record| record.value == Value::Number(7))
    })
}

#[test]
fn a_follower_that_receives_nothing_does_not_disturb_the_leader() {
    follower_receives_nothing().unwrap();
    without(Rule::PreVote, follower_receives_nothing).unwrap_err();
}

#[test]
fn a_leader_that_receives_nothing_is_replaced() {
    let (mut simulation, leader) = three_voters(1).unwrap();
    for other in (0..3).filter(|other| *other != leader) {
        simulation.cut(other, leader);
    }
    simulation.run_until(4000, "a new leader", has_other_leader(leader)).unwrap();
    let current = simulation.leader().unwrap();
    simulation.write(current, Value::Number(7)).unwrap();
    simulation.run_for(5000).unwrap();
    assert!(simulation.committed.iter().any(|record| record.value == Value::Number(7)));
    assert_eq!(simulation.leader(), Some(current));
}

/// The connections to a minority of the voters are broken permanently. With three voters, some work in one direction. With five,
/// they fail completely, as TCP connections do: a leader that hears a majority but reaches only a minority would not resign.
fn minority_has_bad_links(seed: u64) -> Checked {
    let mut random = fastrand::Rng::with_seed(seed);
    let voters = if random.bool() { 3 } else { 5 };
    let mut simulation = Simulation::new(seed, voters, 0);
    simulation.commit_everywhere(5000)?;
    let mut nodes: Vec<_> = (0..voters).collect();
    random.shuffle(&mut nodes);
    for &node in &nodes[..voters / 2] {
        for other in (0..voters).filter(|other| *other != node) {
            let (sends, receives) = (random.bool(), random.bool());
            if !sends || voters == 5 && !receives {
                simulation.cut(node, other);
            }
            if !receives || voters == 5 && !sends {
                simulation.cut(other, node);
            }
        }
    }
    simulation.run_for(10_000)?;
    let elections = simulation.leaders.len();
    simulation.run_for(10_000)?;
    if simulation.leaders.len() > elections {
        return Err(format!("elections do not end: {:?}", simulation.leaders));
    }
    let leader = simulation.leader().ok_or("no leader")?;
    simulation.write(leader, Value::Number(7))?;
    simulation.run_until(1000, "a commit", |quorum| {
        quorum.committed.last().is_some_and(|record| record.value == Value::Number(7))
    })
}

#[test]
fn bad_links_of_a_minority_do_not_stop_the_quorum() {
    for seed in 0..100 {
        minority_has_bad_links(seed).unwrap_or_else(|error| panic!("seed {seed}: {error}"));
    }
}

/// All messages take the same time, so only the timeouts can break a tie.
fn survivors_elect_a_leader() -> Checked {
    (0..100).try_for_each(|seed| {
        let (mut simulation, leader) = three_voters(seed)?;
        simulation.delays = 20..=20;
        simulation.run_for(1000)?;
        simulation.isolate(leader);
        simulation.run_until(4000, "a new leader", has_other_leader(leader))
    })
}

#[test]
fn survivors_that_time_out_together_elect_a_leader() {
    survivors_elect_a_leader().unwrap();
    without(Rule::RandomTimeout, survivors_elect_a_leader).unwrap_err();
}

#[test]
fn many_failed_elections_do_not_help_an_incomplete_log() {
    let (mut simulation, leader) = three_voters(1).unwrap();
    let stale = (leader + 1) % 3;
    simulation.crash(stale);
    simulation.write(leader, Value::Number(7)).unwrap();
    simulation.run_for(100).unwrap();
    let node = &mut simulation.nodes[stale];
    node.state = QuorumState { epoch: 50, voted: Some(node.key) };
    simulation.start(stale);
    simulation.commit_everywhere(5000).unwrap();
    assert!(!simulation.leaders.values().any(|id| *id == stale as i32), "{:?}", simulation.leaders);
}

#[test]
fn a_late_vote_does_not_count_in_the_next_pre_vote() {
    let (simulation, _) = three_voters(1).unwrap();
    let (key, log) = (simulation.nodes[0].key, &simulation.nodes[0].log);
    let first = log.end().epoch;
    let mut raft = Raft::new(key, QuorumState::default(), log, Timeouts::default(), 1, 0);
    let vote_requests = |actions: Vec<Action>| -> Vec<Request> {
        let sent = actions.into_iter().filter_map(|action| match action {
            Action::Send { request, .. } => Some(request),
            _ => None,
        });
        sent.filter(|request| matches!(request, Request::Vote { .. })).collect()
    };
    let granted = |request: &Request, epoch: i32| Event::Response {
        request: request.clone(),
        response: Response { error: ErrorCode::NONE, epoch, leader: None, content: Content::Vote(true) },
    };
    let pre_votes = vote_requests(raft.handle(Event::Tick, log, 1000));
    let votes = vote_requests(raft.handle(granted(&pre_votes[0], first), log, 1001));
    assert_eq!(raft.epoch(), first + 1);
    // The election times out. The vote arrives during the next pre-vote.
    let next = vote_requests(raft.handle(Event::Tick, log, 2000));
    assert!(matches!(next[0], Request::Vote { pre_vote: true, .. }), "{next:?}");
    assert!(vote_requests(raft.handle(granted(&votes[0], first + 1), log, 2001)).is_empty());
    assert_eq!((raft.epoch(), raft.leader()), (first + 1, None));
    // The pre-vote succeeds, and its second response does not count as a vote.
    let votes = vote_requests(raft.handle(granted(&next[0], first + 1), log, 2002));
    raft.handle(granted(&next[1], first + 1), log, 2003);
    assert_eq!((raft.epoch(), raft.leader()), (first + 2, None));
    raft.handle(granted(&votes[1], first + 2), log, 2004);
    assert_eq!((raft.epoch(), raft.leader()), (first + 2, Some(key.id)));
}

/// One of two replicas with a committed record loses its disk.
fn replaced_disk_does_not_vote() -> Checked {
    let (mut simulation, leader) = three_voters(1)?;
    let (follower, incomplete) = ((leader + 1) % 3, (leader + 2) % 3);
    simulation.isolate(incomplete);
    simulation.write(leader, Value::Number(7))?;
    simulation.run_for(100)?;
    simulation.crash(leader);
    simulation.crash(follower);
    simulation.replace_disk(follower);
    simulation.start(follower);
    simulation.reconnect_all();
    simulation.run_for(5000)?;
    if simulation.leader().is_some() {
        return Err("a leader without the committed record".to_owned());
    }
    simulation.start(leader);
    simulation.commit_everywhere(3000)
}

#[test]
fn a_replaced_disk_does_not_vote_under_the_old_identity() {
    replaced_disk_does_not_vote().unwrap();
    without(Rule::DirectoryId, replaced_disk_does_not_vote).unwrap_err();
}

#[test]
fn a_replacement_is_no_voter_of_a_static_list_until_it_has_caught_up() {
    let voters: Vec<_> = (0..3).map(|id| ReplicaKey { id, directory_id: Uuid::ZERO }).collect();
    let mut simulation = Simulation::with_voters(1, voters.clone(), 0);
    simulation.commit_everywhere(3000).unwrap();
    let (key, log) = (simulation.nodes[0].key, &simulation.nodes[0].log);
    let (end, epoch) = (log.end(), log.end().epoch);
    let mut raft = Raft::new(key, QuorumState::default(), log, Timeouts::default(), 1, 0);
    raft.replace_voter();
    let is_granted = |raft: &mut Raft, epoch| {
        let request =
            Request::Vote { voter: voters[0], epoch, candidate: voters[1], log_end: end, pre_vote: false };
        let actions = raft.handle(Event::Request { id: 1, request }, log, 5000);
        actions.iter().any(|action| matches!(action, Action::Store(QuorumState { voted: Some(_), .. })))
    };
    // It looks for the leader instead of starting an election.
    let mut actions = raft.handle(Event::Tick, log, 5000);
    for high_watermark in [None, Some(end.offset + 1), Some(end.offset)] {
        let Some(Action::Send { request: request @ Request::Fetch(_), .. }) = actions.pop() else {
            panic!("{actions:?}");
        };
        assert!(!is_granted(&mut raft, epoch + 1));
        let content = Content::Fetched { high_watermark, result: Fetched::UpToDate };
        let response = Response { error: ErrorCode::NONE, epoch, leader: Some(2), content };
        actions = raft.handle(Event::Response { request, response }, log, 5000);
    }
    assert!(is_granted(&mut raft, epoch + 1));
}

#[test]
fn the_records_of_a_second_leader_of_an_epoch_are_truncated() {
    let mut simulation = Simulation::new(1, 1, 1);
    simulation.commit_everywhere(3000).unwrap();
    let earlier = simulation.nodes[0].log.end();
    simulation.crash(0);
    simulation.start(0);
    simulation.commit_everywhere(3000).unwrap();
    let (replica, leader) = (simulation.nodes[1].key, &mut simulation.nodes[0]);
    let epoch = leader.log.end().epoch;
    let log_end = OffsetAndEpoch { epoch, ..earlier };
    let request = Request::Fetch(Fetch { replica, epoch, log_end, high_watermark: -1 });
    let actions =
        leader.raft.as_mut().unwrap().handle(Event::Request { id: 1, request }, &leader.log, 10_000);
    let result = actions.into_iter().find_map(|action| match action {
        Action::Respond { id: 1, response: Response { content: Content::Fetched { result, .. }, .. } } => {
            Some(result)
        }
        _ => None,
    });
    assert_eq!(result, Some(Fetched::Diverging(earlier)));
}

/// KAFKA-17067.
#[test]
fn an_observer_does_not_become_a_candidate() {
    let mut simulation = Simulation::new(1, 3, 1);
    simulation.commit_everywhere(3000).unwrap();
    let (key, log) = (simulation.nodes[3].key, &simulation.nodes[3].log);
    let (epoch, candidate) = (log.end().epoch + 1, simulation.nodes[0].key);
    let mut raft = Raft::new(key, QuorumState::default(), log, Timeouts::default(), 1, 0);
    let vote = Request::Vote { voter: key, epoch, candidate, log_end: log.end(), pre_vote: false };
    let end = Request::EndQuorumEpoch { epoch, leader: 0, successors: vec![key] };
    let events = [vote, end].map(|request| [Event::Request { id: 1, request }, Event::Tick]);
    for (event, now) in events.into_iter().flatten().zip((0..).step_by(5000)) {
        let actions = raft.handle(event, log, now);
        assert!(
            !actions
                .iter()
                .any(|action| matches!(action, Action::Send { request: Request::Vote { .. }, .. }))
        );
    }
    assert_eq!(raft.epoch(), epoch);
}

/// KAFKA-16531: with its own Fetch counted, the leader would keep a majority, and the others would not replace it.
#[test]
fn a_leader_that_removes_itself_resigns_without_a_majority_of_the_others() {
    let (mut simulation, leader) = three_voters(1).unwrap();
    simulation.isolate((leader + 1) % 3);
    let key = simulation.nodes[leader].key;
    simulation.change_voters(leader, VoterChange::Remove(key)).unwrap();
    simulation.run_until(2000, "the leader resigns", |quorum| quorum.nodes[leader].leads.is_none()).unwrap();
}

#[test]
fn the_last_epoch_in_a_request_does_not_overflow() {
    let (simulation, _) = three_voters(1).unwrap();
    let (key, log) = (simulation.nodes[0].key, &simulation.nodes[0].log);
    let mut raft = Raft::new(key, QuorumState::default(), log, Timeouts::default(), 1, 0);
    let request = Request::EndQuorumEpoch { epoch: i32::MAX, leader: 1, successors: vec![key] };
    raft.handle(Event::Request { id: 1, request }, log, 0);
    assert_eq!((raft.epoch(), raft.leader()), (i32::MAX, None));
}

#[test]
fn a_leader_that_removes_itself_leads_until_that_is_committed() {
    let (mut simulation, leader) = three_voters(1).unwrap();
    let (follower, slow) = ((leader + 1) % 3, (leader + 2) % 3);
    simulation.isolate(slow);
    let key = simulation.nodes[leader].key;
    simulation.change_voters(leader, VoterChange::Remove(key)).unwrap();
    let second = simulation.change_voters(leader, VoterChange::Remove(simulation.nodes[slow].key));
    assert_eq!(second, Err(VoterChangeError::InProgress));
    // The leader and one of the two remaining voters are no majority.
    let committed = simulation.committed.len();
    simulation.run_for(500).unwrap();
    assert_eq!(simulation.committed.len(), committed);
    assert_eq!(simulation.leader(), Some(leader));
    simulation.reconnect_all();
    simulation.run_until(2000, "a new leader", has_other_leader(leader)).unwrap();
    simulation.commit_everywhere(2000).unwrap();
    assert_eq!(simulation.nodes[follower].log.voters().len(), 2);
}

/// Changes the voters as soon as the leader accepts it, and waits until that is committed.
fn change_voters(simulation: &mut Simulation, change: VoterChange) -> Checked {
    let end = simulation.now + 2000;
    loop {
        let leader = simulation.leader().ok_or("no leader")?;
        match simulation.change_voters(leader, change) {
            Ok(()) => return simulation.commit_everywhere(2000),
            Err(error) if simulation.now >= end => return Err(error.to_string()),
            Err(_) => simulation.run_for(10)?,
        }
    }
}

#[test]
fn a_quorum_grows_from_one_voter_to_five_and_any_two_can_fail() {
    let static_list = vec![ReplicaKey { id: 0, directory_id: Uuid::ZERO }];
    let mut simulation = Simulation::with_voters(1, static_list, 4);
    simulation.commit_everywhere(1000).unwrap();
    for index in 1..5 {
        let key = simulation.nodes[index].key;
        change_voters(&mut simulation, VoterChange::Add(key)).unwrap();
    }
    let keys: Vec<_> = simulation.nodes.iter().map(|node| node.key).collect();
    assert!(simulation.nodes.iter().all(|node| node.log.voters() == keys));
    simulation.crash(0);
    simulation.crash(3);
    simulation.run_until(2000, "a new leader", has_other_leader(0)).unwrap();
    simulation.commit_everywhere(1000).unwrap();
}

#[test]
fn a_lost_disk_is_replaced_by_two_changes() {
    let (mut simulation, leader) = three_voters(1).unwrap();
    let index = (leader + 1) % 3;
    let lost = simulation.nodes[index].key;
    simulation.crash(index);
    simulation.replace_disk(index);
    simulation.start(index);
    simulation.run_for(100).unwrap();
    let new = simulation.nodes[index].key;
    assert_eq!(
        simulation.change_voters(leader, VoterChange::Add(new)),
        Err(VoterChangeError::Duplicate(new.id))
    );
    change_voters(&mut simulation, VoterChange::Remove(lost)).unwrap();
    change_voters(&mut simulation, VoterChange::Add(new)).unwrap();
    assert!(simulation.nodes[leader].log.voters().contains(&new));
}

#[test]
fn a_second_process_with_the_node_id_of_a_voter_replaces_it_only_when_it_is_silent() {
    let (mut simulation, leader) = three_voters(1).unwrap();
    let index = (leader + 1) % 3;
    let (voter, stray) =
        (simulation.nodes[index].key, ReplicaKey { id: index as i32, directory_id: Uuid([99; 16]) });
    let fetch_and_remove = |simulation: &mut Simulation| {
        simulation.run_for(100).unwrap();
        let (now, node) = (simulation.now, &mut simulation.nodes[leader]);
        let raft = node.raft.as_mut().unwrap();
        // This log differs from the leader's, so the response is immediate and the simulation need not deliver it.
        let log_end = OffsetAndEpoch { offset: i64::MAX, epoch: raft.epoch() };
        let fetch = Fetch { replica: stray, epoch: raft.epoch(), log_end, high_watermark: 0 };
        raft.handle(Event::Request { id: u64::MAX, request: Request::Fetch(fetch) }, &node.log, now);
        let is_known = raft.replicas().any(|known| known.replica == voter);
        (is_known, raft.change_voters(VoterChange::Remove(voter), &node.log, now).map(|voters| voters.len()))
    };
    for _ in 0..50 {
        assert_eq!(fetch_and_remove(&mut simulation), (true, Err(VoterChangeError::StillRunning(voter.id))));
    }
    simulation.crash(index);
    let results: Vec<_> = (0..16).map(|_| fetch_and_remove(&mut simulation)).collect();
    assert_eq!(results[0], (true, Err(VoterChangeError::StillRunning(voter.id))));
    assert_eq!(results[15], (false, Ok(2)));
}

#[test]
fn a_change_that_could_not_be_committed_is_rejected() {
    let (mut simulation, leader) = three_voters(1).unwrap();
    let (running, dead) = ((leader + 1) % 3, (leader + 2) % 3);
    let key = |simulation: &Simulation, index: usize| simulation.nodes[index].key;
    simulation.crash(dead);
    simulation.run_for(2000).unwrap();
    let remove = VoterChange::Remove(key(&simulation, running));
    assert_eq!(simulation.change_voters(leader, remove), Err(VoterChangeError::NoMajority));
    let remove = VoterChange::Remove(key(&simulation, dead));
    change_voters(&mut simulation, remove).unwrap();
    let mut alone = Simulation::new(1, 1, 0);
    alone.run_for(2000).unwrap();
    let remove = VoterChange::Remove(key(&alone, 0));
    assert_eq!(alone.change_voters(0, remove), Err(VoterChangeError::NoMajority));
}

#[test]
fn a_leader_that_resigns_is_replaced() {
    let (mut simulation, leader) = three_voters(1).unwrap();
    simulation.run_for(50).unwrap();
    simulation.resign(leader).unwrap();
    assert_eq!(simulation.nodes[leader].leads, None);
    simulation.run_until(100, "a new leader", has_other_leader(leader)).unwrap();
    simulation.commit_everywhere(1000).unwrap();
}

/// `controller.quorum.voters` names no directories, so empty disks look like voters.
fn two_lost_disks_create_no_cluster() -> Checked {
    let voters = (0..3).map(|id| ReplicaKey { id, directory_id: Uuid::ZERO }).collect();
    let mut simulation = Simulation::with_voters(1, voters, 0);
    simulation.commit_everywhere(3000)?;
    for index in 0..3 {
        simulation.crash(index);
    }
    for index in 0..2 {
        simulation.replace_disk(index);
        simulation.start(index);
    }
    simulation.run_for(5000)?;
    if simulation.leader().is_some() {
        return Err("a new cluster beside the data".to_owned());
    }
    simulation.start(2);
    simulation.commit_everywhere(3000)
}

#[test]
fn two_of_three_voters_that_lost_their_disks_create_no_cluster() {
    two_lost_disks_create_no_cluster().unwrap();
    without(Rule::BootstrapByAll, two_lost_disks_create_no_cluster).unwrap_err();
}

/// Only the second cluster writes this.
const FOREIGN: Value = Value::Number(7);

/// The leader loses its disk and leads epoch 1 again. Its new log grows beyond those of the others, so that epochs and
/// offsets show no difference any more. Returns that node.
fn second_cluster_overtakes(simulation: &mut Simulation) -> Result<usize, String> {
    (0..5).try_for_each(|_| simulation.commit_everywhere(3000))?;
    let second = simulation.leader().ok_or("no leader")?;
    simulation.start_second_cluster(second);
    simulation.run_for(500)?;
    (0..50).try_for_each(|_| simulation.write(second, FOREIGN))?;
    simulation.run_for(5000)?;
    Ok(second)
}

/// KAFKA-12460.
#[test]
fn an_observer_never_copies_from_a_leader_that_lacked_committed_records() {
    let mut simulation = Simulation::new(1, 1, 1);
    let second = second_cluster_overtakes(&mut simulation).unwrap();
    simulation.crash(second);
    simulation.start(second);
    simulation.run_for(5000).unwrap();
    assert!(simulation.committed.iter().all(|record| record.value != FOREIGN));
    assert_eq!(simulation.nodes[1].raft.as_ref().unwrap().leader(), None);
}

#[test]
fn voters_replace_a_leader_that_lacked_committed_records_and_follow_it_after_its_repair() {
    for seed in 0..50 {
        let mut simulation = Simulation::new(seed, 3, 1);
        let keys: Vec<_> = simulation.nodes.iter().map(|node| node.key).collect();
        let second = second_cluster_overtakes(&mut simulation).unwrap();
        assert!(simulation.committed.iter().all(|record| record.value != FOREIGN), "seed {seed}");
        assert!(has_other_leader(second)(&simulation), "seed {seed}");

        simulation.crash(second);
        simulation.replace_disk(second);
        simulation.start(second);
        let repaired = simulation.nodes[second].key;
        let removals = (1..3).map(|next| VoterChange::Remove(keys[(second + next) % 3]));
        for change in
            [VoterChange::Remove(keys[second]), VoterChange::Add(repaired)].into_iter().chain(removals)
        {
            simulation.run_for(3000).unwrap();
            change_voters(&mut simulation, change).unwrap();
        }
        simulation.run_for(3000).unwrap();
        simulation.commit_everywhere(3000).unwrap();
        assert_eq!(simulation.leader(), Some(second), "seed {seed}");
    }
}

#[test]
fn a_snapshot_that_lacks_committed_records_is_refused() {
    let mut simulation = Simulation::new(1, 1, 1);
    (0..5).try_for_each(|_| simulation.commit_everywhere(3000)).unwrap();
    let observer = &mut simulation.nodes[1];
    let (raft, log) = (observer.raft.as_mut().unwrap(), &observer.log);
    let request = Request::BeginQuorumEpoch { voter: observer.key, epoch: 2, leader: 0 };
    let mut actions = raft.handle(Event::Request { id: 1, request }, log, simulation.now);
    let Some(Action::Send { request, .. }) = actions.pop() else { panic!("{actions:?}") };
    let result = Fetched::Snapshot(OffsetAndEpoch { offset: 3, epoch: 2 });
    let content = Content::Fetched { high_watermark: Some(3), result };
    let response = Response { error: ErrorCode::NONE, epoch: 2, leader: Some(0), content };
    let actions = raft.handle(Event::Response { request, response }, log, simulation.now);
    assert!(actions.contains(&Action::ReportDataLoss { offset: 3 }), "{actions:?}");
    assert_eq!(raft.leader(), None);
}
