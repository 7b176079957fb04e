//! Random faults. They stay within the promise: at least one good copy of each acknowledged record exists at all times.

use std::collections::{BTreeMap, BTreeSet};
use std::path::{Path, PathBuf};
use std::time::Duration;

use bytes::Bytes;
use millrace_log::disk::sim::Backup;
use millrace_quorum::voters_in;
use parking_lot::Mutex;
use tokio::time::{Instant, sleep};

use super::PARTITIONS;
use super::checks::{METADATA, compare_partitions, end_offset, valid_batches};
use super::cluster::{CLIENT_PORT, CONTROLLER_PORT, Cluster, Crash, DATA_DIRS};
use super::files::{Attack, BANK_PARTITIONS, Field};
use super::network::{HostId, Ports};
use super::workload::{Consumed, Leaders};

/// Environment variable: the kinds of faults, separated by commas. Without it, the seed chooses some.
const KINDS: &str = "MILLRACE_SIMULATION_FAULTS";

#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) enum Kind {
    Stop,
    Kill,
    /// One node loses power.
    Power,
    /// All nodes lose power.
    Blackout,
    /// A crash between two writes, also during start and shutdown.
    Halt,
    /// One direction, both, or one port.
    Cut,
    SlowLink,
    SlowDisk,
    HungDisk,
    FullDisk,
    /// A bit of a segment, on a running or a stopped broker.
    Flip,
    /// A segment is shortened.
    Shorten,
    /// A segment or the directory of a partition is removed.
    Remove,
    /// An index, checkpoint or other small file is damaged, shortened, outdated or removed, or all of one type are.
    SmallFile,
    /// The directory of a partition, or the whole disk, is replaced with an earlier copy.
    Restore,
    /// The metadata log of a stopped broker is damaged, shortened or removed.
    Metadata,
}

impl Kind {
    const ALL: [Self; 16] = [
        Self::Stop,
        Self::Kill,
        Self::Power,
        Self::Blackout,
        Self::Halt,
        Self::Cut,
        Self::SlowLink,
        Self::SlowDisk,
        Self::HungDisk,
        Self::FullDisk,
        Self::Flip,
        Self::Shorten,
        Self::Remove,
        Self::SmallFile,
        Self::Restore,
        Self::Metadata,
    ];

    /// The kinds of one run. With only some of them, each one occurs several times and meets the others.
    pub(super) fn choose(random: &mut fastrand::Rng) -> Vec<Self> {
        let mut kinds = Self::ALL.to_vec();
        random.shuffle(&mut kinds);
        kinds.truncate(random.usize(3..=Self::ALL.len()));
        let Ok(names) = std::env::var(KINDS) else { return kinds };
        let parse = |name: &str| {
            let kind = Self::ALL.into_iter().find(|kind| format!("{kind:?}").eq_ignore_ascii_case(name));
            kind.unwrap_or_else(|| panic!("{KINDS}: {name:?} is not one of {:?}", Self::ALL))
        };
        names.split(',').map(parse).collect()
    }

    pub(super) fn damages_files(self) -> bool {
        matches!(self, Self::Flip | Self::Shorten | Self::Remove | Self::SmallFile | Self::Restore)
    }
}

pub(super) struct Injector<'a> {
    cluster: &'a mut Cluster,
    leaders: &'a Mutex<Leaders>,
    consumed: &'a Mutex<Consumed>,
    random: fastrand::Rng,
    /// Whether records are flushed before they are acknowledged, so that a power failure loses none.
    flushes: bool,
    /// The brokers that may have lost acknowledged records, until all replicas are equal again.
    damaged: BTreeSet<HostId>,
    /// The only voter whose metadata log may be damaged or outdated, because a majority must keep theirs.
    damaged_voter: Option<HostId>,
    backups: BTreeMap<HostId, Vec<(PathBuf, Backup)>>,
    /// The small files of each broker when it was last attacked.
    earlier_files: BTreeMap<(HostId, PathBuf), Bytes>,
    /// When stopped brokers start, and when the faults of disks and the network end.
    restarts: BTreeMap<HostId, Instant>,
    disk_repairs: BTreeMap<HostId, (Instant, Kind)>,
    network_repair: Option<Instant>,
}

impl<'a> Injector<'a> {
    pub(super) fn new(
        cluster: &'a mut Cluster,
        leaders: &'a Mutex<Leaders>,
        consumed: &'a Mutex<Consumed>,
        flushes: bool,
    ) -> Self {
        Self {
            random: cluster.random.fork(),
            cluster,
            leaders,
            consumed,
            flushes,
            damaged: BTreeSet::new(),
            damaged_voter: None,
            backups: BTreeMap::new(),
            earlier_files: BTreeMap::new(),
            restarts: BTreeMap::new(),
            disk_repairs: BTreeMap::new(),
            network_repair: None,
        }
    }

