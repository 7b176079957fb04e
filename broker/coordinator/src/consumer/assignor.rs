//! Computes the target assignment of a group (Kafka's `TargetAssignmentBuilder`, `UniformAssignor` and `RangeAssignor`).

use std::collections::{BTreeMap, BTreeSet, HashMap};
use std::sync::Arc;

use millrace_metadata::image::TopicsImage;
use millrace_protocol::Uuid;

use super::group::{ConsumerGroup, Partitions};

/// Limit for the rounds of balancing. Members with equal subscriptions need one.
const ROUNDS_MAX: usize = 16;

/// A server-side assignor.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Assignor {
    /// Gives all members the same number of partitions as far as their subscriptions allow, and moves as few as possible.
    Uniform,
    /// Divides each topic into ranges, so that a member gets the same partitions of topics of the same size.
    Range,
}

impl Assignor {
    /// The name in `group.remote.assignor`.
    #[must_use]
    pub const fn name(self) -> &'static str {
        match self {
            Self::Uniform => "uniform",
            Self::Range => "range",
        }
    }

    /// The assignor of this name.
    #[must_use]
    pub fn from_name(name: &str) -> Option<Self> {
        [Self::Uniform, Self::Range].into_iter().find(|assignor| assignor.name() == name)
    }

    /// The partitions of every member.
    pub(super) fn assign(self, group: &ConsumerGroup, topics: &TopicsImage) -> Vec<(Arc<str>, Partitions)> {
        let spec = Spec::new(group, topics);
        let assigned = match self {
            Self::Uniform => Uniform::assign(&spec),
            Self::Range => range(&spec),
        };
        let members = spec.members.iter().zip(assigned).map(|(member, slots)| {
            let partitions = slots.into_iter().map(|slot| (spec.topics[slot.topic].id, slot.index as i32));
            (Arc::clone(member.id), partitions.collect())
        });
        members.collect()
    }
}

/// A group in which members, topics and distinct subscriptions are numbered.
struct Spec<'a> {
    /// Static members come first, ordered by instance id, so that a restart does not change their ranges.
    members: Vec<MemberSpec<'a>>,
    topics: Vec<TopicSpec>,
    topic_numbers: HashMap<Uuid, usize>,
    /// The topics of each subscription.
    subscriptions: Vec<Vec<usize>>,
}

struct MemberSpec<'a> {
    id: &'a Arc<str>,
    subscription: usize,
    previous: &'a Partitions,
}

struct TopicSpec {
    id: Uuid,
    partitions: usize,
    /// The subscriptions that contain the topic, in ascending order.
    subscriptions: Vec<usize>,
    subscribers: usize,
}

/// A partition in a [`Spec`]. Neighbours in this order belong to different topics.
#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
struct Slot {
    index: usize,
    topic: usize,
}

impl<'a> Spec<'a> {
    fn new(group: &'a ConsumerGroup, image: &TopicsImage) -> Self {
        let (members, topics, topic_numbers, subscriptions) = Default::default();
        let mut spec = Self { members, topics, topic_numbers, subscriptions };
        let mut members: Vec<_> = group.members.iter().collect();
        members.sort_by_key(|(_, member)| {
            let instance_id = member.subscription.instance_id.as_deref();
            (instance_id.is_none(), instance_id)
        });
        let (mut numbers, mut sizes) = (BTreeMap::new(), Vec::new());
        for (id, member) in members {
            let names = &member.subscription.subscribed_topic_names;
            let subscription = *numbers.entry((names, member.regex())).or_insert_with(|| {
                let matched = group.matched_topics(member).into_iter().flatten();
                spec.add_subscription(names.iter().chain(matched).collect(), image);
                sizes.push(0);
                sizes.len() - 1
            });
            sizes[subscription] += 1;
            spec.members.push(MemberSpec { id, subscription, previous: group.target(id) });
        }
        for topic in &mut spec.topics {
            topic.subscribers = topic.subscriptions.iter().map(|subscription| sizes[*subscription]).sum();
        }
        spec
    }

    fn add_subscription(&mut self, names: BTreeSet<&String>, image: &TopicsImage) {
        let mut numbers = Vec::new();
        for topic in names.into_iter().filter_map(|name| image.by_name(name)) {
            let number = *self.topic_numbers.entry(topic.id).or_insert(self.topics.len());
            if number == self.topics.len() {
                let partitions = topic.partitions.len();
                self.topics.push(TopicSpec {
                    id: topic.id,
                    partitions,
                    subscriptions: Vec::new(),
                    subscribers: 0,
                });
            }
            self.topics[number].subscriptions.push(self.subscriptions.len());
            numbers.push(number);
        }
        self.subscriptions.push(numbers);
    }
}

