//! The conditions BackedUp and Restored of a cluster. Has no side effects.

use millrace_crds::{ClusterRestore, Condition, ObjectStorageSpec};

use crate::kafka::backup::{BackupHealth, BackupObservation, INTERVALS_MAX};
use crate::model::conditions::{BACKED_UP, RESTORED, RESTORING, find, is_false, is_true, is_unknown};

/// The reasons of the two conditions that cause a warning.
pub(super) const FAILURES: [&str; 5] = [FAILING, OUTDATED, FENCED, NOT_LATEST, STALLED];
const FAILING: &str = "BackupFailing";
const OUTDATED: &str = "BackupOutdated";
const FENCED: &str = "BackupFenced";
const NOT_LATEST: &str = "NotLatest";
const STALLED: &str = "RestoreStalled";
const STARTING: &str = "BrokersStarting";

/// `seen` is `None` while the brokers do not report their backup. `is_pending` is true if that is only because the operator has
/// just started, and then the conditions remain as they were `before`.
pub(super) fn conditions(
    before: &[Condition],
    spec: &ObjectStorageSpec,
    seen: Option<&BackupObservation>,
    is_pending: bool,
) -> Vec<Condition> {
    let unknown = |type_, is_kept: bool| {
        let message = "the brokers have not reported it yet; see the condition Ready";
        let kept = find(before, type_).filter(|_| is_kept).cloned();
        kept.unwrap_or_else(|| is_unknown(type_, STARTING, message))
    };
    let backed_up = (spec.backup != Some(false)).then(|| match seen {
        // The election of a controller does not change the backup.
        Some(seen) => {
            backed_up(seen).unwrap_or_else(|| unknown(BACKED_UP, seen.health == BackupHealth::Unread))
        }
        None => unknown(BACKED_UP, is_pending),
    });
    let restored = spec
        .restore
        .as_ref()
        .map(|restore| seen.map_or_else(|| unknown(RESTORED, is_pending), |seen| restored(restore, seen)));
    backed_up.into_iter().chain(restored).collect()
}

/// `None` if it is not known.
fn backed_up(seen: &BackupObservation) -> Option<Condition> {
    let cause = seen.error.as_ref().map(|error| format!(": {error}")).unwrap_or_default();
    Some(match seen.health {
        _ if seen.restore.is_some() => {
            is_false(BACKED_UP, RESTORING, "the cluster writes its own backup when it has been restored")
        }
        BackupHealth::Current if seen.error.is_some() => is_true(
            BACKED_UP,
            NOT_LATEST,
            format!("the backup is current, but a restore must name it{cause}"),
        ),
        BackupHealth::Current => is_true(
            BACKED_UP,
            "Current",
            format!("the newest complete restore point is at most {INTERVALS_MAX} intervals old"),
        ),
        BackupHealth::Outdated => is_false(
            BACKED_UP,
            OUTDATED,
            format!("the newest complete restore point is more than {INTERVALS_MAX} intervals old{cause}"),
        ),
        BackupHealth::Fenced => is_false(
            BACKED_UP,
            FENCED,
            "another copy of this cluster owns the backup, so this one writes nothing. If that copy is gone, run millrace \
             backup take-over",
        ),
        BackupHealth::NoPoint | BackupHealth::Unread if seen.error.is_some() => {
            is_false(BACKED_UP, FAILING, format!("the cluster cannot write a complete restore point{cause}"))
        }
        BackupHealth::NoPoint => {
            is_false(BACKED_UP, "NoRestorePoint", "the first restore point is not complete yet")
        }
        BackupHealth::Unread | BackupHealth::Disabled | BackupHealth::Unsupported => return None,
    })
}

fn restored(restore: &ClusterRestore, seen: &BackupObservation) -> Condition {
    if let Some(progress) = &seen.restore {
        let left =
            format!("{} of {} partitions are not restored yet", progress.remaining, progress.partitions);
        return match &progress.error {
            Some(error) => is_false(RESTORED, STALLED, format!("{left}: {error}")),
            None => is_false(RESTORED, RESTORING, left),
        };
    }
    let Some(backup) = &seen.restored_from else {
        let cause = match seen.health {
            BackupHealth::Unsupported => "its image does not support restores",
            _ => "there was no backup when it first started, or it had data already",
        };
        return is_false(RESTORED, "NotRestored", format!("the cluster was not restored, because {cause}"));
    };
    let advice = match restore {
        ClusterRestore { from, url: None, endpoint: None, time: None, .. } if from == "latest" => "",
        _ => {
            ". After another loss, objectStorage.restore would not select this cluster's own newest backup; change it to \
             {from: latest}"
        }
    };
    is_true(RESTORED, "Restored", format!("the cluster was restored from backup {backup}{advice}"))
}

