//! Real clients over TLS, Millrace's client with Apache Kafka, and the messages for the usual mistakes.

use std::process::Command;

use millrace_security::tls::{Credentials, PrincipalMapper, TlsSettings};
use millrace_tests::{Kafka, Pki, local_address, paths, until};
use rustls::pki_types::UnixTime;

use super::{Client, Secured, assert_fails, millrace, properties, write_records};

pub(super) const JAVA: &str = "java -Xmx256m -XX:+UseSerialGC -XX:TieredStopAtLevel=1 -Dfile.encoding=UTF-8";

const CONFLUENT_KAFKA: &str = "
from confluent_kafka import Consumer, TopicPartition
consumer = Consumer({'bootstrap.servers': sys.argv[1], 'group.id': 'g', 'security.protocol': 'SSL',
    'ssl.ca.location': 'ca.crt', 'ssl.certificate.location': 'alice.crt', 'ssl.key.location': 'alice.key'})
consumer.assign([TopicPartition('t', 0, 0)])
values = [record.value() for record in consumer.consume(3000, 60)]
";
const KAFKA_PYTHON: &str = "
from kafka import KafkaConsumer
consumer = KafkaConsumer('t', bootstrap_servers=sys.argv[1], auto_offset_reset='earliest', consumer_timeout_ms=60000,
    security_protocol='SSL', ssl_cafile='ca.crt', ssl_certfile='alice.crt', ssl_keyfile='alice.key')
values = [next(consumer).value for _ in range(3000)]
";

