//! The metadata log on a real disk.

mod faults;

use millrace_log::disk::OsDisk;
use millrace_protocol::messages::metadata_records::FeatureLevelRecord;

use super::*;

fn open(dir: &Path) -> Storage {
    let settings = MetadataLogConfig {
        dir: dir.to_owned(),
        segment_bytes: 1 << 20,
        segment_ms: i64::MAX,
        snapshot_bytes: 1 << 20,
    };
    Storage::open(Arc::new(OsDisk), &settings, VoterSet::new(-1, Vec::new()), 0).unwrap()
}

/// Opens the log as the leader of `epoch`.
fn open_as_leader(dir: &Path, epoch: i32) -> Storage {
    let storage = open(dir);
    *storage.lock_leadership() = Some(epoch);
    storage
}

fn append(storage: &Storage, epoch: i32, numbers: &[i16]) -> i64 {
    let base_offset = storage.end().offset;
    let records: Vec<_> = numbers.iter().copied().map(level).collect();
    storage.append(epoch, base_offset, &records, 27, 0).unwrap();
    storage.flush(storage.end().offset).unwrap();
    base_offset
}

fn level(number: i16) -> MetadataRecord {
    FeatureLevelRecord { name: "metadata.version".into(), feature_level: number }.into()
}

fn levels(records: &[MetadataRecord]) -> Vec<i16> {
    let levels = records.iter().map(|record| match record {
        MetadataRecord::FeatureLevel(level) => level.feature_level,
        other => panic!("unexpected {other:?}"),
    });
    levels.collect()
}

#[test]
fn records_survive_an_unclean_stop() {
    let dir = tempfile::tempdir().unwrap();
    let storage = open_as_leader(dir.path(), 1);
    assert_eq!(append(&storage, 1, &[1, 2]), 0);
    assert_eq!(append(&storage, 1, &[3]), 2);
    drop(storage);
    assert_eq!(levels(&read(&OsDisk, dir.path()).unwrap()), [1, 2, 3]);
    assert_eq!(open(dir.path()).end(), OffsetAndEpoch { offset: 3, epoch: 1 });
    assert_eq!(levels(&read(&OsDisk, dir.path()).unwrap()), [1, 2, 3]);
}

#[test]
fn only_the_leader_of_the_epoch_appends() {
    let dir = tempfile::tempdir().unwrap();
    let storage = open_as_leader(dir.path(), 2);
    for (epoch, base_offset) in [(1, 0), (2, 1)] {
        let rejected = storage.append(epoch, base_offset, &[level(1)], 27, 0);
        assert!(matches!(rejected, Err(ControllerError::NotController)), "{epoch} at {base_offset}");
    }
    *storage.lock_leadership() = None;
    assert!(storage.append(2, 0, &[level(1)], 27, 0).is_err());
    assert_eq!(storage.end().offset, 0);
}

#[test]
fn an_incomplete_last_batch_is_removed_and_other_damage_is_an_error() {
    let dir = tempfile::tempdir().unwrap();
    let storage = open_as_leader(dir.path(), 1);
    for number in 1..=3 {
        append(&storage, 1, &[number]);
    }
    drop(storage);
    let log = dir.path().join("__cluster_metadata-0/00000000000000000000.log");
    let whole = std::fs::read(&log).unwrap();
    let damage = |batch: usize| {
        let mut bytes = whole.clone();
        bytes[whole.len() / 3 * batch - 2] ^= 1;
        std::fs::write(&log, bytes).unwrap();
    };
    for batch in [1, 2] {
        damage(batch);
        let error = read(&OsDisk, dir.path()).unwrap_err().to_string();
        assert!(error.contains(&format!("damaged at offset {}", batch - 1)), "{error}");
    }
    damage(3);
    assert_eq!(levels(&read(&OsDisk, dir.path()).unwrap()), [1, 2]);
    assert_eq!(open(dir.path()).end().offset, 2);
}

