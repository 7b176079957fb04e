//! An index of the resources that the watches report: clusters, and the resource that owns each topic or
//! group. Resources affected by a change are added to the queue of their controller.

use std::collections::{HashMap, HashSet};
use std::hash::{BuildHasher, Hash, RandomState};
use std::sync::Arc;
use std::time::Duration;

use futures_util::{Stream, stream};
use hashbrown::HashTable;
use kube::Resource;
use millrace_metadata::acls::ResourceKind;
use millrace_schemas::topic_of;
use parking_lot::Mutex;
use tokio::sync::Notify;

use crate::kubernetes::scale::Workload;
use crate::model::resource::ObjectKey;
use crate::model::scope::{Scope, prefixes};

/// How long Users keep their ACLs for a topic whose Topic was deleted. A renamed Topic takes over in this time.
const REVOCATION_DELAY: Duration = Duration::from_secs(5);

/// Keys of resources to reconcile, without duplicates. Clones share the queue.
#[derive(Debug, Clone, Default)]
pub(crate) struct ReconcileQueue(Arc<Queue>);

#[derive(Debug, Default)]
struct Queue {
    keys: Mutex<HashSet<ObjectKey>>,
    added: Notify,
}

impl ReconcileQueue {
    pub(crate) fn add(&self, keys: impl IntoIterator<Item = ObjectKey>) {
        self.0.keys.lock().extend(keys);
        self.0.added.notify_one();
    }

    pub(crate) fn add_after(&self, key: ObjectKey, delay: Duration) {
        let queue = Self(Arc::clone(&self.0));
        tokio::spawn(async move {
            tokio::time::sleep(delay).await;
            queue.add([key]);
        });
    }

    /// An endless stream of the queued keys.
    pub(crate) fn stream(&self) -> impl Stream<Item = ObjectKey> + Send + 'static {
        stream::unfold((Arc::clone(&self.0), HashSet::new().into_iter()), |(queue, mut keys)| async move {
            loop {
                if let Some(key) = keys.next() {
                    return Some((key, (queue, keys)));
                }
                keys = std::mem::take(&mut *queue.keys.lock()).into_iter();
                if keys.len() == 0 {
                    queue.added.notified().await;
                }
            }
        })
    }
}

/// A topic, consumer group or user of a cluster.
#[derive(Debug, Clone, PartialEq, Eq, Hash, PartialOrd, Ord)]
pub(crate) struct KafkaEntity {
    pub cluster: ObjectKey,
    /// The name of the topic, group or user in Kafka.
    pub name: String,
}

/// The target that an object manages, and the criteria that select one owner if several objects claim it.
#[derive(Debug, Clone, PartialEq, Eq)]
pub(crate) struct Claim<T> {
    pub target: T,
    pub uid: String,
    /// In seconds since 1970.
    pub created: i64,
    pub is_deleted: bool,
    /// Whether the object's status says that it manages the target already.
    pub is_established: bool,
}

impl<T> Claim<T> {
    pub(crate) fn new(target: T, object: &impl Resource, is_established: bool) -> Self {
        let meta = object.meta();
        Self {
            target,
            uid: meta.uid.clone().unwrap_or_default(),
            created: meta.creation_timestamp.as_ref().map_or(0, |created| created.0.as_second()),
            is_deleted: meta.deletion_timestamp.is_some(),
            is_established,
        }
    }
}

/// The kinds of names that a secured cluster assigns to namespaces.
#[derive(Debug, Clone, Copy)]
enum NameKind {
    Topic,
    Group,
    Subject,
}

/// The claims of all objects of one kind.
#[derive(Debug)]
pub(crate) struct Claims<T> {
    queue: ReconcileQueue,
    kind: Option<NameKind>,
    inner: Mutex<ClaimsInner<T>>,
}

#[derive(Debug)]
struct Claimant<T> {
    object: ObjectKey,
    claim: Claim<T>,
    /// The order in which the objects were first seen.
    seen: u64,
}