    /// Injects faults until `end`. Then starts all brokers, and repairs the disks and the network, but no file.
    pub(super) async fn inject(mut self, kinds: &[Kind], end: Instant) {
        while Instant::now() < end {
            sleep(Duration::from_millis(self.random.u64(50..1_500))).await;
            self.end_faults(Instant::now()).await;
            if !self.damaged.is_empty() && self.restarts.is_empty() && self.are_replicas_equal() {
                self.damaged.clear();
            }
            let mut running = self.cluster.brokers();
            running.retain(|id| self.cluster.is_running(*id));
            if let (Some(&kind), Some(id)) = (self.random.choice(kinds), self.random.choice(running)) {
                self.inject_one(kind, id).await;
                self.leaders.lock().clear();
            }
        }
        self.end_faults(Instant::now() + Duration::from_secs(3_600)).await;
    }

    /// Ends the faults that last until `now`.
    async fn end_faults(&mut self, now: Instant) {
        for (&id, &(at, kind)) in &self.disk_repairs {
            // A node ends if it cannot write its metadata log.
            if kind == Kind::FullDisk && self.cluster.has_ended(id) {
                self.cluster.crash_broker(id, Crash::Kill);
                self.restarts.insert(id, at);
            }
        }
        self.cluster.check_processes().await;
        for (id, (_, kind)) in self.disk_repairs.extract_if(.., |_, (at, _)| *at <= now) {
            if kind == Kind::FullDisk {
                self.cluster.end_full_disk(id);
            }
            self.cluster.repair_disk(id);
        }
        for (id, _) in self.restarts.extract_if(.., |_, at| *at <= now) {
            self.cluster.start_broker(id);
        }
        if self.network_repair.take_if(|at| *at <= now).is_some() {
            self.cluster.network.repair();
        }
    }

    fn are_replicas_equal(&self) -> bool {
        compare_partitions(self.cluster, &PARTITIONS).is_ok()
    }

    /// Whether a broker may lose records, and notes that it does. Each acknowledged record is on two brokers, so one may lose them.
    fn may_damage(&mut self, id: HostId) -> bool {
        let is_allowed = self.damaged.iter().all(|damaged| *damaged == id);
        if is_allowed {
            self.damaged.insert(id);
        }
        is_allowed
    }

    /// As [`Self::may_damage`], for all brokers but one, which must have everything.
    fn may_damage_all_but(&mut self, spared: HostId) -> bool {
        let is_allowed = self.damaged.is_empty() && self.are_replicas_equal();
        if is_allowed {
            self.damaged.extend(self.others(spared));
        }
        is_allowed
    }

    fn others(&self, id: HostId) -> Vec<HostId> {
        self.cluster.brokers().into_iter().filter(|other| *other != id).collect()
    }

    /// A power failure if it is allowed.
    fn worst_crash(&mut self, id: HostId) -> Crash {
        if self.flushes || self.may_damage(id) { Crash::PowerFailure } else { Crash::Kill }
    }

    fn fault_end(&mut self, max_ms: u64) -> Instant {
        Instant::now() + Duration::from_millis(self.random.u64(10..max_ms))
    }

    fn restart_later(&mut self, id: HostId) {
        let at = self.fault_end(4_000);
        self.restarts.insert(id, at);
    }

    /// Ends a broker, cleanly only if its disk works.
    async fn end_broker(&mut self, id: HostId, is_clean: bool) {
        if is_clean && !self.disk_repairs.contains_key(&id) {
            self.cluster.stop_broker(id).await;
        } else {
            self.cluster.crash_broker(id, Crash::Kill);
        }
        self.restart_later(id);
    }

    async fn inject_one(&mut self, kind: Kind, id: HostId) {
        match kind {
            Kind::Stop | Kind::Kill => self.end_broker(id, kind == Kind::Stop).await,
            Kind::Power => {
                let crash = self.worst_crash(id);
                self.cluster.crash_broker(id, crash);
                self.restart_later(id);
            }
            Kind::Blackout => self.blackout(id),
            Kind::Halt => self.halt(id).await,
            Kind::Cut | Kind::SlowLink => self.disturb_network(kind, id),
            Kind::SlowDisk | Kind::HungDisk | Kind::FullDisk => self.disturb_disk(kind, id),
            Kind::Flip if self.random.u32(..4) == 0 && self.may_damage_all_but(id) => {
                self.others(id).into_iter().for_each(|other| self.flip(other));
            }
            Kind::Restore if !self.backups.contains_key(&id) || self.random.u32(..4) == 0 => {
                self.back_up(id).await
            }
            Kind::Metadata => self.damage_metadata(id).await,
            _ if !self.may_damage(id) => {}
            Kind::Flip if self.random.bool() => self.flip(id),
            Kind::Flip | Kind::Shorten | Kind::Remove | Kind::SmallFile | Kind::Restore => {
                let is_clean = self.random.bool();
                self.end_broker(id, is_clean).await;
                match kind {
                    Kind::Flip => self.flip(id),
                    Kind::SmallFile => self.damage_small_file(id),
                    Kind::Restore => self.restore(id),
                    _ => self.lose_records(kind, id),
                }
            }
        }
    }

