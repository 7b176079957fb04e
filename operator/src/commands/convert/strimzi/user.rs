//! Converts a KafkaUser to a User.

use millrace_crds::AclRule;
use serde_json::{Value, json};

use super::Difference::{Logins, Permissions};
use super::Severity::{self, Differs, Note};
use super::source::Source;
use super::{Input, pruned, unless_empty, watched_namespace};
use crate::controllers::user::source::CONSENT_LABEL;
use crate::controllers::user::validate::{RuleError, acls_of_rule};
use crate::manifests::Manifest;
use crate::model::resource::MANAGED_BY;

const AUTHENTICATION: &str = "spec.authentication";
const AUTHORIZATION: &str = "spec.authorization";

/// The name of a user in Strimzi's ACLs and `superUsers`.
pub(super) fn strimzi_name(user: &Manifest) -> String {
    match user.value["spec"]["authentication"]["type"].as_str() {
        Some("tls" | "tls-external") => format!("CN={}", user.key().name),
        _ => user.key().name,
    }
}

pub(super) fn convert(user: &mut Source<'_>, input: &Input<'_>) -> Value {
    let (kafka, name) = (input.kafka_of(user.manifest), user.manifest.key().name);
    let prefix =
        kafka.and_then(|it| it.value["spec"]["entityOperator"]["userOperator"]["secretPrefix"].as_str());
    if input.options.is_takeover && kafka.is_none() {
        user.remark(
            Severity::Error,
            "metadata",
            "add the Kafka to the input, because it has the prefix of the user's Secret",
        );
    }
    let mut spec = login(user, &format!("{}{name}", prefix.unwrap_or_default()), input.options.is_takeover);
    spec["clusterRef"] = input.cluster_ref(user);
    spec["acls"] = unless_empty(acls(user, kafka));
    spec["quotas"] = unless_empty(quotas(user));
    if let Some(namespace) = kafka.and_then(|kafka| watched_namespace(kafka, "KafkaUser")) {
        user.differs(
            Logins,
            "metadata.name",
            format!("outside the cluster's namespace, the user's name is {namespace}/{name}"),
        );
    }
    user.resource("User", spec)
}

/// The fields of the spec for the login and for the Secret, which Strimzi calls `secret`.
fn login(user: &mut Source<'_>, secret: &str, is_takeover: bool) -> Value {
    let namespace = user.manifest.value["metadata"]["namespace"].as_str();
    let namespace = namespace.map(|it| format!(" -n {it}")).unwrap_or_default();
    let hand_over = format!(
        "stop Strimzi's user operator, and run: kubectl{namespace} label --overwrite secret {secret} {}={}. Keep the KafkaUser \
         until the User is Ready, because the Secret is deleted with it",
        MANAGED_BY.0, MANAGED_BY.1
    );
    let name = user.manifest.key().name;
    let certificate = format!(
        "its certificate works only if security.usersCaSecret has Strimzi's clients CA, and its principal is User:{name} \
         instead of User:CN={name}"
    );
    match user.text("spec.authentication.type") {
        Some("scram-sha-512") => {
            let [name, key] = ["name", "key"]
                .map(|it| user.take(&format!("{AUTHENTICATION}.password.valueFrom.secretKeyRef.{it}")));
            // Strimzi needs the Secret in any case.
            user.take("spec.authentication.password.valueFrom.secretKeyRef.optional");
            if let Some(source) = name.as_str() {
                user.note(
                    "spec.authentication.password",
                    format!("to let the User read the password, run: kubectl{namespace} label secret {source} {CONSENT_LABEL}=true"),
                );
            }
            if name == secret {
                user.note(
                    AUTHENTICATION,
                    "passwordFrom names the Secret with the user's name, so clients get NAME-kafka; make sure that no KafkaUser owns that Secret",
                );
                return json!({ "passwordFrom": { "name": name, "key": key } });
            }
            let kept = if name.is_null() { "the password and the Secret" } else { "the Secret" };
            user.note(AUTHENTICATION, format!("to keep {kept}, {hand_over}"));
            json!({ "secretName": secret, "passwordFrom": unless_empty(json!({ "name": name, "key": key })) })
        }
        Some("tls") if is_takeover => {
            user.differs(
                Logins,
                AUTHENTICATION,
                format!("the operator renews user.crt, but not user.p12. To keep the Secret, {hand_over}"),
            );
            json!({ "login": "Certificate", "secretName": secret })
        }
        Some("tls-external") if is_takeover => {
            user.differs(
                Permissions,
                AUTHENTICATION,
                format!("the ACLs of User:CN={name} stay as they are; the User manages those of User:{name}"),
            );
            json!({ "login": "External" })
        }
        Some("tls") => {
            let message = format!(
                "{certificate}. The operator renews user.crt, but not user.p12. To keep the Secret, {hand_over}"
            );
            user.differs(Logins, AUTHENTICATION, message);
            json!({ "login": "Certificate", "secretName": secret })
        }
        Some("tls-external") => {
            user.differs(Logins, AUTHENTICATION, certificate);
            json!({ "login": "External" })
        }
        _ => {
            let message =
                "the User has no credential; it can log in only with a certificate of the users' CA";
            user.reject(Differs(Logins), AUTHENTICATION, message);
            json!({ "login": "External" })
        }
    }
}