#[derive(Debug)]
struct ClaimsInner<T> {
    /// Both tables have all claimants. Maps would need copies of their keys, and three times the memory.
    by_object: HashTable<Arc<Claimant<T>>>,
    by_target: HashTable<Arc<Claimant<T>>>,
    hasher: RandomState,
    /// The objects that are invalid, paused or not allowed. They let the others go first.
    refused: HashSet<ObjectKey>,
    seen: u64,
}

impl<T: Clone + Eq + Hash> Claims<T> {
    /// Objects that may have become an owner, or lost ownership, are added to `queue`.
    fn new(queue: ReconcileQueue) -> Self {
        let inner = ClaimsInner {
            by_object: HashTable::new(),
            by_target: HashTable::new(),
            hasher: RandomState::new(),
            refused: HashSet::new(),
            seen: 0,
        };
        Self { queue, kind: None, inner: Mutex::new(inner) }
    }

    pub(crate) fn set(&self, object: &ObjectKey, claim: Claim<T>) {
        let mut inner = self.inner.lock();
        let before = inner.get(object);
        if before.is_some_and(|before| before.claim == claim) {
            return;
        }
        let seen = match before {
            Some(before) if before.claim.uid == claim.uid => before.seen,
            _ => inner.seen + 1,
        };
        inner.seen = inner.seen.max(seen);
        let mut affected = inner.remove(object).map_or_else(Vec::new, |(_, others)| others);
        affected.extend(inner.claimants(&claim.target).map(|other| other.object.clone()));
        inner.insert(Claimant { object: object.clone(), claim, seen });
        drop(inner);
        self.queue.add(affected);
    }

    /// Returns the object's target.
    pub(crate) fn remove(&self, object: &ObjectKey) -> Option<T> {
        let mut inner = self.inner.lock();
        inner.refused.remove(object);
        let (target, others) = inner.remove(object)?;
        self.queue.add(others);
        Some(target)
    }

    /// Lets the other objects that claim the target go first.
    pub(crate) fn refuse(&self, object: &ObjectKey) {
        let mut inner = self.inner.lock();
        if inner.get(object).is_some() && inner.refused.insert(object.clone()) {
            self.queue.add(inner.rivals(object));
        }
    }

    /// Gives a refused object another attempt, unless a rival may be in the middle of its own. Returns `false` if the object
    /// is still refused.
    pub(crate) fn readmit(&self, object: &ObjectKey) -> bool {
        let mut inner = self.inner.lock();
        if inner.rivals(object).is_empty() {
            inner.refused.remove(object);
        }
        !inner.refused.contains(object)
    }

    pub(crate) fn contains(&self, object: &ObjectKey) -> bool {
        self.inner.lock().get(object).is_some()
    }

    /// Like [`Self::owner`], but an object that manages the target and is entitled to it comes first, and refused objects last.
    fn entitled_owner(
        &self,
        target: &T,
        is_allowed: impl Fn(&ObjectKey) -> bool,
        is_entitled: impl Fn(&ObjectKey) -> bool,
    ) -> Option<ObjectKey> {
        let inner = self.inner.lock();
        let rank = |claimant: &&Claimant<T>| {
            let Claimant { object, claim, seen } = claimant;
            let holds = claim.is_established && is_entitled(object);
            let is_refused = !holds && inner.refused.contains(object);
            (claim.is_deleted, !holds, is_refused, !claim.is_established, claim.created, *seen)
        };
        let claimants = inner.claimants(target).filter(|claimant| is_allowed(&claimant.object));
        claimants.min_by_key(rank).map(|owner| owner.object.clone())
    }

    /// The oldest object, preferably one that is not being deleted. If creation times, in whole seconds, are
    /// equal: the object that manages the target already, then the one that was seen first.
    pub(crate) fn owner(&self, target: &T, is_allowed: impl Fn(&ObjectKey) -> bool) -> Option<ObjectKey> {
        let inner = self.inner.lock();
        let rank = |claimant: &&Claimant<T>| {
            let Claimant { claim, seen, .. } = claimant;
            (claim.is_deleted, claim.created, !claim.is_established, *seen)
        };
        let claimants = inner.claimants(target).filter(|claimant| is_allowed(&claimant.object));
        claimants.min_by_key(rank).map(|owner| owner.object.clone())
    }

    pub(crate) fn is_claimed(&self, target: &T) -> bool {
        self.inner.lock().claimants(target).next().is_some()
    }

