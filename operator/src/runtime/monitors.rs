//! The monitors of all clusters that resources refer to.

use std::collections::HashMap;
use std::sync::Arc;

use millrace_client::{Admin, ClientError};
use parking_lot::Mutex;

use crate::kafka::connect::connect;
use crate::kafka::monitor::{Change, ChangeListener, ClusterMonitor};
use crate::kafka::throughput::MetricsClient;
use crate::model::resource::ObjectKey;
use crate::runtime::index::{ClusterEntry, KafkaEntity, ResourceIndex};

#[derive(Debug)]
pub(crate) struct ClusterMonitors {
    index: Arc<ResourceIndex>,
    metrics: MetricsClient,
    /// With the uid of the BrokerCluster.
    monitors: Mutex<HashMap<ObjectKey, (String, Arc<ClusterMonitor>)>>,
}

impl ClusterMonitors {
    /// Changes that monitors report add resources to the queues of `index`.
    pub(crate) fn new(index: Arc<ResourceIndex>) -> Self {
        Self { index, metrics: MetricsClient::default(), monitors: Mutex::default() }
    }

    /// Starts a monitor if there is none. Returns [`ClientError::Closed`] if the cluster was deleted, or if it needs the
    /// operator's certificate and was not reconciled yet.
    pub(crate) fn get(
        &self,
        key: &ObjectKey,
        cluster: &ClusterEntry,
    ) -> Result<Arc<ClusterMonitor>, ClientError> {
        // Locked before the index is read: a cluster that is deleted afterwards is removed here as well.
        let mut monitors = self.monitors.lock();
        if self.index.cluster(key).is_none() {
            return Err(ClientError::Closed);
        }
        if let Some((uid, monitor)) = monitors.get(key)
            && *uid == cluster.uid
        {
            return Ok(Arc::clone(monitor));
        }
        if cluster.needs_certificate {
            return Err(ClientError::Closed);
        }
        let listener = self.listener(key.clone());
        let admin = connect(&cluster.bootstrap)?;
        let monitor = Arc::new(ClusterMonitor::start(admin, Some(self.metrics.clone()), listener));
        monitor.set_reassignment_limit(cluster.reassignment_limit);
        monitors.insert(key.clone(), (cluster.uid.clone(), Arc::clone(&monitor)));
        Ok(monitor)
    }

    /// Closes the monitor of the cluster with this uid, and starts one with another client.
    pub(crate) fn replace(&self, key: &ObjectKey, uid: &str, admin: Admin) -> Result<(), ClientError> {
        let mut monitors = self.monitors.lock();
        let cluster = self.index.cluster(key).ok_or(ClientError::Closed)?;
        let monitor = ClusterMonitor::start(admin, Some(self.metrics.clone()), self.listener(key.clone()));
        monitor.set_reassignment_limit(cluster.reassignment_limit);
        if let Some((_, previous)) = monitors.insert(key.clone(), (uid.to_owned(), Arc::new(monitor))) {
            previous.close();
        }
        Ok(())
    }

    /// The monitor of the cluster with this uid.
    pub(crate) fn of(&self, key: &ObjectKey, uid: &str) -> Option<Arc<ClusterMonitor>> {
        self.monitors.lock().get(key).filter(|(of, _)| of == uid).map(|(_, monitor)| Arc::clone(monitor))
    }

    pub(crate) fn existing(&self, key: &ObjectKey) -> Option<Arc<ClusterMonitor>> {
        self.monitors.lock().get(key).map(|(_, monitor)| Arc::clone(monitor))
    }

    pub(crate) fn all(&self) -> Vec<(ObjectKey, Arc<ClusterMonitor>)> {
        self.monitors.lock().iter().map(|(key, (_, monitor))| (key.clone(), Arc::clone(monitor))).collect()
    }

    /// Closes the monitor of a deleted cluster. Requests to its brokers fail at once.
    pub(crate) fn remove(&self, key: &ObjectKey) {
        if let Some((_, monitor)) = self.monitors.lock().remove(key) {
            monitor.close();
        }
    }

    fn listener(&self, cluster: ObjectKey) -> ChangeListener {
        let index = Arc::clone(&self.index);
        Arc::new(move |change| {
            let entity = |name| KafkaEntity { cluster: cluster.clone(), name };
            match change {
                Change::Cluster => index.cluster_queue.add([cluster.clone()]),
                Change::Reachability => {
                    index.cluster_queue.add([cluster.clone()]);
                    index.enqueue_dependents(&cluster);
                }
                Change::Topic(name) => index.topic_queue.add(index.owner(&index.topics, &entity(name))),
                Change::Group(id) => index.group_queue.add(index.owner(&index.groups, &entity(id))),
            }
        })
    }
}
