//! Clients with another security protocol than that of the listener.

use millrace_tests::{Millrace, Pki, local_address};

use super::millrace;

#[test]
fn each_wrong_protocol_has_a_hint() {
    let pki = Pki::default();
    pki.issue("broker", "ca");
    let protocols = ["PLAINTEXT", "SSL", "SASL_PLAINTEXT", "SASL_SSL"].map(|name| (name, local_address()));
    let listeners = protocols.map(|(name, address)| format!("{name}://{address}")).join(",");
    let _broker = Millrace::start_at(
        protocols[0].1,
        &[
            &format!("listeners={listeners}"),
            &pki.setting("ssl.keystore.location", "broker.pem"),
            "sasl.enabled.mechanisms=SCRAM-SHA-512",
        ],
    );
    for (listener, address) in protocols {
        for (client, _) in protocols.into_iter().filter(|(client, _)| *client != listener) {
            let hint = match (client.ends_with("SSL"), listener.ends_with("SSL")) {
                (false, true) => "if the listener uses TLS, set security.protocol to SSL or SASL_SSL",
                (true, false) => "the listener may not use TLS",
                _ if client.starts_with("SASL") => "the listener does not use SASL",
                _ => "if the listener requires a login, set security.protocol to SASL_SSL or SASL_PLAINTEXT",
            };
            let mut properties = vec![
                format!("security.protocol={client}"),
                pki.setting("ssl.truststore.location", "ca.crt"),
                "sasl.mechanism=SCRAM-SHA-512\nsasl.username=a\nsasl.password=b".to_owned(),
            ];
            let mut assert_hint = |command, more: &str| {
                properties.push(more.to_owned());
                let error = millrace(command, address, &properties).unwrap_err();
                // Kafka's tools try again until their timeout, so the hint is in their first warning.
                let lines = if command.starts_with("kafka") { error.lines().next().unwrap() } else { &error };
                assert!(lines.contains(hint), "{command} with {client} at {listener}: {error}");
            };
            assert_hint("topics list", "");
            if !listener.starts_with("SASL") {
                assert_hint("kafka-topics --list", "request.timeout.ms=1000\ndefault.api.timeout.ms=1000");
            }
        }
    }
}
