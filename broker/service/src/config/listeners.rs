//! Listeners: the addresses that the broker binds, and the advertised addresses that clients connect to. The rules are
//! Kafka's (`SocketServerConfigs.listenerListToEndPoints`, `KafkaConfig.validateValues`).

use std::collections::HashMap;
use std::net::{Ipv4Addr, SocketAddr, ToSocketAddrs as _};

use millrace_http::bind_address;
use millrace_network::Listener;
use millrace_security::SecurityProtocol;

use super::inputs::Settings;
use super::quorum::{is_broker, voters};
use super::server::{InvalidSetting, Values, node_id};

const LISTENERS: &str = "listeners";
const ADVERTISED: &str = "advertised.listeners";
const PROTOCOL_MAP: &str = "listener.security.protocol.map";
const INTER_BROKER: &str = "inter.broker.listener.name";
const CONTROLLERS: &str = "controller.listener.names";

/// `NAME://HOST:PORT`. An empty host means all interfaces.
#[derive(Debug, Clone, PartialEq, Eq)]
struct Endpoint {
    name: String,
    host: String,
    port: u16,
}

/// Derives `listeners` from related settings if it is not set. With `advertised.listeners`, the broker binds the
/// advertised ports on all interfaces, as in the common Kafka images. Otherwise, `host.name`, `port`,
/// `advertised.host.name` and `advertised.port` apply, which Kafka removed in 3.0.
pub(super) fn derive_listeners(settings: &mut Settings) {
    if settings.get(LISTENERS).is_some() {
        return;
    }
    if let Some(advertised) = settings.get(ADVERTISED) {
        // An invalid list is reported when advertised.listeners is read.
        let endpoints = advertised.split(',').map(|text| Endpoint::parse(text.trim()));
        let all_interfaces =
            endpoints.map(|endpoint| endpoint.map(|Endpoint { name, port, .. }| format!("{name}://:{port}")));
        if let Some(listeners) = all_interfaces.collect::<Option<Vec<_>>>() {
            settings.derive(LISTENERS, listeners.join(","), ADVERTISED);
        }
        return;
    }
    let keys = ["advertised.host.name", "advertised.port", "host.name", "port"];
    let Some(origin) = keys.into_iter().find(|key| settings.get(key).is_some()) else { return };
    let [advertised_host, advertised_port, host, port] = keys.map(|key| settings.get(key));
    let host = host.unwrap_or(if advertised_host.is_some() { "" } else { "127.0.0.1" });
    let port = port.unwrap_or("9092");
    let (advertised_host, advertised_port) =
        (advertised_host.unwrap_or(host), advertised_port.unwrap_or(port));
    let listener = format!("PLAINTEXT://{host}:{port}");
    let advertised = format!("PLAINTEXT://{advertised_host}:{advertised_port}");
    settings.derive(LISTENERS, listener, origin);
    settings.derive(ADVERTISED, advertised, origin);
}

