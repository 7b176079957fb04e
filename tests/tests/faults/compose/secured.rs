//! Compose files with TLS and logins for the images of Apache Kafka, Confluent and Bitnami. A real client produces to a topic on
//! all brokers and consumes it in a group, and fails with a wrong credential.

use std::collections::BTreeMap;
use std::io::Write as _;
use std::net::SocketAddr;
use std::path::Path;
use std::process::{Command, Stdio};

use millrace_tests::{Pki, Process, paths, until};
use serde_json::{Value, json};
use tokio::net::{TcpListener, TcpStream};
use tokio::runtime::Runtime;

use crate::clients::{java, python};
use crate::network::{self, Host};

/// As the scripts beside such files do. The `unnamed` certificate has no host names, and its `.jks` file contains PKCS12.
const SECRETS: &str = r#"
mkdir secrets; cd secrets; echo store-secret > password
tool() { keytool -J-XX:TieredStopAtLevel=1 -noprompt -storepass store-secret -keystore "$@"; }
sign() { openssl x509 -req -in request -CA ../ca.crt -CAkey ../ca.key "$@"; cat ../ca.crt; }
tool truststore.jks -importcert -alias ca -file ../ca.crt -storetype JKS
tool unnamed.keystore.jks -genkeypair -alias kafka -keyalg RSA -dname 'CN=broker, OU=Test, O=Example, C=US'
tool unnamed.keystore.jks -certreq -alias kafka -file request
cp unnamed.keystore.jks named.keystore.p12
sign | tool unnamed.keystore.jks -importcert -alias kafka
echo subjectAltName=DNS:localhost,DNS:kafka.example.com > names
sign -extfile names | tool named.keystore.p12 -importcert -alias kafka
keytool -importkeystore -srckeystore named.keystore.p12 -srcstorepass store-secret \
    -destkeystore named.keystore.jks -deststoretype JKS -deststorepass store-secret
cat > jaas.conf <<END
// The login of this broker, and all users.
KafkaServer {
    org.apache.kafka.common.security.plain.PlainLoginModule required
    username="broker"
    password="broker-secret"
    user_broker="broker-secret"
    user_alice="alice-secret";
};
END
"#;

/// Lets this mount namespace add files to `/etc` and `/opt`, which all services share.
const WRITABLE: &str = "for name in etc opt; do mkdir /run/$name /run/$name-work
    mount -t overlay overlay -o lowerdir=/$name,upperdir=/run/$name,workdir=/run/$name-work /$name; done; rm -f /etc/hosts";

#[test]
fn secured_compose_files_serve_real_clients() {
    if !network::isolate("compose::secured::secured_compose_files_serve_real_clients") {
        return;
    }
    let clients = (java("LoginClient"), python("confluent-kafka", "login.py"));
    let (Some(mut java), Some(mut confluent)) = clients else { return };
    confluent.arg("confluent-kafka");
    network::connect(6);
    let pki = Pki::default();
    pki.run(WRITABLE);
    pki.run(SECRETS);
    pki.create_ca("other-ca");
    pki.issue("alice", "ca");
    let ca = pki.path("ca.crt");
    let with_password = |bootstrap, protocol, mechanism| json!({"bootstrap": bootstrap, "protocol": protocol, "ca": ca, "mechanism": mechanism, "user": "alice", "password": "alice-secret"});
    let wrong_password = json!({"password": "wrong"});
    let with_tls = |bootstrap| {
        let mut attempt = json!({"bootstrap": bootstrap, "protocol": "SSL", "ca": ca});
        attempt["properties"] = json!({"ssl.endpoint.identification.algorithm": ""});
        attempt
    };
    let tls = format!(
        "-Xsecurity.protocol=SSL -Xssl.truststore.location={} -Xssl.endpoint.identification.algorithm=",
        ca.display()
    );
    let sasl = "-Xsasl.mechanism=PLAIN -Xsasl.username=alice -Xsasl.password=alice-secret";
    let create = "topics create records --config min.insync.replicas=3 --replication-factor 3";

    let mut compose = Compose::up("apache-ssl", &pki);
    compose.run(&format!(
        "{create} -b localhost:29093 {tls} -X{}",
        pki.setting("ssl.keystore.location", "alice.pem")
    ));
    let mut attempt = with_tls("localhost:29093");
    attempt["certificate"] = json!(pki.path("alice.pem"));
    compose.finish(&mut java, &attempt, &json!({"certificate": null}), "SslAuthenticationException");

    let mut compose = Compose::up("apache-plain", &pki);
    compose.run(&format!("{create} -b localhost:29094 -Xsecurity.protocol=SASL_PLAINTEXT {sasl}"));
    let attempt = with_password("localhost:29094", "SASL_PLAINTEXT", "PLAIN");
    compose.finish(&mut java, &attempt, &wrong_password, "Invalid username or password");

    let mut compose = Compose::up("confluent-ssl", &pki);
    compose.run(&format!("{create} -b localhost:19092 {tls}"));
    let other_ca = json!({"ca": pki.path("other-ca.crt")});
    compose.finish(&mut java, &with_tls("localhost:19092"), &other_ca, "SslAuthenticationException");

    let mut compose = Compose::up("confluent-scram", &pki);
    compose.run("kafka-configs --bootstrap-server kafka-1:29092 --alter --user alice --add-config SCRAM-SHA-512=[password=alice-secret]");
    compose.run("kafka-acls --bootstrap-server kafka-1:29092 --add --allow-principal User:alice --producer --consumer --topic records --group records");
    compose.run(&format!("{create} -b kafka-1:29092"));
    let attempt = with_password("localhost:9092", "SASL_SSL", "SCRAM-SHA-512");
    compose.finish(&mut confluent, &attempt, &json!({"topic": "other"}), "TOPIC_AUTHORIZATION_FAILED");

    let mut compose = Compose::up("bitnami", &pki);
    compose.run(&format!(
        "topics create records -b kafka.example.com:9092 {tls} -Xsecurity.protocol=SASL_SSL {sasl}"
    ));
    let attempt = with_password("kafka.example.com:9092", "SASL_SSL", "SCRAM-SHA-256");
    compose.finish(&mut confluent, &attempt, &wrong_password, "invalid credentials");
}

