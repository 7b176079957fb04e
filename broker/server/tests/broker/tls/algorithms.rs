//! The algorithms and extensions of client certificates: which are accepted, and the words for the others.

use std::process::Command;

use millrace_client::net::Tls;
use millrace_security::tls::{Credentials, TlsSettings, Usage};
use millrace_tests::{Pki, paths};
use rustls::pki_types::pem::PemObject as _;
use rustls::pki_types::{CertificateDer, UnixTime};

use super::{Secured, assert_fails, millrace, outcome, properties};

const P256: &str = "-newkey ec -pkeyopt ec_paramgen_curve:P-256";
const P224: &str = "-newkey ec -pkeyopt ec_paramgen_curve:P-224";
const P521: &str = "-newkey ec -pkeyopt ec_paramgen_curve:P-521";
const PSS: &str = "-sigopt rsa_padding_mode:pss -sigopt rsa_pss_saltlen:digest";
const POLICY: &str = "certificatePolicies=critical,1.2.3.4";

/// Creates a CA that has signed itself.
fn create_ca(pki: &Pki, name: &str, options: &str) {
    pki.run(&format!(
        "openssl req -x509 {options} -nodes -subj /CN={name} -keyout {name}.key -out {name}.crt"
    ));
}

/// Creates `NAME.pem` with a key, its certificate and that of the CA. `options` are for the signature.
fn issue(pki: &Pki, name: &str, ca: &str, options: &str, extensions: &str) {
    pki.write("extensions", extensions);
    let extensions = if extensions.is_empty() { "" } else { "-extfile extensions" };
    pki.run(&format!(
        "openssl req {P256} -nodes -subj /CN={name} -keyout {name}.key |
             openssl x509 -req -CA {ca}.crt -CAkey {ca}.key {options} {extensions} -out {name}.crt
         cat {name}.key {name}.crt {ca}.crt > {name}.pem"
    ));
}

/// Verifies chains with the CAs in `truststore.pem`.
fn verifier(pki: &Pki) -> impl Fn(&[CertificateDer<'_>]) -> Result<String, String> + use<> {
    let path = pki.path("truststore.pem");
    let settings =
        TlsSettings::new(|key| path.to_str().filter(|_| key == "ssl.truststore.location")).unwrap();
    let contents = settings.read(Tls::read_file).unwrap();
    let trust = Credentials::new(&settings, &contents, Vec::new, UnixTime::now()).unwrap();
    move |chain| trust.verify(Usage::Client, chain, UnixTime::now()).map(|first| first.subject)
}

fn chain(pki: &Pki, name: &str) -> Vec<CertificateDer<'static>> {
    CertificateDer::pem_file_iter(pki.path(&format!("{name}.pem"))).unwrap().map(Result::unwrap).collect()
}

#[test]
fn certificates_that_java_accepts_and_rustls_can_verify_connect() {
    let secured = Secured::start(&["ssl.client.auth=required"]);
    let pki = &secured.pki;
    let bound = "-pkeyopt rsa_pss_keygen_md:sha384 -pkeyopt rsa_pss_keygen_mgf1_md:sha384 \
                 -pkeyopt rsa_pss_keygen_saltlen:48 -sha384";
    create_ca(pki, "rsa", "-newkey rsa:2048");
    create_ca(pki, "p521", P521);
    create_ca(pki, "pss", &format!("-newkey rsa-pss {PSS}"));
    create_ca(pki, "bound", &format!("-newkey rsa-pss {bound}"));
    issue(pki, "middle", "ca", "", &format!("basicConstraints=critical,CA:TRUE\n{POLICY}"));
    pki.join("truststore.pem", &["ca.crt", "rsa.crt", "p521.crt", "pss.crt", "bound.crt"]);
    secured.wait_for_line("reloaded the certificates");
    let verify = verifier(pki);
    let many_policies = POLICY.to_owned() + &(0..40).map(|it| format!(",1.2.4.{it}")).collect::<String>();
    for (ca, options, extensions) in [
        ("ca", "-sha512", Pki::LOCAL),
        ("p521", "", Pki::LOCAL),
        ("rsa", PSS, Pki::LOCAL),
        ("pss", PSS, Pki::LOCAL),
        ("pss", &format!("{PSS} -sha512"), ""),
        ("bound", "-sha384", Pki::LOCAL),
        ("ca", "", "extendedKeyUsage=anyExtendedKeyUsage"),
        ("ca", "", "extendedKeyUsage=critical,emailProtection,anyExtendedKeyUsage"),
        ("ca", "", POLICY),
        ("ca", "", &many_policies),
        ("middle", "", POLICY),
    ] {
        issue(pki, "bob", ca, options, extensions);
        let listed = millrace("topics list", secured.tls, &properties(pki, Some("bob")));
        listed.unwrap_or_else(|error| panic!("{ca} {extensions}: {error}"));
        // No byte can be changed, and neither can the flag that is hidden from webpki.
        let mut chain = chain(pki, "bob");
        let der = chain[0].to_vec();
        for at in 0..der.len() {
            chain[0] = [&der[..at], &[!der[at]], &der[at + 1..]].concat().into();
            assert!(verify(&chain).is_err(), "{ca} {extensions}: byte {at}");
        }
    }
    assert_eq!(secured.lines_with("Millrace supports only"), 0);
}

