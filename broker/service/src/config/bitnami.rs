//! The security settings that the start script of Bitnami's image adds: it finds keystores by their names, and chooses SASL
//! mechanisms. Settings that the user has made take precedence.

use std::path::Path;

use millrace_security::SecurityProtocol;

use super::environment::BITNAMI_PREFIX;
use super::inputs::{Setting, Source};
use super::server::simplified;

/// The image copies the second directory to the first.
pub(super) const CERTIFICATES: [&str; 2] = ["/opt/bitnami/kafka/config/certs", "/bitnami/kafka/config/certs"];

const PROTOCOLS: &str = "listener.security.protocol.map";
const MECHANISMS: &str = "sasl.enabled.mechanisms";
const PASSWORD: &str = "certificate.password";
const TRUSTSTORE: &str = "tls.truststore.file";
const FORMAT: &str = "tls.type";

/// Replaces the image's own variables in `found` with Kafka's settings.
///
/// # Errors
/// A PEM file in one of `directories` cannot be read.
pub(super) fn translate(found: &mut Vec<Setting>, directories: &[&str]) -> Result<(), String> {
    let is_of_image =
        |it: &&Setting| matches!(&it.source, Source::Variable(name) if name.starts_with(BITNAMI_PREFIX));
    let Some(protocols) = found.iter().filter(is_of_image).rfind(|it| it.key == PROTOCOLS).cloned() else {
        return Ok(());
    };
    let get =
        |key: &str| found.iter().rfind(|it| simplified(&it.key) == simplified(key)).map(|it| it.value.trim());
    let is_used = |name: &str| {
        let lists = ["listeners", "controller.listener.names", "inter.broker.listener.name"].map(get);
        let mut entries = lists.into_iter().flatten().flat_map(|list| list.split(','));
        entries.any(|entry| simplified(entry.split(':').next().unwrap_or_default().trim()) == name)
    };
    let pairs = protocols.value.split(',').filter_map(|pair| pair.split_once(':'));
    let listeners: Vec<_> = pairs
        .filter_map(|(name, protocol)| {
            Some((simplified(name.trim()), SecurityProtocol::from_name(protocol.trim())?))
        })
        .filter(|(name, _)| get("listeners").is_none() || is_used(name))
        .collect();
    let (mut added, mut used) = (Vec::new(), Vec::new());

    let is_for_controller = |name: &str| {
        get("controller.listener.names")
            .unwrap_or_default()
            .split(',')
            .any(|it| simplified(it.trim()) == name)
    };
    for (name, protocol) in &listeners {
        if protocol.has_sasl() {
            let of_controller = get("sasl.mechanism.controller.protocol").filter(|_| is_for_controller(name));
            let mechanisms = of_controller.or(get(MECHANISMS)).unwrap_or("PLAIN,SCRAM-SHA-256,SCRAM-SHA-512");
            added.push((format!("listener.name.{name}.{MECHANISMS}"), mechanisms.to_owned()));
        }
        let variable = format!("tls.{name}.client.auth");
        if let Some(value) = get(&variable) {
            added.push((format!("listener.name.{name}.ssl.client.auth"), value.to_owned()));
            used.push(variable);
        }
    }

    let is_pem = get(FORMAT).is_some_and(|format| format.eq_ignore_ascii_case("PEM"));
    let file = |name: &str| {
        let name = format!("kafka.{name}.{}", if is_pem { "pem" } else { "jks" });
        directories.iter().map(|directory| Path::new(directory).join(&name)).find(|file| file.exists())
    };
    let has_keystore =
        ["location", "key", "filename"].iter().any(|it| get(&format!("ssl.keystore.{it}")).is_some());
    let has = |protocol| listeners.iter().any(|listener| listener.1 == protocol);
    if let Some(keystore) = file("keystore")
        .filter(|_| !has_keystore && (has(SecurityProtocol::Ssl) || has(SecurityProtocol::SaslSsl)))
    {
        let mut add =
            |key: &str, value: Option<String>| added.extend(value.map(|value| (format!("ssl.{key}"), value)));
        if is_pem {
            for (key, path) in
                [("keystore.key", keystore.with_extension("key")), ("keystore.certificate.chain", keystore)]
            {
                let text = std::fs::read_to_string(&path)
                    .map_err(|error| format!("cannot read {}: {error}", path.display()))?;
                add(key, Some(text));
            }
        } else {
            add("keystore.location", Some(keystore.display().to_string()));
        }
        let truststore = file("truststore").map(|path| path.display().to_string());
        add("truststore.location", get(TRUSTSTORE).map(str::to_owned).or(truststore));
        for store in ["key", "keystore", "truststore"] {
            add(&format!("{store}.password"), get(PASSWORD).map(str::to_owned));
        }
        used.extend([PASSWORD, TRUSTSTORE, FORMAT].map(str::to_owned));
    }
    // The default of KAFKA_TLS_CLIENT_AUTH. Without these files, the image would not start.
    if has(SecurityProtocol::Ssl) && file("keystore").is_some() {
        added.push(("ssl.client.auth".to_owned(), "required".to_owned()));
    }

    added.retain(|(key, _)| get(key).is_none());
    found.retain(|it| !used.contains(&simplified(&it.key)));
    found.extend(added.into_iter().map(|(key, value)| Setting { key, value, source: Source::Bitnami }));
    Ok(())
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::config::environment;

    #[test]
    fn the_settings_of_the_start_script_are_added() {
        let directory = tempfile::tempdir().unwrap();
        for name in ["keystore.jks", "truststore.jks", "keystore.pem", "keystore.key"] {
            std::fs::write(directory.path().join(format!("kafka.{name}")), name).unwrap();
        }
        let path = directory.path().to_str().unwrap();
        let translated = |variables: &str| {
            let pairs = variables.split(' ').map(|pair| pair.split_once('=').unwrap());
            let variables: Vec<_> =
                pairs.map(|(name, value)| (format!("KAFKA_{name}"), value.to_owned())).collect();
            let mut found = environment::settings(&variables);
            translate(&mut found, &["/missing", path]).unwrap();
            let shown: Vec<_> = found[1..].iter().map(|it| format!("{}={}", it.key, it.value)).collect();
            shown.join(" ").replace(path, "")
        };
        let map = "CFG_LISTENER_SECURITY_PROTOCOL_MAP";
        assert_eq!(
            translated(&format!("{map}=A:SSL CERTIFICATE_PASSWORD=p")),
            "ssl.keystore.location=/kafka.keystore.jks ssl.truststore.location=/kafka.truststore.jks ssl.key.password=p \
             ssl.keystore.password=p ssl.truststore.password=p ssl.client.auth=required"
        );
        assert_eq!(
            translated(&format!(
                "{map}=A_B:SSL TLS_TYPE=PEM TLS_CLIENT_AUTH=none TLS_A_B_CLIENT_AUTH=required TLS_TRUSTSTORE_FILE=/t"
            )),
            "ssl.client.auth=none listener.name.a.b.ssl.client.auth=required ssl.keystore.key=keystore.key \
             ssl.keystore.certificate.chain=keystore.pem ssl.truststore.location=/t"
        );
        let controller = "CFG_CONTROLLER_LISTENER_NAMES=C CFG_SASL_MECHANISM_CONTROLLER_PROTOCOL=PLAIN";
        assert!(translated(&format!("{map}=A:SASL_PLAINTEXT,C:SASL_PLAINTEXT {controller}")).ends_with(
            "PLAIN listener.name.a.sasl.enabled.mechanisms=PLAIN,SCRAM-SHA-256,SCRAM-SHA-512 \
             listener.name.c.sasl.enabled.mechanisms=PLAIN"
        ));
        assert_eq!(
            translated(&format!("{map}=A:SSL CFG_SSL_KEYSTORE_LOCATION=/k")),
            "ssl.keystore.location=/k ssl.client.auth=required"
        );
        assert_eq!(translated(&format!("{map}=A:PLAINTEXT")), "");
        assert_eq!(translated(&format!("{map}=A:PLAINTEXT,B:SSL CFG_LISTENERS=A://:1")), "listeners=A://:1");
        assert_eq!(translated("LISTENER_SECURITY_PROTOCOL_MAP=A:SASL_SSL"), "");
    }
}