    /// Unless records are flushed, one broker has all of them and is only killed.
    fn blackout(&mut self, spared: HostId) {
        if self.flushes {
            self.cluster.lose_power_everywhere();
        } else if self.may_damage_all_but(spared) {
            self.cluster.crash_broker(spared, Crash::Kill);
            self.others(spared).into_iter().for_each(|id| self.cluster.crash_broker(id, Crash::PowerFailure));
        } else {
            return;
        }
        self.cluster.brokers().into_iter().for_each(|id| self.restart_later(id));
    }

    async fn halt(&mut self, id: HostId) {
        match self.random.u32(..3) {
            0 => self.cluster.begin_stop(id),
            1 => {
                self.cluster.crash_broker(id, Crash::Kill);
                self.cluster.start_broker(id);
            }
            _ => {}
        }
        let crash = if self.random.bool() { self.worst_crash(id) } else { Crash::Kill };
        self.cluster.crash_after_writes(id, self.random.usize(1..60), Duration::from_secs(1), crash).await;
        self.restart_later(id);
    }

    fn disturb_network(&mut self, kind: Kind, id: HostId) {
        let mut others = self.others(id);
        if self.random.bool() {
            others.swap_remove(self.random.usize(..others.len()));
        }
        let (network, variant) = (&self.cluster.network, self.random.u32(..5));
        for other in others {
            match (kind, variant) {
                (Kind::SlowLink, _) => network.slow_down(id, other, self.random.usize(1_000..20_000)),
                (_, 0) => network.cut(id, other),
                (_, 1) => network.cut(other, id),
                (_, 2) => network.cut_port(other, id, CLIENT_PORT),
                (_, 3) => network.cut_port(other, id, CONTROLLER_PORT),
                _ => {
                    network.cut(id, other);
                    network.cut(other, id);
                }
            }
        }
        self.network_repair = Some(self.fault_end(12_000));
    }

    fn disturb_disk(&mut self, kind: Kind, id: HostId) {
        if self.disk_repairs.contains_key(&id) {
            return;
        }
        match kind {
            Kind::SlowDisk => {
                self.cluster.slow_down_disk(id, Duration::from_millis(self.random.u64(20..2_000)))
            }
            Kind::HungDisk if self.random.bool() => self.cluster.hang_disk(id, Ports::All),
            Kind::HungDisk => self.cluster.hang_disk(id, Ports::Only(CLIENT_PORT)),
            _ => self.cluster.fill_disk(id, self.random.choice([0, 500, 5_000, 1 << 19]).unwrap()),
        }
        let at = self.fault_end(10_000);
        self.disk_repairs.insert(id, (at, kind));
    }

