//! Decides whether a Topic creates or adopts its topic, and which namespace counts as the creator. Has no side effects.

use millrace_crds::{ConditionStatus, TopicOrigin, TopicStatus};
use millrace_metadata::config::MIRROR_STATE;

use crate::kafka::topics::TopicObservation;
use crate::model::conditions::{MIRRORING, has};
use crate::model::problem::Problem;
use crate::model::resource::ObjectKey;

#[derive(Clone, Copy)]
pub(super) struct Observed<'a> {
    /// The name of the topic in Kafka.
    pub name: &'a str,
    pub namespace: &'a str,
    /// Whether the spec has `restoreFrom`.
    pub has_source: bool,
    pub status: &'a TopicStatus,
    pub current: Option<&'a TopicObservation>,
    /// The deleted Topic that last managed a topic of this name.
    pub predecessor: Option<&'a (ObjectKey, TopicStatus)>,
    /// The creator of `current` in the cluster's records. Only needed if [`needs_record`].
    pub recorded: Option<&'a str>,
}

#[derive(Debug, PartialEq)]
pub(super) struct Ownership {
    /// Is written first, also if the namespace may not manage the topic.
    pub status: TopicStatus,
    /// The note of the Event TakenOver.
    pub taken_over: Option<String>,
    /// Whether the namespace has created the topic, or is about to.
    pub is_creator: bool,
    /// Is written before a missing topic is created or restored.
    pub before_creation: Option<TopicStatus>,
    pub origin: TopicOrigin,
}

/// Whether the plan depends on the cluster's records, because neither the status nor the predecessor shows that this namespace has
/// created the topic.
pub(super) fn needs_record(observed: &Observed<'_>) -> bool {
    observed.current.is_some_and(|current| {
        let mut status = observed.status.clone();
        take_over(&mut status, observed, &current.id);
        !shows_creation(&status, &current.id, observed.namespace)
    })
}

pub(super) fn plan(observed: &Observed<'_>) -> Result<Ownership, Problem> {
    match observed.current {
        Some(current) => Ok(of_existing(observed, current)),
        None => of_missing(observed),
    }
}

fn of_existing(observed: &Observed<'_>, current: &TopicObservation) -> Ownership {
    let (namespace, mut status) = (observed.namespace, observed.status.clone());
    let taken_over = take_over(&mut status, observed, &current.id);
    if !shows_creation(&status, &current.id, namespace) {
        status = with_creator(&status, &current.id, namespace, observed.recorded);
    }
    status.origin = origin_of_existing(&status, &current.id);
    adopt_mirror(&mut status, current, namespace);

    let is_creator = creator(&status, namespace) == Some(namespace);
    let origin = status.origin.unwrap_or(TopicOrigin::Adopted);
    Ownership { status, taken_over, is_creator, before_creation: None, origin }
}

fn of_missing(observed: &Observed<'_>) -> Result<Ownership, Problem> {
    let mut begun = before_creation(observed.status, observed.name);
    if observed.has_source {
        begun.origin = None;
    } else {
        check_creation(observed.status)?;
    }

    let (status, origin) = (observed.status.clone(), begun.origin.unwrap_or(TopicOrigin::Adopted));
    Ok(Ownership { status, taken_over: None, is_creator: true, before_creation: Some(begun), origin })
}

/// Copies the origin from a deleted Topic that managed the topic with this `id`, and returns the note of the Event.
fn take_over(status: &mut TopicStatus, observed: &Observed<'_>, id: &str) -> Option<String> {
    let (predecessor, earlier) = observed.predecessor?;
    if status.origin.is_some() || earlier.topic_id.as_deref() != Some(id) {
        return None;
    }

    let TopicStatus { topic_name, topic_id, origin, origin_namespace, .. } = earlier.clone();
    let creator = origin_namespace.unwrap_or_else(|| predecessor.namespace.clone());
    status.origin_namespace = (creator != observed.namespace).then_some(creator);
    (status.topic_name, status.topic_id, status.origin) = (topic_name, topic_id, origin);
    Some(format!("topic {} was taken over from Topic {predecessor}, which was deleted", observed.name))
}

/// Whether the status shows that `namespace` has created the topic with this `id`.
fn shows_creation(status: &TopicStatus, id: &str, namespace: &str) -> bool {
    status.topic_id.as_deref() == Some(id) && creator(status, namespace) == Some(namespace)
}

/// The status before the topic is created. With it, an operator that crashes after the creation knows that it
/// created the topic.
pub(crate) fn before_creation(before: &TopicStatus, name: &str) -> TopicStatus {
    TopicStatus {
        topic_name: Some(name.to_owned()),
        topic_id: None,
        origin: Some(TopicOrigin::Created),
        origin_namespace: None,
        ..before.clone()
    }
}

/// The origin of a topic that exists with `id`. If the id has changed, another client has deleted the topic and created
/// it again, so it keeps its configs and replicas.
fn origin_of_existing(before: &TopicStatus, id: &str) -> Option<TopicOrigin> {
    let is_other = before.topic_id.as_ref().is_some_and(|known| known != id);
    if is_other { Some(TopicOrigin::Adopted) } else { before.origin }
}

/// The namespace that has created the topic of a Topic in `namespace`, if the status shows it.
pub(super) fn creator<'a>(status: &'a TopicStatus, namespace: &'a str) -> Option<&'a str> {
    status.origin_namespace.as_deref().or((status.origin == Some(TopicOrigin::Created)).then_some(namespace))
}

