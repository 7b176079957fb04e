//! Decides which topic of the backup a request means, and which of its records are restored.

use std::time::Duration;

use millrace_metadata::config::RESTORE_FROM;
use millrace_metadata::controller::{ApiError, validate_topic_name};
use millrace_metadata::image::{ClusterImage, NO_LEADER};
use millrace_protocol::{ErrorCode, Uuid};
use millrace_runtime::clock::now_ms;
use millrace_storage::point::Point;
use millrace_storage::tail::{Tail, TailState};
use millrace_storage::{Backup, ErrorKind, StoreError, StoredTopic};
use tokio::time::{Instant, sleep};

use super::Restorer;
use super::cluster::show_time;

/// How long one request waits for the upload of a deleted topic's tail.
const TAIL_WAIT_MAX: Duration = Duration::from_secs(8);
const TAIL_CHECK_INTERVAL: Duration = Duration::from_millis(200);
/// Limits the memory that the name of a stray directory in the store can claim.
const PARTITIONS_MAX: i32 = 100_000;

/// The parsed value of `object.storage.restore.from`.
pub(super) struct Wanted<'a> {
    pub(super) name: &'a str,
    id: Option<Uuid>,
    records: Records,
}

#[derive(Clone, Copy, PartialEq, Eq)]
enum Records {
    /// As many as have whole transactions.
    Whole,
    /// All that were uploaded.
    Uploaded,
    /// Those of the last restore point up to a time in milliseconds since 1970.
    At(i64),
    /// See [`TopicRestore::loss`](millrace_metadata::image::TopicRestore::loss).
    Lost(usize),
}

/// A topic of the backup, and its records.
pub(super) struct Selection {
    pub(super) topic_id: Uuid,
    /// Metadata with the topic's partitions and settings.
    pub(super) old: ClusterImage,
    /// A point with the defaults that applied to the topic.
    pub(super) point: Option<Point>,
    /// Whether the records are those of `point`, and not all that were uploaded.
    pub(super) ends_at_point: bool,
    pub(super) loss: Option<usize>,
    /// Why later records than the selected ones may have existed.
    pub(super) shortfall: Option<String>,
    pub(super) warnings: Vec<String>,
}

impl<'a> Wanted<'a> {
    /// Parses `TOPIC` or `TOPIC/ID`, and then optionally `@uploaded`, `@lost`, `@lost-2` or `@TIME`. The time is in milliseconds
    /// since 1970 or like `2027-01-05T09:00Z`.
    pub(super) fn parse(value: &'a str) -> Result<Self, ApiError> {
        let malformed = || {
            invalid(format!(
                "{RESTORE_FROM} must be a topic's name, optionally with a time, an id, uploaded or lost: \
                 orders@2027-01-05T09:00Z, orders/ID, orders@uploaded, orders@lost."
            ))
        };
        let split = |text: &'a str, at: char| {
            text.split_once(at).map_or((text, None), |(start, end)| (start, Some(end)))
        };
        let (topic, time) = split(value, '@');
        let (name, id) = split(topic, '/');
        validate_topic_name(name).map_err(|_| malformed())?;
        let id = id.map(str::parse::<Uuid>).transpose().map_err(|_| malformed())?;
        let records = match time {
            None => Some(Records::Whole),
            Some("uploaded") => Some(Records::Uploaded),
            Some(_) if id.is_some() => None,
            Some("lost") => Some(Records::Lost(1)),
            Some(time) => match time.strip_prefix("lost-") {
                Some(loss) => loss.parse().ok().filter(|loss| *loss > 0).map(Records::Lost),
                None => time
                    .parse()
                    .or_else(|_| time.parse().map(jiff::Timestamp::as_millisecond))
                    .ok()
                    .map(Records::At),
            },
        };
        Ok(Self { name, id, records: records.ok_or_else(malformed)? })
    }

    pub(super) fn chooses_records(&self) -> bool {
        self.records != Records::Whole
    }
}

impl Selection {
    fn new(topic_id: Uuid, old: ClusterImage, point: Option<Point>) -> Self {
        Self { topic_id, old, point, ends_at_point: false, loss: None, shortfall: None, warnings: Vec::new() }
    }
}

