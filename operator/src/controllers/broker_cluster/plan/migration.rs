//! The phases in which the operator takes over a cluster of Strimzi. `broker/docs/internals/takeover.md` has the design.

mod checks;
mod moves;
#[cfg(test)]
mod tests;

use std::collections::BTreeSet;
use std::time::Duration;

use kube::ResourceExt;
use millrace_crds::{BrokerClusterStatus, MigrationPhase, MigrationStatus, MigrationStep};

use super::action::{Action, Request};
use super::objects::{Change, Kind};
use super::observed::{Observed, Read};
use super::pass::{MigrationReport, Pass, Planned};
use super::secrets::Certificates;
use super::survey::{MixedCluster, Survey};
use crate::certificates::files::trusted_by_clients;
use crate::controllers::broker_cluster::ValidatedCluster;
use crate::controllers::broker_cluster::build::migration as build;
use crate::controllers::broker_cluster::build::stateful_set::has_generation;
use crate::controllers::broker_cluster::children::Children;
use crate::controllers::broker_cluster::migration::{Migration, State, object_name};
use crate::kafka::topics::count;
use crate::model::conditions::{MIGRATED, READY, is_false, is_true, merge_conditions, set_conditions};
use crate::model::problem::error_text;

/// How often the cluster is checked while no node of Millrace runs. No event reports a change of Kafka.
const CHECK_PERIOD: Duration = Duration::from_secs(5);
const BLOCKED: &str = "Blocked";
/// So that the status stays small.
const FINDINGS_MAX: usize = 32;

/// The decisions of one pass.
struct Decision<'a> {
    cluster: &'a ValidatedCluster,
    children: &'a Children,
    migration: &'a Migration,
    certificates: Option<&'a Certificates>,
    seen: &'a Observed<'a>,
    /// It is stored before the actions are executed.
    state: State,
    actions: Vec<Action>,
    findings: Vec<String>,
    /// Whether the spec is known to give clients the same rights as Kafka, and to keep the same records.
    is_spec_safe: bool,
    partitions_left: Option<usize>,
    may_change_voters: bool,
}