#[test]
fn real_clients_produce_and_consume_with_client_certificates() {
    let Some(libs) = paths::kafka_libs() else {
        return paths::missing_tool("Kafka");
    };
    let secured =
        Secured::start(&["ssl.client.auth=required", r"ssl.principal.mapping.rules=RULE:^CN=(\w+)$/$1/U"]);
    let (pki, address) = (&secured.pki, secured.tls);
    secured.broker.create_topic("t", &[]);
    let records = write_records(pki, 3000);
    let alice = properties(pki, Some("alice"));
    pki.write("java.properties", &(alice.join("\n") + "\nssl.keystore.type=PEM\nssl.truststore.type=PEM\n"));
    pki.run(&format!(
        "{JAVA} -cp '{}/*' org.apache.kafka.tools.ConsoleProducer --bootstrap-server {address} --topic t \
         --producer.config java.properties < records",
        libs.display()
    ));
    secured.wait_for_line(r#"user="ALICE""#);
    assert!(millrace("consume t --from-beginning --until-end", address, &alice).unwrap() == records);
    assert_eq!(millrace("kafka-topics --list", address, &alice).unwrap(), "t\n");
    let consume = "kafka-console-consumer --topic t --from-beginning --max-messages 3000 --consumer.config java.properties";
    assert!(
        pki.run(&format!("{} {consume} --bootstrap-server {address}", paths::millrace().display()))
            == records
    );
    for (environment, script) in [
        ("confluent-kafka", CONFLUENT_KAFKA),
        ("kafka-python-2", KAFKA_PYTHON),
        ("kafka-python-3", KAFKA_PYTHON),
    ] {
        pki.write("consume.py", &format!("import sys{script}for value in values: print(value.decode())"));
        let python = paths::cache().join("venvs").join(environment).join("bin/python");
        assert!(pki.run(&format!("{} consume.py {address}", python.display())) == records, "{environment}");
    }
}

#[test]
fn the_commands_speak_tls_to_apache_kafka() {
    let (pki, plain, tls) = (Pki::default(), local_address(), local_address());
    pki.issue("broker", "ca");
    pki.issue("alice", "ca");
    let kafka = Kafka::start_at(plain, |controller| {
        let listeners = format!("PLAINTEXT://{plain},SSL://{tls}");
        let fixed = "ssl.keystore.type=PEM\nssl.truststore.type=PEM\nssl.client.auth=required";
        vec![
            format!("listeners={listeners},{controller}\nadvertised.listeners={listeners}\n{fixed}"),
            "listener.security.protocol.map=PLAINTEXT:PLAINTEXT,SSL:SSL,CONTROLLER:PLAINTEXT".to_owned(),
            pki.setting("ssl.keystore.location", "broker.pem"),
            pki.setting("ssl.truststore.location", "ca.crt"),
        ]
    });
    let Some(_kafka) = kafka else { return paths::missing_tool("Kafka") };
    let (alice, records) = (properties(&pki, Some("alice")), write_records(&pki, 3000));
    millrace("topics create t --partitions 1", tls, &alice).unwrap();
    millrace(&format!("produce t --file {}", pki.path("records").display()), tls, &alice).unwrap();
    let old = [&alice[..], &["ssl.enabled.protocols=TLSv1.2".to_owned()]].concat();
    assert!(millrace("consume t --from-beginning --until-end", tls, &old).unwrap() == records);
}

#[test]
fn each_mistake_has_one_line_on_both_sides() {
    let secured = Secured::start(&["ssl.client.auth=required"]);
    let (pki, tls) = (&secured.pki, secured.tls);
    pki.create_ca("other");
    pki.issue("bob", "other");
    let alice = properties(pki, Some("alice"));
    let distrustful = [&alice[..], &[pki.setting("ssl.truststore.location", "other.crt")]].concat();
    let cases = [
        (
            tls,
            vec![],
            "closed the connection",
            "the client does not use TLS; set its security.protocol to SSL",
        ),
        (
            secured.broker.address,
            alice.clone(),
            "may not use TLS",
            "the client uses TLS; set its security.protocol to PLAINTEXT",
        ),
        (tls, properties(pki, None), "it requires a client certificate", "it has no certificate"),
        (
            tls,
            properties(pki, Some("bob")),
            "it does not trust the CA",
            "its certificate is not signed by a CA",
        ),
        (
            tls,
            distrustful,
            "its certificate is not signed by a CA",
            "it does not trust the CA of our certificate",
        ),
    ];
    for (address, properties, at_client, at_broker) in cases {
        for _ in 0..2 {
            assert_fails(millrace("topics list", address, &properties), at_client);
        }
        secured.wait_for_line(at_broker);
        assert_eq!(secured.lines_with(at_broker), 1, "{at_broker}");
    }
    assert!(
        secured.refused("SSL", "wrong_protocol") >= 2.0
            && secured.refused("PLAINTEXT", "wrong_protocol") >= 2.0
    );

    pki.issue_with("old", "ca", "/CN=old", Pki::LOCAL, -60);
    assert_fails(
        millrace("topics list", tls, &properties(pki, Some("old"))),
        "the certificate CN=old expired at 2",
    );
    assert!(secured.connect(Some("old")).call().is_err());
    secured.wait_for_line("its certificate expired at 2");
}

#[test]
fn a_certificate_needs_its_key_and_the_signature_of_a_ca() {
    let secured =
        Secured::start(&["ssl.client.auth=requested", "ssl.principal.mapping.rules=RULE:CN=(a.*)/$1/"]);
    let pki = &secured.pki;
    secured.connect(None).call().unwrap();
    // alice is trusted herself, but is no CA. The other CA has the name of the trusted one.
    pki.join("truststore.pem", &["ca.crt", "alice.crt"]);
    pki.run("openssl req -x509 -key broker.key -subj /CN=ca -out twin.crt; cp broker.key twin.key");
    secured.wait_for_line("reloaded the certificates");
    for version in ["TLSv1.2", "TLSv1.3"] {
        let call = |user| {
            let version = format!("ssl.enabled.protocols={version}");
            Client::connect(secured.tls, &[properties(pki, Some(user)), vec![version]].concat()).call()
        };
        for extension in ["", Pki::LOCAL] {
            for (issuer, is_accepted) in [("ca", true), ("alice", false), ("twin", false)] {
                pki.issue_with("admin", issuer, "/CN=admin", extension, 3600);
                pki.join("admin.pem", &["admin.pem", &format!("{issuer}.crt")]);
                assert_eq!(call("admin").is_ok(), is_accepted, "{version} {extension} {issuer}");
            }
        }
        for usage in ["extendedKeyUsage=serverAuth", "keyUsage=keyEncipherment", "keyUsage=digitalSignature"]
        {
            pki.issue_with("admin", "ca", "/CN=admin", usage, 3600);
            assert_eq!(call("admin").is_ok(), usage.ends_with("Signature"), "{usage}");
        }

        // Alice's certificate with another key.
        let resolver = |user| Client::config(&properties(pki, Some(user))).client_auth_cert_resolver.clone();
        let key = |user| resolver(user).resolve(&[], &[]).unwrap();
        let stolen = rustls::sign::CertifiedKey::new(key("alice").cert.clone(), key("broker").key.clone());
        let settings = [properties(pki, None), vec![format!("ssl.enabled.protocols={version}")]].concat();
        let mut config = rustls::ClientConfig::clone(&Client::config(&settings));
        config.client_auth_cert_resolver = std::sync::Arc::new(rustls::sign::SingleCertAndKey::from(stolen));
        let mut client = secured.connect(None);
        client.0.conn = rustls::ClientConnection::new(config.into(), secured.tls.ip().into()).unwrap();
        assert!(client.call().is_err(), "{version}");
    }
    assert!(secured.connect(Some("broker")).call().is_err());
    let alter = |setting: &str| {
        millrace(
            &format!("kafka-configs --alter --broker 1 --add-config {setting}"),
            secured.tls,
            &properties(pki, None),
        )
    };
    assert_fails(alter("listener.name.ssl.ssl.client.auth=required"), "Cannot update");
    assert_fails(alter(&pki.setting("listener.name.ssl.ssl.truststore.location", "ca.crt")), "Cannot update");
    alter(&pki.setting("listener.name.ssl.ssl.keystore.location", "keystore.pem")).unwrap();
    secured.wait_for_line(r#"no rule in ssl.principal.mapping.rules matches "CN=broker""#);
}

#[test]
fn the_client_verifies_the_host() {
    let secured = Secured::start(&["ssl.endpoint.identification.algorithm="]);
    let pki = &secured.pki;
    pki.issue_with("named", "ca", "/CN=127.0.0.1", "subjectAltName=DNS:*.example.com", 3600);
    pki.join("keystore.pem", &["named.pem"]);
    let mut properties = properties(pki, None);
    let error = until("the new certificate", || millrace("topics list", secured.tls, &properties).err());
    assert!(
        error.contains(r#"its certificate is valid for ["*.example.com"], not for 127.0.0.1"#),
        "{error}"
    );
    properties.push("ssl.endpoint.identification.algorithm=".to_owned());
    let certificate = Client::connect(secured.tls, &properties).broker_certificate();
    let hosts = ["A.example.com", "a.example.com.", "example.com", "a.b.example.com", "a.example.com.org"];
    assert_eq!(hosts.map(|host| certificate.covers(host)), [true, true, false, false, false]);
    // Without a truststore, only public CAs are trusted.
    assert_fails(millrace("topics list", secured.tls, &properties[..1]), "is not signed by a CA");
}

const PRINCIPALS: &str = r#"
import java.nio.file.*;
import java.security.cert.*;
public class Principals {
    public static void main(String[] files) throws Exception {
        for (String file : files) {
            var der = CertificateFactory.getInstance("X.509").generateCertificate(Files.newInputStream(Path.of(file)));
            for (String rules : Files.readAllLines(Path.of("rules"))) try {
                var mapper = org.apache.kafka.common.security.ssl.SslPrincipalMapper.fromRules(rules);
                System.out.println(mapper.getName(((X509Certificate) der).getSubjectX500Principal().getName()));
            } catch (java.io.IOException error) { System.out.println("no rule"); }
        }
    }
}"#;

#[test]
fn principals_are_those_of_kafka() {
    let libs = paths::kafka_libs().filter(|_| Command::new("javac").arg("-version").output().is_ok());
    let Some(libs) = libs else {
        return paths::missing_tool("Kafka and javac");
    };
    let subjects = [
        "/C=DE/ST=Bayern/L=München/O=Acme, Inc./OU=ServiceUsers/CN=Alice",
        "/DC=com/DC=example/UID=7/street=Main St/emailAddress=a@example.com/serialNumber=12/SN=Doe/title=Dr/CN=a b",
        r#"/O=x/CN=a\+b=c;"d"<e>#f\\g\/h"#,
        "/O=#first/OU=one+CN=two/CN= 名前  /L=end",
    ];
    let rules = [
        "DEFAULT",
        r"RULE:^CN=(.*?),OU=ServiceUsers.*$/$1/L, RULE:^.*[Cc][Nn]=([a-zA-Z0-9.]*).*$/$1@$4\/x/U ,DEFAULT",
        r"RULE:(.*)/<$1>/",
        r"RULE:^CN=(?<name>\w+),OU=(x)?(\w{1,20}),.*/${name}$2-$31\$/,",
        r"RULE:.*L=(\w+),.*/$1/,RULE:CN=/x/",
    ];
    let pki = Pki::default();
    pki.write("rules", &rules.join("\n"));
    pki.write("Principals.java", PRINCIPALS);
    let (mut files, mut ours) = (String::new(), String::new());
    for (number, subject) in subjects.into_iter().enumerate() {
        pki.issue_with(&number.to_string(), "ca", subject, Pki::LOCAL, 3600);
        files += &format!(" {number}.crt");
        let settings = TlsSettings::new(|key| (key == "ssl.keystore.location").then_some("pem")).unwrap();
        let contents = settings.read(|_| Ok(pki.read(&format!("{number}.pem")).into_bytes())).unwrap();
        let credentials = Credentials::new(&settings, &contents, Vec::new, UnixTime::now()).unwrap();
        for rules in rules {
            let name = PrincipalMapper::parse(rules).unwrap().name(&credentials.chain()[0].subject);
            ours += &format!("{}\n", name.as_deref().unwrap_or("no rule"));
        }
    }
    let line = format!("{JAVA} -Dstdout.encoding=UTF-8 -cp '{}/*' Principals.java{files}", libs.display());
    assert_eq!(ours, pki.run(&line));
}