impl Restorer {
    pub(super) async fn select(
        &self,
        backup: &Backup,
        image: &ClusterImage,
        wanted: &Wanted<'_>,
    ) -> Result<Selection, ApiError> {
        match wanted.records {
            Records::At(time_ms) => at_time(backup, wanted.name, time_ms).await,
            Records::Lost(loss) => before_loss(backup, image, wanted.name, loss).await,
            Records::Whole | Records::Uploaded => {
                self.wait_for_tail(backup, wanted).await?;
                let exists = |id| image.topics.by_id(id).is_some();
                let (topic, others) =
                    backup.choose_topic(wanted.name, wanted.id, exists).await.map_err(unreadable)?;
                let mut selection = newest(backup, image, &topic, wanted.records).await?;
                selection.warnings.extend(others);
                Ok(selection)
            }
        }
    }

    /// Waits while the leaders of a topic that was just deleted upload its last records.
    async fn wait_for_tail(&self, backup: &Backup, wanted: &Wanted<'_>) -> Result<(), ApiError> {
        let (name, deadline) = (wanted.name, Instant::now() + TAIL_WAIT_MAX);
        while let Some(id) = self.service.backup.recent_deletion(name)
            && wanted.id.is_none_or(|wanted| wanted == id)
        {
            if let Some(tail) = Tail::read(&backup.store, id).await.map_err(unreadable)?
                && (now_ms() >= tail.deadline_ms
                    || tail.state(&backup.store).await.map_err(unreadable)? == TailState::Complete)
            {
                break;
            }
            if Instant::now() >= deadline {
                let message =
                    format!("The last records of {name} are still being uploaded. Try again in a minute.");
                return Err(ApiError::new(ErrorCode::REPLICA_NOT_AVAILABLE, message));
            }
            sleep(TAIL_CHECK_INTERVAL).await;
        }
        Ok(())
    }
}

/// Partitions are uploaded at different times, so only a complete tail or a restore point has whole transactions in several.
async fn newest(
    backup: &Backup,
    image: &ClusterImage,
    topic: &StoredTopic,
    records: Records,
) -> Result<Selection, ApiError> {
    let (name, last) = (&topic.name, backup.last_point(topic).await.map_err(unreadable)?);
    let existing = image.topics.by_id(topic.id);
    let (old, shortfall) = match (topic.tail.as_ref().filter(|_| existing.is_none()), &last) {
        (Some(tail), _) => match tail.state(&backup.store).await {
            Ok(TailState::Complete) => (tail.image(), None),
            Ok(TailState::Incomplete(reason)) => (tail.image(), Some(reason)),
            Err(error) if error.kind == ErrorKind::Damaged => (tail.image(), Some(error.to_string())),
            Err(error) => return Err(unreadable(error)),
        },
        (None, Some(point)) => {
            let reason = match existing {
                Some(_) => format!("{name} still exists"),
                None => format!("the last records of {name} were not uploaded when it was deleted"),
            };
            (with_later_partitions(backup, image, point, topic.id).await?, Some(reason))
        }
        (None, None) => return Err(invalid(format!("No intact restore point has {name}."))),
    };
    let has_several = old.topics.by_id(topic.id).is_some_and(|topic| topic.partition_count() > 1);
    let mut selection = Selection { shortfall, ..Selection::new(topic.id, old, last) };
    match selection.shortfall.as_ref().filter(|_| has_several) {
        None => {}
        Some(_) if records == Records::Uploaded => {
            selection
                .warnings
                .push("the last transactions may be missing in some of their partitions".to_owned());
        }
        Some(reason) => {
            let point = backup.last_complete_point(topic).await.map_err(unreadable)?.ok_or_else(|| {
                invalid(format!(
                    "No complete restore point has {name}, and {reason}. To restore all uploaded records, although \
                     transactions may be torn, use --uploaded or {name}@uploaded."
                ))
            })?;
            (selection.point, selection.ends_at_point) = (Some(point), true);
        }
    }
    Ok(selection)
}

