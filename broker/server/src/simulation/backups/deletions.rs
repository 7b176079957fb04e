//! What the backup has of deleted topics and records.

use millrace_storage::tail::{Tail, TailState, UPLOAD_MAX};

use super::*;

/// All that was uploaded of a partition.
async fn uploaded(backup: &Backup, tail: &Tail, index: i32) -> Vec<Batch> {
    download_all(backup.partition(tail.id, index, None).await.unwrap()).await.unwrap()
}

async fn await_tail(backup: &Backup) -> Tail {
    within(UPLOAD_MAX, async || {
        let topics = backup.stored_topics().await.map_err(|error| error.to_string())?;
        let tail = topics.into_iter().rev().find_map(|topic| topic.tail).ok_or("no tail")?;
        match tail.state(&backup.store).await.unwrap() {
            TailState::Complete => Ok(tail),
            TailState::Incomplete(reason) => Err(reason),
        }
    })
    .await
}

#[test]
fn a_topic_that_is_deleted_under_load_has_whole_transactions() {
    simulate(
        "backups::deletions::a_topic_that_is_deleted_under_load_has_whole_transactions",
        2,
        delete_under_load,
    );
}

/// One broker gets its markers late. With the default interval, no point has the topic.
async fn delete_under_load(seed: u64) {
    let mut random = fastrand::Rng::with_seed(!seed);
    let own = [
        BACKUP[0],
        "transaction.state.log.num.partitions=3",
        "share.coordinator.state.topic.num.partitions=1",
    ];
    let mut cluster = Cluster::start(seed, 3, 3, &[&SETTINGS[..], &own].concat());
    let admin = Admin::new(Client::new(cluster.client()).unwrap());
    let (backup, _) = await_point(&cluster, &admin).await;
    Pipeline::prepare(&admin).await;
    let mut pipeline = Pipeline::start("run", || cluster.client(), random.fork());
    cluster.network.delay_reads(random.u8(1..=3), Ports::Only(CLIENT_PORT), Duration::from_millis(20));
    timeout(RECOVERY_MAX, pipeline.advance(10)).await.expect("the pipeline does not start");
    sleep(Duration::from_millis(random.u64(..300))).await;
    admin.delete_topics(vec![COPIES.to_owned()]).await.unwrap().remove(0).1.unwrap();
    let tail = await_tail(&backup).await;
    let committed = commits(&uploaded(&backup, &tail, 0).await);
    assert_eq!(committed, commits(&uploaded(&backup, &tail, 1).await));
    assert!(committed.values().sum::<usize>() >= 10, "{committed:?}");
}

#[test]
fn a_deletion_does_not_wait_for_the_store_and_keeps_its_files_for_a_limited_time() {
    for outage in [UPLOAD_MAX / 4, UPLOAD_MAX + seconds(5)] {
        scenario(Nodes::Three, &BACKUP[..1], async move |mut cluster| {
            let admin = Admin::new(Client::new(cluster.client()).unwrap());
            let (backup, _) = await_point(&cluster, &admin).await;
            let mut topic = Topic::create(&mut cluster, &[1, 2, 3], &["file.delete.delay.ms=0"]).await;
            topic.write(&mut cluster, seconds(1)).await;
            let (written, began) = (cluster.batches(1, "t-0").unwrap().len(), Instant::now());
            cluster.store.inject(Call::Get, "topics/", Fault::Deny, usize::MAX);
            topic.admin.delete_topics(vec!["t".to_owned()]).await.unwrap().remove(0).1.unwrap();
            assert!(began.elapsed() < seconds(1));
            sleep(outage).await;
            cluster.store.clear_faults();
            sleep(seconds(5)).await;
            let tail = Tail::read(&backup.store, topic.id).await.unwrap().unwrap();
            let is_complete = tail.state(&backup.store).await.unwrap() == TailState::Complete;
            let expected = if outage < UPLOAD_MAX { (true, written) } else { (false, 0) };
            assert_eq!((is_complete, uploaded(&backup, &tail, 0).await.len()), expected);
            let left = millrace_log::disk::Disk::list(cluster.disk(1), Path::new("/tmp")).unwrap();
            assert!(left.iter().all(|entry| !entry.name.starts_with("t-0")), "{left:?}");
        });
    }
}

/// In the longer case, the store no longer has the records either.
#[test]
fn records_that_only_the_former_leader_has_deleted_are_in_later_points() {
    for pause in [INTERVAL, 12 * INTERVAL] {
        scenario(Nodes::Four, &SHORT_WINDOW, async move |mut cluster| {
            let mut topic = Topic::create(&mut cluster, &[2, 3], &[]).await;
            topic.write(&mut cluster, seconds(2)).await;
            await_point(&cluster, &topic.admin).await;
            cluster.stop_broker(3).await;
            let deleted = topic.admin.delete_records(vec![(topic.partition.clone(), 30)]).await;
            deleted.unwrap().remove(0).1.unwrap();
            sleep(pause).await;
            assert_eq!(await_point(&cluster, &topic.admin).await.1.topics[0].partitions[0].start, 30);
            cluster.crash_broker(2, Crash::Kill);
            cluster.start_broker(3);
            topic.wait_for(RECOVERY_MAX, "that 3 leads", |state| state.leader == Some(3)).await;
            cluster.start_broker(2);
            for _ in 0..10 {
                check_next_point(&cluster, &topic).await;
            }
            assert_eq!(list_offset(&topic.admin, &topic.partition, OffsetSpec::Earliest).await, 0);
        });
    }
}