    /// The objects in a namespace whose target is selected.
    fn in_namespace(&self, namespace: &str, is_selected: impl Fn(&T) -> bool) -> Vec<ObjectKey> {
        let inner = self.inner.lock();
        let claimants = inner.by_object.iter().filter(|claimant| claimant.object.namespace == namespace);
        let selected = claimants.filter(|claimant| is_selected(&claimant.claim.target));
        selected.map(|claimant| claimant.object.clone()).collect()
    }

    /// Queues all objects whose target is affected.
    fn enqueue(&self, is_affected: impl Fn(&T) -> bool) {
        let inner = self.inner.lock();
        let affected = inner.by_object.iter().filter(|claimant| is_affected(&claimant.claim.target));
        self.queue.add(affected.map(|claimant| claimant.object.clone()));
    }
}

impl<T: Clone + Eq + Hash> ClaimsInner<T> {
    fn get(&self, object: &ObjectKey) -> Option<&Claimant<T>> {
        self.by_object
            .find(self.hasher.hash_one(object), |claimant| claimant.object == *object)
            .map(Arc::as_ref)
    }

    fn claimants(&self, target: &T) -> impl Iterator<Item = &Claimant<T>> {
        let candidates = self.by_target.iter_hash(self.hasher.hash_one(target)).map(Arc::as_ref);
        candidates.filter(move |claimant| claimant.claim.target == *target)
    }

    /// The other objects that claim the same target, and are not refused.
    fn rivals(&self, object: &ObjectKey) -> Vec<ObjectKey> {
        let claimants = self.get(object).into_iter().flat_map(|own| self.claimants(&own.claim.target));
        let objects = claimants.map(|claimant| &claimant.object);
        objects.filter(|other| *other != object && !self.refused.contains(*other)).cloned().collect()
    }

    /// The object must have no claim yet.
    fn insert(&mut self, claimant: Claimant<T>) {
        let of_object = |claimant: &Arc<Claimant<T>>| self.hasher.hash_one(&claimant.object);
        let of_target = |claimant: &Arc<Claimant<T>>| self.hasher.hash_one(&claimant.claim.target);
        let claimant = Arc::new(claimant);
        self.by_object.insert_unique(of_object(&claimant), Arc::clone(&claimant), of_object);
        self.by_target.insert_unique(of_target(&claimant), claimant, of_target);
    }

    /// Returns the target and the other objects that claim it.
    fn remove(&mut self, object: &ObjectKey) -> Option<(T, Vec<ObjectKey>)> {
        let is_own = |claimant: &Arc<Claimant<T>>| claimant.object == *object;
        let (removed, _) = self.by_object.find_entry(self.hasher.hash_one(object), is_own).ok()?.remove();
        let target = &removed.claim.target;
        self.by_target.find_entry(self.hasher.hash_one(target), is_own).ok()?.remove();
        Some((target.clone(), self.claimants(target).map(|other| other.object.clone()).collect()))
    }
}

/// The properties of a BrokerCluster that Topics and ConsumerGroups depend on.
#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub(crate) struct ClusterEntry {
    /// `spec.rebalance.bytesPerSecond`.
    pub reassignment_limit: Option<i64>,
    pub uid: String,
    pub is_deleted: bool,
    pub bootstrap: String,
    pub allowed_namespaces: Vec<String>,
    /// `spec.security`.
    pub security: Option<millrace_crds::SecuritySpec>,
    /// Whether the operator needs its certificate to manage the cluster.
    pub needs_certificate: bool,
    /// Whether it has `spec.objectStorage`.
    pub has_object_storage: bool,
    /// Whether its topics and users still belong to the cluster of `spec.migration`.
    pub is_migrating: bool,
    /// Whether it has `spec.migration` or `spec.inherited`, so that the principal of a certificate is its whole subject, as in Strimzi.
    pub keeps_subjects: bool,
}

impl ClusterEntry {
    /// Whether resources of `namespace` may belong to this cluster, whose key is `cluster`.
    pub(crate) fn allows(&self, cluster: &ObjectKey, namespace: &str) -> bool {
        cluster.namespace == namespace
            || self.allowed_namespaces.iter().any(|allowed| allowed == "*" || allowed == namespace)
    }
}

