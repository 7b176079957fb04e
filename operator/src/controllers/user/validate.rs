//! Validates the spec of a User, and converts it to a principal, ACLs and quotas.

use std::collections::{BTreeMap, BTreeSet};
use std::net::IpAddr;

use millrace_crds::{AclOperation, AclResource, AclRule, Scalar, User, UserLogin, UserQuotas, UserSpec};
use millrace_metadata::acls::{
    Acl, CLUSTER_NAME, Operation, PatternType, PermissionType, ResourceKind, WILDCARD,
};

use super::secret::chosen_secret_name;
use crate::model::problem::Problem;
use crate::model::quantity::bytes;
use crate::model::resource::ObjectKey;
use crate::runtime::index::KafkaEntity;

const SERVICE_ACCOUNTS: &str = "system:serviceaccount:";

/// The fields of `spec.quotas`, and Kafka's names.
pub(crate) const QUOTAS: [(&str, &str); 4] = [
    ("produceBytesPerSecond", "producer_byte_rate"),
    ("consumeBytesPerSecond", "consumer_byte_rate"),
    ("requestPercentage", "request_percentage"),
    ("partitionChangesPerSecond", "controller_mutation_rate"),
];

/// By Kafka's names, such as `producer_byte_rate`.
pub(crate) type Quotas = BTreeMap<String, f64>;

#[derive(Debug, Clone, PartialEq)]
pub(crate) struct ValidatedUser {
    /// The principal without `User:`.
    pub name: String,
    pub login: UserLogin,
    pub acls: BTreeSet<Acl>,
    pub quotas: Quotas,
}

impl ValidatedUser {
    /// The same user with another name in Kafka.
    pub(super) fn renamed(self, name: String) -> Self {
        let acls = self.acls.into_iter().map(|acl| Acl { principal: principal(&name), ..acl }).collect();
        Self { name, acls, ..self }
    }
}

/// The start of the subject of a user's certificate.
pub(super) const COMMON_NAME: &str = "CN=";

/// The principal in ACLs.
pub(crate) fn principal(name: &str) -> String {
    format!("User:{name}")
}

/// The cluster, and the user's name there.
pub(crate) fn entity(user: &User) -> Result<KafkaEntity, Problem> {
    let key = ObjectKey::of(user);
    let cluster = ObjectKey::of_cluster(&user.spec.cluster_ref, &key.namespace);
    Ok(KafkaEntity { cluster, name: user_name(&key, &user.spec)? })
}

/// The user's name in Kafka. Names of resources have no capital letters, colons or slashes, so those that are derived
/// from them differ between namespaces, and from `ANONYMOUS`, `*` and the principals of brokers and the operator.
fn user_name(key: &ObjectKey, spec: &UserSpec) -> Result<String, Problem> {
    let is_local = ObjectKey::of_cluster(&spec.cluster_ref, &key.namespace).namespace == key.namespace;
    let own = if is_local { key.name.clone() } else { key.to_string() };
    let invalid = |message: String| Err(Problem::new("InvalidLogin", message));
    match (spec.login.unwrap_or_default(), &spec.service_account_name, &spec.external_name) {
        (UserLogin::ServiceAccount, Some(account), None) => {
            Ok(format!("{SERVICE_ACCOUNTS}{}:{account}", key.namespace))
        }
        (UserLogin::ServiceAccount, ..) | (_, Some(_), _) => {
            invalid("login: ServiceAccount and serviceAccountName need each other".to_owned())
        }
        (_, None, None) => Ok(own),
        (UserLogin::External, None, Some(name)) if *name == own => Ok(own),
        (UserLogin::External, None, Some(_)) if !is_local => invalid(format!(
            "externalName is allowed only in the namespace of the cluster; this user is {own}"
        )),
        (UserLogin::External, None, Some(name)) => match why_reserved(name) {
            Some(reason) => invalid(format!("externalName {name:?} {reason}")),
            None => Ok(name.clone()),
        },
        (_, None, Some(_)) => invalid("externalName needs login: External".to_owned()),
    }
}

