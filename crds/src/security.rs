//! Encryption, logins and permissions of a `BrokerCluster`.

use kube::KubeSchema;
use schemars::JsonSchema;
use serde::{Deserialize, Serialize};

/// A new value of this annotation replaces the CAs of a cluster.
pub const REPLACE_CA_ANNOTATION: &str = "millrace.dev/replace-ca";

/// Encryption, logins and permissions.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize, KubeSchema)]
#[serde(rename_all = "camelCase")]
#[x_kube(validation = Rule::new("!has(self.clusterCaSecret) || !has(self.usersCaSecret) || self.clusterCaSecret != self.usersCaSecret")
    .message("brokers and users need different CAs").field_path(".usersCaSecret"))]
#[x_kube(validation = Rule::new("has(self.plaintext) || !has(oldSelf.plaintext) || oldSelf.plaintext")
    .message("without plaintext: false, port 9092 would open again; keep that line, or set plaintext: true").field_path(".plaintext"))]
#[x_kube(validation = Rule::new("has(self.anonymous) || !has(oldSelf.anonymous) || oldSelf.anonymous == 'Topics'")
    .message("without anonymous: None, clients without a login could use all topics; keep that line, or set anonymous: Topics").field_path(".anonymous"))]
pub struct SecuritySpec {
    /// What clients may do without a login, on port 9092 and on listeners with insecure: true. Topics (the
    /// default): everything with topics, groups and transactions, but not change users, ACLs or brokers. None:
    /// nothing.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub anonymous: Option<AnonymousAccess>,
    /// Whether port 9092 is open, which has neither encryption nor logins. Required in a new cluster, and when
    /// security is added; a running cluster without it keeps the port open. A change restarts the brokers.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub plaintext: Option<bool>,
    /// Whether clients can log in with the token of a ServiceAccount for the audience millrace (default: true).
    /// The brokers then get a token of their own, to read the keys of the API server.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub service_account_tokens: Option<bool>,
    /// An issuer of cert-manager for the certificate that clients see (default: the cluster's own CA). The
    /// brokers always use the cluster's own CA with each other.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub issuer_ref: Option<IssuerRef>,
    /// Further host names and IP addresses in the certificate that clients see, such as an alias of a bootstrap address.
    /// They do not apply to listeners with certificateSecret. A change needs no restart.
    #[serde(skip_serializing_if = "Option::is_none")]
    #[schemars(length(max = 16), inner(length(min = 1, max = 253)))]
    pub alternative_names: Option<Vec<String>>,
    /// Name of a Secret with tls.crt and tls.key of the CA for brokers and the operator (default: a generated CA). The
    /// operator only reads it. Anyone who can get a certificate from this CA controls the cluster, so use an intermediate CA
    /// for this cluster alone. Another CA replaces the current one without a restart.
    #[serde(skip_serializing_if = "Option::is_none")]
    #[schemars(length(min = 1, max = 253), regex(pattern = crate::schema::OBJECT_NAME))]
    pub cluster_ca_secret: Option<String>,
    /// Like clusterCaSecret, for the CA of users. Each certificate of this CA with only a common name logs in as that user.
    #[serde(skip_serializing_if = "Option::is_none")]
    #[schemars(length(min = 1, max = 253), regex(pattern = crate::schema::OBJECT_NAME))]
    pub users_ca_secret: Option<String>,
    /// While a CA is replaced, how long clients have to load the new CA, and then their new certificates
    /// (default: 2592000, which is 30 days).
    #[serde(skip_serializing_if = "Option::is_none")]
    #[schemars(range(min = 0, max = 7_776_000))]
    pub ca_grace_period_seconds: Option<u32>,
    /// Prefixes of names that Users of other namespaces may use. These namespaces must also be in
    /// allowedNamespaces.
    #[serde(skip_serializing_if = "Option::is_none")]
    #[schemars(length(max = 256))]
    #[x_kube(merge_strategy = ListMerge::Map(vec!["namespace".into()]))]
    pub users: Option<Vec<NamespacePrefixes>>,
}

/// What clients may do without a login.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
#[schemars(transform = crate::schema::without_description)]
pub enum AnonymousAccess {
    /// Everything with topics, groups and transactions.
    Topics,
    /// Nothing.
    None,
}

/// An issuer of cert-manager.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize, KubeSchema)]
pub struct IssuerRef {
    /// Name of the issuer.
    #[schemars(length(min = 1, max = 253))]
    pub name: String,
    /// Kind of the issuer, such as ClusterIssuer (default: Issuer).
    #[serde(skip_serializing_if = "Option::is_none")]
    #[schemars(length(min = 1, max = 63))]
    pub kind: Option<String>,
    /// API group of the issuer (default: cert-manager.io).
    #[serde(skip_serializing_if = "Option::is_none")]
    #[schemars(length(min = 1, max = 253))]
    pub group: Option<String>,
}

/// The names that belong to a namespace.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize, KubeSchema)]
pub struct NamespacePrefixes {
    /// Name of the namespace.
    #[schemars(length(min = 1, max = 63))]
    pub namespace: String,
    /// Prefixes of the topics, groups and transactional ids that its Users may name.
    #[schemars(length(max = 64), inner(length(min = 1, max = 249)))]
    pub prefixes: Vec<String>,
}

/// The observed security of a cluster.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize, KubeSchema)]
#[serde(rename_all = "camelCase")]
pub struct SecurityStatus {
    /// How far securing has come; see the condition Secured. Until it is past AcceptingTls, spec.security can be
    /// removed again.
    pub phase: SecurityPhase,
    /// Bootstrap server for clients in Kubernetes with a password or token (security.protocol=SASL_SSL).
    #[serde(skip_serializing_if = "Option::is_none")]
    pub bootstrap: Option<String>,
    /// Bootstrap server for clients in Kubernetes with a certificate (security.protocol=SSL).
    #[serde(skip_serializing_if = "Option::is_none")]
    pub certificate_bootstrap: Option<String>,
    /// Name of the ConfigMap whose ca.crt has the CAs that clients must trust.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub ca_config_map: Option<String>,
    /// CAs and certificates.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    #[x_kube(merge_strategy = ListMerge::Map(vec!["name".into()]))]
    pub certificates: Vec<CertificateStatus>,
}

/// The steps with which a cluster is secured, in their order.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize, JsonSchema)]
#[schemars(transform = crate::schema::without_description)]
pub enum SecurityPhase {
    /// The brokers run without security.
    #[default]
    Preparing,
    /// The brokers accept TLS from each other, and store ACLs. Clients may still do everything.
    AcceptingTls,
    /// The brokers connect to each other with TLS, and enforce ACLs.
    ConnectingTls,
    /// Only TLS between brokers, and no client can log in yet. A new cluster with the volumes of one without security starts here.
    RemovingUsers,
    /// The brokers accept only TLS from each other, and clients can log in.
    RequiringTls,
    /// No user or ACL from the time without security is left.
    Secured,
}

/// A CA or certificate.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize, KubeSchema)]
#[serde(rename_all = "camelCase")]
pub struct CertificateStatus {
    /// One of cluster-ca, users-ca, brokers (the certificate that expires first), issued (by cert-manager) and
    /// listener-NAME.
    pub name: String,
    /// End of its validity.
    pub not_after: String,
}