#[derive(Debug)]
pub(crate) struct ResourceIndex {
    /// `None` for a BrokerCluster that could never be parsed.
    clusters: Mutex<HashMap<ObjectKey, Option<ClusterEntry>>>,
    pub topics: Claims<KafkaEntity>,
    pub groups: Claims<KafkaEntity>,
    pub users: Claims<KafkaEntity>,
    pub schemas: Claims<KafkaEntity>,
    /// The Topics that have created their topic.
    topic_creators: Mutex<HashSet<ObjectKey>>,
    /// The workloads that ConsumerGroups scale.
    pub(crate) scale_targets: Claims<Workload>,
    pub cluster_queue: ReconcileQueue,
    pub topic_queue: ReconcileQueue,
    pub group_queue: ReconcileQueue,
    pub user_queue: ReconcileQueue,
    pub schema_queue: ReconcileQueue,
}

impl Default for ResourceIndex {
    fn default() -> Self {
        let (topic_queue, group_queue) = (ReconcileQueue::default(), ReconcileQueue::default());
        let (user_queue, schema_queue) = (ReconcileQueue::default(), ReconcileQueue::default());
        Self {
            clusters: Mutex::default(),
            topics: Claims { kind: Some(NameKind::Topic), ..Claims::new(topic_queue.clone()) },
            groups: Claims { kind: Some(NameKind::Group), ..Claims::new(group_queue.clone()) },
            users: Claims::new(user_queue.clone()),
            schemas: Claims { kind: Some(NameKind::Subject), ..Claims::new(schema_queue.clone()) },
            topic_creators: Mutex::default(),
            scale_targets: Claims::new(group_queue.clone()),
            cluster_queue: ReconcileQueue::default(),
            topic_queue,
            group_queue,
            user_queue,
            schema_queue,
        }
    }
}

impl ResourceIndex {
    pub(crate) fn cluster(&self, key: &ObjectKey) -> Option<ClusterEntry> {
        self.clusters.lock().get(key).cloned().flatten()
    }

    /// The first of the clusters with this name in any namespace.
    pub(crate) fn cluster_with_name(&self, name: &str) -> Option<ObjectKey> {
        self.clusters.lock().keys().filter(|key| key.name == name).min().cloned()
    }

    /// Whether a BrokerCluster exists that could never be parsed.
    pub(crate) fn is_invalid_cluster(&self, key: &ObjectKey) -> bool {
        self.clusters.lock().get(key).is_some_and(Option::is_none)
    }

    /// Updates a BrokerCluster. If it cannot be parsed, `entry` is `None` and the last valid entry remains.
    pub(crate) fn set_cluster(&self, key: &ObjectKey, entry: Option<ClusterEntry>) {
        let mut clusters = self.clusters.lock();
        let before = clusters.get(key).cloned();
        let after = entry.or_else(|| before.clone().flatten());
        clusters.insert(key.clone(), after.clone());
        drop(clusters);
        if before != Some(after) {
            self.enqueue_dependents(key);
        }
    }

    pub(crate) fn remove_cluster(&self, key: &ObjectKey) {
        self.clusters.lock().remove(key);
        self.enqueue_dependents(key);
    }

    /// Queues the Topics, ConsumerGroups, Users and Schemas of a cluster.
    pub(crate) fn enqueue_dependents(&self, cluster: &ObjectKey) {
        self.topics.enqueue(|topic| topic.cluster == *cluster);
        self.groups.enqueue(|group| group.cluster == *cluster);
        self.users.enqueue(|user| user.cluster == *cluster);
        self.schemas.enqueue(|subject| subject.cluster == *cluster);
    }

    /// Notes whether a Topic has created its topic, and queues the resources whose rights may depend on that.
    pub(crate) fn set_topic_creator(&self, topic: &ObjectKey, has_created: bool) {
        let mut creators = self.topic_creators.lock();
        let has_changed = if has_created { creators.insert(topic.clone()) } else { creators.remove(topic) };
        drop(creators);
        if !has_changed {
            return;
        }
        for claims in [&self.users, &self.groups, &self.schemas] {
            let affected =
                claims.in_namespace(&topic.namespace, |it| it.cluster.namespace != topic.namespace);
            if has_created {
                claims.queue.add(affected);
            } else if !affected.is_empty() {
                let queue = claims.queue.clone();
                tokio::spawn(async move {
                    tokio::time::sleep(REVOCATION_DELAY).await;
                    queue.add(affected);
                });
            }
        }
    }

