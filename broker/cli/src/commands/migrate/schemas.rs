//! Reports what another schema registry has stored in `_schemas`, and Millrace's registry does not support. These are only
//! notes, because the other registry keeps working on Millrace's brokers.

use std::time::Instant;

use millrace_client::TopicPartition;
use millrace_schemas::{Audit, TOPIC, Unsupported};

use super::check::{Check, Finding, Report, listing};
use super::lock::consumer_from_start;
use super::survey::Survey;
use crate::commands::drain::POLL_INTERVAL;
use crate::commands::failure::Failure;
use crate::commands::session::Session;

const KEEP: &str = "keep your registry, which works with Millrace's brokers";

pub(super) async fn findings(session: &Session, survey: &Survey) -> Vec<Finding> {
    if !survey.cluster.topics.contains_key(TOPIC) {
        return Vec::new();
    }
    match read(session).await {
        Ok(audit) => audit.findings().into_iter().filter_map(|(kind, names)| finding(kind, names)).collect(),
        Err(failure) => vec![Check::Schemas.note(
            format!("cannot check the schemas in {TOPIC}: {}", failure.message),
            "repeat the check before you use Millrace's schema registry",
        )],
    }
}

async fn read(session: &Session) -> Result<Audit, Failure> {
    let partition = TopicPartition::new(TOPIC, 0);
    let mut consumer = consumer_from_start(session, partition.clone()).await?;
    let end = consumer.end_offsets(std::slice::from_ref(&partition)).await?.pop();
    let end = end.ok_or_else(|| Failure::new(format!("{partition} has no leader")))?.1?;
    let (mut audit, mut read_at) = (Audit::default(), Instant::now());
    while consumer.position(&partition).await? < end {
        if read_at.elapsed() > session.admin().limit() {
            return Err(Failure::new(format!("reading {partition} timed out")));
        }
        for record in consumer.poll(POLL_INTERVAL).await? {
            audit.replay(record.offset, &record.key.unwrap_or_default(), record.value.as_deref());
            read_at = Instant::now();
        }
    }
    Ok(audit)
}

fn finding(kind: Unsupported, names: Vec<String>) -> Option<Finding> {
    let (problem, remedy) = match kind {
        Unsupported::Contexts => ("has no contexts, and does not serve these subjects", KEEP),
        Unsupported::Rules => ("has no rules, and refuses new versions of these subjects", KEEP),
        Unsupported::Metadata => (
            "serves the metadata of these subjects, but gives none to new versions",
            "keep your registry if clients depend on the metadata",
        ),
        Unsupported::Settings => ("ignores these settings", "keep your registry if you depend on them"),
        Unsupported::Schemas => (
            "serves these schemas, but cannot compare them or decode their records",
            "keep your registry, or set the level NONE to change these subjects",
        ),
        Unsupported::Records => (
            "skips these records of _schemas",
            "read them with `millrace consume` before you replace your registry",
        ),
        Unsupported::Ids => (
            "has few ids left, because the highest id in use is near 2147483647",
            "keep your registry, or import further schemas with unused ids",
        ),
    };
    Some(Check::Schemas.note(listing(&format!("Millrace's schema registry {problem}"), names)?, remedy))
}
