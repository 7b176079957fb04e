//! Takes the steps of replacing the CAs of a cluster, and reports how far the cluster is secured.

use millrace_crds::{Condition, SecurityPhase};

use super::action::Action;
use super::certificates::renew;
use super::observed::{Observed, Read};
use super::pass::{Pass, Planned};
use super::roll::Step;
use super::secrets::{Certificates, invalid};
use super::security_status::{SecurityReport, WAITING_FOR_BROKERS, time};
use crate::certificates::DAY;
use crate::certificates::authority::{Awaited, Ca, REPLACED_BEFORE};
use crate::controllers::broker_cluster::ValidatedCluster;
use crate::controllers::broker_cluster::children::Children;
use crate::model::conditions::{REPLACING_CA, SECURED, is_true};

/// The rolling restart is not done until the cluster is secured.
pub(super) fn replace_and_report(pass: &mut Pass, seen: &Observed<'_>) -> Planned {
    let Pass { cluster, children, certificates: Some(certificates), roll, .. } = pass else {
        return Ok(Vec::new());
    };
    let (has_acls, mut actions) =
        (seen.outcome.has_anonymous_acls || cluster.migration.is_some(), Vec::new());
    let replacing = replace_cas(cluster, children, certificates, seen, &mut actions)?;
    let previous = seen.resource.condition(SECURED).filter(|_| !has_acls || *roll != Step::Done);
    let mut report = SecurityReport::new(cluster, certificates, previous);
    let allowed = seen.resource.object.spec.allowed_namespaces.as_deref().unwrap_or_default();
    report.add_isolation(&cluster.key.namespace, allowed);
    report.conditions.extend(replacing.into_iter().chain(pass.routes.take()));
    let acls =
        || (!has_acls && !seen.resource.is_settled()).then(|| "the brokers have no ACLs yet".to_owned());
    if let (Step::Done, Some(reason)) = (&*roll, report.pending().cloned().or_else(acls)) {
        *roll = Step::Wait(reason);
    }
    pass.security = report;
    Ok(actions)
}

/// Returns the condition ReplacingCA.
fn replace_cas(
    cluster: &ValidatedCluster,
    children: &Children,
    certificates: &mut Certificates,
    seen: &Observed<'_>,
    actions: &mut Vec<Action>,
) -> Result<Option<Condition>, Read> {
    // Kafka's nodes would not trust another CA.
    if certificates.phase != SecurityPhase::Secured || cluster.is_migrating() {
        return Ok(None);
    }
    let (grace, now, mut conditions) = (cluster.ca_grace(), seen.now_seconds(), Vec::new());
    let awaits_brokers =
        |ca: &Ca| matches!(ca.awaited(grace, now), Some(Awaited::BrokersTrust | Awaited::BrokerCertificates));
    let awaiting =
        [&certificates.cluster_ca, &certificates.users_ca].map(|ca| awaits_brokers(ca).then_some(ca));
    let late_brokers = match awaiting {
        [None, None] => [None, None],
        _ => *seen.late_brokers(awaiting, &children.pods)?,
    };
    let cas = [("cluster", &mut certificates.cluster_ca), ("users'", &mut certificates.users_ca)];
    for ((name, ca), late_broker) in cas.into_iter().zip(late_brokers) {
        let before = ca.awaited(grace, now);
        let mut late = "the brokers".to_owned();
        if awaits_brokers(ca) {
            match late_broker {
                Some(broker) => late = format!("broker {broker}"),
                None => ca.advance(now),
            }
        }
        // Strimzi's CAs are valid for only a year.
        let due = if cluster.migration.is_some() { grace + 30 * DAY } else { REPLACED_BEFORE };
        if let Err(error) = ca.start_replacement(due, seen.resource.replace_request(), now) {
            actions.push(Action::fail(invalid(error)));
            return Ok(None);
        }
        let (reason, awaited) = match ca.awaited(grace, now) {
            None if before.is_none() => continue,
            None => {
                actions.push(Action::Event("CaReplaced", format!("the {name} CA is replaced")));
                continue;
            }
            Some(Awaited::ClientsTrust(end)) => {
                ("WaitingForClients", format!("clients have until {} to load the new ca.crt", time(end)))
            }
            Some(Awaited::ClientCertificates(end)) => (
                "WaitingForClients",
                format!("clients have until {} to load their new certificates", time(end)),
            ),
            Some(Awaited::BrokersTrust) => (WAITING_FOR_BROKERS, format!("{late} must load the new CA")),
            Some(Awaited::BrokerCertificates) => {
                (WAITING_FOR_BROKERS, format!("{late} must load a new certificate"))
            }
        };
        conditions.push(is_true(REPLACING_CA, reason, format!("replacing the {name} CA: {awaited}")));
    }
    actions.extend(renew(seen.resource, certificates, now));
    Ok(conditions.into_iter().min_by_key(|condition| condition.reason != WAITING_FOR_BROKERS))
}