/// The metadata of a topic at a point, with the partitions that are known to have been added since.
async fn with_later_partitions(
    backup: &Backup,
    image: &ClusterImage,
    point: &Point,
    topic_id: Uuid,
) -> Result<ClusterImage, ApiError> {
    let old = backup.image(point).await.map_err(unreadable)?;
    let uploaded = backup.uploaded_partitions(topic_id).await.map_err(unreadable)?;
    let current = image.topics.by_id(topic_id).map_or(0, |topic| topic.partition_count());
    let count = uploaded.into_iter().map(|index| index.saturating_add(1)).fold(current, i32::max);
    let Some(topic) = old.topics.by_id(topic_id).filter(|topic| topic.partition_count() < count) else {
        return Ok(old);
    };
    if count > PARTITIONS_MAX {
        return Err(invalid(format!(
            "The backup of {} has a directory for partition {}.",
            topic.name,
            count - 1
        )));
    }
    let mut grown = Tail::new(&old, topic, point.time_ms);
    grown.partitions = count;
    Ok(grown.image())
}

async fn at_time(backup: &Backup, name: &str, time_ms: i64) -> Result<Selection, ApiError> {
    let (point, topic) = backup.find_topic(name, Some(time_ms), |_| false).await.map_err(unreadable)?;
    if let Some((index, reason)) = topic.lagging_partition().filter(|_| time_ms != point.time_ms) {
        return Err(invalid(format!(
            "In the last restore point by that time, {name}-{index} may lack records: {reason}. Choose another \
             time, or the point's exact time {} to restore it nevertheless.",
            show_time(point.time_ms)
        )));
    }
    let mut warnings = backup.warnings(&point, Some(time_ms)).await;
    let of_topic = Point { unheld: point.unheld.clone(), topics: vec![topic.clone()], ..Point::default() };
    warnings.extend(of_topic.shortcomings().map(|reason| format!("the restore point is partial: {reason}")));
    let old = backup.image(&point).await.map_err(unreadable)?;
    Ok(Selection { ends_at_point: true, warnings, ..Selection::new(topic.id, old, Some(point)) })
}

/// Lost records are those of the current topic, not of a deleted one with its name.
async fn before_loss(
    backup: &Backup,
    image: &ClusterImage,
    name: &str,
    loss: usize,
) -> Result<Selection, ApiError> {
    let (point, topic) = backup.find_topic(name, None, |_| false).await.map_err(unreadable)?;
    let mut warnings = Vec::new();
    if !backup.has_loss(&topic, loss).await.map_err(unreadable)? {
        if loss > 1 {
            return Err(invalid(format!(
                "The backup has no records that {name} has lost that many losses ago."
            )));
        }
        // Only a leader notes a loss. Until then, the lost records are the last that were uploaded.
        let current = image.topics.by_id(topic.id);
        if !current
            .is_some_and(|topic| topic.partitions.values().any(|partition| partition.leader == NO_LEADER))
        {
            return Err(invalid(format!(
                "The backup has no records that {name} has lost. A leader notes a loss only at its next upload, so if it \
                 was just now, run millrace backup now and try again. If the whole cluster was lost, its records are in the \
                 former cluster's backup; see {RESTORE_FROM}."
            )));
        }
        warnings.push(format!(
            "a partition of {name} has no leader, so these are all records that were uploaded"
        ));
    }
    let old = with_later_partitions(backup, image, &point, topic.id).await?;
    Ok(Selection { loss: Some(loss), warnings, ..Selection::new(topic.id, old, Some(point)) })
}

pub(super) fn invalid(message: String) -> ApiError {
    ApiError::new(ErrorCode::INVALID_CONFIG, message)
}

pub(super) fn unreadable(error: StoreError) -> ApiError {
    match error.kind {
        ErrorKind::Conflict => invalid(format!("In the backup, {}.", error.reason)),
        ErrorKind::NotFound => invalid(format!("Not found in the backup: {error}")),
        _ => ApiError::new(ErrorCode::KAFKA_STORAGE_ERROR, format!("Cannot read the backup: {error}")),
    }
}
