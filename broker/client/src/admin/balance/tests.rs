//! Examples of plans, and properties of the plans for random clusters.

use super::*;

const MIB: i64 = 1 << 20;
const SEEDS: u64 = 300;

#[derive(Debug, Clone, Default)]
struct Cluster {
    brokers: Vec<BrokerNode>,
    partitions: Vec<Assignment>,
    sizes: BTreeMap<TopicPartition, i64>,
}

impl Cluster {
    /// Brokers 0, 1, ... in turn in `racks` racks.
    fn new(brokers: i32, racks: i32) -> Self {
        let rack = |id: i32| (racks > 0).then(|| (id % racks).to_string());
        let brokers = (0..brokers).map(|id| BrokerNode { id, host: String::new(), port: 0, rack: rack(id) });
        Self { brokers: brokers.collect(), ..Self::default() }
    }

    /// The last brokers may be new, and the sizes are very different.
    fn random(seed: u64, has_racks: bool) -> Self {
        println!("seed {seed}");
        let mut random = fastrand::Rng::with_seed(seed);
        let brokers = random.i32(2..9);
        let mut cluster = Self::new(brokers, if has_racks { random.i32(1..5) } else { 0 });
        let old = random.i32(1..=brokers);
        for topic in 0..random.usize(1..15) {
            let (replicas, largest) = (random.usize(1..4), 1 << random.u32(10..34));
            for _ in 0..[1, 1, 3, 6, 12, 50][random.usize(..6)] {
                let mut replicas = random.choose_multiple(0..old, replicas);
                random.shuffle(&mut replicas);
                cluster.add(&format!("t{topic}"), &replicas, random.i64(0..largest));
            }
        }
        cluster
    }

    fn add(&mut self, topic: &str, replicas: &[i32], bytes: i64) {
        let number = self.partitions.iter().filter(|(partition, _)| &*partition.topic == topic).count();
        let partition = TopicPartition::new(topic, number as i32);
        self.sizes.insert(partition.clone(), bytes);
        self.partitions.push((partition, replicas.to_vec()));
    }

    fn plan(&self) -> Vec<Move> {
        plan_moves(&self.partitions, &self.sizes, &self.brokers)
    }

    fn after(&self, plan: &[Move]) -> Self {
        let mut after = self.clone();
        for one in plan {
            let (_, replicas) = after.partitions.iter_mut().find(|(name, _)| *name == one.partition).unwrap();
            assert_eq!(std::mem::replace(replicas, one.to.clone()), one.from);
        }
        after
    }

    /// For each broker, the sum of `value` over its replicas. The second argument is true for the preferred leader.
    fn sums(&self, value: impl Fn(&TopicPartition, bool) -> i64) -> Vec<i64> {
        let mut sums = vec![0; self.brokers.len()];
        for (partition, replicas) in &self.partitions {
            for id in replicas {
                sums[*id as usize] += value(partition, *id == replicas[0]);
            }
        }
        sums
    }

    fn bytes(&self) -> Vec<i64> {
        self.sums(|partition, _| self.sizes[partition])
    }

    fn racks_of(&self, replicas: &[i32]) -> usize {
        replicas.iter().map(|id| &self.brokers[*id as usize].rack).collect::<BTreeSet<_>>().len()
    }
}

fn spread(values: &[i64]) -> i64 {
    values.iter().max().unwrap() - values.iter().min().unwrap()
}

fn copied(plan: &[Move]) -> i64 {
    plan.iter().map(Move::copied_bytes).sum()
}

#[test]
fn brokers_with_equal_counts_get_equal_sizes() {
    let mut cluster = Cluster::new(5, 0);
    for (topic, mib) in [0, 0, 19, 0, 19, 0, 19, 19, 19, 19].into_iter().enumerate() {
        cluster.add(&format!("t{topic}"), &[topic as i32 / 2], mib * MIB);
    }
    assert_eq!(cluster.bytes(), [0, 19, 19, 38, 38].map(|mib| mib * MIB));
    let plan = cluster.plan();
    assert_eq!((plan.len(), copied(&plan)), (2, 19 * MIB), "{plan:?}");
    let after = cluster.after(&plan);
    assert_eq!((spread(&after.bytes()), after.sums(|_, _| 1)), (19 * MIB, vec![2; 5]));
}