fn why_reserved(name: &str) -> Option<&'static str> {
    let is_object_name =
        |part: &str| part.bytes().all(|it| matches!(it, b'a'..=b'z' | b'0'..=b'9' | b'-' | b'.'));
    if name.starts_with("User:") {
        Some("must not start with User:")
    } else if name.trim() != name || name.contains(char::is_control) {
        Some("must not have control characters, or spaces at its ends")
    } else if ["ANONYMOUS", WILDCARD].contains(&name) {
        Some("is not a single user")
    } else if name.contains(['=', ',']) {
        Some(
            "must be the common name alone, without CN=: whole subjects are reserved for brokers and the operator",
        )
    } else if name.starts_with(SERVICE_ACCOUNTS) {
        Some("is a ServiceAccount; use login: ServiceAccount in its namespace")
    } else if name.splitn(2, '/').all(is_object_name) {
        Some("belongs to the User of that name; give this resource the name instead")
    } else {
        None
    }
}

pub(crate) fn validate(key: &ObjectKey, spec: &UserSpec) -> Result<ValidatedUser, Problem> {
    let name = user_name(key, spec)?;
    if let Some(source) =
        spec.password_from.as_ref().filter(|it| it.name == chosen_secret_name(&key.name, spec))
    {
        let message = format!(
            "passwordFrom names Secret {}, which the operator writes; remove passwordFrom, or name another Secret there",
            source.name
        );
        return Err(Problem::new("InvalidPassword", message));
    }
    let acls = acls(&principal(&name), spec).map_err(|message| Problem::new("InvalidAcl", message))?;
    let quotas = spec.quotas.as_ref().map(quotas).transpose();
    let quotas = quotas.map_err(|message| Problem::new("InvalidQuota", message))?.unwrap_or_default();
    Ok(ValidatedUser { name, login: spec.login.unwrap_or_default(), acls, quotas })
}

/// `consume` and `produce` have the ACLs of Kafka's `AclCommand`.
fn acls(principal: &str, spec: &UserSpec) -> Result<BTreeSet<Acl>, String> {
    use Operation as O;
    let mut acls = BTreeSet::new();
    let mut allow = |kind, name: &Option<String>, prefix: &Option<String>, operations: &[Operation]| {
        let resources = pattern(name.as_deref(), prefix.as_deref())?;
        acls.extend(
            resources.iter().flat_map(|it| operations.iter().map(|op| acl(principal, kind, *it, *op))),
        );
        Ok::<(), String>(())
    };
    for grant in spec.consume.iter().flatten() {
        allow(ResourceKind::TOPIC, &grant.topic, &grant.topic_prefix, &[O::READ, O::DESCRIBE])?;
        allow(ResourceKind::GROUP, &grant.group, &grant.group_prefix, &[O::READ])?;
    }
    for grant in spec.produce.iter().flatten() {
        allow(ResourceKind::TOPIC, &grant.topic, &grant.topic_prefix, &[O::WRITE, O::DESCRIBE, O::CREATE])?;
        let (id, prefix) = (&grant.transactional_id, &grant.transactional_id_prefix);
        allow(ResourceKind::TRANSACTIONAL_ID, id, prefix, &[O::WRITE, O::DESCRIBE])?;
    }
    for (index, rule) in spec.acls.iter().flatten().enumerate() {
        acls.extend(acls_of_rule(principal, rule).map_err(|error| format!("acls[{index}]: {error}"))?);
    }
    Ok(acls)
}

#[derive(Debug, thiserror::Error)]
pub(crate) enum RuleError {
    #[error("the operation {0:?} does not apply to a {1:?}")]
    Inapplicable(AclOperation, AclResource),
    #[error("{0}")]
    Invalid(String),
}

pub(crate) fn acls_of_rule(principal: &str, rule: &AclRule) -> Result<Vec<Acl>, RuleError> {
    let kind = match rule.resource {
        AclResource::Topic => ResourceKind::TOPIC,
        AclResource::Group => ResourceKind::GROUP,
        AclResource::TransactionalId => ResourceKind::TRANSACTIONAL_ID,
        AclResource::Cluster => ResourceKind::CLUSTER,
    };
    let resources =
        match (kind, pattern(rule.name.as_deref(), rule.prefix.as_deref()).map_err(RuleError::Invalid)?) {
            (ResourceKind::CLUSTER, None) => (PatternType::LITERAL, CLUSTER_NAME),
            (ResourceKind::CLUSTER, Some(_)) | (_, None) => {
                let message = "set either name or prefix, and neither for resource: Cluster";
                return Err(RuleError::Invalid(message.to_owned()));
            }
            (_, Some(resources)) => resources,
        };
    let host = rule.host.as_deref().map_or(Ok(WILDCARD.to_owned()), host).map_err(RuleError::Invalid)?;
    let permission = if rule.deny == Some(true) { PermissionType::DENY } else { PermissionType::ALLOW };
    let one = |named: &AclOperation| {
        let operation = Operation::from_name(&format!("{named:?}"))
            .filter(|it| *it == Operation::ALL || kind.operations().contains(it))
            .ok_or(RuleError::Inapplicable(*named, rule.resource))?;
        Ok(Acl { host: host.clone(), permission, ..acl(principal, kind, resources, operation) })
    };
    rule.operations.iter().map(one).collect()
}

