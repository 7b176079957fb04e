//! SASL listeners: what a client can do before its login, users, sessions, and the logins of nodes.

use std::io::Write as _;
use std::net::{SocketAddr, TcpStream};
use std::process::{Command, Stdio};
use std::time::{Duration, Instant};

use millrace_protocol::messages::api_versions::ApiVersionsRequest;
use millrace_protocol::messages::metadata::MetadataRequest;
use millrace_protocol::messages::sasl_authenticate::{SaslAuthenticateRequest, SaslAuthenticateResponse};
use millrace_protocol::messages::sasl_handshake::SaslHandshakeRequest;
use millrace_protocol::{ApiKey, ErrorCode};
use millrace_security::Secret;
use millrace_security::sasl::{Login, Mechanism};
use millrace_tests::{Connection, Kafka, Millrace, http_get, local_address, metric, paths, until};

mod revocation;

const SCRAM: &str = "SCRAM-SHA-512";
const ADMIN: &str = "sasl.scram.initial.users=SCRAM-SHA-512=[name=admin,password=admin-secret]";
const PLAIN_MODULE: &str = "org.apache.kafka.common.security.plain.PlainLoginModule required";
const SCRAM_MODULE: &str = "org.apache.kafka.common.security.scram.ScramLoginModule required";

/// A broker with a SASL listener beside its plaintext one, and the user `admin`.
struct Secured {
    broker: Millrace,
    sasl: SocketAddr,
    http: SocketAddr,
}

impl Secured {
    fn start(settings: &[&str]) -> Self {
        let [plaintext, sasl, http] = [(); 3].map(|()| local_address());
        let listeners = format!("listeners=PLAINTEXT://{plaintext},SASL_PLAINTEXT://{sasl}");
        let mechanisms = "listener.name.sasl_plaintext.sasl.enabled.mechanisms=PLAIN,SCRAM-SHA-512";
        let own = [&listeners, &format!("http.listen={http}"), mechanisms, ADMIN];
        Self { broker: Millrace::start_at(plaintext, &[&own[..], settings].concat()), sasl, http }
    }

    fn failures(&self, reason: &str) -> f64 {
        let name = "kafka_server_socket_server_metrics_failed_authentication_total";
        metric(self.http, &format!("{name}{{listener=\"SASL_PLAINTEXT\",reason=\"{reason}\"}}"))
            .unwrap_or(0.0)
    }

    fn logged_in(&self, user: &str, password: &str) -> Connection {
        let mut connection = Connection::open(self.sasl);
        assert_eq!(log_in(&mut connection, SCRAM, user, password).0.error_code, ErrorCode::NONE);
        connection
    }
}

fn handshake(connection: &mut Connection, mechanism: &str) -> ErrorCode {
    connection.request(&SaslHandshakeRequest { mechanism: mechanism.to_owned() }, 1).error_code
}

fn authenticate(connection: &mut Connection, token: &[u8]) -> SaslAuthenticateResponse {
    connection.request(&SaslAuthenticateRequest { auth_bytes: token.to_vec().into() }, 2)
}

/// Returns the last response, and the tokens that were sent.
pub(super) fn log_in(
    connection: &mut Connection,
    mechanism: &str,
    user: &str,
    password: &str,
) -> (SaslAuthenticateResponse, Vec<Vec<u8>>) {
    assert_eq!(handshake(connection, mechanism), ErrorCode::NONE);
    let login = Login::new(Mechanism::from_name(mechanism).unwrap(), user, Secret::new(password));
    let (mut exchange, first) = login.start().unwrap();
    let mut sent = vec![first];
    loop {
        let response = authenticate(connection, sent.last().unwrap());
        match response.error_code.is_ok().then(|| exchange.step(&response.auth_bytes).unwrap()).flatten() {
            Some(token) => sent.push(token),
            None => return (response, sent),
        }
    }
}

fn salt_of_unknown_user(address: SocketAddr) -> String {
    let mut connection = Connection::open(address);
    handshake(&mut connection, SCRAM);
    let challenge = authenticate(&mut connection, b"n,,n=ghost,r=abc").auth_bytes;
    str::from_utf8(&challenge).unwrap().split_once(",s=").unwrap().1.to_owned()
}

