//! What `spec.security` adds to the brokers' files and pods, and its own objects.

use std::collections::{BTreeMap, BTreeSet};
use std::net::IpAddr;

use k8s_openapi::ByteString;
use k8s_openapi::apimachinery::pkg::apis::meta::v1::OwnerReference;
use millrace_crds::{ListenerLogin, SecurityPhase};
use millrace_metadata::acls::AUTHORIZER_CLASSES;
use serde_json::{Value, json};

use super::{object, owned};
use crate::certificates::Files;
use crate::certificates::files::{self, CLUSTER_CA, ISSUED, ORGANIZATION, USERS_CA};
use crate::controllers::broker_cluster::ValidatedCluster;
use crate::controllers::broker_cluster::migration::ALLOW_EVERYONE;
use crate::controllers::broker_cluster::security::protocol;
use crate::model::names::{self, CERTIFICATES_PORT, OPERATOR_PORT, PASSWORDS_PORT};
use crate::model::resource::ObjectKey;

pub(crate) const ANONYMOUS: &str = "User:ANONYMOUS";
/// The common name of the operator's certificate.
pub(crate) const OPERATOR: &str = "operator";
pub(crate) const NODE_PRINCIPAL: &str = "node.principal";
/// The audience of ServiceAccount tokens.
const AUDIENCE: &str = "millrace";
const TLS_MOUNT: &str = "/var/run/secrets/millrace.dev/tls";
const TOKEN_MOUNT: &str = "/var/run/secrets/kubernetes.io/serviceaccount";

/// Who connects to a listener, and how.
#[derive(Debug, Clone, PartialEq, Eq)]
pub(super) enum Peer {
    /// Brokers or the operator, with a certificate of the cluster CA.
    Cluster,
    /// With the listener's own keystore, if it has one.
    Client(ListenerLogin, Option<String>),
    /// A client of one of Kafka's listeners, with the same principal as there.
    KafkaClient { tls: bool, login: Option<ListenerLogin> },
}

impl Peer {
    /// Kafka's `security.protocol`.
    pub(super) fn protocol(&self) -> &'static str {
        match *self {
            Self::Cluster | Self::KafkaClient { tls: true, login: None } => "SSL",
            Self::Client(login, _) | Self::KafkaClient { tls: true, login: Some(login) } => protocol(login),
            Self::KafkaClient { tls: false, login: Some(_) } => "SASL_PLAINTEXT",
            Self::KafkaClient { tls: false, login: None } => "PLAINTEXT",
        }
    }
}

pub(crate) fn node_principal() -> String {
    format!("User:CN=broker-{{id}},O={ORGANIZATION}")
}

/// The names and numbers of the ports for clients with a login.
pub(super) fn login_ports(cluster: &ValidatedCluster) -> Vec<(&'static str, i32)> {
    let ports = [("tls-passwords", PASSWORDS_PORT), ("tls-certificates", CERTIFICATES_PORT)];
    ports.into_iter().filter(|_| cluster.has_logins()).collect()
}

/// The names and numbers of all ports that security adds.
pub(super) fn ports(cluster: &ValidatedCluster) -> Vec<(&'static str, i32)> {
    login_ports(cluster)
        .into_iter()
        .chain(cluster.has_tls().then_some(("tls-operator", OPERATOR_PORT)))
        .collect()
}

