//! Tells the user how the node has started, and where to reach it.

use std::io::IsTerminal as _;
use std::net::SocketAddr;

use millrace_metadata::config::TopicConfig;
use millrace_metadata::image::ClusterImage;
use millrace_network::BoundListener;
use millrace_service::config::ServerConfig;
use tracing::info;

fn show(listener: &BoundListener) -> String {
    format!("{}://{}", listener.name, listener.address)
}

/// Logs the address through which other nodes join.
pub(super) fn log_controller_address(settings: &ServerConfig, listeners: &[BoundListener]) {
    if settings.cluster.quorum.is_voter
        && let Some(listener) = listeners.iter().find(|listener| listener.is_for_controller)
    {
        info!("other nodes can join through {}", show(listener));
    }
}

/// Logs the choice for the topics that do not set `flush.messages`.
pub(super) fn log_syncs(settings: &ServerConfig, image: &ClusterImage) {
    let node = settings.node_id.to_string();
    match TopicConfig::resolve(&image.configs.topic_layers("", &node, &settings.properties)).flush.messages {
        1 => info!("records are synced to disk before they are acknowledged"),
        messages => info!(
            "records are acknowledged without a sync, as in Kafka, because log.flush.interval.messages is {messages}; a power \
             cut of all replicas can lose them"
        ),
    }
}

pub(super) fn log_ready(settings: &ServerConfig, for_clients: &[BoundListener], http: Option<SocketAddr>) {
    let mut addresses: Vec<_> = for_clients.iter().map(show).collect();
    addresses.extend(http.map(|address| format!("http://{address}")));
    let dirs: Vec<_> = settings.log_dirs.iter().map(|dir| dir.display().to_string()).collect();
    let version = env!("CARGO_PKG_VERSION");
    if cfg!(quick_build) {
        info!("this is a quick build; for production and benchmarks, use that of `make build`");
    }
    if settings.cluster.is_broker {
        info!("millrace {version} listens on {}, data in {}", addresses.join(", "), dirs.join(", "));
    } else {
        info!("millrace {version} is a controller, data in {}", dirs.join(", "));
    }
    if std::io::stdout().is_terminal()
        && let Some(listener) = for_clients.first()
    {
        println!(
            "\nReady. To write your first records, type in another terminal:\n\n  {}\n",
            millrace_web::creating_topic(first_command(&millrace_web::program(), listener.address), settings)
        );
        if let Some(address) = http {
            println!("Status page: http://{}/\n", browser_address(address));
        }
    }
}

/// The address to type in a browser on this machine.
fn browser_address(address: SocketAddr) -> String {
    if address.ip().is_unspecified() { format!("localhost:{}", address.port()) } else { address.to_string() }
}

/// The command that writes records to a broker. Without the address, it would go to the current profile.
fn first_command(program: &str, address: SocketAddr) -> String {
    let produce = format!("{program} produce greetings");
    match (address.ip().is_unspecified(), address.port()) {
        (true, port) => format!("{produce} -b localhost:{port}"),
        // Shells expand brackets.
        _ if address.is_ipv6() => format!("{produce} -b '{address}'"),
        _ => format!("{produce} -b {address}"),
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_first_command_has_the_address() {
        let command = |address: &str| first_command("./millrace", address.parse().unwrap());
        assert_eq!(command("127.0.0.1:9092"), "./millrace produce greetings -b 127.0.0.1:9092");
        assert_eq!(command("0.0.0.0:9092"), "./millrace produce greetings -b localhost:9092");
        assert_eq!(command("0.0.0.0:9093"), "./millrace produce greetings -b localhost:9093");
        assert_eq!(command("10.0.0.7:9092"), "./millrace produce greetings -b 10.0.0.7:9092");
    }
}
