//! The pause between the restarts of two brokers. A new pod has a new address, but DNS caches answer with the old one for a while.
//! If the next broker stopped meanwhile, its partitions and the quorum would depend on a broker that clients and other brokers cannot reach.

use std::time::Duration;

use k8s_openapi::jiff::Timestamp;
use millrace_crds::Condition;

use super::evictions::Evictions;
use crate::controllers::broker_cluster::children::Children;
use crate::model::conditions::{EVICTABLE, is_false};

/// The brokers that others cannot rely on yet. It is empty for a single broker, and if the pause is turned off.
#[derive(Debug, Default)]
pub(super) struct Pause {
    /// Those without a ready pod.
    missing: Vec<i32>,
    /// Those that have just become ready, each with the rest of its pause.
    returned: Vec<(i32, Duration)>,
}

impl Pause {
    pub(super) fn new(children: &Children, length: Duration, now: Timestamp) -> Self {
        let mut pause = Self::default();
        if length.is_zero() || children.nodes().count() < 2 {
            return pause;
        }

        for broker in children.nodes() {
            let mut pods = children.pods.iter().filter(|pod| pod.state.is_ready && !pod.state.is_deleted);
            let Some(pod) = pods.find(|pod| pod.state.broker == broker) else {
                pause.missing.push(broker);
                continue;
            };
            // The clock of the pod's node may be far ahead.
            let age = pod.ready_since.map_or(length, |since| now.duration_since(since).unsigned_abs());
            pause.returned.extend((age < length).then(|| (broker, length - age)));
        }
        pause
    }

    /// The time until the next change.
    pub(super) fn remaining(&self) -> Option<Duration> {
        self.returned.iter().map(|(_, remaining)| *remaining).min()
    }

    /// Why this broker has to keep running.
    pub(super) fn reason_to_keep(&self, broker: i32) -> Option<String> {
        self.returned.iter().find(|(other, _)| *other != broker).map(|(other, _)| reason(*other))
    }

    /// The refusal begins when a pod stops, because a drain evicts the next pod as soon as the new one is ready.
    pub(super) fn evictions(&self) -> Option<Evictions> {
        let returned = self.returned.iter().map(|(broker, _)| broker);
        let behind = Vec::from_iter(self.missing.iter().chain(returned).copied());
        let except = behind.first().copied().filter(|_| behind.len() == 1);
        (!behind.is_empty()).then_some(Evictions::Refused { behind, except })
    }

    /// The condition Evictable. A missing pod needs none, because Kubernetes would refuse evictions anyway.
    pub(super) fn condition(&self) -> Option<Condition> {
        self.returned.first().map(|(broker, _)| is_false(EVICTABLE, "BrokerJustStarted", reason(*broker)))
    }
}

fn reason(broker: i32) -> String {
    format!(
        "broker {broker} has just started, and the others keep running until DNS caches have its new address \
         (operator.restartPauseSeconds in the chart)"
    )
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::controllers::broker_cluster::observe::tests::cluster;
    use crate::controllers::broker_cluster::plan::stages::tests::running;

    /// For pods that have been ready for these seconds, or are not ready.
    fn pause(length: u64, ages: &[Option<i64>]) -> Pause {
        let mut children =
            running(&cluster(&format!("{{replicas: {}, storage: {{size: 1Gi}}}}", ages.len())));
        for (pod, age) in children.pods.iter_mut().zip(ages) {
            pod.state.is_ready = age.is_some();
            pod.ready_since = age.map(|age| Timestamp::from_second(-age).unwrap());
        }
        Pause::new(&children, Duration::from_secs(length), Timestamp::UNIX_EPOCH)
    }

    #[test]
    fn the_other_brokers_stay_from_the_stop_of_a_pod_until_the_end_of_its_pause() {
        let only_1 = Some(Evictions::Refused { behind: vec![1], except: Some(1) });
        let stopped = pause(35, &[Some(900), None, Some(900)]);
        assert_eq!((stopped.evictions(), stopped.condition()), (only_1.clone(), None));

        let returned = pause(35, &[Some(900), Some(34), Some(900)]);
        assert_eq!((returned.evictions(), returned.remaining()), (only_1, Some(Duration::from_secs(1))));
        assert!(returned.reason_to_keep(2).unwrap().starts_with("broker 1 has just started"));
        assert_eq!(returned.reason_to_keep(1), None);

        let both = pause(35, &[None, Some(3), Some(900)]);
        assert_eq!(both.evictions(), Some(Evictions::Refused { behind: vec![0, 1], except: None }));
    }

    #[test]
    fn nothing_waits_after_the_pause_without_one_or_for_a_single_broker() {
        let with_wrong_clock = pause(35, &[Some(35), Some(-3600), Some(900)]);
        for free in [with_wrong_clock, pause(0, &[Some(0), None, Some(900)]), pause(35, &[Some(1)])] {
            assert_eq!((free.evictions(), free.condition(), free.reason_to_keep(2)), (None, None, None));
        }
    }
}
