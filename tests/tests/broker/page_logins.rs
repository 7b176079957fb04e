//! The status page of a broker with logins: what it shows without one, without permissions, and with some.

use std::io::Write as _;
use std::net::{Ipv4Addr, SocketAddr};
use std::process::Command;

use base64::Engine as _;
use base64::prelude::BASE64_STANDARD;
use millrace_protocol::messages::consumer_group_heartbeat::ConsumerGroupHeartbeatRequest;
use millrace_tests::{
    Connection, Millrace, RawProducer, http_get, local_address, metric, paths, records, until,
};
use serde_json::{Value, json};

const USERS: &str = "sasl.scram.initial.users=SCRAM-SHA-512=[name=admin,password=admin-pw];\
    SCRAM-SHA-512=[name=nobody,password=nobody-pw];SCRAM-SHA-512=[name=shop,password=shop-pw]";
const SCRAM: &str = "sasl.enabled.mechanisms=SCRAM-SHA-512";
/// All routes but probes, metrics, static files and `/api/status`.
const ROUTES: [&str; 5] = [
    "GET /api/topic?name=secret",
    "GET /api/group?name=secret",
    "GET /api/records?topic=secret",
    "GET /log-level",
    "PUT /log-level",
];

/// Sends `METHOD PATH` with the headers, which end with a line break. Returns the status and the body.
fn request(http: SocketAddr, route: &str, headers: &str) -> (u16, String) {
    let connection = Connection::open_from(Ipv4Addr::LOCALHOST, http);
    let body = if route.starts_with("PUT") { "content-length: 4\r\n\r\ninfo" } else { "\r\n" };
    connection.stream().write_all(format!("{route} HTTP/1.0\r\n{headers}{body}").as_bytes()).unwrap();
    let response = std::io::read_to_string(connection.stream()).unwrap();
    let (head, body) = response.split_once("\r\n\r\n").unwrap();
    assert!(!head.to_lowercase().contains("www-authenticate"), "{head}");
    (head.split(' ').nth(1).unwrap().parse().unwrap(), body.to_owned())
}

fn login(user: &str, password: &str) -> String {
    format!(
        "host: localhost\r\nauthorization: Basic {}\r\n",
        BASE64_STANDARD.encode(format!("{user}:{password}"))
    )
}

fn run(at: SocketAddr, arguments: &str) {
    let mut command = Command::new(paths::millrace());
    let output =
        command.args(arguments.split(' ')).args(["--bootstrap-server", &at.to_string()]).output().unwrap();
    assert!(output.status.success(), "{}", String::from_utf8_lossy(&output.stderr));
}