    /// Whether the Topic that manages a topic is in `namespace`, and has created it.
    pub(crate) fn has_created(&self, namespace: &str, topic: &KafkaEntity) -> bool {
        let owner = self.owner(&self.topics, topic);
        owner.is_some_and(|owner| owner.namespace == namespace && self.topic_creators.lock().contains(&owner))
    }

    /// The object that manages a topic or group. Objects in namespaces that the cluster does not allow are
    /// ignored.
    pub(crate) fn owner(&self, claims: &Claims<KafkaEntity>, entity: &KafkaEntity) -> Option<ObjectKey> {
        let cluster = self.cluster(&entity.cluster);
        let is_allowed = |object: &ObjectKey| {
            cluster.as_ref().is_none_or(|cluster| cluster.allows(&entity.cluster, &object.namespace))
        };
        let Some(kind) = claims.kind else { return claims.owner(entity, is_allowed) };
        let assigned = cluster.as_ref().and_then(|cluster| cluster.security.as_ref()).map(prefixes);
        claims.entitled_owner(entity, is_allowed, |object| {
            let restricting = assigned.as_ref().filter(|_| object.namespace != entity.cluster.namespace);
            restricting.is_none_or(|assigned| self.is_in_scope(kind, object, entity, assigned))
        })
    }

    /// Whether the name belongs to the namespace of `object`. The claims of this kind are locked meanwhile.
    fn is_in_scope(
        &self,
        kind: NameKind,
        object: &ObjectKey,
        entity: &KafkaEntity,
        assigned: &[(&str, &str)],
    ) -> bool {
        let (resource, name, is_creator) = match kind {
            NameKind::Topic => {
                (ResourceKind::TOPIC, entity.name.as_str(), self.topic_creators.lock().contains(object))
            }
            NameKind::Group => (ResourceKind::GROUP, entity.name.as_str(), false),
            NameKind::Subject => {
                let name = topic_of(&entity.name);
                let topic = KafkaEntity { cluster: entity.cluster.clone(), name: name.to_owned() };
                (ResourceKind::TOPIC, name, self.has_created(&object.namespace, &topic))
            }
        };
        let has_created = |_: &str| is_creator;
        let scope = Scope { namespace: &object.namespace, prefixes: assigned, has_created: &has_created };
        scope.refusal_of_name(resource, name, true).is_none()
    }
}

#[cfg(test)]
mod tests {
    use futures_util::StreamExt;

    use super::*;

    fn key(name: &str) -> ObjectKey {
        ObjectKey::new("shop", name)
    }

    fn claim(target: &str, created: i64) -> Claim<String> {
        let (target, uid) = (target.to_owned(), format!("uid-{created}"));
        Claim { target, uid, created, is_deleted: false, is_established: false }
    }

    fn claims() -> Claims<String> {
        Claims::new(ReconcileQueue::default())
    }

    fn owner(claims: &Claims<String>, target: &str) -> Option<String> {
        claims.owner(&target.to_owned(), |_| true).map(|owner| owner.name)
    }

    fn queued(claims: &Claims<String>) -> Vec<String> {
        let mut names: Vec<String> = claims.queue.0.keys.lock().drain().map(|key| key.name).collect();
        names.sort();
        names
    }

    #[tokio::test]
    async fn a_key_that_is_added_twice_is_returned_once() {
        let queue = ReconcileQueue::default();
        queue.add([key("a")]);
        queue.add([key("a"), key("b")]);
        let mut stream = Box::pin(queue.stream());
        let keys = HashSet::from([stream.next().await.unwrap(), stream.next().await.unwrap()]);
        assert_eq!(keys, [key("a"), key("b")].into());
        assert!(futures_util::poll!(stream.next()).is_pending());
        queue.add([key("a")]);
        assert_eq!(stream.next().await, Some(key("a")));
    }

