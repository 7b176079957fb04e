//! What is wrong with the cluster, and what the page does not know about it. Causes come before their consequences.

use millrace_partitions::DiskError;
use millrace_protocol::messages::describe_problems::Problem;
use millrace_protocol::messages::group_topics::GroupTopic;
use millrace_runtime::clock::now_ms;
use millrace_service::Service;
use millrace_service::backup::Note;
use millrace_service::config::{OWN_CLUSTER, OWN_CLUSTER_HELP};
use millrace_service::node::authorization::Access;
use millrace_service::report::{ALMOST_FULL_HELP, visible_example};
use serde_json::{Value, json};

use super::brokers::Disks;
use super::status::TopicRow;
use super::view::View;

/// Requests of clients fail.
const ERROR: &str = "error";
const WARNING: &str = "warning";

#[derive(Default)]
struct Problems(Vec<Problem>);

pub(super) fn to_json(problem: &Problem, access: &Access) -> Value {
    let level = if problem.is_error { ERROR } else { WARNING };
    let what = format!("{}{}", problem.what, visible_example(problem, access));
    json!({ "level": level, "what": what, "help": problem.help })
}

fn problem(level: &str, what: &str, help: &str) -> Problem {
    Problem { is_error: level == ERROR, ..Problem::warning(what, help) }
}

/// The problems, errors first.
pub(super) fn list(service: &Service, view: &View, topics: &[TopicRow]) -> Vec<Problem> {
    let mut problems = Problems::default();
    problems.of_this_broker(service);
    problems.of_other_brokers(view);
    problems.0.extend(view.problems.values().flatten().cloned());
    problems.of_controller(service, view);
    problems.of_votes(service, view);
    problems.of_partitions(view, topics);
    problems.0.extend(service.fault_tolerance_problem());
    problems.of_dead_letters(view);
    problems.of_queues(view);
    problems.of_schedules(view);
    problems.of_groups(
        view,
        |topic| topic.has_recent_loss(now_ms()),
        "groups that have lost records in the last day",
        "The records were deleted before the group committed them. Raise the topic's retention, or add consumers.",
    );
    problems.of_groups(
        view,
        |topic| !topic.at_risk.is_empty(),
        "groups whose unread records will soon be deleted",
        "Raise the topic's retention, let the group catch up, or delete the group if it is no longer used.",
    );
    problems.of_groups(view, |topic| !topic.beyond_end.is_empty(), "groups that can skip new records",
"The group's commit is beyond the end of a partition, so the lag omits these records. Move it back with millrace groups reset.",
);
    problems.of_backup(service);
    problems.0.sort_by_key(|problem| !problem.is_error);
    problems.0
}

/// The active controller. Without a majority of the controllers, this node may remember one that has ended.
pub(super) fn active_controller(service: &Service, view: &View) -> Option<i32> {
    let quorum = service.quorum_report();
    let voters = quorum.voters;
    let unreachable = voters.voters.iter().filter(|voter| view.is_unreachable(voter.voter_id)).count();
    let has_majority = unreachable == 0 || 2 * unreachable < voters.voters.len();
    quorum.status.leader.filter(|id| has_majority && !view.is_unreachable(*id))
}

impl Problems {
    fn add(&mut self, level: &'static str, what: &str, help: &str) {
        self.0.push(problem(level, what, help));
    }

    fn of_this_broker(&mut self, service: &Service) {
        let partitions = service.replicas();
        if !service.counters().is_ready() {
            self.add(ERROR, "The broker is stopping", "Clients connect again when it has started.");
        }
        for data_dir in partitions.data_dirs() {
            match partitions.disk_error(data_dir) {
                Some(error @ DiskError::Full { .. }) => self.add(
                    ERROR,
                    &error.to_string(),
                    "Producers fail with KAFKA_STORAGE_ERROR; consumers can still read. Delete topics, shorten \
                     their retention, or enlarge the disk.",
                ),
                Some(error @ DiskError::Failing { .. }) => self.add(
                    ERROR,
                    &error.to_string(),
                    "Clients fail with KAFKA_STORAGE_ERROR. Repair or replace the disk, then restart the broker.",
                ),
                None => {}
            }
        }
    }

