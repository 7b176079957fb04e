//! Parses certificates, which any client can send, and keystores and the rules for principals.
#![no_main]

use millrace_fuzz::{repository, write_seeds};
use millrace_security::tls::{Certificate, Credentials, PrincipalMapper, Store, TlsSettings};
use rustls_pki_types::pem::PemObject as _;
use rustls_pki_types::{CertificateDer, UnixTime};

libfuzzer_sys::fuzz_target!(init: write_seeds(seeds()), |input: &[u8]| parse(input));

fn parse(input: &[u8]) {
    if let Some(certificate) = Certificate::parse(input) {
        let _ = (certificate.expiry(), certificate.hosts(), certificate.covers("a.example.com"));
    }
    let _ = Store::parse(input, Some("store-secret"));
    // Without the password of the file, changed bytes get past the checksum.
    let settings = TlsSettings::new(|key| match key {
        "ssl.keystore.location" => Some("input"),
        "ssl.key.password" => Some("key-secret"),
        _ => None,
    });
    let settings = settings.unwrap();
    let contents = settings.read(|_| Ok(input.to_vec())).unwrap();
    let _ = Credentials::new(&settings, &contents, Vec::new, UnixTime::now());
    if let Ok(Ok(rules)) = std::str::from_utf8(input).map(PrincipalMapper::parse) {
        let _ = rules.name("CN=älice,O=example");
    }
}

fn seeds() -> Vec<Vec<u8>> {
    let read = |name| std::fs::read(repository("broker/security/tests/keystores").join(name)).unwrap();
    // Only files with few iterations.
    let mut seeds = Vec::from(
        [
            "aes.pem",
            "des.pem",
            "legacy.pem",
            "no-mac.p12",
            "empty-password.p12",
            "legacy-empty-password.p12",
            "unencrypted.p12",
            "key-password.jks",
        ]
        .map(read),
    );
    seeds.extend(CertificateDer::pem_slice_iter(&read("aes.pem")).map(|der| der.unwrap().to_vec()));
    seeds.push(br"RULE:^CN=(?<a>.*?),O=(\w+)$/${a}@$2\//L,DEFAULT".to_vec());
    seeds
}
