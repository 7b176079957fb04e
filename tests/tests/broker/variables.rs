//! The variables of container images: their users and their backslashes. Also the warnings at the start about settings that
//! stored data overrides, and about open listeners.

use std::net::SocketAddr;
use std::path::Path;
use std::process::Command;

use millrace_tests::{Connection, Millrace, Pki, Process, local_address, paths, until};

use super::logins::{log_in, run};

const MECHANISMS: [&str; 3] = ["PLAIN", "SCRAM-SHA-256", "SCRAM-SHA-512"];
const AUTHORIZER: &str = "authorizer.class.name=org.apache.kafka.metadata.authorizer.StandardAuthorizer";

/// Starts a node with its data in `directory`. Each of `variables` is `NAME=VALUE` without `KAFKA_`.
fn start(directory: &Path, variables: &[&str]) -> Process {
    let mut command = Command::new(paths::millrace());
    command.args(["serve", "--override", "http.listen="]).current_dir(directory);
    for (name, value) in variables.iter().map(|variable| variable.split_once('=').unwrap()) {
        command.env(format!("KAFKA_{name}"), value);
    }
    let log = directory.join("log");
    std::fs::write(&log, "").unwrap();
    let mut process = Process::start(command, &log);
    until("the node is ready", || {
        assert!(process.exit_status().is_none(), "{}", process.output());
        process.output().contains(", data in ").then_some(())
    });
    process
}

/// Those of the `logins` (`USER:PASSWORD ...`) that work. All mechanisms must agree.
fn accepted(address: SocketAddr, logins: &str) -> String {
    let works = |login: &&str| {
        let (user, password) = login.split_once(':').unwrap();
        let results =
            MECHANISMS.map(|it| log_in(&mut Connection::open(address), it, user, password).0.error_code);
        assert_eq!(results, [results[0]; 3], "{login}");
        results[0].is_ok()
    };
    logins.split(' ').filter(works).collect::<Vec<_>>().join(" ")
}

/// The listeners of Bitnami's image, with a login on each.
struct Bitnami {
    clients: SocketAddr,
    brokers: SocketAddr,
    controller: SocketAddr,
}

impl Bitnami {
    fn new() -> Self {
        Self { clients: local_address(), brokers: local_address(), controller: local_address() }
    }

    fn start(&self, directory: &Path, variables: &[&str]) -> Process {
        let common = [
            &format!("CFG_LISTENERS=CLIENT://{},INTERNAL://{}", self.clients, self.brokers),
            "CFG_LISTENER_SECURITY_PROTOCOL_MAP=CLIENT:SASL_PLAINTEXT,INTERNAL:SASL_PLAINTEXT,CONTROLLER:SASL_PLAINTEXT",
            "CFG_INTER_BROKER_LISTENER_NAME=INTERNAL",
            "CFG_SASL_MECHANISM_INTER_BROKER_PROTOCOL=PLAIN",
            "CONNECTION_FAILED_AUTHENTICATION_DELAY_MS=0",
        ];
        start(directory, &[&common[..], variables].concat())
    }
}

#[test]
fn the_variables_decide_about_their_users_at_each_start() {
    let (directory, node) = (tempfile::tempdir().unwrap(), Bitnami::new());
    let start = |users: &str, passwords: &str, of_brokers: &str| {
        let own = [
            &*format!("CLIENT_USERS={users}"),
            &format!("CLIENT_PASSWORDS={passwords}"),
            "INTER_BROKER_USER=broker",
            &format!("INTER_BROKER_PASSWORD={of_brokers}"),
        ];
        node.start(directory.path(), &own)
    };
    let logins = "alice:1 alice:2 bob:1 carol:1 carol:own dave:own erin:1 broker:1 broker:2";
    let mut broker = start("alice,bob,carol", "1,1,1", "1");
    assert_eq!(accepted(node.clients, logins), "alice:1 bob:1 carol:1");
    assert_eq!(accepted(node.brokers, "broker:1 broker:2"), "broker:1");
    for command in ["users create carol --replace --password-file -", "users create dave --password-file -"] {
        run(node.clients, ["PLAIN", "alice", "1"], command, "own").unwrap();
    }
    broker.kill();

    let mut broker = start("alice,carol,erin", "2,1,1", "2");
    assert_eq!(accepted(node.clients, logins), "alice:2 carol:own dave:own erin:1");
    assert_eq!(accepted(node.brokers, "broker:1 broker:2"), "broker:2");
    let log = broker.output();
    assert!(log.contains("removed bob: ") && log.contains("ignoring the password of carol in "), "{log}");
    broker.kill();

    let _broker = node.start(directory.path(), &[]);
    assert_eq!(accepted(node.clients, logins), "carol:own dave:own");
    assert_eq!(accepted(node.brokers, "broker:2"), "");
}