/// The running services of a file.
struct Compose {
    processes: Vec<Process>,
    /// Forwards the published ports.
    _ports: Runtime,
}

impl Compose {
    /// Volumes are copies of the files in `pki`.
    fn up(name: &str, pki: &Pki) -> Self {
        println!("{name}.yaml");
        let file = paths::repository().join(format!("tests/tests/faults/compose/{name}.yaml"));
        let mut file: serde_yaml::Value = serde_yaml::from_slice(&std::fs::read(file).unwrap()).unwrap();
        file.apply_merge().unwrap();
        let services: BTreeMap<String, Value> = serde_yaml::from_value(file["services"].clone()).unwrap();
        let (ports, mut hosts) = (Runtime::new().unwrap(), "127.0.0.1 localhost\n".to_owned());
        for (host, (name, service)) in (1..).zip(&services) {
            hosts += &format!(
                "{} {name} {}\n",
                network::address(host, 0).ip(),
                service["hostname"].as_str().unwrap_or("")
            );
            for [source, target] in pairs(&service["volumes"]) {
                pki.run(&format!("mkdir -p $(dirname {target}) && cp -rT {source} {target}"));
            }
            for [published, port] in pairs(&service["ports"]) {
                let listener = ports.block_on(TcpListener::bind(format!("127.0.0.1:{published}"))).unwrap();
                ports.spawn(forward(listener, network::address(host, port.parse().unwrap())));
            }
        }
        std::fs::write("/etc/hosts", hosts).unwrap();
        let start = |(host, (own, service)): (Host, (&String, _))| {
            start(host, own, service, &pki.path(&format!("{name}-{own}")))
        };
        Self { processes: (1..).zip(&services).map(start).collect(), _ports: ports }
    }

    /// Repeats a command of `millrace` until the cluster is ready for it.
    fn run(&mut self, arguments: &str) {
        until(arguments, || {
            for process in &mut self.processes {
                assert!(process.exit_status().is_none(), "{}", process.output());
            }
            let mut command = Command::new(paths::millrace());
            command.args(arguments.split(' ')).stdout(Stdio::null());
            command.status().unwrap().success().then_some(())
        });
    }

    /// The `valid` attempt of a client succeeds. With the fields of `changes`, it fails with `error`.
    fn finish(self, client: &mut Command, valid: &Value, changes: &Value, error: &str) {
        let attempts = [("valid", &json!({})), ("wrong", changes)].map(|(name, changes)| {
            let mut attempt = valid.as_object().unwrap().clone();
            attempt.extend([("name".to_owned(), json!(name)), ("topic".to_owned(), json!("records"))]);
            attempt.extend(changes.as_object().unwrap().clone());
            attempt.retain(|_, value| !value.is_null());
            attempt
        });
        let mut client = client.stdin(Stdio::piped()).stdout(Stdio::piped()).spawn().unwrap();
        client.stdin.take().unwrap().write_all(json!(attempts).to_string().as_bytes()).unwrap();
        millrace_tests::until_within(crate::RECOVERY_MAX, "the client ends", || client.try_wait().unwrap());
        let output = String::from_utf8(client.wait_with_output().unwrap().stdout).unwrap();
        let outcomes: Vec<Value> = output.lines().map(|line| serde_json::from_str(line).unwrap()).collect();
        assert!(outcomes.contains(&json!({"name": "valid", "consumed": "valid"})), "{output}");
        assert!(
            outcomes.iter().any(|it| it["error"].as_str().is_some_and(|text| text.contains(error))),
            "{output}"
        );
        for log in self.processes.iter().map(Process::output) {
            assert!(!log.contains("-secret"), "{log}");
        }
    }
}

/// The first two parts of each element such as `./secrets:/etc/kafka/secrets:ro`.
fn pairs(list: &Value) -> impl Iterator<Item = [&str; 2]> {
    let elements = list.as_array().into_iter().flatten().map(|element| element.as_str().unwrap().split(':'));
    elements.map(|mut parts| [(); 2].map(|()| parts.next().unwrap()))
}

fn start(host: Host, name: &str, service: &Value, directory: &Path) -> Process {
    std::fs::create_dir(directory).unwrap();
    let mut command = Command::new("unshare");
    command.args([
        "--uts",
        "sh",
        "-c",
        "hostname \"$0\" && exec \"$@\"",
        service["hostname"].as_str().unwrap_or(name),
    ]);
    if service["network_mode"] != "host" {
        command.args(network::launcher_with_shared_mounts(host));
    }
    command.arg(paths::millrace()).arg("serve").current_dir(directory);
    for (variable, value) in service["environment"].as_object().unwrap() {
        command.env(variable, value.as_str().map_or_else(|| value.to_string(), str::to_owned));
    }
    Process::start(command, &directory.join("log"))
}

async fn forward(listener: TcpListener, to: SocketAddr) {
    while let Ok((mut client, _)) = listener.accept().await {
        tokio::spawn(async move {
            tokio::io::copy_bidirectional(&mut client, &mut TcpStream::connect(to).await?).await
        });
    }
}