/// Runs `millrace` with arguments separated by spaces. Returns its standard output, or its standard error if it fails.
pub(super) fn run(
    at: SocketAddr,
    [mechanism, user, password]: [&str; 3],
    arguments: &str,
    input: &str,
) -> Result<String, String> {
    let mut file = tempfile::NamedTempFile::new().unwrap();
    let jaas = format!("{SCRAM_MODULE} username=\"{user}\" password=\"{password}\";");
    write!(file, "security.protocol=SASL_PLAINTEXT\nsasl.mechanism={mechanism}\nsasl.jaas.config={jaas}")
        .unwrap();
    let mut command = Command::new(paths::millrace());
    command.args(arguments.split(' ')).args(["--bootstrap-server", &at.to_string(), "--command-config"]);
    command.arg(file.path()).stdin(Stdio::piped()).stdout(Stdio::piped()).stderr(Stdio::piped());
    let mut child = command.spawn().unwrap();
    child.stdin.take().unwrap().write_all(input.as_bytes()).unwrap();
    let output = child.wait_with_output().unwrap();
    let text = |bytes| String::from_utf8(bytes).unwrap();
    if output.status.success() { Ok(text(output.stdout)) } else { Err(text(output.stderr)) }
}

#[test]
fn only_a_login_is_served_before_the_login() {
    let secured = Secured::start(&["connection.failed.authentication.delay.ms=0"]);
    let mut refused = 0.0;
    for api in ApiKey::ALL.iter().filter(|api| ![ApiKey::ApiVersions, ApiKey::SaslHandshake].contains(api)) {
        for version in api.versions().iter() {
            let mut connection = Connection::open(secured.sasl);
            connection.send_body(api.number(), version, 1, &[0; 32]);
            connection.wait_until_closed();
            refused += 1.0;
        }
    }
    assert_eq!(secured.failures("protocol"), refused, "no request has reached a handler");

    for tokens in [&[][..], &["n,,n=admin,r=abc"]] {
        let mut connection = Connection::open(secured.sasl);
        assert_eq!(connection.request(&ApiVersionsRequest::default(), 0).error_code, ErrorCode::NONE);
        assert_eq!(handshake(&mut connection, SCRAM), ErrorCode::NONE);
        assert!(
            tokens.iter().all(|token| authenticate(&mut connection, token.as_bytes()).error_code.is_ok())
        );
        assert!(!connection.is_ready());
    }
    let mut connection = Connection::open(secured.sasl);
    assert_eq!(handshake(&mut connection, "SCRAM-SHA-256"), ErrorCode::UNSUPPORTED_SASL_MECHANISM);
    connection.wait_until_closed();

    // Without a lifetime, a session cannot be renewed, as in Kafka.
    let mut connection = secured.logged_in("admin", "admin-secret");
    assert_eq!(handshake(&mut connection, SCRAM), ErrorCode::ILLEGAL_SASL_STATE);
    assert!(connection.is_ready());
}

#[test]
fn connections_without_a_login_are_limited_and_block_no_client() {
    let secured = Secured::start(&["socket.listen.backlog.size=2000"]);
    let mut large = Connection::open(secured.sasl);
    large.send_bytes(&524_289_i32.to_be_bytes());
    large.wait_until_closed();
    assert!(secured.broker.process.output().contains("where sasl.server.max.receive.size allows 524288"));

    let mut before = secured.logged_in("admin", "admin-secret");
    let mut limit = rustix::process::getrlimit(rustix::process::Resource::Nofile);
    limit.current = limit.maximum;
    rustix::process::setrlimit(rustix::process::Resource::Nofile, limit).unwrap();
    let (memory_kib, _) = secured.broker.memory_kib();
    let _silent: Vec<_> = (0..1500).map(|_| TcpStream::connect(secured.sasl).unwrap()).collect();
    // On a busy machine, the first ones may reach their time limit before they are displaced.
    let closed = || secured.failures("too_many") + secured.failures("timeout");
    until("the oldest are closed", || (closed() >= 500.0).then_some(()));
    assert!(secured.failures("too_many") > 0.0);
    assert!(secured.broker.memory_kib().0 < memory_kib + 50 * 1024);
    assert!(before.is_ready() && secured.logged_in("admin", "admin-secret").is_ready());
    let record = "x".repeat(700_000);
    run(secured.sasl, [SCRAM, "admin", "admin-secret"], "produce large", &record).unwrap();

    until("all are closed", || (closed() == 1500.0).then_some(()));
    assert!(before.is_ready());
    assert!(secured.broker.process.output().matches("login failed").count() <= 3);
}