#[test]
fn small_differences_move_nothing() {
    let with_sizes = |sizes: [i64; 4]| {
        let mut cluster = Cluster::new(2, 0);
        [0, 0, 1, 1].into_iter().zip(sizes).for_each(|(broker, bytes)| cluster.add("t", &[broker], bytes));
        cluster.plan().len()
    };
    assert_eq!(with_sizes([1000, 80, 1000, 0].map(|mib| mib * MIB)), 0, "less than a tenth");
    assert_eq!(with_sizes([400_000, 400_000, 0, 0]), 0, "less than a MiB");
    assert_eq!(with_sizes([1000, 1000, 890, 890].map(|mib| mib * MIB)), 0, "it would copy too much");
    assert_eq!(with_sizes([1000, 1000, 500, 500].map(|mib| mib * MIB)), 2);
    assert_eq!(with_sizes([i64::MAX, i64::MAX, -1, i64::MIN]), 2);
    assert_eq!(Cluster::new(0, 0).plan(), []);
}

#[test]
fn counts_are_balanced_with_small_partitions() {
    let mut cluster = Cluster::new(2, 0);
    for (topic, broker, mib) in [("a", 0, 100), ("b", 0, 0), ("c", 0, 0), ("d", 1, 100)] {
        cluster.add(topic, &[broker], mib * MIB);
    }
    let plan = cluster.plan();
    assert_eq!((plan.len(), copied(&plan)), (1, 0));
}

#[test]
fn a_plan_skips_partitions_that_have_changed() {
    let mut cluster = Cluster::new(3, 0);
    (0..6).for_each(|_| cluster.add("t", &[0], MIB));
    let plan = cluster.plan();
    assert_eq!(Move::waiting(&plan, &cluster.partitions).len(), 4);
    let mut later = cluster.after(&[plan[0].clone(), Move { to: vec![0, 1], ..plan[1].clone() }]);
    later.partitions.retain(|(partition, _)| *partition != plan[2].partition);
    assert_eq!(Move::waiting(&plan, &later.partitions), [(plan[3].partition.clone(), plan[3].to.clone())]);
}

#[test]
fn partitions_keep_their_number_of_replicas_and_use_all_racks() {
    for seed in 0..SEEDS {
        let cluster = Cluster::random(seed, true);
        let racks = cluster.racks_of(&cluster.brokers.iter().map(|broker| broker.id).collect::<Vec<_>>());
        for ((_, before), (_, after)) in
            cluster.partitions.iter().zip(&cluster.after(&cluster.plan()).partitions)
        {
            assert_eq!(
                (after.len(), after.iter().collect::<BTreeSet<_>>().len()),
                (before.len(), before.len())
            );
            assert_eq!(cluster.racks_of(after), racks.min(after.len()), "{before:?} to {after:?}");
        }
    }
}

#[test]
fn a_balanced_cluster_has_an_empty_plan() {
    for seed in 0..SEEDS {
        let cluster = Cluster::random(seed, seed % 2 == 0);
        let plan = cluster.plan();
        assert_eq!(cluster.after(&plan).plan(), []);
        let interrupted = cluster.after(&plan[..plan.len() / 2]);
        assert_eq!(interrupted.after(&interrupted.plan()).plan(), []);
    }
}

#[test]
fn counts_and_sizes_are_even_afterwards() {
    for seed in 0..SEEDS {
        let cluster = Cluster::random(seed, false);
        let after = cluster.after(&cluster.plan());
        assert!(spread(&after.sums(|_, _| 1)) <= 1);
        for topic in after.partitions.chunk_by(|(one, _), (next, _)| one.topic == next.topic) {
            assert!(spread(&after.sums(|partition, _| i64::from(partition.topic == topic[0].0.topic))) <= 1);
        }
        let leaders = after.sums(|_, is_leader| i64::from(is_leader));
        assert!(spread(&leaders) <= 2, "{leaders:?}");
        let (bytes, largest) = (after.bytes(), *after.sizes.values().max().unwrap());
        let tolerance = (bytes.iter().sum::<i64>() / bytes.len() as i64 / 10).max(MIB);
        assert!(spread(&bytes) <= tolerance.max(2 * largest), "{bytes:?}, largest {largest}");
    }
}

#[test]
fn new_brokers_get_little_more_than_their_share() {
    for seed in 0..SEEDS {
        println!("seed {seed}");
        let mut random = fastrand::Rng::with_seed(seed);
        let (old, new) = (random.i32(3..6), random.i32(1..4));
        let mut cluster = Cluster::new(old + new, 0);
        for topic in 0..random.usize(4..10) {
            let size = random.i64(10..1000) * MIB;
            for number in 0..old * random.i32(2..6) {
                let replicas = [0, 1, 2].map(|position| (number + position) % old);
                cluster.add(&format!("t{topic}"), &replicas, random.i64(size / 2..size));
            }
        }
        let plan = cluster.plan();
        let average = cluster.bytes().iter().sum::<i64>() / i64::from(old + new);
        assert!(copied(&plan) <= average * i64::from(new) * 5 / 4, "{} for {new} x {average}", copied(&plan));
        let bytes = cluster.after(&plan).bytes();
        assert!(spread(&bytes) <= average / 5, "{bytes:?}");
    }
}