fn acls(user: &mut Source<'_>, kafka: Option<&Manifest>) -> Value {
    let has_own = !user.get(AUTHORIZATION).is_null();
    let authorization = kafka.map(|kafka| &kafka.value["spec"]["kafka"]["authorization"]);
    let super_users = authorization.and_then(|it| it["superUsers"].as_array());
    let is_super = super_users.is_some_and(|all| all.contains(&json!(strimzi_name(user.manifest))));
    if is_super || !has_own && authorization.is_some_and(Value::is_null) {
        let reason = if is_super { "it is a super user" } else { "its Kafka has no authorization" };
        user.reject(Note, AUTHORIZATION, format!("the User may do everything, because {reason}"));
        let all = |resource: &str| json!({ "resource": resource, "name": (resource != "Cluster").then_some("*"), "operations": ["All"] });
        return Value::from_iter(["Cluster", "Topic", "Group", "TransactionalId"].map(all));
    }
    if !has_own && kafka.is_none() {
        let message = "the User may do nothing, but a Kafka without authorization allows everything; add the Kafka to the input";
        user.differs(Permissions, AUTHORIZATION, message);
    }
    user.take_as("spec.authorization.type", |it| (it == "simple").then_some(()));
    let rules = user.items("spec.authorization.acls");
    rules.iter().filter_map(|path| rule(user, path)).collect()
}

fn rule(user: &mut Source<'_>, path: &str) -> Option<Value> {
    let mut text = |field: &str| user.text(&format!("{path}.{field}"));
    let (kind, name, pattern) = (text("resource.type"), text("resource.name"), text("resource.patternType"));
    let (permission, host, single) = (text("type"), text("host"), text("operation"));
    let resource = match kind {
        Some("topic") => "Topic",
        Some("group") => "Group",
        Some("transactionalId") => "TransactionalId",
        Some("cluster") => "Cluster",
        _ => "",
    };
    let is_known = matches!(permission, None | Some("allow" | "deny"))
        && matches!(pattern, None | Some("literal" | "prefix"));
    if resource.is_empty() || !is_known {
        user.fail(path, "the type, resource.type or resource.patternType of the ACL is not valid");
        return None;
    }
    let is_denial = permission == Some("deny");
    let mut rule = json!({ "resource": resource, "deny": is_denial.then_some(true), "host": host.filter(|it| *it != "*") });
    if resource != "Cluster" {
        rule[if pattern == Some("prefix") { "prefix" } else { "name" }] = json!(name);
    }
    let principal = strimzi_name(user.manifest);
    let refusal = |operation: &str| {
        let mut rule = rule.clone();
        rule["operations"] = json!([operation]);
        match serde_json::from_value::<AclRule>(pruned(rule)) {
            Ok(rule) => acls_of_rule(&principal, &rule).err(),
            Err(error) => Some(RuleError::Invalid(error.to_string())),
        }
    };
    // Without a denial, the other rules would allow more.
    let loss = if is_denial { Severity::Error } else { Differs(Permissions) };
    if let Some(reason) = refusal("All") {
        user.reject(loss, path, format!("left out: {reason}"));
        return None;
    }
    let listed = user.items(&format!("{path}.operations"));
    let listed = Vec::from_iter(listed.iter().filter_map(|path| user.text(path)));
    let (has_operations, mut operations) = (!listed.is_empty() || single.is_some(), Vec::new());
    for mut operation in listed.into_iter().chain(single) {
        if let Some(reason) = refusal(operation) {
            let severity = if matches!(reason, RuleError::Inapplicable(..)) { Note } else { loss };
            user.remark(severity, path, format!("{operation} is left out: {reason}"));
            // In Kafka, these allow Describe on any resource.
            if is_denial || !["Read", "Write", "Delete", "Alter"].contains(&operation) {
                continue;
            }
            operation = "Describe";
        }
        if !operations.contains(&operation) {
            operations.push(operation);
        }
    }
    if !has_operations {
        user.reject(loss, path, "left out: the ACL has no list of operations");
    }
    rule["operations"] = json!(operations);
    (!operations.is_empty()).then_some(rule)
}

fn quotas(user: &mut Source<'_>) -> Value {
    let names = [
        ("producerByteRate", "produceBytesPerSecond"),
        ("consumerByteRate", "consumeBytesPerSecond"),
        ("requestPercentage", "requestPercentage"),
        ("controllerMutationRate", "partitionChangesPerSecond"),
    ];
    let mut quotas = json!({});
    for (theirs, ours) in names {
        let path = format!("spec.quotas.{theirs}");
        let Some(value) = user.take_as(&path, Value::as_f64) else { continue };
        let whole = value.ceil().max(1.0);
        if whole > value {
            user.note(&path, format!("raised to {whole}, because quotas are whole numbers from 1"));
        }
        quotas[ours] = json!(whole as i64);
    }
    quotas
}