/// The listeners for clients, followed by those for the controller. A listener for the controller is omitted with a
/// warning if nothing would use it.
pub(super) fn listeners(
    values: &Values<'_>,
    warnings: &mut Vec<String>,
) -> Result<Vec<Listener>, InvalidSetting> {
    let controllers: Vec<_> = values.list(CONTROLLERS).iter().map(|name| name.to_uppercase()).collect();
    let inter_broker = values.text(INTER_BROKER).map(|name| name.to_uppercase());
    let mut endpoints = parse_endpoints(LISTENERS, values)?;
    check_names_and_ports(&endpoints)?;
    let mut for_controller: Vec<_> =
        endpoints.extract_if(.., |endpoint| controllers.contains(&endpoint.name)).collect();
    let is_broker = is_broker(values);
    if is_broker == endpoints.is_empty() {
        let reason = match endpoints.first() {
            None => "at least one listener for clients must be defined".to_owned(),
            Some(Endpoint { name, .. }) => format!(
                "{name} is for clients, and this node has only the role controller: {CONTROLLERS} must name all listeners"
            ),
        };
        return Err((values.first_set([LISTENERS, CONTROLLERS]), reason));
    }
    let protocols = protocols(values);
    check_protocols(&endpoints, &protocols, values)?;
    let (voters, is_controller) = voters(values, node_id(values)?)?;
    let has_other_brokers = !is_controller || voters.len() > 1;
    if let [Endpoint { name, .. }] = &endpoints[..]
        && has_other_brokers
        && inter_broker.as_ref().is_none_or(|inter_broker| inter_broker == name)
    {
        warnings.push(format!(
            "brokers copy records through the clients' listener {name}, so a client can pretend to be a broker; if you do \
             not trust all clients, set {INTER_BROKER} to a listener that only brokers can reach"
        ));
    }
    for_controller.retain(|Endpoint { name, .. }| {
        let is_used = is_controller || inter_broker.as_ref() == Some(name);
        if !is_used {
            warnings.push(format!("listener {name} is not opened: this node is not a controller"));
        }
        is_used
    });
    if endpoints.is_empty() && for_controller.is_empty() {
        let reason = warnings.pop().unwrap_or_else(|| "at least one listener must be defined".to_owned());
        return Err((LISTENERS, reason));
    }
    endpoints.extend(for_controller);
    let is_advertised = |endpoint: &Endpoint| {
        !controllers.contains(&endpoint.name) || inter_broker.as_ref() == Some(&endpoint.name)
    };
    let (mut advertised, advertised_to_controllers): (Vec<_>, Vec<_>) =
        parse_endpoints(ADVERTISED, values)?.into_iter().partition(is_advertised);
    let may_be_advertised: Vec<_> =
        endpoints.iter().filter(|endpoint| is_advertised(endpoint)).cloned().collect();
    if advertised.is_empty() {
        advertised.clone_from(&may_be_advertised);
    }
    if is_broker {
        check_advertised(&advertised, &may_be_advertised, values)?;
    }
    let listeners = endpoints.into_iter().map(|endpoint| {
        let bind = resolve(&endpoint)?;
        let mut all_advertised = advertised.iter().chain(&advertised_to_controllers);
        let Endpoint { host, port, .. } =
            all_advertised.find(|other| other.name == endpoint.name).unwrap_or(&endpoint);
        let advertised_host = if is_wildcard(host) { host_name() } else { host.clone() };
        let is_for_controller = controllers.contains(&endpoint.name);
        let protocol = protocol_of(values, &endpoint.name)?;
        Ok(Listener {
            bind,
            advertised_host,
            advertised_port: *port,
            is_for_controller,
            protocol,
            name: endpoint.name,
        })
    });
    listeners.collect()
}

fn parse_endpoints(key: &'static str, values: &Values<'_>) -> Result<Vec<Endpoint>, InvalidSetting> {
    let expected = "expected NAME://HOST:PORT, such as PLAINTEXT://localhost:9092";
    let endpoints = values
        .list(key)
        .into_iter()
        .map(|text| Endpoint::parse(&text).ok_or_else(|| (key, format!("cannot parse {text}: {expected}"))));
    endpoints.collect()
}

impl Endpoint {
    fn parse(text: &str) -> Option<Self> {
        let (name, address) = text.split_once("://")?;
        let (host, port) = address.rsplit_once(':')?;
        let host = host.strip_prefix('[').and_then(|host| host.strip_suffix(']')).unwrap_or(host);
        let is_valid = |letter: char| letter.is_ascii_alphanumeric() || "-%._:".contains(letter);
        if name.is_empty() || !host.chars().all(is_valid) {
            return None;
        }
        Some(Self { name: name.to_uppercase(), host: host.to_owned(), port: port.parse().ok()? })
    }
}

/// Whether a listener on this host binds all interfaces. Clients cannot connect to such an address.
fn is_wildcard(host: &str) -> bool {
    matches!(host, "" | "0.0.0.0" | "::")
}

fn check_names_and_ports(endpoints: &[Endpoint]) -> Result<(), InvalidSetting> {
    for (position, Endpoint { name, host, port }) in endpoints.iter().enumerate() {
        for other in &endpoints[..position] {
            if other.name == *name {
                let reason = format!("each listener must have a different name; {name} is used twice");
                return Err((LISTENERS, reason));
            }
            let same_host = other.host == *host || is_wildcard(&other.host) || is_wildcard(host);
            if *port != 0 && other.port == *port && same_host {
                let reason = format!("each listener must have a different port; {port} is used twice");
                return Err((LISTENERS, reason));
            }
        }
    }
    Ok(())
}

/// The security protocol of each listener.
fn protocols(values: &Values<'_>) -> HashMap<String, String> {
    let protocol_map = values.text(PROTOCOL_MAP).unwrap_or_default().to_uppercase();
    let pairs = protocol_map.split(',').filter_map(|pair| pair.split_once(':'));
    pairs.map(|(name, protocol)| (name.trim().to_owned(), protocol.trim().to_owned())).collect()
}

