//! Checks the files of OAUTHBEARER, and starts the tasks that fetch the keys of issuers.

use anyhow::{Context as _, anyhow};
use millrace_client::net::check_location;
use millrace_runtime::blocking;
use millrace_security::sasl::oauth::TOKEN_URL;
use millrace_service::config::SaslConfig;
use tokio::task::JoinSet;

/// The tasks end when the result is dropped. An issuer that cannot be reached does not prevent the start.
pub(super) fn follow_keys(sasl: &SaslConfig) -> anyhow::Result<JoinSet<()>> {
    for source in sasl.at_brokers.iter().chain(&sasl.at_controllers).filter_map(|login| login.tokens()) {
        blocking::in_place(|| check_location(&source.location)).context(TOKEN_URL)?;
    }
    let mut tasks = JoinSet::new();
    for (name, listener) in &sasl.listeners {
        let Some(tokens) = listener.tokens.clone() else { continue };
        blocking::in_place(|| tokens.check_files()).map_err(|reason| anyhow!("listener {name}: {reason}"))?;
        tasks.spawn(async move { tokens.follow_keys().await });
    }
    Ok(tasks)
}