    #[test]
    fn the_oldest_object_is_the_owner_and_the_next_one_follows() {
        let claims = claims();
        claims.set(&key("young"), claim("orders", 200));
        claims.set(&key("old"), claim("orders", 100));
        assert_eq!((owner(&claims, "orders"), queued(&claims)), (Some("old".into()), vec!["young".into()]));
        claims.set(&key("old"), claim("orders", 100));
        assert!(queued(&claims).is_empty(), "nothing changed");
        claims.set(&key("old"), Claim { is_deleted: true, ..claim("orders", 100) });
        assert_eq!((owner(&claims, "orders"), queued(&claims)), (Some("young".into()), vec!["young".into()]));
        assert_eq!(claims.remove(&key("old")).as_deref(), Some("orders"));
        assert_eq!(claims.remove(&key("young")).as_deref(), Some("orders"));
        assert_eq!(owner(&claims, "orders"), None);
    }

    #[test]
    fn in_the_same_second_the_established_object_is_the_owner_then_the_first() {
        let claims = claims();
        let established = || Claim { is_established: true, ..claim("orders", 100) };
        claims.set(&key("z"), claim("orders", 100));
        claims.set(&key("a"), claim("orders", 100));
        assert_eq!(owner(&claims, "orders").as_deref(), Some("z"));
        claims.set(&key("a"), established());
        assert_eq!(owner(&claims, "orders").as_deref(), Some("a"));
        claims.set(&key("a"), Claim { uid: "created again".into(), ..claim("orders", 100) });
        assert_eq!(owner(&claims, "orders").as_deref(), Some("z"));
    }

    #[test]
    fn refused_objects_hold_no_name_and_try_again_one_at_a_time() {
        let claims = claims();
        let owner = |entitled: &str| {
            claims
                .entitled_owner(&"orders".to_owned(), |_| true, |object| object.name == entitled)
                .unwrap()
                .name
        };
        claims.set(&key("old"), Claim { is_established: true, ..claim("orders", 100) });
        claims.set(&key("young"), claim("orders", 200));
        queued(&claims);
        claims.refuse(&key("old"));
        assert_eq!((owner("young"), queued(&claims)), ("young".into(), vec!["young".into()]));
        assert_eq!(owner("old"), "old", "a mistake in its spec does not cost the owner its name");
        claims.refuse(&key("young"));
        assert!(queued(&claims).is_empty(), "refused objects would queue each other for ever");
        assert!(claims.readmit(&key("young")) && !claims.readmit(&key("old")));
    }

    #[test]
    fn a_changed_target_affects_the_objects_of_both() {
        let claims = claims();
        for (name, target, created) in [("one", "a", 1), ("two", "a", 2), ("three", "b", 3)] {
            claims.set(&key(name), claim(target, created));
        }
        queued(&claims);
        claims.set(&key("one"), claim("b", 1));
        assert_eq!(queued(&claims), ["three", "two"]);
        assert_eq!((owner(&claims, "a"), owner(&claims, "b")), (Some("two".into()), Some("one".into())));
    }

    #[test]
    fn objects_in_namespaces_that_the_cluster_does_not_allow_own_nothing() {
        let index = ResourceIndex::default();
        let entity = KafkaEntity { cluster: key("main"), name: "orders".into() };
        let claim = |created| Claim {
            target: entity.clone(),
            uid: String::new(),
            created,
            is_deleted: false,
            is_established: false,
        };
        let other = ObjectKey::new("elsewhere", "orders");
        index.topics.set(&other, claim(1));
        index.topics.set(&key("ours"), claim(2));
        let owner = |allowed: &[&str]| {
            let allowed_namespaces = allowed.iter().map(|&name| name.to_owned()).collect();
            index.set_cluster(&key("main"), Some(ClusterEntry { allowed_namespaces, ..Default::default() }));
            index.owner(&index.topics, &entity)
        };
        assert_eq!((owner(&[]), owner(&["billing"])), (Some(key("ours")), Some(key("ours"))));
        assert_eq!((owner(&["elsewhere"]), owner(&["*"])), (Some(other.clone()), Some(other)));
    }
}
