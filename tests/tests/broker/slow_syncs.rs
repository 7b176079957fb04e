//! Three brokers whose syncs are slow. A preloaded library replaces each sync with a pause.
#![cfg(target_os = "linux")]

use std::fs;
use std::path::Path;
use std::time::{Duration, Instant};

use millrace_protocol::ErrorCode;
use millrace_tests::records::{batch, produce};
use millrace_tests::{until, wait_for_replicas};

use super::wrong_clock::{BROKERS, start_preloaded};

fn set_sync_ms(scratch: &Path, sync_ms: u32) {
    for id in BROKERS {
        let directory = scratch.join(id.to_string());
        fs::create_dir_all(&directory).unwrap();
        fs::write(directory.join("sync-ms"), sync_ms.to_string()).unwrap();
    }
}

/// Starts a new cluster with syncs of 100 ms, and kills its active controller while they take `sync_ms`. Returns what the
/// brokers have logged.
fn replace_the_controller(sync_ms: u32, limit: Duration) -> String {
    let scratch = tempfile::tempdir().unwrap();
    set_sync_ms(scratch.path(), 100);
    let mut cluster = start_preloaded(scratch.path(), "slow_syncs.c", &[]);
    cluster.create_topic(1, "t", 1, 3);
    wait_for_replicas(cluster.broker(1).address, "t", &BROKERS);

    let killed = until("a controller is active", || cluster.controller(1));
    set_sync_ms(scratch.path(), sync_ms);
    cluster.broker_mut(killed).process.kill();
    let (survivor, started) = (killed % 3 + 1, Instant::now());
    loop {
        let partition = cluster.partition(survivor, "t");
        if let Some(partition) = partition.filter(|partition| partition.isr_nodes.len() == 2)
            && partition.leader_id != killed
            && produce(&mut cluster.broker(partition.leader_id).connect(), "t", batch(&[b"x"])).error_code
                == ErrorCode::NONE
        {
            println!("writes continue after {:?}", started.elapsed());
            return cluster.brokers.iter().map(|broker| broker.process.output()).collect();
        }
        assert!(started.elapsed() < limit, "no write succeeds");
        std::thread::sleep(Duration::from_millis(100));
    }
}

#[test]
fn a_cluster_starts_and_replaces_its_controller_with_syncs_of_100_ms() {
    replace_the_controller(100, Duration::from_secs(60));
}

mod long {
    #[test]
    fn a_controller_is_replaced_with_syncs_of_a_second() {
        let logs = super::replace_the_controller(1000, std::time::Duration::from_secs(180));
        assert!(logs.contains("use a faster disk for metadata.log.dir"), "{logs}");
    }
}
