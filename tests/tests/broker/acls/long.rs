//! The exceptions with which Java's clients and tools report a missing permission, compared with those of Kafka.

use std::net::SocketAddr;
use std::path::Path;
use std::process::Command;

use millrace_tests::{Kafka, Millrace, local_address, paths};

use super::AUTHORIZER;

fn settings([admin, guest]: [SocketAddr; 2], more_listeners: &str) -> Vec<String> {
    let listeners = format!("PLAINTEXT://{admin},SASL_PLAINTEXT://{guest}");
    let users = "org.apache.kafka.common.security.plain.PlainLoginModule required user_guest=guest;";
    vec![
        AUTHORIZER.to_owned(),
        "super.users=User:ANONYMOUS".to_owned(),
        format!("listeners={listeners}{more_listeners}"),
        format!("advertised.listeners={listeners}"),
        "listener.security.protocol.map=PLAINTEXT:PLAINTEXT,SASL_PLAINTEXT:SASL_PLAINTEXT,CONTROLLER:PLAINTEXT"
            .to_owned(),
        "sasl.enabled.mechanisms=PLAIN".to_owned(),
        format!("listener.name.sasl_plaintext.plain.sasl.jaas.config={users}"),
    ]
}

/// A line for each call of `Refusals.java`.
fn outcomes(libs: &Path, addresses: [SocketAddr; 2]) -> Vec<String> {
    let mut java = Command::new("java");
    java.args(["-XX:TieredStopAtLevel=1", "-XX:+UseSerialGC", "-cp"]).arg(libs.join("*"));
    java.arg(paths::repository().join("tests/java/Refusals.java")).args(addresses.map(|it| it.to_string()));
    let output = java.output().unwrap();
    assert!(output.status.success(), "{}", String::from_utf8_lossy(&output.stderr));
    let output = String::from_utf8(output.stdout).unwrap();
    output.lines().filter(|line| line.starts_with(char::is_lowercase)).map(str::to_owned).collect()
}

#[test]
fn javas_clients_throw_the_same_exceptions_as_with_kafka() {
    let Some(libs) = paths::kafka_libs() else {
        return paths::missing_tool("Kafka");
    };
    let [of_kafka, of_millrace] = [(); 2].map(|()| [local_address(), local_address()]);
    let _kafka = Kafka::start_at(of_kafka[0], |controller| settings(of_kafka, &format!(",{controller}")));
    let settings = settings(of_millrace, "");
    let _broker = Millrace::start_at(of_millrace[0], &Vec::from_iter(settings.iter().map(String::as_str)));
    let (theirs, ours) = (outcomes(&libs, of_kafka), outcomes(&libs, of_millrace));

    let is_refusal = |line: &String| line.ends_with("AuthorizationException");
    assert!(theirs.iter().filter(|line| is_refusal(line)).count() > 300, "{theirs:#?}");
    assert_eq!(theirs.len(), ours.len());
    let differences = theirs
        .iter()
        .zip(&ours)
        .filter(|(theirs, ours)| theirs != ours && (is_refusal(theirs) || is_refusal(ours)));
    assert_eq!(Vec::from_iter(differences), [], "the outcome with Kafka, and that with Millrace");
}
