//! The last stages of a pass: the status, its Events, and when the next pass is due.

use std::time::Duration;

use k8s_openapi::jiff::Timestamp;
use millrace_crds::{BrokerClusterStatus, Condition, ConditionStatus};

use super::action::Action;
use super::observed::Observed;
use super::pass::{Pass, Planned};
use super::roll::Step;
use super::status::{StatusInput, data_losses, runs_current_spec, status};
use super::{backup, identity, resize, spread};
use crate::model::conditions::{
    BACKED_UP, CERTIFICATES_READY, INSECURE_LISTENERS, NAMESPACES_ISOLATED, PERSISTENT_STORAGE, PROGRESSING,
    READY, RESTORED, RESTORING, ROUTES_ACCEPTED, SPREAD, STORAGE_RESIZED, STORAGE_WRITABLE, age, find, has,
    has_new_reason, set_conditions,
};

/// How often a ready cluster is reconciled. No event reports a config that was changed by other clients.
const READY_PERIOD: Duration = Duration::from_secs(60);
const PROGRESSING_PERIOD: Duration = Duration::from_secs(3);

pub(super) fn write_status(pass: &mut Pass, seen: &Observed<'_>) -> Planned {
    let (before, outcome) = (seen.resource.status, &seen.outcome);
    let are_moving =
        pass.rebalance.condition.is_some() || outcome.is_throttled || matches!(pass.removal, Step::Wait(_));
    let is_waiting = pass.security.is_waiting() || pass.cluster.is_migrating();
    let storage = pass.cluster.storage.as_ref().map(|_| resize::condition(pass, outcome));
    let input = StatusInput {
        cluster: &pass.cluster,
        generation: seen.resource.generation(),
        pod_rejection: pass.pod_rejection.as_deref(),
        upgrade: pass.upgrade.as_ref(),
        advertised: &pass.children.advertised(&pass.cluster, &before.listeners),
        observation: seen.cluster.as_deref(),
        faults: &seen.faults,
        health: &pass.health,
        roll: &pass.roll,
        removal: &pass.removal,
        voters: &pass.voters,
        rebalancing: pass.rebalance.condition.take(),
        problem: pass.problem.as_ref(),
        config: pass.config.take(),
        evictions: pass.evictions.condition().or_else(|| pass.pause.condition()),
        storage,
        security: std::mem::take(&mut pass.security),
        children: &pass.children,
    };
    let migration = pass.migration.status.take();
    let mut status = BrokerClusterStatus { migration, ..status(before, &input, seen.now) };
    let migrated = Vec::from_iter(pass.migration.condition.take());
    status.conditions.extend(set_conditions(&before.conditions, migrated, input.generation, seen.now));
    identity::report(pass, seen, &mut status);
    pass.requeue = match has(&status.conditions, READY, ConditionStatus::True) {
        _ if are_moving || is_waiting => PROGRESSING_PERIOD,
        true => READY_PERIOD,
        false => requeue_after(&status.conditions, seen.now),
    };
    if resize::is_automatic(&pass.cluster) {
        pass.requeue = pass.requeue.min(resize::PERIOD);
    }
    let is_upgraded = find(&status.conditions, READY).is_some_and(runs_current_spec);
    let mut actions = events(before, &status);
    actions.push(Action::SetStatus(Box::new(status)));
    actions.extend(is_upgraded.then_some(Action::FinishUpgrade));
    Ok(actions)
}

fn events(before: &BrokerClusterStatus, status: &BrokerClusterStatus) -> Vec<Action> {
    let losses = data_losses(before, status).into_iter();
    let mut events = Vec::from_iter(losses.map(|note| Action::warning("DataReplaced", note)));
    for type_ in [PERSISTENT_STORAGE, INSECURE_LISTENERS] {
        if let Some(warning) = find(&status.conditions, type_)
            && find(&before.conditions, type_).is_none()
        {
            events.push(Action::warning(&warning.reason, warning.message.clone()));
        }
    }
    let ready = find(&status.conditions, READY);
    if let Some(ready) = ready.filter(|ready| ready.status == ConditionStatus::True)
        && has_new_reason(&before.conditions, ready)
    {
        events.push(Action::Event("Ready", ready.message.clone()));
    }
    let is_usual = |ready: &&Condition| {
        ["BrokersStarting", "Rolling", "RemovingBrokers", "ChangingControllers", "ListenerPending", RESTORING]
            .contains(&ready.reason.as_str())
    };
    let storage = find(&status.conditions, STORAGE_WRITABLE);
    let is_repeated = |ready: &&Condition| storage.is_some_and(|storage| storage.reason == ready.reason);
    let warning = |condition: Option<&Condition>| Action::warning_if_new(&before.conditions, condition);
    events.extend(warning(storage));
    events.extend(warning(
        find(&status.conditions, STORAGE_RESIZED).filter(|resized| resized.reason != "Growing"),
    ));
    for type_ in [CERTIFICATES_READY, NAMESPACES_ISOLATED, ROUTES_ACCEPTED] {
        events.extend(warning(
            find(&status.conditions, type_).filter(|one| one.status == ConditionStatus::False),
        ));
    }
    let spread = find(&status.conditions, SPREAD);
    events.extend(warning(spread.filter(|one| spread::REPAIRABLE.contains(&one.reason.as_str()))));
    for condition in [BACKED_UP, RESTORED].into_iter().filter_map(|type_| find(&status.conditions, type_)) {
        events.extend(warning(Some(condition).filter(|it| backup::FAILURES.contains(&it.reason.as_str()))));
    }
    if let Some(restored) = find(&status.conditions, RESTORED).filter(|it| it.status == ConditionStatus::True)
        && has_new_reason(&before.conditions, restored)
    {
        events.push(Action::Event(RESTORED, restored.message.clone()));
    }
    events.extend(warning(ready.filter(|ready| !is_usual(ready) && !is_repeated(ready))));
    events
}

/// Shortly after a change, and later the longer the conditions stay the same.
fn requeue_after(conditions: &[Condition], now: Timestamp) -> Duration {
    let ages = [READY, PROGRESSING].into_iter().filter_map(|type_| age(find(conditions, type_)?, now));
    ages.min().map_or(PROGRESSING_PERIOD, |age| (age / 10).clamp(PROGRESSING_PERIOD, READY_PERIOD))
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::model::conditions::{is_false, set_conditions};

    #[test]
    fn a_cluster_without_changes_is_reconciled_less_often() {
        let at = |second: i64| Timestamp::from_second(second).unwrap();
        let conditions = set_conditions(&[], vec![is_false(READY, "InvalidConfig", "")], None, at(0));
        let wait = |second| requeue_after(&conditions, at(second)).as_secs();
        assert_eq!([wait(0), wait(20), wait(300), wait(86_400), wait(-5)], [3, 3, 30, 60, 3]);
        assert_eq!(requeue_after(&[], at(0)), PROGRESSING_PERIOD);
    }
}
