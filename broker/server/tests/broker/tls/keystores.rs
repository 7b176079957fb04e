//! The formats of keystores, and the checks of `millrace serve` and `millrace certs check`.

use std::process::Command;

use millrace_security::tls::Store;
use millrace_tests::{Millrace, Pki, Process, local_address, paths};

use super::{assert_fails, millrace, outcome};

const KEYTOOL: &str =
    "keytool -J-XX:TieredStopAtLevel=1 -J-XX:+UseSerialGC -noprompt -storepass store-secret";

#[test]
fn each_format_works_for_brokers_and_clients() {
    let pki = Pki::default();
    pki.issue_with("middle", "ca", "/CN=middle", "basicConstraints=CA:TRUE", 3600);
    pki.issue("leaf", "middle");
    let export =
        "openssl pkcs12 -export -inkey leaf.key -in leaf.crt -certfile middle.crt -passout pass:store-secret";
    let encrypt = "openssl pkcs8 -topk8 -in leaf.key -passout pass:key-secret";
    let generate = format!("{KEYTOOL} -genkeypair -ext san=ip:127.0.0.1");
    pki.run(&format!(
        "{export} -out new.p12
         {export} -legacy -out legacy.p12
         {encrypt} | cat - middle.crt leaf.crt > aes.pem
         {encrypt} -v1 PBE-SHA1-3DES | cat - leaf.crt middle.crt > des.pem
         mkdir secret; openssl ec -in leaf.key > secret/tls.key; cat leaf.crt middle.crt > secret/tls.crt
         {generate} -dname CN=ec -keyalg EC -keystore ec.jks
         {generate} -dname CN=rsa -keyalg RSA -keysize 2048 -keystore rsa.jks -storetype JKS -keypass key-secret
         {KEYTOOL} -exportcert -rfc -alias mykey -keystore ec.jks > ec.crt
         {KEYTOOL} -importcert -alias ca -file ca.crt -keystore rsa.jks
         {KEYTOOL} -importcert -alias ca -file ca.crt -keystore trusted.p12
         cat ca.crt ec.crt > secret/ca.crt
         iconv -t UTF-16 ca.crt > utf-16.crt
         printf '\\357\\273\\277store-secret\\r\\n' > password"
    ));
    let (store, key) =
        ("ssl.keystore.password=store-secret".to_owned(), "ssl.key.password=key-secret".to_owned());
    let keystore = |name| pki.setting("ssl.keystore.location", name);
    let truststore = |name| pki.setting("ssl.truststore.location", name);
    let inline = |key: &str, name| format!("{key}={}", pki.read(name).replace('\n', " "));
    let formats = [
        vec![
            keystore("new.p12"),
            store.clone(),
            truststore("trusted.p12"),
            "ssl.truststore.password=store-secret".into(),
        ],
        vec![
            pki.setting("ssl.keystore.filename", "legacy.p12"),
            pki.setting("ssl.keystore.credentials", "password"),
            truststore("rsa.jks"),
        ],
        vec![keystore("aes.pem"), key.clone(), truststore("ca.crt")],
        vec![keystore("des.pem"), key.clone(), truststore("utf-16.crt")],
        vec![keystore("secret"), truststore("secret")],
        vec![keystore("ec.jks"), store.clone(), truststore("secret")],
        vec![
            keystore("rsa.jks"),
            store,
            key,
            truststore("rsa.jks"),
            "ssl.enabled.protocols=TLSv1.2,TLSv1.1".into(),
        ],
        vec![
            inline("ssl.keystore.key", "leaf.key"),
            inline("ssl.keystore.certificate.chain", "secret/tls.crt"),
            inline("ssl.truststore.certificates", "ca.crt"),
        ],
    ]
    .map(|settings| (local_address(), settings));
    let plain = local_address();
    let (mut listeners, mut map) =
        (format!("listeners=P://{plain}"), "listener.security.protocol.map=P:PLAINTEXT".to_owned());
    let mut settings = vec!["ssl.client.auth=required".to_owned()];
    for (number, (address, own)) in formats.iter().enumerate() {
        listeners += &format!(",L_{number}://{address}");
        map += &format!(",L_{number}:SSL");
        settings.extend(own.iter().map(|setting| format!("listener.name.l_{number}.{setting}")));
    }
    settings.extend([listeners, map]);
    let broker = Millrace::start_at(plain, &settings.iter().map(String::as_str).collect::<Vec<_>>());
    for (address, own) in formats {
        let properties = [own, vec!["security.protocol=SSL".to_owned()]].concat();
        millrace("topics list", address, &properties)
            .unwrap_or_else(|error| panic!("{properties:?}: {error}"));
    }
    let shown = millrace("kafka-configs --describe --all --broker 1", plain, &[]).unwrap();
    assert!(shown.contains("listener.name.l_0.ssl.keystore.password=null"), "{shown}");
    let get = |key| millrace(&format!("config get broker 1 {key}"), plain, &[]).unwrap();
    assert_eq!(
        [get("listener.name.l_0.ssl.keystore.password"), get("ssl.key.password")],
        ["(secret)\n", "\n"]
    );
    for text in [shown, broker.process.output()] {
        assert!(!text.contains("-secret") && !text.contains("PRIVATE KEY"), "{text}");
    }

    for name in ["new.p12", "legacy.p12", "rsa.jks"] {
        let bytes = std::fs::read(pki.path(name)).unwrap();
        assert!(Store::parse(&bytes, Some("store-secret")).is_ok());
        assert!(Store::parse(&bytes, Some("wrong")).is_err());
        for length in 0..bytes.len() {
            assert!(Store::parse(&bytes[..length], Some("store-secret")).is_err(), "{name}: {length}");
        }
    }
}