#[test]
fn a_failed_login_tells_the_log_why_and_the_client_nothing() {
    let secured = Secured::start(&[]);
    for (mechanism, message) in [
        (
            SCRAM,
            "Authentication failed during authentication due to invalid credentials with SASL mechanism SCRAM-SHA-512",
        ),
        ("PLAIN", "Authentication failed: Invalid username or password"),
    ] {
        let [wrong, again, unknown] = ["admin", "admin", "ghost"].map(|user| {
            let (mut connection, started) = (Connection::open(secured.sasl), Instant::now());
            let (response, sent) = log_in(&mut connection, mechanism, user, "wrong-secret");
            assert!(started.elapsed() >= Duration::from_millis(100));
            connection.wait_until_closed();
            (response, sent.len())
        });
        assert_eq!(wrong.0.error_code, ErrorCode::SASL_AUTHENTICATION_FAILED);
        assert_eq!(wrong.0.error_message.as_deref(), Some(message));
        assert_eq!([&wrong, &wrong], [&again, &unknown]);
        let log = secured.broker.process.output();
        for cause in ["wrong password of user \"admin\"", "there is no user \"ghost\""] {
            assert_eq!(log.matches(&format!("login failed: {cause} for {mechanism}")).count(), 1, "{log}");
        }
    }
    assert_eq!(secured.failures("credentials"), 6.0);

    let (response, recorded) = log_in(&mut Connection::open(secured.sasl), SCRAM, "admin", "admin-secret");
    assert_eq!(response.error_code, ErrorCode::NONE);
    let mut replay = Connection::open(secured.sasl);
    handshake(&mut replay, SCRAM);
    let codes: Vec<_> = recorded.iter().map(|token| authenticate(&mut replay, token).error_code).collect();
    assert_eq!(codes, [ErrorCode::NONE, ErrorCode::SASL_AUTHENTICATION_FAILED]);

    let error = run(secured.sasl, [SCRAM, "admin", "wrong-secret"], "topics list", "").unwrap_err();
    assert!(error.contains("login of admin at") && error.contains("SASL_AUTHENTICATION_FAILED"), "{error}");
    let error = run(secured.broker.address, [SCRAM, "admin", "admin-secret"], "topics list", "").unwrap_err();
    assert!(error.contains("the listener does not use SASL"), "{error}");
    let describe = "kafka-configs --describe --all --broker 1";
    let settings = run(secured.sasl, ["PLAIN", "admin", "admin-secret"], describe, "").unwrap();
    assert!(settings.contains("sasl.scram.initial.users=null sensitive=true"), "{settings}");
    for text in [settings, secured.broker.process.output(), http_get(secured.http, "/metrics").1] {
        assert!(!text.contains("-secret"), "{text}");
    }
}

#[test]
fn a_new_password_applies_to_new_connections_and_survives_a_restart() {
    let mut secured = Secured::start(&[]);
    let sasl = secured.sasl;
    let admin = |arguments, input| run(sasl, [SCRAM, "admin", "admin-secret"], arguments, input);
    let can_log_in = |user, password: &str| {
        let [scram, plain] =
            [SCRAM, "PLAIN"].map(|it| log_in(&mut Connection::open(sasl), it, user, password).0);
        assert_eq!(scram.error_code, plain.error_code);
        scram.error_code.is_ok()
    };
    let generated = admin("users create a,b=c", "").unwrap();
    let mut open = secured.logged_in("a,b=c", generated.trim());
    assert!(admin("users create a,b=c", "").unwrap_err().contains("already exists"));
    admin("users create a,b=c --replace --keep-connections --password-file -", "новый пароль\n").unwrap();
    assert!(open.is_ready() && can_log_in("a,b=c", "новый пароль") && !can_log_in("a,b=c", generated.trim()));

    let add = "kafka-configs --alter --user tool --add-config SCRAM-SHA-256=[password=x],SCRAM-SHA-512=[iterations=8192,password=x]";
    assert_eq!(admin(add, "").unwrap(), "Completed updating config for user tool.\n");
    assert!(can_log_in("tool", "x"));
    admin("kafka-configs --alter --user tool --delete-config SCRAM-SHA-256", "").unwrap();
    let described = admin("kafka-configs --describe --user tool", "").unwrap();
    assert_eq!(
        described,
        "SCRAM credential configs for user-principal 'tool' are SCRAM-SHA-512=iterations=8192\n"
    );
    admin("users delete admin --yes", "").unwrap();

    let before = salt_of_unknown_user(sasl);
    secured.broker.process.kill();
    secured.broker.restart();
    assert_eq!(salt_of_unknown_user(sasl), before);
    assert!(can_log_in("a,b=c", "новый пароль"));
    assert!(!can_log_in("admin", "admin-secret"), "the initial users belong to a new cluster only");
    let listed = run(sasl, [SCRAM, "tool", "x"], "users list", "").unwrap();
    assert!(listed.contains("a,b=c") && listed.contains("tool") && !listed.contains("admin"), "{listed}");
}

