//! Holds back a change of retention or compaction that would delete records at once, until the spec confirms that very change.

use millrace_client::{Admin, AlterConfigOp, ConfigResource, retention_setting};

use crate::kafka::connect::error_text;
use crate::problem::Problem;

pub(crate) const WOULD_DELETE_RECORDS: &str = "WouldDeleteRecords";

/// Why these changes of a topic, or of all brokers, have to wait. `confirmed` is the spec's `confirmDeletion`.
pub(crate) async fn check(
    admin: &Admin,
    resource: &ConfigResource,
    changes: &[AlterConfigOp],
    confirmed: Option<&str>,
) -> Option<Problem> {
    let needed = confirmation(changes);
    if confirmed == Some(&needed) {
        return None;
    }
    let effect = match admin.records_at_risk(resource, changes).await {
        Ok(records) => format!("would delete {} at once", records?),
        Err(error) => format!("may delete records, which cannot be counted ({})", error_text(&error)),
    };
    let message = format!(
        "{needed} {effect}, so it is not applied; correct spec.config, or set spec.confirmDeletion to \"{needed}\""
    );
    Some(Problem::new(WOULD_DELETE_RECORDS, message))
}

/// The value of `confirmDeletion` that allows these changes, and no others.
fn confirmation(changes: &[AlterConfigOp]) -> String {
    let of_retention = changes.iter().filter(|change| retention_setting(&change.name).is_some());
    let mut pairs = Vec::from_iter(
        of_retention
            .map(|change| format!("{}={}", change.name, change.value.as_deref().unwrap_or("default"))),
    );
    pairs.sort();
    pairs.join(" ")
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::kafka::configs::operation;

    #[test]
    fn a_confirmation_names_each_change_of_retention() {
        let changes = [("segment.ms", Some("5")), ("retention.ms", Some("30")), ("cleanup.policy", None)];
        let changes = changes.map(|(name, value)| operation(name, value.map(str::to_owned)));
        assert_eq!(confirmation(&changes), "cleanup.policy=default retention.ms=30");
    }
}