/// Kafka takes a `*` literally unless it is the whole name, so such an ACL would silently match nothing.
fn pattern<'a>(
    name: Option<&'a str>,
    prefix: Option<&'a str>,
) -> Result<Option<(PatternType, &'a str)>, String> {
    match (name, prefix) {
        (Some(name), Some(prefix)) => {
            Err(format!("set the name {name:?} or the prefix {prefix:?}, not both"))
        }
        (Some(WILDCARD), None) => Ok(Some((PatternType::LITERAL, WILDCARD))),
        (Some(text), None) | (None, Some(text)) if text.ends_with('*') => Err(format!(
            "{text:?} ends with *; use the field for a prefix without the *, or the name * for all"
        )),
        (Some(name), None) => Ok(Some((PatternType::LITERAL, name))),
        (None, prefix) => Ok(prefix.map(|prefix| (PatternType::PREFIXED, prefix))),
    }
}

fn acl(
    principal: &str,
    kind: ResourceKind,
    (pattern, name): (PatternType, &str),
    operation: Operation,
) -> Acl {
    let (name, principal, host) = (name.to_owned(), principal.to_owned(), WILDCARD.to_owned());
    Acl { kind, name, pattern, principal, host, operation, permission: PermissionType::ALLOW }
}

/// Brokers compare addresses as text, in the form that Java prints.
fn host(text: &str) -> Result<String, String> {
    match text.parse::<IpAddr>().map(|address| address.to_canonical()) {
        Ok(IpAddr::V4(address)) => Ok(address.to_string()),
        Ok(IpAddr::V6(address)) => Ok(address.segments().map(|segment| format!("{segment:x}")).join(":")),
        Err(_) if text == WILDCARD => Ok(text.to_owned()),
        Err(_) => Err(format!("host {text:?} is not an IP address; names and ranges are not supported")),
    }
}

fn quotas(spec: &UserQuotas) -> Result<Quotas, String> {
    let number = |value: Option<i32>| value.map(|value| Scalar::Int(value.into()));
    let values = [
        spec.produce_bytes_per_second.clone(),
        spec.consume_bytes_per_second.clone(),
        number(spec.request_percentage),
        number(spec.partition_changes_per_second),
    ];
    let mut quotas = Quotas::new();
    for ((field, key), value) in QUOTAS.into_iter().zip(values) {
        let Some(value) = value else { continue };
        // Larger numbers are not exact as quotas.
        let Some(amount) = bytes(&value.to_string()).filter(|amount| (1..1 << 53).contains(amount)) else {
            return Err(format!("quotas.{field} must be at least 1 and less than 8Pi, not {value}"));
        };
        quotas.insert(key.to_owned(), amount as f64);
    }
    Ok(quotas)
}

#[cfg(test)]
pub(super) mod tests {
    use super::*;

    /// The User `billing` in `namespace`, of the cluster `infra/main`.
    pub(crate) fn user(namespace: &str, spec: &str) -> Result<ValidatedUser, Problem> {
        let spec = format!("{{clusterRef: {{name: main, namespace: infra}}, {spec}}}");
        validate(&ObjectKey::new(namespace, "billing"), &serde_yaml::from_str(&spec).unwrap())
    }

    #[test]
    fn names_contain_the_namespace_unless_it_is_that_of_the_cluster() {
        let name = |namespace, spec| user(namespace, spec).unwrap().name;
        for login in ["", "login: Certificate", "login: External"] {
            assert_eq!([name("infra", login), name("shop", login)], ["billing", "shop/billing"]);
        }
        let account = "login: ServiceAccount, serviceAccountName: app";
        assert_eq!(name("shop", account), "system:serviceaccount:shop:app");
        assert_eq!(name("infra", "login: External, externalName: a@example.com"), "a@example.com");
        assert_eq!(name("shop", "login: External, externalName: shop/billing"), "shop/billing");
    }