#[test]
fn a_session_ends_unless_the_same_user_renews_it() {
    let users = format!("{ADMIN};SCRAM-SHA-512=[name=other,password=o]");
    let secured = Secured::start(&["connections.max.reauth.ms=2000", &users]);
    let mut expiring = Connection::open(secured.sasl);
    assert_eq!(log_in(&mut expiring, SCRAM, "admin", "admin-secret").0.session_lifetime_ms, 2000);
    let mut renewed = secured.logged_in("admin", "admin-secret");
    until("the session expires", || (!expiring.is_ready()).then_some(()));
    assert_eq!(secured.failures("expired"), 1.0);
    assert_eq!(log_in(&mut renewed, SCRAM, "admin", "admin-secret").0.error_code, ErrorCode::NONE);

    // The renewal waits for the request before it.
    renewed.send(&MetadataRequest::default(), 1);
    renewed.send(&SaslHandshakeRequest { mechanism: "PLAIN".to_owned() }, 1);
    assert!(renewed.frame().unwrap().windows(9).any(|bytes| bytes == b"127.0.0.1"));
    assert_eq!(renewed.frame().unwrap()[4..6], ErrorCode::UNSUPPORTED_SASL_MECHANISM.0.to_be_bytes());
    renewed.wait_until_closed();

    let mut changed = secured.logged_in("admin", "admin-secret");
    let (response, _) = log_in(&mut changed, SCRAM, "other", "o");
    assert!(response.error_message.unwrap().starts_with("Cannot change principals"));
    changed.wait_until_closed();
}

