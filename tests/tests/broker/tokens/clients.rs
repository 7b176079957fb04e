//! Clients with tokens: the command line, other nodes, Java and librdkafka. Also Apache Kafka as the broker.

use std::io::Write as _;
use std::net::SocketAddr;
use std::path::Path;
use std::process::{Command, Stdio};
use std::time::Duration;

use millrace_tests::{Connection, Millrace, Process, local_address, paths, records, until, until_within};
use serde_json::json;

use super::issuer::{ISSUER, Issuer, now};
use super::{Secured, check_decisions, class, kafka_settings};

const ALLOWED_URLS: &str = "-Dorg.apache.kafka.sasl.oauthbearer.allowed.urls";
/// On a busy machine, a Java process needs long to start.
const JAVA_MAX: Duration = Duration::from_secs(120);

/// Sends each line of its standard input. The arguments are the broker and the file with the token.
const CONFLUENT_PRODUCER: &str = r#"
import base64, json, sys, confluent_kafka
def token(_):
    text = open(sys.argv[2]).read()
    return text, json.loads(base64.urlsafe_b64decode(text.split(".")[1] + "=="))["exp"], "alice", {"team": "shop"}
producer = confluent_kafka.Producer({"bootstrap.servers": sys.argv[1], "security.protocol": "SASL_PLAINTEXT",
    "sasl.mechanism": "OAUTHBEARER", "oauth_cb": token, "enable.idempotence": True})
for line in sys.stdin:
    producer.produce("confluent", line.strip())
    producer.poll(0)
sys.exit(producer.flush(30))
"#;

/// Writes the settings of a Java client, and returns their path.
fn client_settings(issuer: &Issuer, url: &str, options: &str) -> String {
    let settings = [
        "security.protocol=SASL_PLAINTEXT\nsasl.mechanism=OAUTHBEARER".to_owned(),
        format!("sasl.login.callback.handler.class={}", class("OAuthBearerLoginCallbackHandler")),
        format!("sasl.oauthbearer.token.endpoint.url={url}"),
        format!("sasl.jaas.config={}", issuer.module(options)),
    ];
    issuer.pki.write("client.properties", &settings.join("\n"));
    issuer.pki.path("client.properties").display().to_string()
}

fn command(at: SocketAddr, settings: &str, arguments: &str) -> Command {
    let mut command = Command::new(paths::millrace());
    command.args(arguments.split(' ')).args([
        "--bootstrap-server",
        &at.to_string(),
        "--command-config",
        settings,
    ]);
    command
}

/// The standard output, or the standard error if it fails.
fn run(at: SocketAddr, settings: &str, arguments: &str) -> Result<String, String> {
    let output = command(at, settings, arguments).output().unwrap();
    let text = |bytes| String::from_utf8(bytes).unwrap();
    if output.status.success() { Ok(text(output.stdout)) } else { Err(text(output.stderr)) }
}

fn java(libs: &Path, allowed_url: &str, main_class: &str) -> Command {
    let mut command = Command::new("java");
    command.args([
        "-Xmx256m",
        "-XX:+UseSerialGC",
        "-XX:TieredStopAtLevel=1",
        &format!("{ALLOWED_URLS}={allowed_url}"),
    ]);
    command.arg("-cp").arg(libs.join("*")).arg(main_class);
    command
}

