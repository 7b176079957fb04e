//! The rules for deleting records by their age, as pure functions: the mode of a topic, how far a leader moves the start of a
//! log, and what a replica gives up when its disk fills.

#[cfg(test)]
mod tests;

const DAY_MS: i64 = 24 * 60 * 60 * 1000;

/// The age at which records expire under the default retention.
pub const DEFAULT_MS: i64 = 7 * DAY_MS;
/// The age up to which the default retention keeps records for consumer groups. Queues have no such limit.
pub const GROUPS_WAIT_MAX_MS: i64 = 14 * DAY_MS;

/// Above this use of a disk, expired records stop waiting for their readers. The operator grows volumes before that, at 75%.
const WAITING_PERCENT_MAX: i64 = 80;
/// Above this use, a recent arrival no longer keeps records with old timestamps.
const ARRIVAL_PERCENT_MAX: i64 = 90;
/// Records stay while they take at most this fraction of the free space, because deleting them would hardly help.
const FREE_SPACE_DIVISOR: i64 = 4;

/// What decides the [`RetentionMode`] of a topic.
#[derive(Debug, Clone, Copy)]
pub struct RetentionSettings {
    /// `retention.ms`; `None` for -1.
    pub ms: Option<i64>,
    /// Whether neither the topic nor the brokers set it, and all brokers have the default retention.
    pub is_default: bool,
    /// Whether the topic has `retention.queue`.
    pub has_queue: bool,
    /// Whether the pause after a restore of the topic still lasts.
    pub is_restored: bool,
}

/// When the records of a topic with `cleanup.policy=delete` expire. `retention.bytes` and DeleteRecords apply in each mode.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum RetentionMode {
    /// Never.
    Forever,
    /// Not now, and neither do tombstones: the records have aged in a backup, where no consumer could read them. The value is the
    /// `retention.ms` after the pause.
    Restored(Option<i64>),
    /// This many milliseconds after their timestamps, as in Kafka. Each replica deletes them itself.
    Stated(i64),
    /// As `Stated`, but only the leader deletes them, and only when the queue in `retention.queue` has finished them.
    StatedWithQueue(i64),
    /// [`DEFAULT_MS`] after their timestamps and their arrival. The leader then waits for the [`Readers`], unless a replica must
    /// [`give_way`].
    Default,
    /// As `Default`, but never before the queue in `retention.queue` has finished them.
    DefaultWithQueue,
}

/// An age in milliseconds that a segment must exceed.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Age {
    /// Since its largest timestamp.
    SinceTimestamp(i64),
    /// Also since its last record has arrived.
    SinceArrival(i64),
}

impl Age {
    /// The number of milliseconds.
    #[must_use]
    pub fn ms(self) -> i64 {
        let (Self::SinceTimestamp(ms) | Self::SinceArrival(ms)) = self;
        ms
    }
}

impl RetentionMode {
    /// The mode of a topic.
    #[must_use]
    pub fn resolve(settings: RetentionSettings) -> Self {
        match settings {
            RetentionSettings { is_restored: true, ms, .. } => Self::Restored(ms),
            RetentionSettings { ms: None, .. } => Self::Forever,
            RetentionSettings { is_default: true, has_queue: true, .. } => Self::DefaultWithQueue,
            RetentionSettings { is_default: true, .. } => Self::Default,
            RetentionSettings { ms: Some(ms), has_queue: true, .. } => Self::StatedWithQueue(ms),
            RetentionSettings { ms: Some(ms), .. } => Self::Stated(ms),
        }
    }

    /// The `retention.ms` of the topic, whether or not records wait beyond it.
    #[must_use]
    pub fn ms(self) -> Option<i64> {
        match self {
            Self::Forever => None,
            Self::Restored(ms) => ms,
            Self::Stated(ms) | Self::StatedWithQueue(ms) => Some(ms),
            Self::Default | Self::DefaultWithQueue => Some(DEFAULT_MS),
        }
    }

    /// The age at which records expire that no leader watches over, such as those that only a backup has.
    #[must_use]
    pub fn unwatched_ms(self) -> Option<i64> {
        match self {
            Self::Stated(ms) => Some(ms),
            Self::Default => Some(GROUPS_WAIT_MAX_MS),
            _ => None,
        }
    }

    /// Whether tombstones and markers stay even after `delete.retention.ms`. `retention.bytes` then waits for the cleaner.
    #[must_use]
    pub fn is_restored(self) -> bool {
        matches!(self, Self::Restored(_))
    }

    /// Whether records count from their arrival, and wait for all readers.
    #[must_use]
    pub fn is_default(self) -> bool {
        matches!(self, Self::Default | Self::DefaultWithQueue)
    }

    /// Whether `retention.queue` limits what expires.
    #[must_use]
    pub fn has_queue(self) -> bool {
        matches!(self, Self::StatedWithQueue(_) | Self::DefaultWithQueue)
    }

    /// The age at which a replica deletes segments without asking its leader or a coordinator.
    #[must_use]
    pub fn replica_age(self, is_disk_full: bool) -> Option<Age> {
        match self {
            Self::Stated(ms) => Some(Age::SinceTimestamp(ms)),
            Self::Default if is_disk_full => Some(Age::SinceArrival(DEFAULT_MS)),
            _ => None,
        }
    }