/// The protocol of a listener of this or another node. Without one, a listener for controllers uses PLAINTEXT, unless another
/// listener is secured.
pub(super) fn protocol_of(values: &Values<'_>, listener: &str) -> Result<SecurityProtocol, InvalidSetting> {
    let mut protocols = protocols(values);
    let Some(name) = protocols.remove(listener) else {
        let is_secured = |it: &Endpoint| protocols.get(&it.name).is_some_and(|name| name != "PLAINTEXT");
        if !listener.is_empty()
            && let Some(Endpoint { name, .. }) =
                parse_endpoints(LISTENERS, values)?.into_iter().find(is_secured)
        {
            let reason = format!(
                "listener {listener} has no security protocol; it would be open although {name} is secured"
            );
            return Err((PROTOCOL_MAP, reason));
        }
        return Ok(SecurityProtocol::Plaintext);
    };
    let unknown =
        || (PROTOCOL_MAP, format!("listener {listener} uses {name}, which is not a security protocol"));
    SecurityProtocol::from_name(&name).ok_or_else(unknown)
}

/// Rejects listeners whose security protocol is not supported.
fn check_protocols(
    endpoints: &[Endpoint],
    protocols: &HashMap<String, String>,
    values: &Values<'_>,
) -> Result<(), InvalidSetting> {
    for Endpoint { name, .. } in endpoints {
        match protocols.get(name).map(String::as_str) {
            Some(protocol) if SecurityProtocol::from_name(protocol).is_some() => {}
            Some(protocol) => {
                let reason = format!(
                    "listener {name} uses {protocol}, which is not PLAINTEXT, SSL, SASL_PLAINTEXT or SASL_SSL"
                );
                return Err((LISTENERS, reason));
            }
            None => {
                let hint = format!("add {name}:PLAINTEXT to {PROTOCOL_MAP}");
                let reason = format!("listener {name} has no security protocol; {hint}");
                return Err((values.first_set([PROTOCOL_MAP, LISTENERS]), reason));
            }
        }
    }
    Ok(())
}

fn check_advertised(
    advertised: &[Endpoint],
    endpoints: &[Endpoint],
    values: &Values<'_>,
) -> Result<(), InvalidSetting> {
    let names = |endpoints: &[Endpoint]| -> Vec<String> {
        endpoints.iter().map(|endpoint| endpoint.name.clone()).collect()
    };
    let (names, advertised_names) = (names(endpoints), names(advertised));
    for Endpoint { name, host, port } in advertised {
        if !names.contains(name) {
            let reason = format!(
                "listener names must be equal to or a subset of the ones defined in {LISTENERS}; {name} is not one \
                 of {}",
                names.join(", ")
            );
            return Err((ADVERTISED, reason));
        }
        if host == "0.0.0.0" {
            let reason = format!(
                "clients cannot connect to 0.0.0.0; set {ADVERTISED} to an address that they can reach, such as \
                 {name}://localhost:{port}"
            );
            return Err((values.first_set([ADVERTISED, LISTENERS]), reason));
        }
    }
    match values.text(INTER_BROKER).map(|name| name.to_uppercase()) {
        Some(name) if !advertised_names.contains(&name) => {
            let reason = format!(
                "must be a listener name defined in {ADVERTISED}; {name} is not one of the valid options, {}",
                advertised_names.join(", ")
            );
            Err((INTER_BROKER, reason))
        }
        _ => Ok(()),
    }
}

fn resolve(Endpoint { name, host, port }: &Endpoint) -> Result<SocketAddr, InvalidSetting> {
    if host.is_empty() {
        return Ok(bind_address((Ipv4Addr::UNSPECIFIED, *port).into()));
    }
    let unknown =
        |reason: &str| (LISTENERS, format!("the host of {name}://{host}:{port} is not known: {reason}"));
    let mut addresses =
        (host.as_str(), *port).to_socket_addrs().map_err(|error| unknown(&error.to_string()))?;
    addresses.next().map(bind_address).ok_or_else(|| unknown("it has no address"))
}