/// The status of a Topic in `namespace` whose topic has this `id`, and was created by the namespace `recorded`. A new Topic
/// adopts a topic of its own namespace like any other.
pub(super) fn with_creator(
    before: &TopicStatus,
    id: &str,
    namespace: &str,
    recorded: Option<&str>,
) -> TopicStatus {
    let mut status = before.clone();
    if recorded == Some(namespace) {
        status.origin = origin_of_existing(before, id).or(Some(TopicOrigin::Adopted));
        (status.topic_id, status.origin_namespace) = (Some(id.to_owned()), Some(namespace.to_owned()));
    } else {
        status.origin_namespace.take_if(|creator| creator == namespace);
    }
    status
}

/// A mirror can fill an empty topic that the Topic has created. Its configs then come from the source, so the Topic
/// must not reset them. The namespace keeps its rights as the creator.
fn adopt_mirror(status: &mut TopicStatus, topic: &TopicObservation, namespace: &str) {
    if status.origin == Some(TopicOrigin::Created) && topic.configs.contains_key(MIRROR_STATE) {
        status.origin = Some(TopicOrigin::Adopted);
        status.origin_namespace.get_or_insert_with(|| namespace.to_owned());
    }
}

/// Only the process creates a deleted mirror again. An empty topic in its place would look ready, and accept producers.
fn check_creation(status: &TopicStatus) -> Result<(), Problem> {
    if has(&status.conditions, MIRRORING, ConditionStatus::True) {
        let message = "the mirror was deleted, and millrace mirror run has not created it again; for an ordinary topic, delete \
                       this Topic and apply it again";
        return Err(Problem::new("MirrorDeleted", message));
    }
    Ok(())
}

#[cfg(test)]
mod tests {
    use TopicOrigin::{Adopted, Created};

    use super::*;
    use crate::kafka::configs::{Config, ConfigType, Configs};
    use crate::model::conditions::is_true;

    fn topic(id: &str) -> TopicObservation {
        TopicObservation { id: id.into(), partitions: Vec::new(), configs: Configs::new() }
    }

    fn created(id: &str) -> TopicStatus {
        TopicStatus { topic_id: Some(id.into()), origin: Some(Created), ..TopicStatus::default() }
    }

    fn observed<'a>(status: &'a TopicStatus, current: Option<&'a TopicObservation>) -> Observed<'a> {
        Observed {
            name: "orders",
            namespace: "shop",
            has_source: false,
            status,
            current,
            predecessor: None,
            recorded: None,
        }
    }

    #[test]
    fn a_missing_topic_is_created_or_restored() {
        let new = TopicStatus::default();
        for (has_source, origin, written) in [(false, Created, Some(Created)), (true, Adopted, None)] {
            let ownership = plan(&Observed { has_source, ..observed(&new, None) }).unwrap();
            assert_eq!((ownership.origin, ownership.is_creator, &ownership.status), (origin, true, &new));
            assert_eq!(ownership.before_creation.unwrap().origin, written);
        }
    }

    #[test]
    fn a_settled_topic_keeps_its_status() {
        let (status, current) = (created("a"), topic("a"));
        let ownership = plan(&observed(&status, Some(&current))).unwrap();
        assert_eq!(
            ownership,
            Ownership { status, taken_over: None, is_creator: true, before_creation: None, origin: Created }
        );
    }

    #[test]
    fn a_successor_is_the_creator_only_of_the_same_topic_in_the_same_namespace() {
        let (new, current) = (TopicStatus::default(), topic("a"));
        let after = |namespace, id| {
            let predecessor = (ObjectKey::new(namespace, "old"), created(id));
            let observed = Observed { predecessor: Some(&predecessor), ..observed(&new, Some(&current)) };
            let ownership = plan(&observed).unwrap();
            assert_eq!(needs_record(&observed), !ownership.is_creator);
            (ownership.taken_over.is_some(), ownership.origin, ownership.is_creator)
        };
        assert_eq!(after("shop", "a"), (true, Created, true));
        assert_eq!(after("bank", "a"), (true, Created, false));
        assert_eq!(after("shop", "b"), (false, Adopted, false));
    }

    #[test]
    fn a_topic_that_another_client_created_again_is_adopted() {
        let own = created("old");
        assert_eq!(origin_of_existing(&own, "old"), Some(Created));
        assert_eq!(origin_of_existing(&own, "new"), Some(Adopted));
        // The operator creates it again, and crashes before it knows the new id.
        assert_eq!(origin_of_existing(&before_creation(&own, "orders"), "new"), Some(Created));
    }

    #[test]
    fn a_mirror_is_adopted_and_not_created_again() {
        let (mut status, mut mirror) = (created("a"), topic("a"));
        mirror.configs.insert(MIRROR_STATE.into(), Config { value: None, kind: ConfigType::default() });
        let ownership = plan(&observed(&status, Some(&mirror))).unwrap();
        assert_eq!((ownership.origin, ownership.is_creator), (Adopted, true));

        status.conditions.push(is_true(MIRRORING, "ReadOnly", ""));
        assert_eq!(plan(&observed(&status, None)).unwrap_err().reason, "MirrorDeleted");
    }
}
