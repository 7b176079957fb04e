//! Kafka's names of files and directories (`LogFileUtils`, `UnifiedLog.parseTopicPartitionName`).

use std::fmt;
use std::path::{Path, PathBuf};

/// A partition of a topic.
#[derive(Debug, Clone, PartialEq, Eq, Hash, PartialOrd, Ord)]
pub struct TopicPartition {
    /// Name of the topic.
    pub topic: String,
    /// Number of the partition.
    pub partition: i32,
}

impl TopicPartition {
    /// Creates the name of a partition.
    pub fn new(topic: impl Into<String>, partition: i32) -> Self {
        Self { topic: topic.into(), partition }
    }

    /// Parses the name of a partition's directory, such as `topic-3`. Returns `None` for directories that are being
    /// deleted or moved (`-delete`, `-stray`, `-future`).
    #[must_use]
    pub fn from_dir_name(name: &str) -> Option<Self> {
        if [DELETE_DIR_SUFFIX, STRAY_DIR_SUFFIX, FUTURE_DIR_SUFFIX]
            .iter()
            .any(|suffix| name.ends_with(suffix))
        {
            return None;
        }
        let (topic, partition) = name.rsplit_once('-')?;
        let partition: u32 = partition.parse().ok()?;
        (!topic.is_empty()).then(|| Self::new(topic, partition as i32))
    }

    /// The partition and the unique number in a name from [`TopicPartition::renamed_dir_name`].
    pub(crate) fn from_renamed_dir_name(name: &str, suffix: &str) -> Option<(Self, u128)> {
        let (partition, unique) = name.strip_suffix(suffix)?.rsplit_once('.')?;
        let (partition, unique) = (Self::from_dir_name(partition)?, u128::from_str_radix(unique, 16).ok()?);
        (partition.renamed_dir_name(unique, suffix) == name).then_some((partition, unique))
    }

    /// The name of the partition's directory.
    #[must_use]
    pub fn dir_name(&self) -> String {
        self.to_string()
    }

    /// The name of the partition's directory after it was deleted or renamed to `-stray`. `unique` distinguishes
    /// partitions that had the same name. Long topic names are truncated to the limit of file systems.
    pub(crate) fn renamed_dir_name(&self, unique: u128, suffix: &str) -> String {
        let tail = format!("-{}.{unique:032x}{suffix}", self.partition);
        let topic: String = self.topic.chars().take(255 - tail.len()).collect();
        format!("{topic}{tail}")
    }
}

impl fmt::Display for TopicPartition {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "{}-{}", self.topic, self.partition)
    }
}

/// Suffix of the directory of a deleted partition.
pub(crate) const DELETE_DIR_SUFFIX: &str = "-delete";

/// Suffix of the directory of a partition that belongs to no topic.
pub(crate) const STRAY_DIR_SUFFIX: &str = "-stray";

/// Suffix of the copy of a log that moves to another data directory.
pub(crate) const FUTURE_DIR_SUFFIX: &str = "-future";

/// Suffix of the directory of a log that its copy has replaced.
pub(crate) const MOVED_DIR_SUFFIX: &str = "-moved";

/// The type of a file, which its suffix names.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
pub(crate) enum FileKind {
    Log,
    Index,
    TimeIndex,
    /// Aborted transactions. Only segments with such a marker have the file.
    TxnIndex,
    Snapshot,
}

impl FileKind {
    const SUFFIXES: [(Self, &str); 5] = [
        (Self::Log, ".log"),
        (Self::Index, ".index"),
        (Self::TimeIndex, ".timeindex"),
        (Self::TxnIndex, ".txnindex"),
        (Self::Snapshot, ".snapshot"),
    ];
}

/// The state of a segment, which a second suffix names.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) enum Stage {
    Live,
    /// Deleted. The file is removed after a delay.
    Deleted,
    /// An incomplete result of compaction.
    Cleaned,
    /// A complete result of compaction that replaces the old segments.
    Swap,
}

impl Stage {
    const SUFFIXES: [(Self, &str); 4] =
        [(Self::Live, ""), (Self::Deleted, ".deleted"), (Self::Cleaned, ".cleaned"), (Self::Swap, ".swap")];
}

/// The path of a segment's file, such as `00000000000000000042.log`.
pub(crate) fn segment_file(dir: &Path, base_offset: i64, kind: FileKind, stage: Stage) -> PathBuf {
    let (kind, stage) = (FileKind::SUFFIXES[kind as usize].1, Stage::SUFFIXES[stage as usize].1);
    dir.join(format!("{base_offset:020}{kind}{stage}"))
}

/// Parses the name of a segment's file. Returns `None` for other files.
pub(crate) fn parse_segment_file(name: &str) -> Option<(i64, FileKind, Stage)> {
    let (digits, suffixes) = name.split_at_checked(20)?;
    let base_offset = digits.bytes().all(|b| b.is_ascii_digit()).then(|| digits.parse().ok())??;
    FileKind::SUFFIXES.into_iter().find_map(|(kind, suffix)| {
        let rest = suffixes.strip_prefix(suffix)?;
        let (stage, _) = Stage::SUFFIXES.into_iter().find(|(_, suffix)| *suffix == rest)?;
        Some((base_offset, kind, stage))
    })
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn directories_have_kafkas_names() {
        let partition = TopicPartition::new("my-topic.x", 12);
        assert_eq!(partition.dir_name(), "my-topic.x-12");
        assert_eq!(TopicPartition::from_dir_name("my-topic.x-12"), Some(partition.clone()));
        let deleted = partition.renamed_dir_name(7, DELETE_DIR_SUFFIX);
        assert_eq!(deleted, "my-topic.x-12.00000000000000000000000000000007-delete");
        assert!(TopicPartition::new("t".repeat(249), 1).renamed_dir_name(1, DELETE_DIR_SUFFIX).len() <= 255);
        for other in
            [&deleted, "topic", "-3", "topic--x", "topic-1.0f-future", "topic-1.0f-stray", "lost+found"]
        {
            assert_eq!(TopicPartition::from_dir_name(other), None, "{other}");
        }
    }

    #[test]
    fn files_have_kafkas_names() {
        let path = segment_file(Path::new("d"), 42, FileKind::TimeIndex, Stage::Deleted);
        assert_eq!(path, Path::new("d/00000000000000000042.timeindex.deleted"));
        let cases = [
            ("00000000000000000042.log", Some((42, FileKind::Log, Stage::Live))),
            ("00000000000000000042.index.swap", Some((42, FileKind::Index, Stage::Swap))),
            ("09223372036854775807.snapshot", Some((i64::MAX, FileKind::Snapshot, Stage::Live))),
            ("99999999999999999999.log", None),
            ("0000000000000000004x.log", None),
            ("00000000000000000042.logs", None),
            ("partition.metadata", None),
            ("é0000000000000000042.log", None),
        ];
        for (name, expected) in cases {
            assert_eq!(parse_segment_file(name), expected, "{name}");
        }
    }
}