/// Runs commands with a token in a file, and with one from an endpoint.
fn check_commands(issuer: &Issuer, at: SocketAddr) {
    let from_file = client_settings(issuer, &issuer.file_url("token"), "extension_team=shop");
    let error = run(at, &from_file, "topics list").unwrap_err();
    assert!(error.contains("cannot get a token from") && error.contains("token: No such file"), "{error}");
    issuer.pki.write("token", &issuer.token("first", &json!({ "aud": "account" })));
    let error = run(at, &from_file, "topics list").unwrap_err();
    assert!(error.contains("invalid_token") && !error.contains("eyJ"), "{error}");
    issuer.pki.write("token", &format!("{}\n", issuer.token("first", &json!({}))));
    run(at, &from_file, "topics create orders").unwrap();

    let options = "clientId=app clientSecret=hunter2 scope=\"read write\"";
    let from_endpoint = client_settings(issuer, &issuer.url("/token"), options);
    issuer.serve("/token", 401, r#"{"error":"invalid_client","error_description":"hunter2"}"#);
    let error = run(at, &from_endpoint, "topics list").unwrap_err();
    assert!(error.contains("401 Unauthorized (invalid_client)") && !error.contains("hunter2"), "{error}");
    issuer.serve("/token", 200, &json!({ "access_token": issuer.token("first", &json!({})) }).to_string());
    let before = issuer.requests().len();
    assert!(run(at, &from_endpoint, "topics describe orders").unwrap().contains("orders"));
    let [request] = &issuer.requests()[before..] else { panic!("connections do not share their token") };
    assert!(
        request.starts_with("POST /token ") && request.contains("authorization: Basic YXBwOmh1bnRlcjI=\r"),
        "{request}"
    );
    assert!(request.ends_with("\r\n\r\ngrant_type=client_credentials&scope=read+write"), "{request}");
}

#[test]
fn commands_get_their_token_from_a_file_or_an_endpoint() {
    let issuer = Issuer::start();
    let secured = Secured::start(&[], &kafka_settings(&issuer, &issuer.file_url("jwks.json")), &[]);
    check_commands(&issuer, secured.sasl);
}

#[test]
fn apache_kafka_decides_alike_with_the_same_settings_and_accepts_the_commands() {
    let Some(libs) = paths::kafka_libs() else {
        return paths::missing_tool("Kafka");
    };
    let (issuer, [plaintext, sasl, controller]) = (Issuer::start(), [(); 3].map(|()| local_address()));
    let (pki, jwks) = (&issuer.pki, issuer.file_url("jwks.json"));
    let mut settings = kafka_settings(&issuer, &jwks);
    settings.extend([
        "process.roles=broker,controller\nnode.id=1\ncontroller.listener.names=CONTROLLER".to_owned(),
        format!("controller.quorum.voters=1@{controller}"),
        format!("listeners=PLAINTEXT://{plaintext},SASL_PLAINTEXT://{sasl},CONTROLLER://{controller}"),
        "listener.security.protocol.map=PLAINTEXT:PLAINTEXT,CONTROLLER:PLAINTEXT,SASL_PLAINTEXT:SASL_PLAINTEXT".to_owned(),
        pki.setting("log.dirs", "data"),
    ]);
    pki.write("server.properties", &settings.join("\n"));
    pki.run("mkdir data");
    pki.write(
        "data/meta.properties",
        "version=1\ncluster.id=MillraceTestsTokens00w\nnode.id=1\ndirectory.id=MillraceTestsNode0001w",
    );
    let mut command = java(&libs, &jwks, "kafka.Kafka");
    command.arg(pki.path("server.properties"));
    let mut kafka = Process::start(command, &pki.path("kafka.log"));
    until_within(JAVA_MAX, "Kafka is ready", || {
        assert!(kafka.exit_status().is_none(), "{}", kafka.output());
        Connection::try_open(sasl).and(Connection::try_open(plaintext))?.is_ready().then_some(())
    });
    check_decisions(&issuer, sasl);
    check_commands(&issuer, sasl);
}

#[test]
fn nodes_log_in_to_each_other_with_client_credentials() {
    let issuer = Issuer::start();
    issuer.serve("/keys", 200, &issuer.jwks("first"));
    let token = issuer.token("first", &json!({ "sub": "node" }));
    issuer.serve("/token", 200, &json!({ "access_token": token, "expires_in": 600 }).to_string());
    let [clients, controllers] = [(); 2].map(|()| [(); 2].map(|()| local_address()));
    let _nodes = [0, 1].map(|id| {
        let settings = [
            format!("node.id={id}"),
            format!("controller.quorum.voters=0@{},1@{}", controllers[0], controllers[1]),
            format!("listeners=INSIDE://{},CONTROLLER://{}", clients[id], controllers[id]),
            format!("sasl.jaas.config={}", issuer.module("")),
            format!("sasl.oauthbearer.jwks.endpoint.url={}", issuer.url("/keys")),
            format!("sasl.oauthbearer.token.endpoint.url={}", issuer.url("/token")),
            format!("sasl.oauthbearer.expected.issuer={ISSUER}"),
        ];
        let shared = [
            "controller.listener.names=CONTROLLER",
            "listener.security.protocol.map=INSIDE:SASL_PLAINTEXT,CONTROLLER:SASL_PLAINTEXT",
            "sasl.enabled.mechanisms=OAUTHBEARER",
            "sasl.mechanism.inter.broker.protocol=OAUTHBEARER",
            "sasl.mechanism.controller.protocol=OAUTHBEARER",
            "sasl.oauthbearer.expected.audience=millrace",
            "sasl.oauthbearer.client.credentials.client.id=node",
            "sasl.oauthbearer.client.credentials.client.secret=hunter2",
        ];
        Millrace::spawn_at(clients[id], &[&settings.each_ref().map(String::as_str)[..], &shared].concat())
    });
    issuer.pki.write("token", &token);
    let settings = client_settings(&issuer, &issuer.file_url("token"), "");
    let create = "topics create orders --replication-factor 2 --config min.insync.replicas=2";
    until("both brokers run", || run(clients[0], &settings, create).ok());
    issuer.pki.write("records", "one\n");
    let input = std::fs::File::open(issuer.pki.path("records")).unwrap();
    assert!(command(clients[1], &settings, "produce orders").stdin(input).status().unwrap().success());
    assert_eq!(run(clients[0], &settings, "consume orders --from-beginning --count 1").unwrap(), "one\n");
    assert_eq!(
        issuer.requests().iter().filter(|it| it.starts_with("POST")).count(),
        2,
        "one token for each node"
    );
    let described = run(clients[0], &settings, "kafka-configs --describe --all --broker 0").unwrap();
    assert!(described.contains("client.secret=null sensitive=true") && !described.contains("hunter2"));
}

#[test]
fn producers_lose_nothing_while_their_tokens_expire() {
    const LIFETIME_SECONDS: u64 = 8;
    let issuer = Issuer::start();
    let skew = "sasl.oauthbearer.clock.skew.seconds=1";
    let secured = Secured::start(&[], &kafka_settings(&issuer, &issuer.file_url("jwks.json")), &[skew]);
    let rotate =
        || issuer.pki.write("token", &issuer.token("first", &json!({ "exp": now() + LIFETIME_SECONDS })));
    let (url, address) = (issuer.file_url("token"), secured.sasl.to_string());
    let settings = client_settings(&issuer, &url, "");
    let mut commands = vec![("millrace", command(secured.sasl, &settings, "produce millrace"))];
    let python = paths::cache().join("venvs/confluent-kafka/bin/python");
    if let Some(libs) = paths::kafka_libs().filter(|_| python.exists()) {
        let mut java = java(&libs, &url, "org.apache.kafka.tools.ConsoleProducer");
        java.args([
            "--bootstrap-server",
            &address,
            "--topic",
            "java",
            "--timeout",
            "10",
            "--producer.config",
            &settings,
        ]);
        let mut confluent = Command::new(python);
        confluent.args(["-c", CONFLUENT_PRODUCER, &address]).arg(issuer.pki.path("token"));
        commands.extend([("java", java), ("confluent", confluent)]);
    } else {
        paths::missing_tool("Kafka and confluent-kafka");
    }
    commands.iter().for_each(|(topic, _)| secured.broker.create_topic(topic, &[]));
    rotate();
    // They end with their standard input, also if the test fails.
    let mut producers: Vec<_> = commands
        .iter_mut()
        .map(|(topic, command)| (*topic, command.stdin(Stdio::piped()).spawn().unwrap()))
        .collect();

    let stored = |topic: &str| records::read_all(&mut secured.broker.connect(), topic);
    let (mut sent, mut rotated, mut all_started) = (0, now(), None);
    until_within(JAVA_MAX, "the first tokens of all producers have expired", || {
        for (topic, producer) in &mut producers {
            writeln!(producer.stdin.as_mut().unwrap(), "{sent}")
                .unwrap_or_else(|_| panic!("{topic} has ended"));
        }
        sent += 1;
        if std::mem::replace(&mut rotated, now()) < rotated {
            rotate();
            all_started = all_started
                .or_else(|| producers.iter().all(|(topic, _)| !stored(topic).is_empty()).then(now));
        }
        all_started.filter(|started| now() > started + LIFETIME_SECONDS + 1)
    });
    for (topic, mut producer) in producers {
        drop(producer.stdin.take());
        let status = until("the producer ends", || {
            if std::mem::replace(&mut rotated, now()) < rotated {
                rotate();
            }
            producer.try_wait().unwrap()
        });
        assert!(status.success(), "{topic}");
        let values: Vec<_> = stored(topic).into_iter().map(|(_, value)| value).collect();
        assert_eq!(values, (0..sent).map(|number| number.to_string()).collect::<Vec<_>>(), "{topic}");
    }
    let name = "kafka_server_socket_server_metrics_successful_authentication_total";
    let connections = secured.broker.process.output().matches("logged in").count();
    assert!(secured.metric(name, ",mechanism=\"OAUTHBEARER\"") > connections as f64, "sessions were renewed");
}
