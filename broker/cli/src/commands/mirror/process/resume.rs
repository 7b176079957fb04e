//! Finds the offset at which a partition continues, and checks that the source's log still continues the mirror's.

use millrace_client::{IsolationLevel, OffsetSpec};

use super::batches::fillers;
use super::comparison::compare;
use super::link::Link;
use super::shared::{Fault, Partition};
use crate::commands::mirror::requests::{self, Side};

/// How many offsets before the end are compared. Each applies if compaction has left no record in the previous one.
const TAILS: [i64; 4] = [1, 64, 4096, 262_144];
const FETCH_BYTES: i32 = 64 << 10;

/// Runs at the start, and after each error, new connection and change of a leader. `end` is the mirror's high watermark.
pub(super) async fn resume(link: &Link, partition: &Partition, end: i64) -> Result<i64, Fault> {
    let id = partition.id();
    partition.update(|progress| {
        progress.end = end;
        progress.compared = progress.compared.min(end);
        // The process can have ended before its first report.
        progress.caught_up_ms = progress.caught_up_ms.or((end > 0).then_some(partition.mirror.created_ms));
    });

    let Some(source) =
        link.read(Side::Source, partition, end, 1).await?.map(|fetched| fetched.start..fetched.end)
    else {
        return outside_source(link, partition, end).await;
    };
    // A new leader has the records, but does not know yet that they are committed.
    if source.end < end {
        return Err(Fault::Retry(format!(
            "the source has committed {id} only up to offset {}, and the mirror ends at {end}",
            source.end
        )));
    }

    let mut until = end;
    for tail in TAILS {
        let from = (end - tail).max(source.start);
        if compare(link, partition, from..until, FETCH_BYTES).await? {
            break;
        }
        until = from;
    }
    Ok(end)
}

async fn outside_source(link: &Link, partition: &Partition, end: i64) -> Result<i64, Fault> {
    let id = partition.id();
    let start = link.offset(Side::Source, partition, OffsetSpec::Earliest).await?;
    if start > end && may_begin_later(link, partition, end).await? {
        return skip_to(link, partition, end, start).await;
    }
    if start > end {
        // An append that is not committed yet, or that of another process, may have these offsets.
        append(link, partition, end..end, bytes::Bytes::new()).await?;
        return Err(Fault::Stop(format!(
            "the source has deleted offsets {end} to {} of {id} before they were copied",
            start - 1
        )));
    }

    let source_end = link.offset(Side::Source, partition, OffsetSpec::Latest).await?;
    Err(if source_end < end {
        Fault::Stop(format!(
            "{id} was truncated at the source: it ends at offset {source_end}, and the mirror at {end}"
        ))
    } else {
        Fault::Retry(format!("the source did not have offset {end} of {id}"))
    })
}

/// The first copy reads the oldest records, which retention deletes next. Without them, it equals a mirror that began later.
async fn may_begin_later(link: &Link, partition: &Partition, end: i64) -> Result<bool, Fault> {
    let Some(first_end) = partition.progress().first_end else { return Ok(end == 0) };
    if end >= first_end {
        return Ok(false);
    }

    // The marker of an open transaction may be among the deleted records.
    let stable =
        requests::ends(&link.process.target, vec![partition.id().clone()], IsolationLevel::ReadCommitted)
            .await;
    match stable.get(partition.id()).zip(partition.mirror.has_moved_group.get()) {
        Some((stable, has_moved_group)) => Ok(*stable >= end && !has_moved_group),
        None => Err(Fault::Retry(format!("the source no longer has offset {end} of {}", partition.id()))),
    }
}

/// Lets the mirror begin at the source's first offset.
async fn skip_to(link: &Link, partition: &Partition, end: i64, start: i64) -> Result<i64, Fault> {
    let batches = fillers(end..start)
        .map_err(|error| Fault::Retry(format!("{} cannot be copied: {error}", partition.id())))?;
    append(link, partition, end..start, batches).await?;
    if partition.progress().first_end.is_some() {
        let id = partition.id();
        link.process.warn(&format!("start of {id}"), &format!("the source has deleted offsets {end} to {} of {id} during the first copy, so the mirror begins at {start}", start - 1));
    }

    // The supervisor repeats this when it follows the source's start, and reports a failure.
    let _deleted = link.process.target.delete_records(vec![(partition.id().clone(), start)]).await;
    Ok(start)
}

async fn append(
    link: &Link,
    partition: &Partition,
    offsets: std::ops::Range<i64>,
    batches: bytes::Bytes,
) -> Result<(), Fault> {
    for result in link.append(vec![partition.write(offsets, batches)]).await.into_values() {
        result.map_err(|error| Side::Target.failure(&partition.mirror.name, error))?;
    }
    Ok(())
}