#[test]
fn a_snapshot_replaces_the_records_before_it() {
    let dir = tempfile::tempdir().unwrap();
    let storage = open_as_leader(dir.path(), 3);
    for number in 0..10 {
        append(&storage, 3, &[number]);
    }
    storage.commit(10);
    // A replica still needs the last records.
    storage.write_snapshot(&[level(9)], 10, 8, 0).unwrap();
    assert_eq!((storage.start_offset(), storage.end_of_epoch(3).offset), (8, 10));
    storage.write_snapshot(&[level(9)], 10, 10, 0).unwrap();
    assert_eq!(storage.size_bytes(), 0);
    append(&storage, 3, &[10]);
    drop(storage);
    let storage = open(dir.path());
    assert_eq!(levels(&read(&OsDisk, dir.path()).unwrap()), [9, 10]);
    assert_eq!(storage.end(), OffsetAndEpoch { offset: 11, epoch: 3 });
    assert_eq!(storage.snapshot(), Some(OffsetAndEpoch { offset: 10, epoch: 3 }));
    assert_eq!(storage.end_of_epoch(2), OffsetAndEpoch { offset: 10, epoch: 0 });

    // Another node continues with the same snapshot.
    let (part, size) = storage.read_snapshot_part(storage.snapshot().unwrap(), 0, 1 << 20).unwrap().unwrap();
    assert_eq!(part.len() as u64, size);
    let other_dir = tempfile::tempdir().unwrap();
    let other = open_as_leader(other_dir.path(), 1);
    append(&other, 1, &[7]);
    other.install_snapshot(storage.snapshot().unwrap(), &part, 0).unwrap();
    assert_eq!(other.end(), OffsetAndEpoch { offset: 10, epoch: 3 });
    other.append_replicated(&storage.read(10, i64::MAX, 1 << 20).unwrap(), 3, 0).unwrap();
    assert_eq!(levels(&read(&OsDisk, other_dir.path()).unwrap()), [9, 10]);
}

#[test]
fn the_log_and_its_snapshots_list_the_voters() {
    let dir = tempfile::tempdir().unwrap();
    let storage = open_as_leader(dir.path(), 1);
    let append = |storage: &Storage, ids: &[i32]| {
        let voters = ids.iter().map(|id| VotersRecordVoter { voter_id: *id, ..Default::default() });
        storage.append_voters(1, voters.collect(), 0).unwrap();
    };
    let listed = |storage: &Storage| (storage.voters().offset, storage.voters().ids());
    assert_eq!(listed(&storage), (-1, String::new()));
    // The first of two records is the feature level.
    append(&storage, &[1]);
    append(&storage, &[1, 2]);
    assert_eq!(listed(&storage), (3, "1, 2".to_owned()));
    drop(storage);
    let storage = open_as_leader(dir.path(), 1);
    assert_eq!(listed(&storage), (3, "1, 2".to_owned()));
    storage.truncate(2, 0).unwrap();
    assert_eq!(listed(&storage), (1, "1".to_owned()));
    append(&storage, &[1, 3]);
    storage.commit(4);
    storage.write_snapshot(&[level(9)], 4, 4, 0).unwrap();
    drop(storage);
    let storage = open(dir.path());
    assert_eq!(listed(&storage), (3, "1, 3".to_owned()));

    let (position, other_dir) = (storage.snapshot().unwrap(), tempfile::tempdir().unwrap());
    let (snapshot, _) = storage.read_snapshot_part(position, 0, 1 << 20).unwrap().unwrap();
    let other = open(other_dir.path());
    other.install_snapshot(position, &snapshot, 0).unwrap();
    assert_eq!(listed(&other), (3, "1, 3".to_owned()));
    assert_eq!(levels(&read(&OsDisk, other_dir.path()).unwrap()), [9]);
}

#[test]
fn epochs_end_where_the_next_one_starts() {
    let dir = tempfile::tempdir().unwrap();
    let storage = open(dir.path());
    for epoch in [2, 5] {
        *storage.lock_leadership() = Some(epoch);
        append(&storage, epoch, &[1, 2]);
    }
    let end = |epoch| {
        let OffsetAndEpoch { offset, epoch } = storage.end_of_epoch(epoch);
        (offset, epoch)
    };
    assert_eq!([1, 2, 4, 5, 9].map(end), [(0, 0), (2, 2), (2, 2), (4, 5), (4, 5)]);
    storage.truncate(2, 0).unwrap();
    assert_eq!(storage.end(), OffsetAndEpoch { offset: 2, epoch: 2 });
}

#[test]
fn the_last_vote_is_read_again() {
    let dir = tempfile::tempdir().unwrap();
    let storage = open(dir.path());
    assert_eq!(storage.read_quorum_state().unwrap(), QuorumState::default());
    let voted = Some(ReplicaKey { id: 2, directory_id: Uuid([7; 16]) });
    for state in [QuorumState { epoch: 5, voted }, QuorumState { epoch: 6, voted: None }] {
        storage.write_quorum_state(&state).unwrap();
        assert_eq!(storage.read_quorum_state().unwrap(), state);
    }
}
