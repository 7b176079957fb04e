//! Loads the certificates of the listeners, and follows changes of their files.

use std::sync::Arc;
use std::time::Duration;

use anyhow::anyhow;
use millrace_network::ListenerTls;
use millrace_runtime::blocking::ThreadPool;
use millrace_runtime::clock::next_tick;
use millrace_service::config::ServerConfig;

/// The files are compared by content. Kubernetes replaces a link to their directory, which inotify reports as a removal.
const RELOAD_INTERVAL: Duration = Duration::from_secs(2);

/// The certificates of all listeners with TLS.
#[derive(Debug, Clone)]
pub(crate) struct Certificates(pub(crate) Vec<Arc<ListenerTls>>);

impl Certificates {
    /// Reads and checks the files. Blocks on the disk.
    pub(crate) fn load(settings: &ServerConfig) -> anyhow::Result<Self> {
        let loaded = settings.tls.iter().map(|config| {
            let loaded = ListenerTls::load(config.clone());
            loaded.map(Arc::new).map_err(|error| anyhow!("listener {}: {error}", config.listener))
        });
        loaded.collect::<anyhow::Result<_>>().map(Self)
    }

    pub(super) fn of(&self, listener: &str) -> Option<Arc<ListenerTls>> {
        self.0.iter().find(|tls| tls.listener() == listener).cloned()
    }

    pub(super) async fn follow_files(self) {
        let thread = ThreadPool::for_periodic_work();
        while !self.0.is_empty() {
            next_tick(RELOAD_INTERVAL).await;
            let all = self.0.clone();
            thread.run(move || all.iter().for_each(|tls| tls.reload())).await;
        }
    }
}