/// A controller stores the users of a new cluster without a mark, as earlier versions did. They stored a user of `--add-scram`
/// exactly like `bob`.
#[test]
fn the_first_users_of_a_cluster_follow_the_variables_of_a_broker() {
    let (directories, node) = ([(); 3].map(|()| tempfile::tempdir().unwrap()), Bitnami::new());
    let quorum = [
        &*format!("CFG_CONTROLLER_QUORUM_VOTERS=9@{}", node.controller),
        "CFG_CONTROLLER_LISTENER_NAMES=CONTROLLER",
        "CFG_SASL_MECHANISM_CONTROLLER_PROTOCOL=PLAIN",
        "CONTROLLER_USER=controller",
        "CONTROLLER_PASSWORD=c",
        "INTER_BROKER_USER=broker",
        "INTER_BROKER_PASSWORD=1",
    ];
    let first = [
        "CFG_NODE_ID=9",
        "CFG_PROCESS_ROLES=controller",
        &format!("CFG_LISTENERS=CONTROLLER://{}", node.controller),
        "CLIENT_USERS=alice,bob",
        "CLIENT_PASSWORDS=1,1",
        "SASL_SCRAM_INITIAL_USERS=SCRAM-SHA-256=[name=admin,password=1];SCRAM-SHA-512=[name=admin,password=1]",
    ];
    let _controller = node.start(directories[0].path(), &[&quorum[..], &first].concat());
    let changed =
        ["CFG_PROCESS_ROLES=broker", "INTER_BROKER_PASSWORD=2", "CLIENT_USERS=alice", "CLIENT_PASSWORDS=2"];
    let broker = node.start(directories[1].path(), &[&quorum[..], &changed].concat());
    let logins = "admin:1 alice:1 alice:2 bob:1 broker:1 broker:2";
    assert_eq!(accepted(node.clients, logins), "admin:1 alice:2 bob:1");
    assert_eq!(accepted(node.brokers, logins), "admin:1 alice:2 bob:1 broker:2");
    assert!(broker.output().contains("keeping bob: "), "{}", broker.output());

    let jaas = "CFG_LISTENER_NAME_INTERNAL_PLAIN_SASL_JAAS_CONFIG=\
        org.apache.kafka.common.security.plain.PlainLoginModule required username=broker password=\"2\";";
    let without = [&quorum[..5], &["CFG_NODE_ID=2", "CFG_PROCESS_ROLES=broker", jaas]].concat();
    let other = Bitnami::new();
    let broker = other.start(directories[2].path(), &without);
    assert_eq!(accepted(other.clients, "alice:2"), "alice:2");
    assert!(broker.output().contains("not changing the users alice: "), "{}", broker.output());
}