    /// The age at which the leader moves the start of the log, as far as the readers allow.
    #[must_use]
    pub fn leader_age(self) -> Option<Age> {
        match self {
            Self::StatedWithQueue(ms) => Some(Age::SinceTimestamp(ms)),
            Self::Default | Self::DefaultWithQueue => Some(Age::SinceArrival(DEFAULT_MS)),
            Self::Forever | Self::Restored(_) | Self::Stated(_) => None,
        }
    }

    /// The offset from which no record may expire, whatever the use of the disk. `queue_start` is the first unfinished record of
    /// the queue in `retention.queue`, if that is known.
    #[must_use]
    pub fn protected_from(self, queue_start: Option<i64>) -> i64 {
        match self {
            Self::Forever | Self::Restored(_) => 0,
            Self::StatedWithQueue(_) | Self::DefaultWithQueue => queue_start.unwrap_or(0).max(0),
            Self::Stated(_) | Self::Default => i64::MAX,
        }
    }
}

/// The lowest positions of a partition's readers. `i64::MAX` means that there is none.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct Readers {
    /// The consumer groups and queues that are in use.
    pub present_from: i64,
    /// The queues among them.
    pub queues_from: i64,
    /// Those that have been absent for some time.
    pub absent_from: i64,
}

/// Who needs a record. Records go in this order when a disk fills.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
enum Need {
    None,
    AbsentReader,
    PresentReader,
}

impl Readers {
    /// A partition without readers.
    pub const NONE: Self = Self { present_from: i64::MAX, queues_from: i64::MAX, absent_from: i64::MAX };

    fn need_before(self, end_offset: i64) -> Need {
        if self.present_from < end_offset {
            Need::PresentReader
        } else if self.absent_from < end_offset {
            Need::AbsentReader
        } else {
            Need::None
        }
    }
}

/// How far the records of a partition have expired.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct Expired {
    /// The records before this offset are beyond their retention.
    pub due: i64,
    /// Those before this one are also older than [`GROUPS_WAIT_MAX_MS`].
    pub overdue: i64,
}

impl Expired {
    /// The offset up to which the leader deletes records, unless [`RetentionMode::protected_from`] is lower.
    #[must_use]
    pub fn unneeded_before(self, readers: Readers) -> i64 {
        let read = readers.present_from.min(readers.absent_from);
        self.due.min(read.max(self.overdue)).min(readers.queues_from)
    }
}

/// The file system of a data directory.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct DiskUsage {
    /// Its capacity.
    pub size_bytes: i64,
    /// What the broker can still use.
    pub free_bytes: i64,
    /// Whether clients cannot write for lack of space.
    pub is_full: bool,
}

impl DiskUsage {
    /// Whether [`give_way`] may find something to delete.
    #[must_use]
    pub fn is_crowded(self) -> bool {
        self.is_full || self.exceeds(WAITING_PERCENT_MAX)
    }

    fn exceeds(self, percent: i64) -> bool {
        i128::from(self.size_bytes - self.free_bytes) * 100
            > i128::from(self.size_bytes) * i128::from(percent)
    }
}

/// A segment whose timestamps are beyond the default retention.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct OldSegment {
    /// The offset after its last record.
    pub end_offset: i64,
    /// Its size.
    pub bytes: i64,
    /// The largest timestamp in it and in the segments before it.
    pub timestamp_ms: i64,
    /// Whether it and all segments before it have expired, and only wait for readers. Otherwise a recent arrival keeps it.
    pub is_due: bool,
}

/// What a log keeps beyond Kafka's retention.
#[derive(Debug, Clone)]
pub struct OldRecords {
    /// Its first segments, in their order.
    pub segments: Vec<OldSegment>,
    /// Who needs them.
    pub readers: Readers,
}

/// Chooses what the logs of one data directory give up, and returns their new start offsets. It deletes no more than the disk
/// needs, so that a large backlog does not take a few jobs with it.
///
/// Expired records go first, beginning with the logs that keep the most. Those that only their arrival keeps follow, oldest first.
/// In both steps, the records of present readers are the last to go.
#[must_use]
pub fn give_way(mut disk: DiskUsage, logs: &[OldRecords]) -> Vec<Option<i64>> {
    // Each order ascends within a log, so its segments go from the front.
    let (mut waiting, mut arrived) = (Vec::new(), Vec::new());
    for (index, log) in logs.iter().enumerate() {
        let due = log.segments.iter().filter(|segment| segment.is_due);
        let mut due_bytes: i64 = due.map(|segment| segment.bytes).sum();
        for segment in &log.segments {
            let need = log.readers.need_before(segment.end_offset);
            if segment.is_due {
                waiting.push(((need, -due_bytes), index, segment));
                due_bytes -= segment.bytes;
            } else {
                arrived.push(((need, segment.timestamp_ms), index, segment));
            }
        }
    }

    let mut starts = vec![None; logs.len()];
    let steps = [(waiting, WAITING_PERCENT_MAX, disk.is_full), (arrived, ARRIVAL_PERCENT_MAX, false)];
    for (mut segments, percent_max, takes_all) in steps {
        segments.sort_by_key(|(order, ..)| *order);
        let mut kept_bytes: i64 = segments.iter().map(|(.., segment)| segment.bytes).sum();
        for (_, index, segment) in segments {
            let is_burden = disk.exceeds(percent_max) && kept_bytes > disk.free_bytes / FREE_SPACE_DIVISOR;
            if !is_burden && !takes_all {
                break;
            }
            starts[index] = Some(segment.end_offset);
            kept_bytes -= segment.bytes;
            disk.free_bytes += segment.bytes;
        }
    }
    starts
}