/// The reason and the message of the condition Migrated.
type Progress = (&'static str, String);

/// Takes the next step. While no node may run, it also writes the status and ends the pass.
pub(super) fn advance(pass: &mut Pass, seen: &Observed<'_>) -> Planned {
    let (cluster, children) = (&pass.cluster, &pass.children);
    let Some(migration) = &cluster.migration else { return Ok(Vec::new()) };
    let mut decision = Decision {
        cluster,
        children,
        migration,
        certificates: pass.certificates.as_ref(),
        seen,
        state: migration.state.clone(),
        actions: Vec::new(),
        findings: Vec::new(),
        is_spec_safe: migration.is_confirmed(),
        partitions_left: None,
        may_change_voters: false,
    };
    let (reason, message) = decision.decide()?;
    let Decision {
        state,
        actions: changes,
        mut findings,
        is_spec_safe,
        partitions_left,
        may_change_voters,
        ..
    } = decision;
    let state = State { strimzi: migration.spec.strimzi.clone(), ..state };
    let stored = build::state(cluster, &state, seen.resource.retains_volumes());
    let mut actions = vec![Action::Object(Change::Apply(Kind::ConfigMap, stored))];
    actions.extend(changes);
    // Such a cluster may never have migrated, so there is nothing to report.
    if seen.resource.object.spec.inherited.is_some() {
        return Ok(actions);
    }
    let condition = match state.phase {
        MigrationPhase::Completed => is_true(MIGRATED, reason, &message),
        _ => is_false(MIGRATED, reason, &message),
    };
    if seen.resource.condition(MIGRATED).is_none_or(|before| before.reason != reason) {
        actions.push(match reason {
            BLOCKED => Action::warning("MigrationBlocked", message),
            _ => Action::Event("Migrating", message),
        });
    }
    findings.truncate(FINDINGS_MAX);
    let status =
        Some(MigrationStatus { phase: state.phase, partitions_left: partitions_left.map(count), findings });
    let (before, generation) = (seen.resource.status, seen.resource.generation());
    let is_applied =
        children.revision().zip(generation).is_some_and(|(applied, wanted)| has_generation(applied, wanted));
    if matches!(state.phase, MigrationPhase::Checking | MigrationPhase::Leaving | MigrationPhase::Returned) {
        let ready =
            is_false(READY, "NotJoined", "no broker is part of the cluster; see the condition Migrated");
        actions.push(Action::SetStatus(Box::new(BrokerClusterStatus {
            observed_generation: generation,
            migration: status,
            conditions: set_conditions(&before.conditions, vec![ready, condition], generation, seen.now),
            ..BrokerClusterStatus::default()
        })));
        pass.end(CHECK_PERIOD);
        return Ok(actions);
    }
    if !is_spec_safe && !is_applied {
        let ready = is_false(
            READY,
            BLOCKED,
            "the nodes do not get this spec until it matches Kafka; see status.migration.findings",
        );
        let conditions = merge_conditions(&before.conditions, vec![ready, condition], generation, seen.now);
        actions.push(Action::Brokers(Request::Throttle));
        actions.push(Action::SetStatus(Box::new(BrokerClusterStatus {
            migration: status,
            conditions,
            ..before.clone()
        })));
        pass.end(CHECK_PERIOD);
        return Ok(actions);
    }
    pass.migration = MigrationReport { status, condition: Some(condition), may_change_voters };
    if let Some(migration) = &mut pass.cluster.migration {
        migration.state = state;
    }
    Ok(actions)
}

/// Reports why Kafka has refused to make its quorum dynamic.
pub(super) fn report_upgrade(pass: &mut Pass, seen: &Observed<'_>) -> Planned {
    if let Some(error) = seen.outcome.error.as_ref().filter(|_| pass.cluster.is_migrating()) {
        let message = format!(
            "Kafka cannot raise kraft.version, so its controllers cannot be replaced: {}",
            error_text(error)
        );
        pass.migration.condition = Some(is_false(MIGRATED, BLOCKED, message));
    }
    Ok(Vec::new())
}

impl Decision<'_> {
    fn decide(&mut self) -> Result<Progress, Read> {
        let policy = object_name(&self.cluster.key.name);
        // First, because the operator itself connects through that Service.
        if self.migration.is_confirmed() {
            self.release();
        }
        if self.state.phase == MigrationPhase::Completed {
            self.seen.comparisons(Vec::new())?;
            self.actions.push(Action::Object(Change::Delete(Kind::NetworkPolicy, policy)));
            return Ok(self.completed());
        }
        let survey = match self.seen.survey()? {
            Ok(survey) => survey,
            Err(error) => return Ok((BLOCKED, error.clone())),
        };
        self.actions.push(Action::Object(match survey.has_network_policy {
            true => {
                let policy =
                    build::network_policy(self.cluster, self.migration, self.seen.operator_namespace);
                Change::Apply(Kind::NetworkPolicy, policy)
            }
            false => Change::Delete(Kind::NetworkPolicy, policy),
        }));
        let step = self.migration.spec.step.unwrap_or_default();
        let is_forward = matches!(step, MigrationStep::Move | MigrationStep::Finish);
        if !self.migration.is_confirmed() {
            self.findings =
                checks::differences(self.cluster, &self.seen.resource.object.spec, self.migration, survey);
            self.is_spec_safe =
                self.findings.is_empty() && survey.cluster.as_ref().is_ok_and(|it| !it.configs.is_empty());
            self.findings.extend(checks::obstacles(self.cluster, self.children, self.migration, survey));
            self.findings.extend(
                self.certificates
                    .filter(|_| !self.migration.has_joined())
                    .and_then(|it| checks::expiry(it, self.seen.now_seconds())),
            );
        }
        let Survey { cluster: Ok(mixed), .. } = survey else {
            self.findings.extend(survey.cluster.as_ref().err().cloned());
            return Ok(self.blocked());
        };
        match (self.state.phase, step) {
            (MigrationPhase::Finishing | MigrationPhase::Completed, _) => self.finish(mixed),
            (MigrationPhase::Checking | MigrationPhase::Returned, MigrationStep::Back) => Ok(self.returned()),
            (MigrationPhase::Checking | MigrationPhase::Returned, _) => Ok(self.join(mixed, is_forward)),
            (_, MigrationStep::Back) => self.go_back(mixed),
            (_, _) if is_forward && self.findings.is_empty() => self.go_forward(mixed, step),
            (_, _) => {
                self.state.phase = MigrationPhase::Moving;
                self.seen.comparisons(Vec::new())?;
                self.partitions_left = Some(moves::left(mixed, &self.own_brokers()));
                let message =
                    "no further partition moves, and no replica is removed; set step to Move or Back";
                Ok(if self.findings.is_empty() { ("Paused", message.to_owned()) } else { self.blocked() })
            }
        }
    }

    fn own_brokers(&self) -> BTreeSet<i32> {
        self.cluster.brokers().collect()
    }

    /// Includes the nodes that the spec no longer has.
    fn is_own(&self, id: i32) -> bool {
        self.cluster.has_node(id) || self.children.nodes().any(|node| node == id)
    }

    fn blocked(&self) -> Progress {
        let first = self.findings.first().cloned().unwrap_or_default();
        match self.findings.len() {
            0 | 1 => (BLOCKED, first),
            all => (BLOCKED, format!("{first}; status.migration.findings lists {} more", all - 1)),
        }
    }

    fn join(&mut self, mixed: &MixedCluster, is_wanted: bool) -> Progress {
        self.state.phase = MigrationPhase::Checking;
        self.partitions_left = Some(moves::left(mixed, &self.own_brokers()));
        if !self.findings.is_empty() {
            return self.blocked();
        }
        if !is_wanted {
            return ("Checked", "nothing blocks the migration; set step to Move".to_owned());
        }
        let nodes = mixed.brokers.iter().map(|it| it.node.id).chain(mixed.quorum.voters.keys().copied());
        let kafka_nodes = nodes.filter(|id| !self.is_own(*id)).collect();
        self.state = State {
            phase: MigrationPhase::Moving,
            controllers: checks::controllers(mixed),
            kafka_nodes,
            ..State::default()
        };
        ("Joining", "the brokers are joining Kafka's cluster".to_owned())
    }

    /// Moves partitions to the `targets`; `None` when all are there.
    fn move_to(
        &mut self,
        mixed: &MixedCluster,
        targets: &BTreeSet<i32>,
        reason: &'static str,
    ) -> Result<Option<Progress>, Read> {
        let left = moves::left(mixed, targets);
        self.partitions_left = Some(left);
        let findings = moves::advance(&mut self.state.moves, mixed, targets, self.seen, &mut self.actions)?;
        if !findings.is_empty() {
            self.findings.splice(..0, findings);
            return Ok(Some(self.blocked()));
        }
        let (program, risk) = if targets.iter().all(|id| self.is_own(*id)) {
            ("Millrace", "")
        } else {
            (
                "Kafka",
                "; librdkafka can store a record twice, unless it has max.in.flight.requests.per.connection=1",
            )
        };
        let awaited = moves::awaited(&self.state.moves, mixed).map(|(partition, broker)| {
            format!("; {partition} is not in sync on broker {broker} yet; if this lasts, raise rebalance.bytesPerSecond above what producers write")
        });
        let message = format!(
            "{left} partitions still have to move to {program}'s brokers{risk}{}",
            awaited.unwrap_or_default()
        );
        Ok((left > 0 || !self.state.moves.is_empty()).then_some((reason, message)))
    }

    fn go_forward(&mut self, mixed: &MixedCluster, step: MigrationStep) -> Result<Progress, Read> {
        self.state.phase = MigrationPhase::Moving;
        let targets = self.own_brokers();
        let is_running = |id: &i32| mixed.brokers.iter().any(|it| it.node.id == *id && !it.is_fenced);
        if !self.children.are_ready(self.cluster) || !targets.iter().all(is_running) {
            self.partitions_left = Some(moves::left(mixed, &targets));
            return Ok(("Joining", "waiting until all nodes are ready; see the condition Ready".to_owned()));
        }
        if let Some(progress) = self.move_to(mixed, &targets, "Moving")? {
            return Ok(progress);
        }
        if step != MigrationStep::Finish {
            let message = "all partitions are on Millrace's brokers; set step to Finish, which cannot be undone, or to Back";
            return Ok(("AwaitingConfirmation", message.to_owned()));
        }
        // The voters of a static quorum have no directory ids. If Kafka refuses, the way back is still open.
        if mixed.quorum.voters.values().any(|directory| directory.is_zero()) {
            self.actions.push(Action::Brokers(Request::MakeQuorumDynamic));
        } else {
            self.state.phase = MigrationPhase::Finishing;
            self.release();
        }
        Ok(("Finishing", "preparing the last step".to_owned()))
    }

    /// Leads the clients of Strimzi's bootstrap Service to Millrace's brokers.
    fn release(&mut self) {
        let ([secret, _], service) =
            (self.migration.ca_secrets("cluster"), build::bootstrap(self.cluster, self.migration));
        let trusted = self.certificates.map(|it| trusted_by_clients(&it.files)).unwrap_or_default();
        self.actions.push(Action::Release { service: service.clone(), secret, trusted });
        self.actions.push(Action::Object(Change::Apply(Kind::Service, service)));
    }

    /// Kafka's brokers know only Kafka's controllers. So they leave the cluster first, while they can still return for a partition
    /// that was created on them at the last moment.
    fn finish(&mut self, mixed: &MixedCluster) -> Result<Progress, Read> {
        if let Some(progress) = self.move_to(mixed, &self.own_brokers(), "Finishing")? {
            return Ok(progress);
        }
        let of_kafka =
            Vec::from_iter(mixed.brokers.iter().map(|it| it.node.id).filter(|id| !self.is_own(*id)));
        if !of_kafka.is_empty() {
            self.actions.extend(of_kafka.into_iter().map(|id| Action::Brokers(Request::Unregister(id))));
            return Ok(("Finishing", "Kafka's brokers are leaving the cluster".to_owned()));
        }
        if mixed.quorum.leader.is_some_and(|id| self.is_own(id))
            && mixed.quorum.has_voters(&self.cluster.voters())
        {
            self.state = State { phase: MigrationPhase::Completed, ..State::default() };
            self.partitions_left = None;
            return Ok(self.completed());
        }
        self.may_change_voters = true;
        Ok((
            "Finishing",
            "Millrace's controllers are replacing Kafka's; see the condition Progressing".to_owned(),
        ))
    }

    fn completed(&self) -> Progress {
        (
            "Completed",
            format!(
                "Kafka {} is no longer part of the cluster, and can be deleted",
                self.migration.spec.strimzi
            ),
        )
    }

    fn go_back(&mut self, mixed: &MixedCluster) -> Result<Progress, Read> {
        let running = mixed.brokers.iter().filter(|it| !it.is_fenced).map(|it| it.node.id);
        let mut of_kafka = BTreeSet::from_iter(running.filter(|id| !self.is_own(*id)));
        // Replicas on a broker of Kafka that is down stay there.
        of_kafka.extend(mixed.partitions.iter().flat_map(|it| &it.replicas).filter(|id| !self.is_own(**id)));
        if let Some(progress) = self.move_to(mixed, &of_kafka, "MovingBack")? {
            // Also if a topic was created on the brokers while they stopped.
            self.state.phase = MigrationPhase::Moving;
            return Ok(progress);
        }
        self.state.phase = MigrationPhase::Leaving;
        let sets = self.children.stateful_sets().map(|set| Change::Delete(Kind::StatefulSet, set.name_any()));
        self.actions.extend(sets.map(Action::Object));
        let registered =
            Vec::from_iter(mixed.brokers.iter().map(|it| it.node.id).filter(|id| self.is_own(*id)));
        if self.children.stateful_sets().next().is_none() && self.children.pods.is_empty() {
            if registered.is_empty() {
                self.state = State { phase: MigrationPhase::Returned, ..State::default() };
                return Ok(self.returned());
            }
            self.actions.extend(registered.into_iter().map(|id| Action::Brokers(Request::Unregister(id))));
        }
        Ok((
            "MovingBack",
            "all partitions are on Kafka's brokers, and those of Millrace are stopping".to_owned(),
        ))
    }

    fn returned(&self) -> Progress {
        (
            "Returned",
            "the cluster has only Kafka's nodes; before you end Strimzi's pause, restore all KafkaTopics and KafkaUsers, because \
         Strimzi deletes the topics and users of deleted ones"
                .to_owned(),
        )
    }
}