/// The configs of a broker whose listeners with TLS or a login have these names.
pub(super) fn properties(
    cluster: &ValidatedCluster,
    broker: i32,
    listeners: &[(&str, &Peer)],
) -> Vec<(String, String)> {
    let mut all = Vec::new();
    if !cluster.has_tls() {
        return all;
    }
    let mut set = |name: &str, value: &str| all.push((name.to_owned(), value.to_owned()));
    let path = |file: &str| format!("{TLS_MOUNT}/{file}");
    let operator = format!("User:CN={OPERATOR},O={ORGANIZATION}");
    let super_users = match (&cluster.migration, cluster.phase) {
        (Some(migration), _) => migration.super_users(),
        // Only brokers with an authorizer store ACLs, so clients have none yet.
        (None, SecurityPhase::AcceptingTls) => Some(format!("{operator};{ANONYMOUS}")),
        (None, _) => Some(operator),
    };
    if let Some(super_users) = super_users {
        set("authorizer.class.name", AUTHORIZER_CLASSES[0]);
        set("super.users", &super_users);
    }
    if let Some(migration) = &cluster.migration {
        // All nodes of Strimzi have one principal, so there is no node.principal.
        if migration.spec.authorization.as_ref().and_then(|it| it.allow_everyone_if_no_acl_found)
            == Some(true)
        {
            set(ALLOW_EVERYONE, "true");
        }
    } else if cluster.has_several_nodes() {
        set(NODE_PRINCIPAL, &node_principal());
        match cluster.phase {
            SecurityPhase::AcceptingTls => set("inter.broker.tls.migration", "accept"),
            SecurityPhase::ConnectingTls => set("inter.broker.tls.migration", "connect"),
            _ => {}
        }
    }
    if cluster.has_logins() {
        let tokens = if cluster.has_tokens() { ",OAUTHBEARER" } else { "" };
        set("sasl.enabled.mechanisms", &format!("SCRAM-SHA-512,SCRAM-SHA-256,PLAIN{tokens}"));
    }
    if cluster.has_tokens() {
        set("sasl.oauthbearer.kubernetes.enable", "true");
        set("sasl.oauthbearer.expected.audience", AUDIENCE);
    }
    set("ssl.keystore.location", &path(&files::of_broker(broker)));
    let is_issued = cluster.security.as_ref().is_some_and(|security| security.issuer_ref.is_some());
    for (listener, peer) in listeners {
        let mut set = |name: &str, value: &str| {
            set(&format!("listener.name.{}.{name}", listener.to_lowercase()), value)
        };
        let (keystore, truststore) = match peer {
            Peer::Cluster => (None, Some(CLUSTER_CA)),
            Peer::Client(login, own) => (
                own.as_deref().or(is_issued.then_some(ISSUED)),
                (*login == ListenerLogin::Certificate).then_some(USERS_CA),
            ),
            Peer::KafkaClient { login, .. } => {
                if *login == Some(ListenerLogin::Password) {
                    set("sasl.enabled.mechanisms", "SCRAM-SHA-512");
                }
                (None, (*login == Some(ListenerLogin::Certificate)).then_some(USERS_CA))
            }
        };
        if let Some(keystore) = keystore {
            set("ssl.keystore.location", &path(keystore));
        }
        if let Some(truststore) = truststore {
            set("ssl.client.auth", "required");
            set("ssl.truststore.location", &path(truststore));
        }
        if matches!(peer, Peer::Client(ListenerLogin::Certificate, _)) {
            // Other subjects are refused, so no certificate of the users' CA can name the operator or a broker.
            // Strimzi's certificates keep their principal, because the name alone may be that of another user.
            let prefix = if cluster.migration.is_some() { "CN=" } else { "" };
            set("ssl.principal.mapping.rules", &format!("RULE:^CN=([^,=]+)$/{prefix}$1/"));
        }
    }
    all
}

/// Adds the certificates and the token to a pod's `spec`. Only the broker, its first container, mounts them.
pub(super) fn add_volumes(spec: &mut Value, cluster: &ValidatedCluster) {
    let certificates =
        json!({ "name": "millrace-tls", "secret": { "secretName": names::tls_secret(&cluster.key.name) } });
    let token = json!({ "name": "millrace-token", "projected": { "sources": [
        { "serviceAccountToken": { "path": "token" } },
        { "configMap": { "name": "kube-root-ca.crt", "items": [{ "key": "ca.crt", "path": "ca.crt" }] } },
    ] } });
    let volumes = [(cluster.has_tls(), certificates, TLS_MOUNT), (cluster.has_tokens(), token, TOKEN_MOUNT)];
    for (_, volume, path) in volumes.into_iter().filter(|(is_needed, ..)| *is_needed) {
        let mount = json!({ "name": volume["name"], "mountPath": path, "readOnly": true });
        super::pod_additions::append(&mut spec["containers"][0], "volumeMounts", std::iter::once(mount));
        super::pod_additions::append(spec, "volumes", std::iter::once(volume));
    }
}

pub(crate) fn secret(cluster: &ObjectKey, owner: &OwnerReference, name: &str, files: &Files) -> Value {
    let data: BTreeMap<_, _> =
        files.iter().map(|(name, text)| (name, ByteString(text.clone().into()))).collect();
    owned(cluster, owner, "v1", "Secret", name.to_owned(), json!({ "data": data }))
}

/// Has the CAs that clients must trust.
pub(crate) fn ca_config_map(cluster: &ObjectKey, owner: &OwnerReference, trusted: &str) -> Value {
    let fields = json!({ "data": { "ca.crt": trusted } });
    owned(cluster, owner, "v1", "ConfigMap", names::ca_config_map(&cluster.name), fields)
}

/// The Certificate for cert-manager; `None` without an issuer. A wildcard names the brokers, so new ones need no new certificate.
pub(crate) fn certificate(cluster: &ValidatedCluster, hosts: &[String]) -> Option<Value> {
    let (issuer, name) = (cluster.security.as_ref()?.issuer_ref.as_ref()?, names::issued(&cluster.key.name));
    let domain = format!(".{}.{}.svc", names::headless_service(&cluster.key.name), cluster.key.namespace);
    let hosts =
        hosts.iter().map(|host| if host.ends_with(&domain) { format!("*{domain}") } else { host.clone() });
    let (addresses, dns_names): (BTreeSet<_>, BTreeSet<_>) =
        hosts.partition(|host| host.parse::<IpAddr>().is_ok());
    let spec = json!({
        "secretName": name,
        "issuerRef": issuer,
        // Java rejects a certificate whose subject is empty, unless its names are marked as critical.
        "subject": { "organizations": [ORGANIZATION] },
        "dnsNames": dns_names,
        "ipAddresses": Some(addresses).filter(|addresses| !addresses.is_empty()),
        "privateKey": { "algorithm": "ECDSA", "size": 256, "rotationPolicy": "Always" },
        "usages": ["digital signature", "server auth"],
    });
    Some(object(cluster, "cert-manager.io/v1", "Certificate", name, json!({ "spec": spec })))
}