#[test]
fn nodes_log_in_to_each_other_and_renew_their_sessions() {
    let [clients, controllers, https] = [(); 3].map(|()| [(); 3].map(|()| local_address()));
    let voters: Vec<_> = controllers.iter().zip(1..).map(|(address, id)| format!("{id}@{address}")).collect();
    let start = |index: usize| {
        let settings = [
            format!("node.id={}", index + 1),
            format!("http.listen={}", https[index]),
            format!("controller.quorum.voters={}", voters.join(",")),
            format!("listeners=INSIDE://{},CONTROLLER://{}", clients[index], controllers[index]),
            format!(
                "listener.name.inside.scram-sha-512.sasl.jaas.config={SCRAM_MODULE} username=admin password=admin-secret;"
            ),
            format!(
                "listener.name.controller.scram-sha-512.sasl.jaas.config={SCRAM_MODULE} username=node password=n;"
            ),
        ];
        let mut settings: Vec<_> = settings.iter().map(String::as_str).collect();
        settings.extend([
            "controller.listener.names=CONTROLLER",
            "listener.security.protocol.map=INSIDE:SASL_PLAINTEXT,CONTROLLER:SASL_PLAINTEXT",
            "sasl.enabled.mechanisms=SCRAM-SHA-512",
            "sasl.mechanism.inter.broker.protocol=SCRAM-SHA-512",
            "sasl.mechanism.controller.protocol=SCRAM-SHA-512",
            "connections.max.reauth.ms=3000",
            "authorizer.class.name=org.apache.kafka.metadata.authorizer.StandardAuthorizer",
            "super.users=User:admin;User:node",
            ADMIN,
        ]);
        Millrace::spawn_at(clients[index], &settings)
    };
    let first = start(0);
    let mut stranger = until("the node waits for its cluster", || Connection::try_open(controllers[0]));
    stranger.send_body(ApiKey::DescribeCluster.number(), 0, 2, &[0, 0]);
    stranger.wait_until_closed();

    let brokers = [first, start(1), start(2)];
    let admin = |index: usize, arguments: &str, input| {
        run(clients[index], [SCRAM, "admin", "admin-secret"], arguments, input)
    };
    until("all brokers run", || {
        admin(0, "topics create orders --replication-factor 3 --config min.insync.replicas=3", "").ok()
    });
    admin(1, "produce orders", "one\ntwo\n").unwrap();
    assert_eq!(clients.map(salt_of_unknown_user).to_vec(), vec![salt_of_unknown_user(clients[0]); 3]);
    for (index, address) in clients.into_iter().enumerate() {
        let user = format!("user-{index}");
        let password = admin(index, &format!("users create {user}"), "").unwrap();
        let login = [SCRAM, &user, password.trim()];
        let denied = run(address, login, "topics create forbidden", "").unwrap_err();
        assert!(denied.contains("AUTHORIZATION_FAILED"), "{denied}");
        let grant = format!("kafka-acls --add --allow-principal User:{user} --operation Read --topic orders");
        admin(index, &grant, "").unwrap();
        until("the ACL applies", || run(address, login, "offsets orders", "").ok());
        assert_eq!(
            run(address, login, "consume orders --from-beginning --count 2", "").unwrap(),
            "one\ntwo\n"
        );
    }
    let name = "kafka_server_socket_server_metrics_successful_authentication_total";
    let series = format!("{name}{{listener=\"CONTROLLER\",mechanism=\"{SCRAM}\"}}");
    let logins = || https.iter().filter_map(|address| metric(*address, &series)).sum::<f64>();
    let before = logins();
    until("sessions are renewed", || (logins() >= before + 4.0).then_some(()));

    let password = admin(0, "users create leaver", "").unwrap();
    let mut connections = clients.map(Connection::open);
    for connection in &mut connections {
        assert_eq!(log_in(connection, SCRAM, "leaver", password.trim()).0.error_code, ErrorCode::NONE);
    }
    admin(0, "users delete leaver --yes", "").unwrap();
    connections.iter_mut().for_each(Connection::wait_until_closed);

    admin(2, "produce orders", "three\n").unwrap();
    for log in brokers.map(|broker| broker.process.output()) {
        assert!(!log.contains("has expired") && !log.contains("wrong password"), "{log}");
    }
}

#[test]
fn commands_log_in_to_apache_kafka() {
    let [plaintext, sasl] = [(); 2].map(|()| local_address());
    let listeners = format!("PLAINTEXT://{plaintext},SASL_PLAINTEXT://{sasl}");
    let prefix = "listener.name.sasl_plaintext";
    let settings = |controller: &str| {
        vec![
            format!("listeners={listeners},{controller}"),
            format!("advertised.listeners={listeners}"),
            "listener.security.protocol.map=PLAINTEXT:PLAINTEXT,CONTROLLER:PLAINTEXT,SASL_PLAINTEXT:SASL_PLAINTEXT".to_owned(),
            "sasl.enabled.mechanisms=PLAIN,SCRAM-SHA-256,SCRAM-SHA-512".to_owned(),
            format!("{prefix}.plain.sasl.jaas.config={PLAIN_MODULE} user_admin=\"a\";"),
            format!("{prefix}.scram-sha-256.sasl.jaas.config={SCRAM_MODULE};"),
            format!("{prefix}.scram-sha-512.sasl.jaas.config={SCRAM_MODULE};"),
        ]
    };
    let Some(_kafka) = Kafka::start_at(plaintext, settings) else {
        return paths::missing_tool("Kafka");
    };
    let password = run(sasl, ["PLAIN", "admin", "a"], "users create billing", "").unwrap();
    let [sha_256, sha_512] =
        ["SCRAM-SHA-256", SCRAM].map(|mechanism| [mechanism, "billing", password.trim()]);
    // Kafka describes a credential shortly before it accepts it.
    until("the user can log in", || run(sasl, sha_512, "topics create orders", "").ok());
    run(sasl, sha_256, "produce orders", "one\n").unwrap();
    assert_eq!(run(sasl, sha_512, "consume orders --from-beginning --count 1", "").unwrap(), "one\n");
    let error = run(sasl, [SCRAM, "billing", "wrong"], "topics list", "").unwrap_err();
    assert!(error.contains("invalid credentials with SASL mechanism SCRAM-SHA-512"), "{error}");
}
