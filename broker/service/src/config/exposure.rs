//! Warnings about listeners that give clients a way around the security of the others.

use millrace_network::Listener;
use millrace_security::tls::ClientAuth;

use super::server::ServerConfig;

#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
enum Protection {
    None,
    Encryption,
    /// Each client must log in or present a certificate.
    Identity,
}

fn protection(config: &ServerConfig, listener: &Listener) -> Protection {
    match config.tls.iter().find(|tls| tls.listener == listener.name) {
        _ if listener.protocol.has_sasl() => Protection::Identity,
        Some(tls) if tls.settings.client_auth == ClientAuth::Required => Protection::Identity,
        Some(_) => Protection::Encryption,
        None => Protection::None,
    }
}

/// A warning for each controller listener that is less protected than another listener, and for each other listener whose
/// anonymous clients are super users.
pub(super) fn warnings(config: &ServerConfig) -> impl Iterator<Item = String> {
    let is_anonymous_super_user =
        config.authorizer.as_ref().is_some_and(|it| it.is_super_user("User:ANONYMOUS"));
    config.listeners.iter().filter_map(move |listener| {
        let (Listener { name, bind, .. }, own) = (listener, protection(config, listener));
        if !listener.is_for_controller {
            return (is_anonymous_super_user && own < Protection::Identity).then(|| {
                format!(
                    "User:ANONYMOUS is in super.users, so ACLs do not apply to anyone who reaches the listener {name} \
                     ({bind}); require a login or a certificate there, or let only nodes and administrators reach it"
                )
            });
        }
        let secured = &config.listeners.iter().find(|other| protection(config, other) > own)?.name;
        Some(format!(
            "the controller listener {name} ({bind}) needs no login or certificate, although the listener {secured} is \
             secured; its requests change topics, users and ACLs, so secure it too, or let only nodes reach it"
        ))
    })
}