/// The advertised host of a listener on all interfaces.
fn host_name() -> String {
    rustix::system::uname().nodename().to_string_lossy().into_owned()
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::config::{Inputs, LiveConfig};

    /// Returns the listeners and the number of warnings, or the errors.
    fn read(settings: &[&str]) -> Result<(Vec<Listener>, usize), String> {
        let overrides = settings.iter().map(|setting| (*setting).to_owned()).collect();
        let (config, warnings) = LiveConfig::load_from(Inputs { overrides, ..Inputs::default() })?;
        Ok((config.load().listeners.clone(), warnings.len()))
    }

    /// Each listener as `NAME BIND ADVERTISED`.
    fn show(settings: &[&str]) -> Vec<String> {
        let listeners = read(settings).unwrap().0.into_iter();
        let shown = listeners.map(
            |Listener { name, bind, advertised_host, advertised_port, is_for_controller, .. }| {
                let controller = if is_for_controller { " controller" } else { "" };
                format!("{name} {bind} {advertised_host}:{advertised_port}{controller}")
            },
        );
        shown.collect()
    }

    #[test]
    fn the_default_is_localhost() {
        assert_eq!(show(&[]), ["PLAINTEXT 127.0.0.1:9092 127.0.0.1:9092"]);
    }

    #[test]
    fn listeners_are_derived_from_related_settings() {
        let map = "listener.security.protocol.map=INTERNAL:PLAINTEXT,EXTERNAL:PLAINTEXT";
        assert_eq!(
            show(&[map, "advertised.listeners=INTERNAL://kafka:29092, EXTERNAL://[::1]:9092"]),
            ["INTERNAL [::]:29092 kafka:29092", "EXTERNAL [::]:9092 ::1:9092"]
        );
        assert_eq!(
            show(&["listeners=PLAINTEXT://127.0.0.1:1", "advertised.listeners=PLAINTEXT://b:2", "port=3"]),
            ["PLAINTEXT 127.0.0.1:1 b:2"]
        );
        assert_eq!(
            show(&["advertised.host.name=kafka", "advertised.port=19092"]),
            ["PLAINTEXT [::]:9092 kafka:19092"]
        );
        // With only a port, the broker binds localhost, so that the network cannot reach a development machine.
        assert_eq!(show(&["port=9095"]), ["PLAINTEXT 127.0.0.1:9095 127.0.0.1:9095"]);
    }

    #[test]
    fn without_a_host_the_host_name_is_advertised() {
        assert!(!host_name().is_empty());
        assert_eq!(
            show(&["listeners=PLAINTEXT://:9092"]),
            [format!("PLAINTEXT [::]:9092 {}:9092", host_name())]
        );
    }

    /// Kafka does not advertise such a listener at all, so its clients cannot find the leaders of partitions.
    #[test]
    fn a_listener_on_all_interfaces_that_is_not_in_advertised_listeners_has_the_host_name() {
        for host in ["", "0.0.0.0", "[::]"] {
            let settings = [
                &format!("listeners=INTERNAL://{host}:19092,EXTERNAL://{host}:9092"),
                "listener.security.protocol.map=INTERNAL:PLAINTEXT,EXTERNAL:PLAINTEXT",
                "advertised.listeners=EXTERNAL://broker.example.com:443",
            ];
            let internal = format!("INTERNAL [::]:19092 {}:19092", host_name());
            assert_eq!(show(&settings), [internal.as_str(), "EXTERNAL [::]:9092 broker.example.com:443"]);
        }
    }

    #[test]
    fn listeners_for_the_controller_are_opened_only_if_they_are_used() {
        let settings = [
            "listeners=CONTROLLER://127.0.0.1:9093,PLAINTEXT://0.0.0.0:9092",
            "advertised.listeners=PLAINTEXT://localhost:9092,CONTROLLER://localhost:9093",
            "inter.broker.listener.name=PLAINTEXT",
            "controller.listener.names=CONTROLLER",
        ];
        // As in Java, 0.0.0.0 includes IPv6.
        let for_clients = "PLAINTEXT [::]:9092 localhost:9092";
        assert_eq!(show(&settings), [for_clients, "CONTROLLER 127.0.0.1:9093 localhost:9093 controller"]);
        // There is also a warning about the listener between brokers.
        let unused = [&settings[..], &["controller.quorum.voters=7@other:9093"]].concat();
        assert_eq!(show(&unused), [for_clients]);
        assert_eq!(read(&unused).unwrap().1, 2);
    }

    #[test]
    fn a_node_that_is_only_a_controller_has_no_listener_for_clients() {
        let read_with = |listeners: &str| {
            read(&["process.roles=controller", "controller.listener.names=CONTROLLER", listeners])
        };
        let (listeners, _) = read_with("listeners=CONTROLLER://127.0.0.1:9093").unwrap();
        assert!(listeners.len() == 1 && listeners[0].is_for_controller, "{listeners:?}");
        let reason = read_with("listeners=CONTROLLER://127.0.0.1:9093,OTHER://127.0.0.1:9092").unwrap_err();
        assert!(reason.contains("OTHER is for clients"), "{reason}");
    }

    #[test]
    fn a_listener_for_clients_and_brokers_has_a_warning() {
        let warnings = |settings: &[&str]| read(settings).unwrap().1;
        let clients = "listeners=PLAINTEXT://127.0.0.1:9092";
        assert_eq!(warnings(&[clients]), 0);
        let other_controller = "controller.quorum.voters=7@other:9091";
        assert_eq!(warnings(&[clients, other_controller]), 1);
        let own_listener = [
            "listeners=PLAINTEXT://127.0.0.1:9092,BROKERS://127.0.0.1:9091",
            "listener.security.protocol.map=PLAINTEXT:PLAINTEXT,BROKERS:PLAINTEXT",
            "inter.broker.listener.name=BROKERS",
        ];
        assert_eq!(warnings(&[&own_listener[..], &[other_controller]].concat()), 0);
    }

    #[test]
    fn brokers_and_the_controller_can_share_a_listener() {
        let settings = [
            "listeners=PLAINTEXT://127.0.0.1:9092,BROKERS://127.0.0.1:9091",
            "listener.security.protocol.map=PLAINTEXT:PLAINTEXT,BROKERS:PLAINTEXT",
            "inter.broker.listener.name=BROKERS",
            "controller.listener.names=BROKERS",
        ];
        let expected =
            ["PLAINTEXT 127.0.0.1:9092 127.0.0.1:9092", "BROKERS 127.0.0.1:9091 127.0.0.1:9091 controller"];
        assert_eq!(show(&settings), expected);
        assert_eq!(show(&[&settings[..], &["controller.quorum.voters=7@other:9091"]].concat()), expected);
    }

    #[test]
    fn names_are_case_insensitive() {
        let settings = [
            "listeners=internal://127.0.0.1:19092,EXTERNAL://[::1]:0",
            "listener.security.protocol.map=INTERNAL:PLAINTEXT,External:plaintext",
            "advertised.listeners=EXTERNAL://broker.example.com:443",
        ];
        assert_eq!(
            show(&settings),
            ["INTERNAL 127.0.0.1:19092 127.0.0.1:19092", "EXTERNAL [::1]:0 broker.example.com:443"]
        );
    }

    #[test]
    fn invalid_listeners_are_rejected() {
        let cases = [
            "listeners=PLAINTEXT:9092",
            "listeners=PLAINTEXT://localhost:99999",
            "listeners=",
            "listeners=A://127.0.0.1:1,A://127.0.0.1:2",
            "listeners=PLAINTEXT://127.0.0.1:1,SSL://:1",
            "listeners=CLIENTS://127.0.0.1:9092",
            "listeners=PLAINTEXT://0.0.0.0:9092",
            "advertised.listeners=nonsense",
            "inter.broker.listener.name=OTHER",
            "listener.security.protocol.map=PLAINTEXT",
            "listener.security.protocol.map=PLAINTEXT:TLS",
        ];
        let errors = cases.map(|setting| read(&[setting]).unwrap_err().replace("--override: ", ""));
        expect_test::expect![[r#"
            listeners: cannot parse PLAINTEXT:9092: expected NAME://HOST:PORT, such as PLAINTEXT://localhost:9092
            listeners: cannot parse PLAINTEXT://localhost:99999: expected NAME://HOST:PORT, such as PLAINTEXT://localhost:9092
            listeners: at least one listener for clients must be defined
            listeners: each listener must have a different name; A is used twice
            listeners: each listener must have a different port; 1 is used twice
            listeners: listener CLIENTS has no security protocol; add CLIENTS:PLAINTEXT to listener.security.protocol.map
            listeners: clients cannot connect to 0.0.0.0; set advertised.listeners to an address that they can reach, such as PLAINTEXT://localhost:9092
            advertised.listeners: cannot parse nonsense: expected NAME://HOST:PORT, such as PLAINTEXT://localhost:9092
            inter.broker.listener.name: must be a listener name defined in advertised.listeners; OTHER is not one of the valid options, PLAINTEXT
            listener.security.protocol.map: listener PLAINTEXT has no security protocol; add PLAINTEXT:PLAINTEXT to listener.security.protocol.map
            listeners: listener PLAINTEXT uses TLS, which is not PLAINTEXT, SSL, SASL_PLAINTEXT or SASL_SSL"#]].assert_eq(&errors.join("\n"));
        let other = ["listeners=PLAINTEXT://127.0.0.1:1", "advertised.listeners=OTHER://localhost:9092"];
        assert!(read(&other).unwrap_err().ends_with("OTHER is not one of PLAINTEXT"));
        let unknown_host = read(&["listeners=PLAINTEXT://no-such-host.invalid:9092"]).unwrap_err();
        assert!(unknown_host.contains("the host of PLAINTEXT://no-such-host.invalid:9092 is not known: "));
    }
}
