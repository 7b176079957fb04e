//! The parts of the commands that the page, `millrace serve` and `millrace dev` print for the user to type.

use millrace_metadata::image::ClusterImage;
use millrace_protocol::shell;
use millrace_service::config::ServerConfig;

const NAME: &str = "millrace";

/// The word that runs this program in a shell, from any directory: its name if `PATH` leads to it, otherwise its path.
pub fn program() -> String {
    let Ok(own) = std::env::current_exe().and_then(std::fs::canonicalize) else { return NAME.to_owned() };
    let path = std::env::var_os("PATH").unwrap_or_default();
    let found = std::env::split_paths(&path).find_map(|dir| dir.join(NAME).canonicalize().ok());
    if found.as_ref() == Some(&own) {
        NAME.to_owned()
    } else {
        shell::word(&own.to_string_lossy()).into_owned()
    }
}

/// Extends a command `PROGRAM produce TOPIC...` so that it creates the topic, unless the broker does.
pub fn creating_topic(produce: String, settings: &ServerConfig) -> String {
    match produce.rsplit_once(" produce ") {
        Some((program, arguments)) if !settings.topics.auto_create => {
            format!("{program} topics create {arguments} --if-not-exists && {produce}")
        }
        _ => produce,
    }
}

/// The command that writes the first records. `None` if no broker runs.
pub(super) fn first_records(image: &ClusterImage, settings: &ServerConfig) -> Option<String> {
    let address = bootstrap_server(image, settings)?;
    Some(creating_topic(format!("{} produce greetings -b {address}", program()), settings))
}

/// The address of this broker, or of another one if this node is only a controller. `None` if no broker runs.
pub(super) fn bootstrap_server(image: &ClusterImage, settings: &ServerConfig) -> Option<String> {
    let brokers = image.brokers.values().filter(|broker| !broker.fenced);
    let broker = brokers.min_by_key(|broker| broker.id != settings.node_id)?;
    let endpoints = broker.endpoints.iter();
    let endpoint =
        endpoints.min_by_key(|endpoint| endpoint.name == settings.cluster.inter_broker_listener)?;
    let (host, port) = (&endpoint.host, endpoint.port);
    Some(if host.contains(':') { format!("'[{host}]:{port}'") } else { format!("{host}:{port}") })
}
