//! One of three controllers has a damaged, shortened, missing or outdated metadata log, or a full disk.

use std::fs;
use std::io::Write as _;
use std::path::{Path, PathBuf};
use std::time::{Duration, Instant};

use millrace_tests::{Cluster, Millrace, local_address, metric, paths, until};

use super::new_controller;
use crate::disk::SmallDisk;

const SEGMENT: &str = "00000000000000000000.log";

fn log_dir(cluster: &Cluster, id: i32) -> PathBuf {
    cluster.broker(id).data.join("__cluster_metadata-0")
}

fn change(path: &Path, change: impl FnOnce(&mut Vec<u8>)) {
    let mut bytes = fs::read(path).unwrap();
    change(&mut bytes);
    fs::write(path, bytes).unwrap();
}

/// Waits until the metadata log lists three voters with their directories, and all nodes have it.
fn wait_for_voters(cluster: &Cluster) -> Vec<(i32, millrace_protocol::Uuid)> {
    let mut voters = until("there are three voters", || {
        Some(cluster.voters(1))
            .filter(|voters| voters.len() == 3 && voters.iter().all(|(_, id)| !id.is_zero()))
    });
    until("all logs are the same", || {
        let logs = [1, 2, 3].map(|id| fs::read(log_dir(cluster, id).join(SEGMENT)).unwrap());
        logs.iter().all(|log| *log == logs[0]).then_some(())
    });
    voters.sort();
    voters
}

#[test]
fn a_controller_repairs_its_metadata_log_and_votes_again() {
    let http = local_address();
    let mut cluster =
        Cluster::start_with(3, |id| if id == 3 { vec![format!("http.listen={http}")] } else { Vec::new() });
    let dir = log_dir(&cluster, 3);
    let (segment, state) = (dir.join(SEGMENT), dir.join("quorum-state"));
    let old_segment = fs::read(&segment).unwrap();
    let faults: [(&str, &dyn Fn()); 5] = [
        ("flipped", &|| change(&segment, |bytes| bytes[70] ^= 1)),
        ("shortened", &|| change(&segment, |bytes| bytes.truncate(bytes.len() / 2))),
        ("outdated", &|| fs::write(&segment, &old_segment).unwrap()),
        ("missing", &|| fs::remove_dir_all(&dir).unwrap()),
        ("no-vote", &|| fs::remove_file(&state).unwrap()),
    ];
    for (done, (name, fault)) in faults.iter().enumerate() {
        cluster.create_topic(3, name, 1, 3);
        let before = wait_for_voters(&cluster);
        cluster.broker_mut(3).process.kill();
        fault();
        cluster.broker_mut(3).restart();
        assert_eq!(metric(http, "millrace_metadata_log_repairs"), Some(done as f64 + 1.0), "{name}");
        until("the voter is replaced", || (wait_for_voters(&cluster)[2] != before[2]).then_some(()));
        assert!(faults[..=done].iter().all(|(topic, _)| cluster.partition(3, topic).is_some()), "{name}");
    }
    assert!(dir.with_extension("damaged").join(SEGMENT).exists());
    // Without node 1, a change needs the repaired node.
    cluster.broker_mut(1).process.kill();
    cluster.broker_mut(3).process.kill();
    cluster.broker_mut(3).restart();
    cluster.create_topic(3, "after", 1, 2);
    assert_eq!(metric(http, "millrace_metadata_log_repairs"), Some(5.0));
}

/// Nodes 1 and 2 commit a topic. Node 2 loses it. If it voted, node 3 would lead without the topic.
#[test]
fn a_controller_that_lost_records_elects_no_controller_without_them() {
    let mut cluster = Cluster::start(3, &[]);
    wait_for_voters(&cluster);
    let segment = log_dir(&cluster, 2).join(SEGMENT);
    let older = fs::read(&segment).unwrap();
    cluster.broker_mut(3).process.kill();
    cluster.create_topic(2, "committed", 1, 2);
    cluster.broker_mut(1).process.kill();
    cluster.broker_mut(2).process.kill();
    fs::write(&segment, older).unwrap();
    let elections = |node: &Millrace| node.process.output().matches("is the active controller").count();
    let before = elections(cluster.broker(3));
    cluster.broker_mut(3).respawn();
    // The second start finds an intact log.
    for _ in 0..2 {
        cluster.broker_mut(2).respawn();
        let started = Instant::now();
        until("there was time for several elections", || {
            assert_eq!(elections(cluster.broker(3)), before, "{}", cluster.broker(3).process.output());
            (started.elapsed() > Duration::from_secs(3)).then_some(())
        });
        cluster.broker_mut(2).process.kill();
    }
    cluster.broker_mut(2).respawn();
    cluster.broker_mut(1).respawn();
    cluster.brokers.iter_mut().for_each(Millrace::wait_ready);
    assert!((1..=3).all(|id| cluster.partition(id, "committed").is_some()));
}

/// Another file takes all free space.
fn fill(disk: &SmallDisk) {
    let mut file = fs::File::options().create(true).append(true).open(disk.path.join("other")).unwrap();
    while file.write_all(&[1; 4096]).is_ok() {}
}

#[test]
fn controllers_with_full_disks_elect_another_one() {
    let Some(disks) = (0..3).map(|_| SmallDisk::mount(8)).collect::<Option<Vec<_>>>() else {
        return paths::report_skipped("full quorum", "cannot mount file systems (not root?)");
    };
    let mut cluster =
        Cluster::start_with(3, |id| vec![format!("log.dirs={}/data", disks[id - 1].path.display())]);
    cluster.create_topic(1, "before", 1, 3);
    for _ in 0..3 {
        let killed = until("a controller is active", || cluster.controller(1));
        disks.iter().for_each(fill);
        cluster.broker_mut(killed).process.kill();
        new_controller(&cluster, killed);
        disks.iter().for_each(fill);
        cluster.broker_mut(killed).respawn();
        until("the node follows the new controller", || {
            let output = cluster.broker(killed).process.output();
            let (_, since_start) = output.rsplit_once("other nodes can join through")?;
            since_start.contains("registered with the controller").then_some(())
        });
        cluster.broker_mut(killed).wait_ready();
    }

    // Without its reserve, a node waits for space.
    let killed = until("a controller is active", || cluster.controller(1));
    let waiting = killed % 3 + 1;
    let disk = &disks[waiting as usize - 1];
    fs::remove_file(disk.path.join("data/metadata-reserve")).unwrap();
    fill(disk);
    cluster.broker_mut(killed).process.kill();
    until("the node reports its full disk", || {
        cluster.broker(waiting).process.output().contains("until its disk has space").then_some(())
    });
    disks.iter().for_each(|disk| fs::remove_file(disk.path.join("other")).unwrap());
    new_controller(&cluster, killed);
    cluster.broker_mut(killed).restart();
    assert!(cluster.brokers.iter_mut().all(|node| node.process.exit_status().is_none()));
    cluster.create_topic(waiting, "after", 1, 1);
}