    #[test]
    fn no_user_has_the_principal_of_another() {
        let refusal = |namespace, name: &str| {
            user(namespace, &format!("login: External, externalName: {name:?}")).unwrap_err().message
        };
        for (name, reason) in [
            ("ANONYMOUS", "not a single user"),
            ("*", "not a single user"),
            ("CN=broker-0,O=millrace", "reserved"),
            ("CN=operator,O=millrace", "reserved"),
            ("ANONYMOUS ", "spaces"),
            ("User:CN=a", "must not start"),
            ("system:serviceaccount:shop:app", "is a ServiceAccount"),
            ("emails", "belongs to the User"),
            ("shop/emails", "belongs to the User"),
        ] {
            assert!(refusal("infra", name).contains(reason), "{}", refusal("infra", name));
        }
        for name in ["a@example.com", "billing", "other/billing"] {
            assert!(refusal("shop", name).contains("only in the namespace of the cluster"), "{name}");
        }
        for spec in ["login: ServiceAccount", "serviceAccountName: a", "externalName: A"] {
            assert_eq!(user("infra", spec).unwrap_err().reason, "InvalidLogin", "{spec}");
        }
    }

    #[test]
    fn grants_become_the_acls_of_kafka_acls() {
        let spec = "consume: [{topic: orders, groupPrefix: b-}], produce: [{topicPrefix: inv-, transactionalId: t}], acls: [\
            {resource: Cluster, operations: [DescribeConfigs]}, \
            {resource: Topic, name: inv-old, operations: [All], deny: true, host: '::1'}]";
        let acls = Vec::from_iter(user("infra", spec).unwrap().acls.iter().map(ToString::to_string));
        expect_test::expect![[r#"
            ALLOW User:billing from * WRITE on TOPIC:PREFIXED:inv-
            ALLOW User:billing from * CREATE on TOPIC:PREFIXED:inv-
            ALLOW User:billing from * DESCRIBE on TOPIC:PREFIXED:inv-
            DENY User:billing from 0:0:0:0:0:0:0:1 ALL on TOPIC:LITERAL:inv-old
            ALLOW User:billing from * READ on TOPIC:LITERAL:orders
            ALLOW User:billing from * DESCRIBE on TOPIC:LITERAL:orders
            ALLOW User:billing from * READ on GROUP:PREFIXED:b-
            ALLOW User:billing from * DESCRIBE_CONFIGS on CLUSTER:LITERAL:kafka-cluster
            ALLOW User:billing from * WRITE on TRANSACTIONAL_ID:LITERAL:t
            ALLOW User:billing from * DESCRIBE on TRANSACTIONAL_ID:LITERAL:t"#]]
        .assert_eq(&acls.join("\n"));
    }

    #[test]
    fn acls_and_quotas_without_an_effect_are_rejected() {
        for (spec, reason) in [
            ("consume: [{topic: a, group: 'b-*'}]", "\"b-*\" ends with *"),
            ("acls: [{resource: Group, prefix: '*', operations: [Read]}]", "ends with *"),
            ("acls: [{resource: Group, name: a, operations: [Write]}]", "Write does not apply to a Group"),
            ("acls: [{resource: Topic, operations: [Read]}]", "acls[0]: set either name or prefix"),
            ("acls: [{resource: Topic, name: a, operations: [Read], host: 10.0.0.0/8}]", "not an IP address"),
            ("quotas: {produceBytesPerSecond: 0Mi}", "quotas.produceBytesPerSecond must be at least 1"),
            ("quotas: {consumeBytesPerSecond: 10MB}", "not 10MB"),
        ] {
            let message = user("infra", spec).unwrap_err().message;
            assert!(message.contains(reason), "{message}");
        }
        let quotas =
            user("infra", "quotas: {produceBytesPerSecond: 10Mi, requestPercentage: 50}").unwrap().quotas;
        let expected = [("producer_byte_rate", 10_485_760.0), ("request_percentage", 50.0)];
        assert_eq!(quotas, expected.map(|(key, value)| (key.to_owned(), value)).into());
    }

    #[test]
    fn a_password_cannot_come_from_the_secret_that_the_operator_writes() {
        for spec in ["passwordFrom: {name: billing-kafka}", "passwordFrom: {name: own}, secretName: own"] {
            assert_eq!(user("shop", spec).unwrap_err().reason, "InvalidPassword");
        }
        user("shop", "passwordFrom: {name: billing-kafka}, secretName: own").unwrap();
    }
}
