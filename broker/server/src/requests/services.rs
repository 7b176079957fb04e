//! The shared parts of the broker. `startup` creates them; the table of APIs passes each handler the few that it uses.

use std::sync::Arc;

use millrace_network::{Connections, Peers};
use millrace_partitions::{FetchSessions, Fetchers, Partitions};
use millrace_quorum::Quorum;
use millrace_runtime::Tasks;
use millrace_runtime::blocking::CpuPool;

use super::TurnedAway;
use crate::authorization::Authorization;
use crate::config::LiveConfig;
use crate::controller::ControllerChannel;
use crate::coordinators::{Groups, ShareStates, Transactions};
use crate::lifecycle::BrokerLifecycle;
use crate::logging::LogLevels;
use crate::metadata::{MetadataLoader, MetadataView};
use crate::metrics::Metrics;
use crate::quotas::Quotas;
use crate::share::Queues;

pub(crate) struct Services {
    pub(crate) config: Arc<LiveConfig>,
    pub(crate) quorum: Arc<Quorum>,
    pub(crate) loader: Arc<MetadataLoader>,
    pub(crate) metadata: MetadataView,
    /// `None` without `authorizer.class.name`.
    pub(crate) authorization: Option<Arc<Authorization>>,
    pub(crate) quotas: Arc<Quotas>,
    pub(crate) controller: Arc<ControllerChannel>,
    pub(crate) lifecycle: Arc<BrokerLifecycle>,
    /// The tasks that run until the metadata log is closed.
    pub(crate) metadata_tasks: Tasks,
    /// Connections to other brokers.
    pub(crate) peers: Arc<Peers>,
    pub(crate) partitions: Arc<Partitions>,
    pub(crate) fetchers: Arc<Fetchers>,
    pub(crate) fetch_sessions: Arc<FetchSessions>,
    pub(crate) groups: Arc<Groups>,
    pub(crate) share_states: Arc<ShareStates>,
    pub(crate) transactions: Arc<Transactions>,
    pub(crate) queues: Arc<Queues>,
    pub(crate) levels: LogLevels,
    pub(crate) metrics: Arc<Metrics>,
    pub(crate) connections: Arc<Connections>,
    pub(crate) turned_away: TurnedAway,
    pub(crate) cpu_pool: CpuPool,
}