/// Whether these conditions say that the cluster has its data from a backup, or is getting it.
pub(super) fn is_from_backup(conditions: &[Condition]) -> bool {
    find(conditions, RESTORED)
        .is_some_and(|it| ["Restored", RESTORING, STALLED].contains(&it.reason.as_str()))
}

#[cfg(test)]
mod tests {
    use expect_test::expect;

    use super::*;
    use crate::kafka::backup::RestoreProgress;

    const LATEST: &str = "{url: 's3://b/p', restore: {from: latest}}";

    fn seen(health: BackupHealth, error: Option<&str>) -> BackupObservation {
        BackupObservation { health, error: error.map(str::to_owned), ..BackupObservation::default() }
    }

    fn lines(spec: &str, seen: &[BackupObservation]) -> String {
        let spec = serde_yaml::from_str(spec).unwrap();
        let all = seen.iter().flat_map(|seen| conditions(&[], &spec, Some(seen), false));
        all.map(|one| format!("{} {:?} {}: {}\n", one.type_, one.status, one.reason, one.message)).collect()
    }

    #[test]
    fn a_backup_that_does_not_work_names_the_cause() {
        use BackupHealth::*;
        let states = [
            seen(Disabled, None),
            seen(NoPoint, None),
            seen(Unread, Some("access denied")),
            seen(Current, None),
            seen(Current, Some("latest selects b")),
            seen(Outdated, Some("orders-0 has no leader")),
            seen(Fenced, None),
        ];
        expect![[r#"
            BackedUp Unknown BrokersStarting: the brokers have not reported it yet; see the condition Ready
            BackedUp False NoRestorePoint: the first restore point is not complete yet
            BackedUp False BackupFailing: the cluster cannot write a complete restore point: access denied
            BackedUp True Current: the newest complete restore point is at most 3 intervals old
            BackedUp True NotLatest: the backup is current, but a restore must name it: latest selects b
            BackedUp False BackupOutdated: the newest complete restore point is more than 3 intervals old: orders-0 has no leader
            BackedUp False BackupFenced: another copy of this cluster owns the backup, so this one writes nothing. If that copy is gone, run millrace backup take-over
        "#]]
        .assert_eq(&lines("url: s3://b/p", &states));
    }

    #[test]
    fn a_restore_shows_its_progress_and_a_source_that_must_not_stay() {
        let done =
            BackupObservation { restored_from: Some("abc-1".into()), ..seen(BackupHealth::Disabled, None) };
        let running = |error: Option<&str>| BackupObservation {
            restore: Some(RestoreProgress { partitions: 8, remaining: 3, error: error.map(str::to_owned) }),
            ..done.clone()
        };
        let states = [
            seen(BackupHealth::Unsupported, None),
            seen(BackupHealth::Disabled, None),
            running(None),
            running(Some("an object is missing")),
            done.clone(),
        ];
        expect![[r#"
            Restored False NotRestored: the cluster was not restored, because its image does not support restores
            Restored False NotRestored: the cluster was not restored, because there was no backup when it first started, or it had data already
            Restored False Restoring: 3 of 8 partitions are not restored yet
            Restored False RestoreStalled: 3 of 8 partitions are not restored yet: an object is missing
            Restored True Restored: the cluster was restored from backup abc-1
        "#]]
        .assert_eq(&lines("{url: 's3://b/p', backup: false, restore: {from: latest}}", &states));
        assert!(
            lines("{url: 's3://b/p', restore: {from: abc}}", &[done]).contains("change it to {from: latest}")
        );
    }

    #[test]
    fn a_new_operator_or_controller_keeps_the_conditions_but_silent_brokers_do_not() {
        let spec = serde_yaml::from_str(LATEST).unwrap();
        let before = conditions(&[], &spec, Some(&seen(BackupHealth::Current, None)), false);
        assert_eq!(conditions(&before, &spec, None, true), before);
        assert_eq!(conditions(&before, &spec, Some(&seen(BackupHealth::Unread, None)), false), before);
        assert_eq!(conditions(&before, &spec, None, false)[0].reason, STARTING);
    }
}