    fn partition(&mut self) -> &'static str {
        self.random.choice(PARTITIONS).unwrap().0
    }

    fn flip(&mut self, id: HostId) {
        let partition = self.partition();
        let Some(stored) = self.random.choice(self.cluster.stored_batches(id, partition)) else { return };
        // No checksum protects a consumer from a wrong header before the broker has found it.
        let consumed = self.consumed.lock();
        let read =
            consumed.iter().find(|(each, _)| each.to_string() == partition).map(|(_, values)| values.len());
        let is_unread = read.is_some_and(|read| stored.batch.header.next_offset() > read as i64)
            || partition.starts_with(millrace_tests::bank::PREFIX)
            || partition.contains(millrace_tests::jobs::JOBS);
        let field = if is_unread { Field::Records } else { self.random.choice(Field::ALL).unwrap() };
        let byte = stored.position + self.random.usize(field.bytes(stored.batch.bytes.len()));
        self.cluster.network.log(&format!("damage {field:?} of offset {}", stored.batch.header.base_offset));
        self.cluster.flip_bit(id, &stored.segment, byte * 8 + self.random.usize(..8));
    }

    fn lose_records(&mut self, kind: Kind, id: HostId) {
        let partition = self.partition();
        let Some(stored) = self.random.choice(self.cluster.stored_batches(id, partition)) else { return };
        let segment = &stored.segment;
        match (kind, self.random.u32(..4)) {
            (Kind::Shorten, 0 | 1) => self.cluster.shorten(id, segment, stored.position),
            (Kind::Shorten, _) => {
                self.cluster.shorten(
                    id,
                    segment,
                    stored.position + self.random.usize(..stored.batch.bytes.len()),
                );
            }
            (_, 0) => self.cluster.remove(id, segment.parent().unwrap()),
            (_, 1) => self.cluster.remove(id, segment),
            _ => self.cluster.remove_segment(id, segment),
        }
    }

    fn damage_small_file(&mut self, id: HostId) {
        let root = Path::new(DATA_DIRS[0]);
        let dir = match self.random.u32(..6) {
            0 | 1 => root.to_owned(),
            2 => root.join(self.partition()),
            3 => root.join(METADATA),
            _ => root.join(self.random.choice(BANK_PARTITIONS).unwrap()),
        };
        // Each type of file is equally likely, although there are many indexes.
        let mut by_type = BTreeMap::<_, Vec<_>>::new();
        for file in self.small_files(id, &dir) {
            by_type
                .entry(file.extension().or(file.file_name()).map(ToOwned::to_owned))
                .or_default()
                .push(file);
        }
        let dirs =
            PARTITIONS.iter().map(|(name, _)| root.join(name)).chain([root.to_owned(), root.join(METADATA)]);
        let all = dirs.flat_map(|dir| self.small_files(id, &dir));
        let now: Vec<_> = all.map(|file| ((id, file.clone()), self.cluster.read(id, &file))).collect();
        let mut files = self.random.choice(by_type.into_values()).unwrap_or_default();
        self.random.shuffle(&mut files);
        if self.random.bool() {
            files.truncate(1);
        }
        let attack = self.random.choice(Attack::ALL).unwrap();
        for file in files {
            let earlier = self.earlier_files.get(&(id, file.clone()));
            self.cluster.attack(id, &file, attack, earlier, &mut self.random);
        }
        self.earlier_files.extend(now);
    }

    /// The files in a directory that are derived from the logs.
    fn small_files(&self, id: HostId, dir: &Path) -> Vec<PathBuf> {
        let mut files = self.cluster.files(id, dir, "");
        // A broker refuses to start in a directory whose identity it does not know. Votes and snapshots of the metadata are originals.
        files.retain(|file| {
            file.extension().is_none_or(|kind| kind != "log" && kind != "checkpoint")
                && !file.ends_with("meta.properties")
                && !file.ends_with("quorum-state")
        });
        files
    }

    /// Copies the disk and a partition, while the broker runs or after a clean shutdown.
    async fn back_up(&mut self, id: HostId) {
        if self.random.bool() {
            self.end_broker(id, true).await;
        }
        let partition = self.partition();
        for dir in [Some(PathBuf::from("/")), self.cluster.partition_dir(id, partition)].into_iter().flatten()
        {
            let backup = self.cluster.backup(id, &dir);
            self.backups.entry(id).or_default().push((dir, backup));
        }
    }

    fn restore(&mut self, id: HostId) {
        let Some((dir, backup)) = self.random.choice(&self.backups[&id]).cloned() else { return };
        if dir != Path::new("/") || self.may_damage_voter(id) {
            self.cluster.restore(id, &backup);
        }
    }

    /// Whether a stopped voter may lose metadata: the others must have all that it has acknowledged, and be a majority.
    fn may_damage_voter(&mut self, id: HostId) -> bool {
        let last = |id| {
            let batches = valid_batches(self.cluster, id, METADATA).ok()?;
            Some((batches.last()?.header.leader_epoch, end_offset(&batches)))
        };
        let batches = valid_batches(self.cluster, id, METADATA).unwrap_or_default();
        let voters = batches.iter().rev().find_map(|batch| voters_in(batch).unwrap());
        last(id).is_some()
            && voters.is_none_or(|voters| voters.keys.len() >= 3)
            && self.others(id).into_iter().all(|other| last(other) >= last(id))
            && *self.damaged_voter.get_or_insert(id) == id
    }

    async fn damage_metadata(&mut self, id: HostId) {
        let is_clean = self.random.bool();
        self.end_broker(id, is_clean).await;
        let Some(stored) = self.random.choice(self.cluster.stored_batches(id, METADATA)) else { return };
        if !self.may_damage_voter(id) {
            return;
        }
        let field = self.random.choice(Field::ALL).unwrap();
        let byte = stored.position + self.random.usize(field.bytes(stored.batch.bytes.len()));
        match self.random.u32(..5) {
            0 => self.cluster.remove_segment(id, &stored.segment),
            1 => self.cluster.shorten(id, &stored.segment, stored.position),
            2 => self.cluster.shorten(id, &stored.segment, byte),
            _ => self.cluster.flip_bit(id, &stored.segment, byte * 8 + self.random.usize(..8)),
        }
    }
}
