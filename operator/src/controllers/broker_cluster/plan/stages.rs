//! The stages of a pass in their order, and those that keep the objects and configs. A stage ends where a decision needs the result
//! of a write, or a read has to follow one.

use std::collections::BTreeSet;

use k8s_openapi::api::policy::v1::PodDisruptionBudgetSpec;
use k8s_openapi::apimachinery::pkg::util::intstr::IntOrString;
use millrace_client::ClientError;
use millrace_crds::BrokerClusterSpec;
use serde_json::json;

use super::action::{Action, Request};
use super::evictions::{self, Evictions};
use super::objects::{self, Change, Kind};
use super::observed::{ClusterResource, Observed, Read};
use super::pass::{Pass, Planned, Stage};
use super::pause::Pause;
use super::{
    certificates, configs, features, identity, migration, phase, rebalance, replace_ca, report, resize,
    restart, routes, scale, store_change, support, volumes,
};
use crate::controllers::broker_cluster::build;
use crate::controllers::broker_cluster::children::{BrokerPod, Children};
use crate::controllers::broker_cluster::validate::{RETENTION_MS, validate};
use crate::kafka::monitor::Health;
use crate::model::conditions::{BROKER_ERROR, CONFIG_APPLIED, EVICTABLE, is_false, is_unknown};
use crate::model::problem::{Problem, error_text};

const STAGES: &[Stage] = &[
    probe_brokers,
    // Before all stages that can fail, so that the budget follows the replicas in any case.
    keep_disruption_budget,
    |pass, seen| unless_migrating(identity::check_claims, pass, seen),
    |pass, seen| unless_migrating(identity::annotate_members, pass, seen),
    |pass, seen| unless_migrating(identity::pin, pass, seen),
    migration::advance,
    migration::report_upgrade,
    store_change::check,
    resize::recreate_empty_pool,
    scale::remove_brokers,
    scale::change_voters,
    identity::annotate_drained,
    restart::begin_upgrade,
    restart::record_upgrade,
    check_static_configs,
    |pass, seen| unless_migrating(check_retention_in_files, pass, seen),
    support::check_object_storage,
    support::check_http,
    phase::mark_volumes,
    // After the upgrade has begun, for which a new phase would look like a new release.
    phase::end_phase,
    phase::begin_phase,
    apply_prerequisites,
    find_addresses,
    certificates::request,
    certificates::provide,
    apply_brokers,
    observe_changes,
    restart::choose_broker,
    restart::follow_upgrade,
    restart::restart_broker,
    restart::confirm_restart,
    routes::apply,
    routes::check,
    phase::keep_anonymous_acls,
    replace_ca::replace_and_report,
    |pass, seen| unless_migrating(set_dynamic_configs, pass, seen),
    check_dynamic_configs,
    |pass, seen| unless_migrating(rebalance::cancel_stuck_moves, pass, seen),
    |pass, seen| unless_migrating(rebalance::follow_request, pass, seen),
    |pass, seen| unless_migrating(rebalance::move_partitions, pass, seen),
    |pass, seen| unless_migrating(features::enable, pass, seen),
    throttle_and_resize,
    report::write_status,
];

/// Skips a stage that would change what Kafka's nodes still use.
fn unless_migrating(stage: Stage, pass: &mut Pass, seen: &Observed<'_>) -> Planned {
    if pass.cluster.is_migrating() { Ok(Vec::new()) } else { stage(pass, seen) }
}

/// `None` when the pass is complete.
pub(crate) fn next(pass: &mut Pass) -> Option<Stage> {
    let stage = STAGES.get(pass.next_stage)?;
    pass.next_stage += 1;
    Some(*stage)
}

/// Allows evictions again in a cluster that the operator no longer reconciles. Otherwise they would be refused for good. A
/// reconcile that failed may have refused them without a condition, so only the budget shows it.
pub(crate) fn allow_evictions(
    resource: ClusterResource<'_>,
    current: Option<PodDisruptionBudgetSpec>,
) -> Result<Vec<Action>, Problem> {
    let mut actions = Vec::new();
    if let Some(current) = current.filter(|current| current.max_unavailable == Some(IntOrString::Int(0))) {
        // The spec may be invalid.
        let cluster = validate(resource.key.clone(), resource.owner(), &BrokerClusterSpec::default(), "")?;
        let mut budget = build::pod_disruption_budget(&cluster);
        // It may also select controllers. Its expressions only exempt a broker from a refusal.
        if let Some(labels) = current.selector.and_then(|selector| selector.match_labels) {
            budget["spec"]["selector"]["matchLabels"] = json!(labels);
        }
        budget["spec"]["unhealthyPodEvictionPolicy"] = json!(current.unhealthy_pod_eviction_policy);
        actions.push(Action::Object(Change::Apply(Kind::PodDisruptionBudget, budget)));
    }
    let mut status = resource.status.clone();
    status.conditions.retain(|condition| condition.type_ != EVICTABLE);
    actions.push(Action::SetStatus(Box::new(status)));
    Ok(actions)
}