#[test]
fn a_setting_that_cannot_be_honoured_prevents_the_start() {
    let pki = Pki::default();
    pki.issue("broker", "ca");
    pki.create_ca("other");
    pki.issue_with("old", "ca", "/CN=old", Pki::LOCAL, -60);
    pki.issue_with("far", "ca", "/CN=far", "subjectAltName=DNS:far.example.com", 3600);
    pki.join("mixed.pem", &["far.key", "broker.crt"]);
    pki.run("openssl pkcs12 -export -in broker.pem -passout pass:right -out broker.p12");
    let listeners = format!("listeners=SSL://{}", local_address());
    pki.write("server.properties", &format!("{listeners}\nhttp.listen=\nssl.keystore.location=broker.pem\n"));
    let command = |words: &[&str], settings: &str| {
        let mut command = Command::new(paths::millrace());
        command.args(words).arg("server.properties").current_dir(pki.path(""));
        command.args(settings.split_whitespace().flat_map(|setting| ["--override", setting]));
        command
    };
    let in_cluster =
        format!("controller.quorum.voters=7@{} ssl.truststore.location=other.crt", local_address());
    let open_controller =
        format!("{listeners},CONTROLLER://{} controller.listener.names=CONTROLLER", local_address());
    let cases = [
        ("ssl.keystore.location=", "ssl.keystore.location: is not set"),
        ("ssl.keystore.location=missing", "ssl.keystore.location: missing: No such file"),
        ("ssl.keystore.location=server.properties", "is not PEM, PKCS12 or JKS"),
        ("ssl.keystore.location=broker.crt", "contains no private key"),
        ("ssl.keystore.location=broker.key", "contains no certificate"),
        ("ssl.keystore.location=mixed.pem", "the key does not match the certificate CN=broker"),
        ("ssl.keystore.location=old.pem", "the certificate CN=old expired at 2"),
        (
            "ssl.keystore.location=far.pem",
            r#"is valid for ["far.example.com"], not for the advertised host 127.0.0.1"#,
        ),
        (
            "ssl.keystore.location=broker.p12 ssl.keystore.password=hunter2",
            "wrong or missing; check ssl.keystore.password",
        ),
        (&in_cluster, "other nodes would reject the certificate CN=broker from CN=ca"),
        ("ssl.client.auth=required", "ssl.client.auth: needs ssl.truststore.location"),
        ("ssl.client.auth=", "is empty; use none, requested or required"),
        (&open_controller, "listener CONTROLLER has no security protocol"),
        ("ssl.client.auth=true", "true is not none, requested or required"),
        ("listener.name.ssl.ssl.client.auht=required", "did you mean ssl.client.auth?"),
        ("listener.name.sssl.ssl.client.auth=required", "sssl.ssl.client.auth: the listeners of broker"),
        (
            "authorizer.class.name=org.apache.kafka.metadata.authorizer.StandardAuthorizer super.users=User:a,User:b",
            "separated by semicolons",
        ),
        ("ssl.enabled.protocols=TLSv1.1", "these versions are not secure"),
        (
            "ssl.cipher.suites=TLS_RSA_WITH_NULL_MD5",
            "TLS_RSA_WITH_NULL_MD5 is not one of TLS_AES_256_GCM_SHA384, ",
        ),
        ("ssl.principal.mapping.rules=RULE:(?!a).*/b/", "look-around"),
        ("ssl.principal.mapping.rules=RULE:a/b", "expected DEFAULT or RULE:"),
        ("ssl.engine.factory.class=a.B", "cannot run Java classes"),
        ("principal.builder.class=a.B", "principal.builder.class"),
        ("security.inter.broker.protocol=PLAINTEXT", "the listener between brokers, SSL, uses SSL"),
    ];
    for (settings, cause) in cases {
        assert_fails(outcome(&mut command(&["certs", "check"], settings)), cause);
        let mut process = Process::start(command(&["serve"], settings), &pki.path("broker.log"));
        assert_ne!(process.wait(), Some(0));
        let output = process.output();
        assert!(output.contains(cause) && !output.contains("hunter2"), "{settings}: {output}");
        std::fs::remove_file(pki.path("broker.log")).unwrap();
    }
    let usual = "ssl.truststore.location=ca.crt ssl.keystore.type=JKS ssl.protocol=TLS ssl.keymanager.algorithm=PKIX \
                 ssl.truststore.type=JKS ssl.provider= ssl.allow.dn.changes=true security.inter.broker.protocol=SSL";
    let report = outcome(&mut command(&["certs", "check"], usual)).unwrap();
    for text in [
        "listener SSL: valid",
        "CN=broker, until 2",
        "localhost, 127.0.0.1",
        "User:CN=broker",
        "trusts        CN=ca",
    ] {
        assert!(report.contains(text), "{report}");
    }
    assert_fails(outcome(&mut command(&["certs", "check", "--days", "40"], "")), "expires soon: CN=broker");
}