#[test]
fn a_jaas_value_can_have_the_escapes_of_a_properties_file() {
    for (options, password) in [
        (" \\\n  user_a=\"x\" \\\n  user_b=\"1\\\\\\\\2\";\n", r"1\2"),
        (r#" \ user_a="x" \ user_b=\"1\";"#, "1"),
        ("\n user_a=\"x\"\n user_b=\"1\\\\2\\\"\";", "1\\2\""),
    ] {
        let (directory, address) = (tempfile::tempdir().unwrap(), local_address());
        let variables = [
            &*format!("LISTENERS=SASL_PLAINTEXT://{address}"),
            "SASL_ENABLED_MECHANISMS=PLAIN",
            &format!(
                "SASL_JAAS_CONFIG=org.apache.kafka.common.security.plain.PlainLoginModule required{options}"
            ),
        ];
        let _broker = start(directory.path(), &variables);
        assert!(
            log_in(&mut Connection::open(address), "PLAIN", "b", password).0.error_code.is_ok(),
            "{options}"
        );
    }
}

#[test]
fn a_denial_applies_however_rules_and_passwords_are_escaped() {
    let pki = Pki::default();
    pki.issue("broker", "ca");
    pki.issue_with("client", "ca", "/O=shop/CN=mallory", Pki::LOCAL, 3600);
    let client = [
        pki.setting("ssl.keystore.location", "client.pem"),
        pki.setting("ssl.truststore.location", "ca.crt"),
    ];
    pki.write("client.properties", &format!("security.protocol=SSL\n{}", client.join("\n")));
    for (word, in_variable, of_file) in
        [(r"\\w", r"a\\b", r"a\b"), (r"\w", r"a\\b", r"a\\b"), (r"\w", r"a\n", r"a\n")]
    {
        pki.run(&format!("openssl pkcs12 -export -in broker.pem -out broker.p12 -passout 'pass:{of_file}'"));
        let (directory, address) = (tempfile::tempdir().unwrap(), local_address());
        let variables = [
            &*format!("LISTENERS=SSL://{address}"),
            &pki.setting("SSL_KEYSTORE_LOCATION", "broker.p12"),
            &format!("SSL_KEYSTORE_PASSWORD={in_variable}"),
            &format!("SSL_TRUSTSTORE_CERTIFICATES={}", pki.read("ca.crt").replace('\n', "\\n")),
            "SSL_CLIENT_AUTH=required",
            &format!("SSL_PRINCIPAL_MAPPING_RULES=RULE:^CN=({word}+),.*$/$1/,DEFAULT"),
            &AUTHORIZER.replace("authorizer.class.name", "AUTHORIZER_CLASS_NAME"),
            "ALLOW_EVERYONE_IF_NO_ACL_FOUND=true",
        ];
        let _broker = start(directory.path(), &variables);
        let millrace = |arguments: &str| {
            let options = format!("--bootstrap-server {address} --command-config client.properties");
            pki.run(&format!("'{}' {arguments} {options} 2>&1 || true", paths::millrace().display()))
        };
        millrace("topics create orders");
        millrace(
            "kafka-acls --add --allow-principal 'User:*' --deny-principal User:mallory --operation All --topic orders",
        );
        millrace("topics create other");
        let listed = millrace("kafka-topics --list");
        assert_eq!(listed, "other\n", "{word}");
    }
}

#[test]
fn settings_that_stored_data_overrides_give_warnings() {
    let (directory, [address, controller]) =
        (tempfile::tempdir().unwrap(), [(); 2].map(|()| local_address()));
    let warnings = |number: u8, commands: &[&str]| {
        let other_voter = if number == 1 { String::new() } else { format!(",2@{}", local_address()) };
        let variables = [
            &*format!("LISTENERS=PLAINTEXT://{address},CONTROLLER://{controller}"),
            "CONTROLLER_LISTENER_NAMES=CONTROLLER",
            &format!(
                "SASL_SCRAM_INITIAL_USERS=SCRAM-SHA-512=[name=a,password={number}];SCRAM-SHA-512=[name=b,password=b]"
            ),
            &format!("CONTROLLER_QUORUM_VOTERS=1@{controller}{other_voter}"),
            &format!("MIN_INSYNC_REPLICAS={number}"),
            &format!("LOG_RETENTION_HOURS={number}"),
            &format!("OFFSETS_TOPIC_NUM_PARTITIONS={number}"),
            &format!("CREATE_TOPICS=orders:{number}:1"),
        ];
        let broker = start(directory.path(), &variables);
        for arguments in commands {
            let mut command = Command::new(paths::millrace());
            let output =
                command.args(arguments.split(' ')).args(["-b", &address.to_string()]).output().unwrap();
            assert!(output.status.success() || arguments.starts_with("groups"), "{output:?}");
        }
        let log = broker.output();
        Vec::from_iter(log.lines().filter_map(|line| Some(line.split_once(" ignoring ")?.1))).join("\n")
    };
    assert_eq!(warnings(1, &["config set broker 1 log.retention.ms=3600000", "groups describe any"]), "");
    assert_eq!(warnings(1, &[]), "");
    expect_test::expect![[r#"
        log.retention.hours (environment variable KAFKA_LOG_RETENTION_HOURS): the cluster has stored log.retention.ms=3600000; change it with millrace config set broker ID
        min.insync.replicas (environment variable KAFKA_MIN_INSYNC_REPLICAS): the cluster has stored min.insync.replicas=1; change it with millrace config set broker default
        sasl.scram.initial.users (environment variable KAFKA_SASL_SCRAM_INITIAL_USERS): this setting and --add-scram apply only to a new cluster; to set the password of a, run millrace users create --replace
        controller.quorum.voters (environment variable KAFKA_CONTROLLER_QUORUM_VOTERS): the cluster has stored the voters 1; controllers join when they start, and millrace kafka-metadata-quorum removes them
        offsets.topic.num.partitions (environment variable KAFKA_OFFSETS_TOPIC_NUM_PARTITIONS): __consumer_offsets already exists with 1
        orders in KAFKA_CREATE_TOPICS: the topic already exists with other settings"#]]
    .assert_eq(&warnings(2, &[]));
}

#[test]
fn open_listeners_beside_secured_ones_give_warnings() {
    let (open_controller, anonymous) =
        ("the controller listener CONTROLLER", "reaches the listener PLAINTEXT");
    for (protocols, super_user, expected) in [
        ("CLIENT:SASL_PLAINTEXT,CONTROLLER:PLAINTEXT", "admin", [true, false]),
        ("CLIENT:SASL_PLAINTEXT,CONTROLLER:SASL_PLAINTEXT", "ANONYMOUS", [false, true]),
        ("CLIENT:PLAINTEXT,CONTROLLER:PLAINTEXT", "admin", [false, false]),
    ] {
        let [plaintext, client, controller] = [(); 3].map(|()| local_address());
        let settings = [
            &*format!("listeners=PLAINTEXT://{plaintext},CLIENT://{client},CONTROLLER://{controller}"),
            &format!("listener.security.protocol.map=PLAINTEXT:PLAINTEXT,{protocols}"),
            "controller.listener.names=CONTROLLER",
            "sasl.enabled.mechanisms=SCRAM-SHA-512",
            AUTHORIZER,
            &format!("super.users=User:{super_user}"),
        ];
        let log = Millrace::start_at(plaintext, &settings).process.output();
        assert_eq!([open_controller, anonymous].map(|text| log.contains(text)), expected, "{log}");
        assert!(!log.contains("reaches the listener CLIENT"), "{log}");
    }
}