/// Until the cluster is settled, checks whether each broker serves clients.
fn probed(children: &Children, seen: &Observed<'_>) -> Result<Vec<BrokerPod>, Read> {
    if !seen.resource.is_settled() || children.pods.iter().any(|pod| !pod.state.is_current) {
        return seen.probed_pods(&children.pods).cloned();
    }
    Ok(children.pods.clone())
}

fn probe_brokers(pass: &mut Pass, seen: &Observed<'_>) -> Planned {
    pass.children.pods = probed(&pass.children, seen)?;
    pass.is_restoring = seen.cluster.as_ref().is_some_and(|cluster| cluster.is_restoring());
    pass.cluster.is_created = seen.resource.status.cluster_id.is_some();
    pass.cluster.has_sidecars |= pass.children.pods.iter().any(|pod| pod.state.waits_for_sidecar);
    Ok(Vec::new())
}

/// Deletes unused claims and checks the others first.
fn keep_disruption_budget(pass: &mut Pass, seen: &Observed<'_>) -> Planned {
    let Pass { cluster, children, .. } = &*pass;
    let mut actions = Vec::from_iter(volumes::unused_claims(children).map(Action::DeleteUnboundClaims));
    actions.extend(objects::check_volumes(cluster, children).err().map(Action::fail));
    let plan = |lagging: &BTreeSet<i32>| {
        evictions::plan(&children.nodes().collect(), &children.pod_states(), lagging)
    };
    let evictions = match (&seen.health, seen.resource.condition(EVICTABLE)) {
        _ if !children.deleted_claims().is_empty() => Evictions::ClaimDeleted,
        (Health::Unknown, Some(refused)) => Evictions::Unchanged(refused.clone()),
        (Health::Reachable, _) => plan(&seen.faults.lagging),
        // An observation that does not change any more must not block drains.
        _ => plan(&BTreeSet::new()),
    };
    let pause = Pause::new(children, seen.restart_pause, seen.now);
    let paused = pause.evictions().filter(|_| evictions == Evictions::OneAtATime);
    actions.extend(paused.as_ref().unwrap_or(&evictions).change(cluster).map(Action::Object));
    (pass.evictions, pass.pause) = (evictions, pause);
    Ok(actions)
}

/// Rejects configs with which the brokers would not start.
fn check_static_configs(pass: &mut Pass, seen: &Observed<'_>) -> Planned {
    let (cluster, resource) = (&pass.cluster, seen.resource);
    // Brokers with another image may support other configs.
    let is_new_to_brokers = !resource.is_settled() && resource.status.image.as_ref() == Some(&cluster.image);
    if seen.is_reachable()
        && pass.children.are_ready(cluster)
        && is_new_to_brokers
        && let Some(problem) = seen.unknown_config(&cluster.static_configs)?
    {
        return Ok(vec![Action::fail(problem.clone())]);
    }
    pass.health = seen.health.clone();
    Ok(Vec::new())
}

/// Without a dynamic retention, that in the brokers' files applies, so they must not change while it would delete records.
fn check_retention_in_files(pass: &mut Pass, seen: &Observed<'_>) -> Planned {
    let revision =
        build::stateful_set::revision(&pass.cluster, seen.resource.generation().unwrap_or_default());
    if pass.children.has_template(&revision) || !seen.is_reachable() || !pass.children.is_any_ready() {
        return Ok(Vec::new());
    }
    let Ok(current) = seen.configs(false)? else { return Ok(Vec::new()) };
    let changes = configs::retention_changes(&pass.cluster.dynamic_configs, current);
    if changes.is_empty() || current.contains_key(RETENTION_MS) {
        return Ok(Vec::new());
    }
    Ok(Vec::from_iter(seen.deletion(changes)?.clone().map(Action::fail)))
}