fn range(spec: &Spec<'_>) -> Vec<Vec<Slot>> {
    // How many subscribers of each topic have their range.
    let mut served = vec![0; spec.topics.len()];
    let ranges = |member: &MemberSpec<'_>| {
        let mut slots = Vec::new();
        for &topic in &spec.subscriptions[member.subscription] {
            let TopicSpec { partitions, subscribers, .. } = spec.topics[topic];
            let start = |rank: usize| rank * (partitions / subscribers) + rank.min(partitions % subscribers);
            slots.extend((start(served[topic])..start(served[topic] + 1)).map(|index| Slot { index, topic }));
            served[topic] += 1;
        }
        slots
    };
    spec.members.iter().map(ranges).collect()
}

/// The state of [`Assignor::Uniform`]. The load of a member is the number of its partitions.
struct Uniform<'a> {
    spec: &'a Spec<'a>,
    slots: Vec<Vec<Slot>>,
    loads: Vec<usize>,
    /// The loads and members of each subscription.
    by_load: Vec<BTreeSet<(usize, usize)>>,
}

impl<'a> Uniform<'a> {
    fn assign(spec: &'a Spec<'a>) -> Vec<Vec<Slot>> {
        let mut is_taken: Vec<_> = spec.topics.iter().map(|topic| vec![false; topic.partitions]).collect();
        let by_load = vec![BTreeSet::new(); spec.subscriptions.len()];
        let mut this = Self { spec, slots: Vec::new(), loads: Vec::new(), by_load };
        // Members keep the partitions that still exist and that they still subscribe to.
        for (number, member) in spec.members.iter().enumerate() {
            let keep = |(topic_id, index): &(Uuid, i32)| {
                let (topic, index) = (*spec.topic_numbers.get(topic_id)?, usize::try_from(*index).ok()?);
                spec.topics[topic].subscriptions.binary_search(&member.subscription).ok()?;
                (!std::mem::replace(is_taken[topic].get_mut(index)?, true)).then_some(Slot { index, topic })
            };
            let mut kept: Vec<_> = member.previous.iter().filter_map(keep).collect();
            // Members give away their last partitions, so each receiver gets a share of every topic.
            kept.sort_unstable();
            this.by_load[member.subscription].insert((kept.len(), number));
            this.loads.push(kept.len());
            this.slots.push(kept);
        }
        // Topics with few subscribers leave the least choice, so they come first.
        let mut topics: Vec<_> = (0..spec.topics.len()).collect();
        topics.sort_by_key(|topic| spec.topics[*topic].subscribers);
        for topic in topics {
            for index in (0..spec.topics[topic].partitions).filter(|index| !is_taken[topic][*index]) {
                if let Some((load, member)) = this.least_loaded(topic) {
                    this.slots[member].push(Slot { index, topic });
                    this.set_load(member, load + 1);
                }
            }
        }
        for _ in 0..ROUNDS_MAX {
            if !this.balance() {
                break;
            }
        }
        this.slots
    }

    /// The load and number of the subscriber with the fewest partitions.
    fn least_loaded(&self, topic: usize) -> Option<(usize, usize)> {
        let subscriptions = self.spec.topics[topic].subscriptions.iter();
        subscriptions.filter_map(|subscription| self.by_load[*subscription].first().copied()).min()
    }

    fn set_load(&mut self, member: usize, load: usize) {
        let by_load = &mut self.by_load[self.spec.members[member].subscription];
        by_load.remove(&(std::mem::replace(&mut self.loads[member], load), member));
        by_load.insert((load, member));
    }

    /// Moves partitions from the most loaded members to subscribers that have at least two fewer. Returns whether any has moved.
    fn balance(&mut self) -> bool {
        let mut donors: BTreeSet<_> = self.loads.iter().copied().zip(0..).collect();
        let (mut staying, mut has_moved) = (Vec::new(), false);
        while let Some((load, donor)) = donors.pop_last() {
            if donors.first().is_none_or(|(least, _)| least + 1 >= load) {
                break;
            }
            while let Some(slot) = self.slots[donor].pop() {
                let Some((less, receiver)) =
                    self.least_loaded(slot.topic).filter(|(less, _)| less + 1 < load)
                else {
                    staying.push((donor, slot));
                    continue;
                };
                self.slots[receiver].push(slot);
                self.set_load(receiver, less + 1);
                self.set_load(donor, load - 1);
                donors.remove(&(less, receiver));
                donors.extend([(less + 1, receiver), (load - 1, donor)]);
                has_moved = true;
                break;
            }
        }
        staying.into_iter().rev().for_each(|(member, slot)| self.slots[member].push(slot));
        has_moved
    }
}