    fn of_other_brokers(&mut self, view: &View) {
        for broker in view.image.brokers.values() {
            let id = broker.id;
            if broker.fenced {
                let help = "Other brokers lead its partitions if they have replicas.";
                self.add(WARNING, &format!("broker {id} is offline"), help);
            }
            let Some(report) = view.reports.get(&id) else { continue };
            match &report.error {
                Some(error) if report.has_answered => self.add(
                    WARNING,
                    &format!("broker {id} has answered only in part"),
                    &format!("Some of its groups and partitions are missing here. Cause: {error}."),
                ),
                Some(error) => self.add(
                    ERROR,
                    &format!("broker {id} does not answer"),
                    &format!("It has stopped, hangs, or cannot be reached from this broker: {error}."),
                ),
                None => {}
            }
            match Disks::reported(report) {
                Some(disks) if disks.has_error => self.add(
                    ERROR,
                    &format!("a disk of broker {id} is full or has failed"),
                    "Clients of its partitions fail with KAFKA_STORAGE_ERROR. That broker's page names the disk.",
                ),
                Some(disks) if disks.is_almost_full && !view.problems.contains_key(&id) => {
                    self.add(WARNING, &format!("disk almost full on broker {id}"), ALMOST_FULL_HELP);
                }
                _ => {}
            }
        }
    }

    fn of_controller(&mut self, service: &Service, view: &View) {
        if service.settings().cluster.ignores_zookeeper && view.image.brokers.len() <= 1 {
            self.add(WARNING, OWN_CLUSTER, OWN_CLUSTER_HELP);
        }
        self.0.extend(service.identity_problem());
        if active_controller(service, view).is_none() {
            let help = format!(
                "Topics, settings and leaders cannot change until a majority of the controllers ({}) runs. Leaders and \
                 in-sync replicas on this page are the last known ones.",
                service.quorum_report().voters.ids()
            );
            self.add(ERROR, "no controller is active", &help);
        }
    }

    /// Running controllers that are not voters.
    fn of_votes(&mut self, service: &Service, view: &View) {
        let voters = service.quorum_report().voters;
        // If an operator chooses the voters, it keeps their number odd, and other brokers have the role in reserve.
        let must_vote = service.settings().cluster.quorum.auto_join || voters.keys.len().is_multiple_of(2);
        for &id in &view.fetching.observers {
            // The registration of a controller remains when its node continues as a broker.
            let is_controller = view.image.controller(id).is_some_and(|controller| {
                let broker = view.image.broker(id);
                broker.is_none_or(|broker| must_vote && broker.incarnation_id == controller.incarnation_id)
            });
            if view.fetching.voters.contains(&id) {
                let help = "One of them has no vote. Stop it, or give it another node.id.";
                self.add(WARNING, &format!("two processes have the node id of controller {id}"), help);
            } else if is_controller || voters.voter(id).is_some() {
                let help = "The cluster survives fewer failures of controllers. Restart the node, add it with \
                            kafka-metadata-quorum add-controller, or remove the role controller from its process.roles.";
                self.add(WARNING, &format!("controller {id} has no vote"), help);
            }
        }
    }

    fn of_partitions(&mut self, view: &View, topics: &[TopicRow]) {
        self.of_topics(
            topics,
            |topic| topic.offline,
            (ERROR, "offline partitions"),
            "Clients cannot use them. The broker that leads them is down, or its disk has failed.",
        );
        self.of_topics(
            topics,
            |topic| topic.unreachable,
            (ERROR, "partitions whose leader does not answer"),
            "Their offsets, write rates and lags are not known. If the leader is down, clients cannot use them until a \
             controller elects another one.",
        );
        self.of_topics(
            topics,
            |topic| topic.under_min_isr,
            (ERROR, "partitions below min.insync.replicas"),
            "Producers with acks=all fail until enough replicas are in sync.",
        );
        self.of_topics(
            topics,
            |topic| topic.unreported,
            (WARNING, "partitions in an unknown state"),
            "Their leader has not reported their offsets. That is normal for a moment after an election.",
        );
        let is_certain = view.reports.values().all(|report| report.error.is_none())
            && topics.iter().all(|topic| topic.unreported == 0);
        let help = if is_certain && self.0.iter().all(|problem| !problem.is_error) {
            "Clients are not affected, but they may be if another broker fails."
        } else {
            "Some of their replicas are behind or do not answer."
        };
        self.of_topics(
            topics,
            |topic| topic.under_replicated,
            (WARNING, "under-replicated partitions"),
            help,
        );
    }