fn apply_prerequisites(pass: &mut Pass, seen: &Observed<'_>) -> Planned {
    let changes = objects::prerequisites(
        &pass.cluster,
        &pass.children,
        seen.operator_namespace,
        seen.scrape_namespaces,
    );
    Ok(changes.into_iter().map(Action::Object).collect())
}

fn find_addresses(pass: &mut Pass, seen: &Observed<'_>) -> Planned {
    // Kubernetes may have assigned addresses.
    if seen.outcome.has_changed {
        pass.newer_children = Some(seen.children()?.clone());
    }
    let children = pass.newer_children.as_ref().unwrap_or(&pass.children);
    pass.advertised = children.advertised(&pass.cluster, &seen.resource.status.listeners);
    Ok(Vec::new())
}

fn apply_brokers(pass: &mut Pass, seen: &Observed<'_>) -> Planned {
    let Pass { cluster, children, advertised, upgrade, .. } = &*pass;
    let generation = seen.resource.generation().unwrap_or_default();
    let mut changes = objects::brokers(cluster, children, advertised, generation, upgrade.as_ref());
    objects::read_within_racks(&mut changes, cluster, children);
    if let Some(id) = &pass.identity.cluster_id {
        objects::add_property(&mut changes, identity::EXISTING_CLUSTER_ID, id);
    }
    Ok(changes.into_iter().map(Action::Object).collect())
}

fn observe_changes(pass: &mut Pass, seen: &Observed<'_>) -> Planned {
    if seen.outcome.has_changed || pass.newer_children.is_some() {
        let children = seen.children()?;
        pass.children = Children { pods: probed(children, seen)?, ..children.clone() };
    }
    Ok(Vec::new())
}

fn set_dynamic_configs(pass: &mut Pass, seen: &Observed<'_>) -> Planned {
    // A broker that refuses new connections may need this very change, and open connections still work.
    if !seen.is_reachable() || !pass.children.is_any_ready() {
        return Ok(Vec::new());
    }
    let are_all_running = pass.is_ready();
    let current = match seen.configs(are_all_running)? {
        Ok(current) => current,
        Err(error) => return Ok(after_config_error(pass, error)),
    };
    let mut wanted = pass.cluster.dynamic_configs.clone();
    let changes = configs::retention_changes(&wanted, current);
    if !changes.is_empty()
        && let Some(problem) = seen.deletion(changes)?
    {
        configs::keep_retention(&mut wanted, current);
        pass.problem = Some(problem.clone());
    }
    let plan = configs::plan(&wanted, current, seen.has_controller(), are_all_running);
    let held =
        pass.problem.as_ref().map(|problem| is_false(CONFIG_APPLIED, problem.reason, &problem.message));
    pass.config = held.or(plan.pending);
    Ok(Vec::from_iter(
        plan.set.map(|wanted| Action::Brokers(Request::SetConfigs { wanted, are_all_running })),
    ))
}

fn check_dynamic_configs(pass: &mut Pass, seen: &Observed<'_>) -> Planned {
    if let Some(problem) = &seen.outcome.config_rejection {
        pass.config = Some(is_false(CONFIG_APPLIED, problem.reason, &problem.message));
        // Brokers that still have to restart may support the config afterwards.
        pass.problem = pass.is_ready().then(|| problem.clone());
    }
    Ok(seen.outcome.error.as_ref().map(|error| after_config_error(pass, error)).unwrap_or_default())
}

fn after_config_error(pass: &mut Pass, error: &ClientError) -> Vec<Action> {
    if pass.is_ready() {
        return vec![Action::fail(error.clone())];
    }
    // The status has to name the cause, which is not this error.
    pass.config = Some(is_unknown(CONFIG_APPLIED, BROKER_ERROR, error_text(error)));
    Vec::new()
}

/// The writes whose results only the status needs.
fn throttle_and_resize(pass: &mut Pass, seen: &Observed<'_>) -> Planned {
    let may_be_limited = pass.cluster.has_several_nodes() && pass.health == Health::Reachable;
    let mut actions = Vec::from_iter(may_be_limited.then_some(Action::Brokers(Request::Throttle)));
    actions.extend(resize::request(pass, seen)?);
    Ok(actions)
}

#[cfg(test)]
pub(super) mod tests;