#[test]
fn a_user_sees_only_what_it_may_describe_or_read() {
    let [plain, sasl, http] = [(); 3].map(|()| local_address());
    let broker = Millrace::start_at(
        plain,
        &[
            &format!("listeners=PLAINTEXT://{plain},SASL_PLAINTEXT://{sasl}"),
            &format!("http.listen={http}"),
            "authorizer.class.name=org.apache.kafka.metadata.authorizer.StandardAuthorizer",
            "super.users=User:ANONYMOUS;User:admin",
            "offsets.topic.num.partitions=1",
            "transaction.state.log.num.partitions=1",
            "group.initial.rebalance.delay.ms=0",
            "http.records.enable=true",
            SCRAM,
            USERS,
        ],
    );
    for topic in ["secret", "orders", "returns"] {
        broker.create_topic(topic, &[("retention.ms", "123456789")]);
        records::produce(&mut broker.connect(), topic, records::batch(&[topic.as_bytes(); 3]));
    }
    for (topic, group) in
        [("secret", "secret"), ("orders", "secret"), ("secret", "billing"), ("orders", "billing")]
    {
        run(plain, &format!("consume {topic} --group {group} --from-beginning --count 1"));
    }
    for grant in ["Read --topic orders", "Describe --topic returns --group billing"] {
        run(plain, &format!("kafka-acls --add --allow-principal User:shop --operation {grant}"));
    }
    let by = |user: &str, route: &str| request(http, route, &login(user, &format!("{user}-pw")));
    let json = |user: &str, path: &str| {
        let (status, text) = by(user, &format!("GET {path}"));
        assert!(status == 200 && (user == "admin" || !text.contains("secret")), "{path}: {status} {text}");
        serde_json::from_str::<Value>(&text).unwrap()
    };
    let names = |list: &Value| -> Value {
        list["rows"].as_array().unwrap().iter().map(|it| it["name"].clone()).collect()
    };
    until("the groups are shown", || (json("admin", "/api/status")["groups"]["total"] == 2).then_some(()));

    for route in ROUTES {
        assert_eq!(by("admin", route).0, 200, "{route}");
        assert_eq!(request(http, route, "host: localhost\r\n").0, 403, "{route}");
        assert_eq!(by("ghost", route).0, 401, "{route}");
        // DNS rebinding, or a proxy that has received the password from the network.
        assert_eq!(
            request(http, route, &login("admin", "admin-pw").replace("localhost", "broker.internal")).0,
            403
        );
        for user in ["nobody", "shop"] {
            let refusal = by(user, route);
            assert!(refusal.0 == 403 && refusal.1.contains("needs the permission"), "{route}: {refusal:?}");
            assert_eq!(refusal, by(user, &route.replace("secret", "missing")));
        }
    }
    for path in ["/api/status", "/api/status?find=secret"] {
        let status = json("nobody", path);
        assert_eq!(
            [&status["topics"]["found"], &status["groups"]["found"], &status["groups"]["total"]],
            [0; 3]
        );
        assert!(status["process"].is_null() && status["offline_partitions"] == 0, "{status}");
    }
    let status = json("shop", "/api/status?order=name");
    assert_eq!(
        [names(&status["topics"]), names(&status["groups"])],
        [json!(["orders", "returns"]), json!(["billing"])]
    );
    assert_eq!([&status["groups"]["rows"][0]["lag"], &status["groups"]["rows"][0]["topic_count"]], [2, 1]);
    assert_eq!(json("shop", "/api/status?find=secret")["groups"]["found"], 0);
    assert_eq!(json("shop", "/api/group?name=billing")["partition_count"], 1);
    let topic = json("shop", "/api/topic?name=orders");
    assert!(topic["settings"] == json!([]) && topic["groups"].as_array().unwrap().len() == 1, "{topic}");
    assert_eq!(json("admin", "/api/topic?name=orders")["settings"], json!(["retention.ms=123456789"]));
    assert_eq!(json("shop", "/api/records?topic=orders")["records"][0]["value"], "orders");
    assert_eq!(json("shop", "/api/topic?name=returns")["may_read"], false);
    assert_eq!(by("shop", "GET /api/records?topic=returns").0, 403);

    for topic in ["orders", "returns"] {
        RawProducer::init(&[plain], &format!("secret-{topic}"), topic).begin().write("open", 0);
    }
    let open = |user, topic| json(user, &format!("/api/topic?name={topic}"))["transactions"].take();
    until("the transactions are shown", || {
        let is_shown = |topic| open("admin", topic)[0]["transactional_id"] == format!("secret-{topic}");
        (is_shown("orders") && is_shown("returns")).then_some(())
    });
    assert_eq!((&open("shop", "orders")[0]["first_offset"], open("shop", "returns")), (&json!(3), json!([])));
    let join = ConsumerGroupHeartbeatRequest {
        group_id: "billing".to_owned(),
        member_id: "secret".to_owned(),
        rebalance_timeout_ms: 300_000,
        subscribed_topic_names: Some(vec!["orders".to_owned(), "secret".to_owned()]),
        topic_partitions: Some(Vec::new()),
        ..Default::default()
    };
    until("the member has both topics", || {
        broker.connect().request(&join, 1);
        (json("admin", "/api/group?name=billing")["members"][0]["partitions"] == 2).then_some(())
    });
    assert_eq!(json("shop", "/api/group?name=billing")["members_hidden"], true);

    run(plain, "kafka-acls --add --allow-principal User:shop --operation Describe --cluster");
    assert!(json("shop", "/api/status")["process"].is_object());
    run(plain, "users delete shop --yes");
    assert_eq!(by("shop", "GET /api/status").0, 401);
    let log = broker.process.output();
    let is_audited =
        |line: &str| line.contains("access denied") && line.contains("User:nobody") && line.contains("HTTP");
    assert!(log.lines().any(is_audited) && !log.contains("-pw"), "{log}");
}

#[test]
fn without_acls_the_page_needs_a_login_if_all_clients_do_and_limits_failures() {
    let [sasl, other, http] = [(); 3].map(|()| local_address());
    let broker = Millrace::spawn_at(
        sasl,
        &[
            &format!("listeners=SASL_PLAINTEXT://{sasl},OTHER://{other}"),
            &format!("http.listen={http}"),
            "listener.security.protocol.map=SASL_PLAINTEXT:SASL_PLAINTEXT,OTHER:SASL_PLAINTEXT",
            "inter.broker.listener.name=SASL_PLAINTEXT",
            "listener.name.other.sasl.enabled.mechanisms=PLAIN",
            "listener.name.other.plain.sasl.jaas.config=org.apache.kafka.common.security.plain.PlainLoginModule \
                required user_nobody=\"other-pw\";",
            SCRAM,
            USERS,
        ],
    );
    until("the broker is ready", || {
        Connection::try_open(http).filter(|_| http_get(http, "/readyz").0 == 200)
    });
    assert_eq!(ROUTES.map(|route| request(http, route, "host: localhost\r\n").0), [403; 5]);
    let status = |headers: &str| request(http, "GET /api/status", headers);
    assert!(status("host: localhost\r\n").1.contains(r#""can_log_in":true"#));
    assert!(status("host: broker.internal\r\n").1.contains(r#""can_log_in":false"#));
    assert!(status(&login("nobody", "nobody-pw")).1.contains("\"process\""));
    assert_eq!(status(&login("nobody", "other-pw")).0, 200, "the password for each listener is valid");

    assert_eq!(status(&login("ghost", "wrong")), status(&login("shop", "wrong")));
    assert_eq!([(); 10].map(|()| status(&login("admin", "wrong")).0), [401; 10]);
    assert_eq!([status(&login("admin", "admin-pw")).0, status(&login("shop", "shop-pw")).0], [429, 200]);
    let name = "kafka_server_socket_server_metrics_failed_authentication_total";
    let failures = |reason| metric(http, &format!("{name}{{listener=\"HTTP\",reason=\"{reason}\"}}"));
    assert_eq!([failures("credentials"), failures("too_many")], [Some(12.0), Some(1.0)]);
    assert_eq!(broker.process.output().matches("login failed: wrong password of user \"admin\"").count(), 2);
}
