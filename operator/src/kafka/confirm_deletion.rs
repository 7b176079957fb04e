//! Holds back a change of retention or compaction that would delete records at once, until the spec confirms that very change.

use k8s_openapi::jiff::civil::Date;
use k8s_openapi::jiff::tz::TimeZone;
use k8s_openapi::jiff::{Timestamp, ToSpan};
use millrace_client::{AlterConfigOp, ClientError, RecordsAtRisk, retention_setting};

use crate::model::problem::{Problem, error_text};

pub(crate) const WOULD_DELETE_RECORDS: &str = "WouldDeleteRecords";

/// Why these changes of a topic, or of all brokers, have to wait. `confirmed` is the spec's `confirmDeletion`.
/// `at_risk` runs only without a valid confirmation.
pub(crate) async fn check(
    at_risk: impl Future<Output = Result<Option<RecordsAtRisk>, ClientError>>,
    changes: &[AlterConfigOp],
    confirmed: Option<&str>,
) -> Option<Problem> {
    let (needed, today) = (describe(changes), TimeZone::UTC.to_datetime(Timestamp::now()).date());
    let fault = match confirmed {
        Some(confirmed) => format!("; its present value {}", why_invalid(confirmed, &needed, today)?),
        None => String::new(),
    };
    let effect = match at_risk.await {
        Ok(records) => format!("would delete {} at once", records?),
        Err(error) => format!("may delete records, which cannot be counted ({})", error_text(&error)),
    };
    let end = today.saturating_add(7.days());
    let message = format!(
        "{needed} {effect}, so it is not applied; correct spec.config, or set spec.confirmDeletion to \"{needed} until {end}\"{fault}"
    );
    Some(Problem::new(WOULD_DELETE_RECORDS, message))
}

/// A confirmation ends, because it stays in Git, where a revert can repeat its change months later.
fn why_invalid(confirmed: &str, changes: &str, today: Date) -> Option<&'static str> {
    let (named, end) = confirmed.split_once(" until ").unwrap_or((confirmed, ""));
    match end.trim().parse::<Date>() {
        _ if named.trim() != changes => Some("names another change"),
        Err(_) => Some("does not end with until and a valid date"),
        Ok(end) if end < today => Some("has expired"),
        Ok(_) => None,
    }
}

fn describe(changes: &[AlterConfigOp]) -> String {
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
        assert_eq!(describe(&changes), "cleanup.policy=default retention.ms=30");
    }

    #[test]
    fn a_confirmation_allows_only_its_change_until_its_day() {
        for (confirmed, reason) in [
            ("retention.ms=30 until 2027-01-12", None),
            ("retention.ms=30 until 2027-01-11", Some("has expired")),
            ("retention.ms=300 until 2027-01-12", Some("names another change")),
            ("true", Some("names another change")),
            ("retention.ms=30", Some("does not end with until and a valid date")),
            ("retention.ms=30 until 2027-02-30", Some("does not end with until and a valid date")),
        ] {
            assert_eq!(
                why_invalid(confirmed, "retention.ms=30", Date::constant(2027, 1, 12)),
                reason,
                "{confirmed}"
            );
        }
    }
}