#[test]
fn other_certificates_are_refused_in_words() {
    let pki = Pki::default();
    create_ca(&pki, "p224", P224);
    create_ca(&pki, "small", "-newkey rsa:1024");
    create_ca(&pki, "rsa", "-newkey rsa:2048");
    create_ca(&pki, "twin", &format!("{P256} -sha224"));
    pki.run("openssl req -x509 -key twin.key -subj /CN=ca -out twin.crt");
    issue(&pki, "middle", "ca", "-sha224", "basicConstraints=CA:TRUE");
    issue(
        &pki,
        "strict",
        "ca",
        "",
        "basicConstraints=CA:TRUE\npolicyConstraints=critical,requireExplicitPolicy:0",
    );
    issue(&pki, "mail", "ca", "", "basicConstraints=CA:TRUE\nextendedKeyUsage=emailProtection");
    pki.join("truststore.pem", &["ca.crt", "p224.crt", "small.crt", "rsa.crt"]);
    let verify = verifier(&pki);
    let qualified =
        "certificatePolicies=critical,@policy\n[policy]\npolicyIdentifier=1.2.3\nCPS=http://ca.test";
    let long_salt = "-sigopt rsa_padding_mode:pss -sigopt rsa_pss_saltlen:max";
    for (ca, options, extensions, reason) in [
        ("ca", "-sha224", Pki::LOCAL, "is signed with ECDSA with SHA-224; Millrace supports only ECDSA or"),
        ("ca", "-sha224", "", "is signed with ECDSA with SHA-224;"),
        (
            "middle",
            "",
            Pki::LOCAL,
            r#"depends on the CA "CN=middle", which is signed with ECDSA with SHA-224;"#,
        ),
        ("p224", "", Pki::LOCAL, r#"depends on the CA "CN=p224", which has a key of the kind P-224;"#),
        (
            "small",
            "",
            Pki::LOCAL,
            r#"depends on the CA "CN=small", which has a key of the kind RSA with 1024 bits;"#,
        ),
        ("rsa", "-sha1", Pki::LOCAL, "is signed with RSA with SHA-1;"),
        ("rsa", long_salt, Pki::LOCAL, "is signed with RSA-PSS with an unusual hash or length of the salt;"),
        ("ca", "", qualified, "has the critical extension certificatePolicies with qualifiers,"),
        ("ca", "", &format!("{POLICY}\n1.2.3=critical,ASN1:NULL"), "has the critical extension 1.2.3,"),
        (
            "strict",
            "",
            POLICY,
            r#"depends on the CA "CN=strict", which has the critical extension policyConstraints,"#,
        ),
        ("ca", "", "extendedKeyUsage=serverAuth", "is not meant for this use"),
        ("mail", "", "extendedKeyUsage=anyExtendedKeyUsage", "is not meant for this use"),
        ("twin", "", POLICY, "is not signed by a CA in the truststore"),
    ] {
        issue(&pki, "bob", ca, options, extensions);
        let error = verify(&chain(&pki, "bob")).unwrap_err();
        assert!(error.starts_with(reason), "{ca} {options} {extensions}: {error}");
    }
}

#[test]
fn the_start_and_the_log_name_what_cannot_be_verified() {
    let secured =
        Secured::start(&["ssl.client.auth=required", "ssl.cipher.suites=OLD,TLS_AES_128_GCM_SHA256"]);
    secured.wait_for_line("ssl.cipher.suites: ignoring OLD, which Millrace does not support");
    let pki = &secured.pki;
    issue(pki, "bob", "ca", "-sha224", Pki::LOCAL);
    assert_fails(
        millrace("topics list", secured.tls, &properties(pki, Some("bob"))),
        "does not accept our certificate",
    );
    secured.wait_for_line("its certificate is signed with ECDSA with SHA-224");
    let suites = ["ssl.cipher.suites=TLS_AES_128_GCM_SHA256,OLDER".to_owned()];
    let without_certificate = [&properties(pki, None)[..], &suites].concat();
    assert_fails(
        millrace("topics list", secured.tls, &without_certificate),
        "warning: ssl.cipher.suites: ignoring OLDER",
    );

    create_ca(pki, "p224", P224);
    create_ca(pki, "sha224", &format!("{P256} -sha224"));
    pki.join("truststore.pem", &["ca.crt", "p224.crt", "sha224.crt"]);
    secured.wait_for_line("truststore.pem: the certificate CN=p224 has a key of the kind P-224");
    secured.wait_for_line("truststore.pem: the CA CN=sha224 has signed itself with ECDSA with SHA-224");
    secured.connect(Some("alice")).call().unwrap();

    pki.join("p224.pem", &["p224.key", "p224.crt"]);
    for (keystore, cause) in [
        ("broker.pem", "no client can be verified: the certificate CN=p224 has a key of the kind P-224"),
        ("p224.pem", "the certificate CN=p224 has a key of the kind P-224; use RSA"),
    ] {
        let settings =
            "listeners=SSL://localhost:1\nssl.client.auth=required\nssl.truststore.location=p224.crt";
        pki.write("server.properties", &format!("{settings}\nssl.keystore.location={keystore}"));
        let mut command = Command::new(paths::millrace());
        assert_fails(
            outcome(command.args(["certs", "check", "server.properties"]).current_dir(pki.path(""))),
            cause,
        );
    }
}