    /// Adds a problem if any group has an affected topic.
    fn of_groups(&mut self, view: &View, is_affected: fn(&GroupTopic) -> bool, what: &str, help: &str) {
        let mut topics =
            view.groups.values().filter_map(|group| group.topics.iter().find(|topic| is_affected(topic)));
        let Some(first) = topics.next() else { return };
        let example = format!(", such as a reader of {}", first.name);
        let what = format!("{what}: {}", 1 + topics.count());
        self.0.push(Problem::warning(&what, help).naming(&first.name, example));
    }

    fn of_queues(&mut self, view: &View) {
        let Some(topic) = view.troubled_queues.first() else { return };
        let what = "queues have reached a limit, or have lost jobs in the last day";
        let help = "The command millrace cluster health names each queue, the cause and the remedy.";
        self.0.push(Problem::warning(what, help).naming(topic, format!(", such as in {topic}")));
    }

    fn of_schedules(&mut self, view: &View) {
        let Some(topic) = view.troubled_schedules.first() else { return };
        let what = "scheduled jobs are late or refused";
        let help = "The command millrace scheduled list names each topic and the cause.";
        self.0.push(Problem::warning(what, help).naming(topic, format!(", such as those of {topic}")));
    }

    fn of_dead_letters(&mut self, view: &View) {
        let stuck = || view.groups.values().filter(|group| group.dead_letters.iter().any(|it| it.is_stuck));
        let Some(topic) = stuck().find_map(|group| group.dead_letter_topic.clone()) else { return };
        let help = "The records are kept, and delivery stops when too many wait. The dead-letter topic must exist, have \
                    errors.deadletterqueue.group.enable=true and the broker's prefix (dlq. by default), and accept writes.";
        let text = format!(", such as those for {topic}");
        let what = format!("queues whose dead letters cannot be stored: {}", stuck().count());
        self.0.push(Problem::warning(&what, help).naming(&topic, text));
    }

    fn of_backup(&mut self, service: &Service) {
        if let Some(error) = service.restore_error() {
            self.add(
                ERROR,
                "a restore makes no progress",
                &format!("The broker keeps trying. Cause: {error}."),
            );
        }
        let (state, config) = (service.backup_state(), service.settings());
        if !config.object_storage.has_backup {
            return;
        }
        let age_ms = now_ms() - state.complete_point_ms().unwrap_or(service.counters().started_ms);
        let is_old = age_ms > 0 && age_ms as u128 > 3 * config.object_storage.interval.as_millis();
        let image = service.image();
        if let Some(cause) = Note::NotLatest.of::<String>(&image) {
            let help = format!("Move the other backups away, or name this one in a restore. Cause: {cause}.");
            self.add(WARNING, "this backup is not the latest at its location", &help);
        }
        if state.is_fenced {
            let help = "This cluster writes no backup. If the other copy is gone for good, run millrace backup take-over.";
            self.add(WARNING, "another copy of this cluster owns the backup", help);
        } else if Note::Damage.of::<String>(&image).is_some() {
            // The cause names a topic, which the user may not be allowed to see.
            let help = "Get the lost object back from the store's versions. millrace backup verify names it.";
            self.add(WARNING, "the backup is damaged", help);
        } else if is_old || (state.complete_point_ms().is_none() && state.last_error.is_some()) {
            let cause = state.last_error.as_deref().unwrap_or("see millrace backup list");
            let help =
                format!("Clients are not affected, but a disaster would lose more records. Cause: {cause}.");
            self.add(WARNING, "the backup has no recent complete restore point", &help);
        }
    }

    /// Adds a problem if `count` finds affected partitions in any topic. Names a user's topic if there is one.
    fn of_topics(
        &mut self,
        topics: &[TopicRow],
        count: fn(&TopicRow) -> usize,
        (level, what): (&'static str, &str),
        help: &str,
    ) {
        let affected = || topics.iter().filter(|topic| count(topic) > 0);
        // Prefers a user's topic as the example to one such as `_schemas`, which Kafka does not mark as internal.
        let Some(first) = affected().min_by_key(|topic| topic.name.starts_with('_')) else { return };
        let example = match affected().count() {
            1 => format!(" in {}", first.name),
            topics => format!(" in {topics} topics, such as {}", first.name),
        };
        let total: usize = affected().map(count).sum();
        self.0.push(problem(level, &format!("{what}: {total}"), help).naming(&first.name, example));
    }
}
