//! Reads the files of `openssl` and `keytool` in `tests/keystores`, and damaged copies of them.

use std::path::Path;
use std::time::Duration;

use der::asn1::OctetString;
use der::{Any, Decode as _, Encode as _};
use pkcs12::pbe_params::{EncryptedPrivateKeyInfo, Pbes2Params};
use rustls::pki_types::UnixTime;

use super::store::Key;
use super::{Certificate, Credentials, PrincipalMapper, Store, StoreError, TlsSettings, Usage};

const STORE: (&str, &str) = ("ssl.keystore.password", "store-secret");
const KEY: (&str, &str) = ("ssl.key.password", "key-secret");
const LEAF: &str = "CN=leaf,1.2.840.113549.1.9.1=#160d61406578616d706c652e636f6d,O=example";

fn file(name: &str) -> Vec<u8> {
    std::fs::read(Path::new(env!("CARGO_MANIFEST_DIR")).join("tests/keystores").join(name)).unwrap()
}

fn now() -> UnixTime {
    // In 2065.
    UnixTime::since_unix_epoch(Duration::from_secs(3_000_000_000))
}

/// `key` is the setting for the location of `bytes`.
fn load(key: &str, bytes: &[u8], passwords: &[(&str, &str)]) -> Result<Credentials, String> {
    let all = [&[(key, "file")], passwords].concat();
    let settings = TlsSettings::new(|key| all.iter().find(|it| it.0 == key).map(|it| it.1)).unwrap();
    let contents = settings.read(|_| Ok(bytes.to_vec())).unwrap();
    Credentials::new(&settings, &contents, Vec::new, now()).map_err(|error| error.reason)
}

fn keystore(bytes: &[u8], passwords: &[(&str, &str)]) -> Result<Credentials, String> {
    load("ssl.keystore.location", bytes, passwords)
}

fn subjects(certificates: &[Certificate]) -> Vec<&str> {
    certificates.iter().map(|certificate| &*certificate.subject).collect()
}

fn leaf() -> Certificate {
    keystore(&file("aes.p12"), &[STORE]).unwrap().chain()[0].clone()
}

/// For each byte, a copy that ends before it and one with a flipped bit in it.
fn damaged(bytes: &[u8]) -> impl Iterator<Item = Vec<u8>> {
    (0..bytes.len()).flat_map(|at| {
        [bytes[..at].to_vec(), [&bytes[..at], &[bytes[at] ^ 1 << (at % 8)], &bytes[at + 1..]].concat()]
    })
}

#[test]
fn keystores_have_their_key_and_chain() {
    let cases: [(&[&str], &[_]); 5] = [
        (
            &["aes.p12", "no-mac.p12", "legacy.p12", "rc2-128.p12", "keytool.p12", "keytool-legacy.p12"],
            &[STORE],
        ),
        (&["empty-password.p12", "legacy-empty-password.p12", "unencrypted.p12"], &[]),
        (&["legacy-emoji.p12"], &[(STORE.0, "ä🔑")]),
        (&["key-password.p12", "key-password.jks"], &[STORE, KEY]),
        (&["aes.pem", "des.pem", "legacy.pem", "key-password.jks"], &[KEY]),
    ];
    for (names, passwords) in cases {
        for name in names {
            let loaded = keystore(&file(name), passwords).unwrap_or_else(|error| panic!("{name}: {error}"));
            assert_eq!(subjects(loaded.chain()), [LEAF, "CN=ca"], "{name}");
            assert_eq!(loaded.chain()[0].hosts(), ["localhost", "::1"]);
        }
    }
}

#[test]
fn truststores_trust_their_entries_and_not_the_chains_of_keys() {
    let password = [("ssl.truststore.password", STORE.1)];
    for (name, passwords, trusted) in [
        ("ca.pem", &[][..], "CN=ca"),
        ("ca-openssl.p12", &password, "CN=ca"),
        ("ca-keytool.p12", &password, "CN=ca"),
        ("key-password.p12", &password, LEAF),
        ("key-password.jks", &[], LEAF),
        ("unencrypted.p12", &[], LEAF),
    ] {
        let loaded = load("ssl.truststore.location", &file(name), passwords).unwrap();
        assert_eq!(subjects(loaded.trusted()), [trusted], "{name}");
        assert_eq!(loaded.verify(Usage::Client, &[leaf().der], now()).unwrap().subject, LEAF);
    }
}

#[test]
fn errors_name_the_cause() {
    let (wrong_store, wrong_key) = ((STORE.0, "wrong"), (KEY.0, "wrong"));
    let cases: [(&[&str], &[_], &str); 8] = [
        (&["aes.p12", "unencrypted.p12", "key-password.jks"], &[wrong_store], "check ssl.keystore.password"),
        (&["aes.p12", "legacy.p12"], &[], "wrong or missing; check ssl.keystore.password"),
        (&["key-password.p12", "key-password.jks"], &[STORE], "wrong or missing; check ssl.key.password"),
        (&["aes.pem", "des.pem", "legacy.pem"], &[wrong_key], "wrong or missing; check ssl.key.password"),
        (&["ca-keytool.p12"], &[STORE], "contains no private key"),
        (&["rc4.p12"], &[STORE], "the algorithm 1.2.840.113549.1.12.1.1 is not supported; convert"),
        (&["scrypt.pem"], &[KEY], "the algorithm 1.3.6.1.4.1.11591.4.11 is not supported; convert"),
        (&["slow.pem"], &[KEY], "the content is damaged"),
    ];
    for (names, passwords, cause) in cases {
        for name in names {
            let error = keystore(&file(name), passwords).unwrap_err();
            assert!(error.contains(cause), "{name}: {error}");
        }
    }
}

#[test]
fn the_iterations_of_a_checksum_are_limited() {
    let mut changed = pkcs12::Pfx::from_der(&file("aes.p12")).unwrap();
    for iterations in [i32::MAX, 0, -1] {
        changed.mac_data.as_mut().unwrap().iterations = iterations;
        assert_eq!(
            Store::parse(&changed.to_der().unwrap(), Some(STORE.1)).unwrap_err(),
            StoreError::Malformed
        );
    }
}

#[test]
fn a_short_initialization_vector_is_an_error() {
    let Key::Encrypted(key) = &Store::parse(&file("des.pem"), None).unwrap().keys[0] else { panic!() };
    let mut key = EncryptedPrivateKeyInfo::from_der(key).unwrap();
    let any = key.encryption_algorithm.parameters.as_mut().unwrap();
    let mut parameters: Pbes2Params = any.decode_as().unwrap();
    parameters.encryption.parameters = Some(Any::encode_from(&OctetString::new([0; 7]).unwrap()).unwrap());
    *any = Any::encode_from(&parameters).unwrap();
    assert_eq!(Key::Encrypted(key.to_der().unwrap()).open(KEY.1).unwrap_err(), StoreError::Malformed);
}

/// The release build aborts on a panic, and a running broker reads files that are being replaced.
#[test]
fn damaged_keystores_cause_no_panic() {
    // Without the password of the file, damage gets past the checksum.
    for (name, passwords) in [
        ("no-mac.p12", &[STORE][..]),
        ("empty-password.p12", &[]),
        ("legacy-empty-password.p12", &[]),
        ("unencrypted.p12", &[]),
        ("key-password.jks", &[KEY]),
    ] {
        let bytes = file(name);
        for copy in damaged(&bytes) {
            let is_loaded = keystore(&copy, passwords).is_ok();
            assert!(!is_loaded || copy.len() == bytes.len(), "{name} with {} bytes", copy.len());
        }
    }
}

#[test]
fn no_damaged_certificate_is_trusted() {
    let trust = load("ssl.truststore.location", &file("ca.pem"), &[]).unwrap();
    for copy in damaged(&leaf().der) {
        assert!(trust.verify(Usage::Client, &[copy.into()], now()).is_err());
    }
}

#[test]
fn a_subject_is_never_cut_short() {
    let mut der = leaf().der.to_vec();
    // The type of the last attribute, 2.5.4.3, and its value.
    let at = der.windows(11).position(|bytes| bytes == b"\x06\x03\x55\x04\x03\x0c\x04leaf").unwrap();
    der[at + 2..at + 5].copy_from_slice(&[0x88, 0x37, 1]);
    assert!(Certificate::parse(&der).unwrap().subject.starts_with("2.999.1=#0c046c656166,1.2.840."));
    der[at + 6] += 1;
    assert!(Certificate::parse(&der).is_none());
}

#[test]
fn a_malformed_attribute_type_is_not_a_common_name() {
    let der = leaf().der.to_vec();
    let start = der.windows(5).rposition(|bytes| bytes == [0x06, 3, 0x55, 4, 3]).unwrap();
    for (offset, byte) in [(0, 0x04), (4, 0x83)] {
        let mut changed = der.clone();
        changed[start + offset] = byte;
        assert!(Certificate::parse(&changed).is_none(), "{byte:#x} at {offset}");
    }
}

#[test]
fn bytes_after_a_pkcs12_file_are_ignored() {
    assert_eq!(
        super::Store::parse(&[file("unencrypted.p12"), b"\n".to_vec()].concat(), None).unwrap().keys.len(),
        1
    );
}

fn pem_of(name: &str) -> String {
    String::from_utf8(file(name)).unwrap()
}

fn trusted(bytes: &[u8]) -> Result<Credentials, String> {
    load("ssl.truststore.location", bytes, &[])
}

#[test]
fn certificates_are_read_as_people_save_them() {
    let (pem, leaf) = (pem_of("ca.pem"), leaf().der.to_vec());
    let der = trusted(pem.as_bytes()).unwrap().trusted()[0].der.to_vec();
    let utf_16: Vec<u8> = format!("\u{feff}{pem}").encode_utf16().flat_map(u16::to_le_bytes).collect();
    let texts = [
        format!("0 s:CN = ca\nBag Attributes\n{pem}\n\nend\n"),
        pem.replace('\n', " \r\n"),
        pem.replace('\n', "\\n"),
        pem.replace('\n', "\u{200b}\n\u{a0}"),
    ];
    for bytes in texts.iter().map(|text| text.as_bytes()).chain([&der[..], &utf_16]) {
        let loaded = trusted(bytes).unwrap();
        assert_eq!((subjects(loaded.trusted()), loaded.warnings()), (vec!["CN=ca"], &[][..]));
    }
    for (parts, expected) in [
        ([&leaf[..], &der], [LEAF, "CN=ca"]),
        ([&leaf, pem.as_bytes()], [LEAF, "CN=ca"]),
        ([pem.as_bytes(), &leaf], ["CN=ca", LEAF]),
        ([pem.as_bytes(), &utf_16], ["CN=ca", "CN=ca"]),
    ] {
        assert_eq!(subjects(trusted(&parts.concat()).unwrap().trusted()), expected);
    }
    let loaded = trusted((pem.replacen("-----", "----", 1) + &pem).as_bytes()).unwrap();
    assert_eq!(
        loaded.warnings()[0].reason,
        "file: ignoring a PEM section whose line -----BEGIN is missing or damaged"
    );
}

#[test]
fn keys_are_read_in_der() {
    let Key::Encrypted(key) = &Store::parse(&file("aes.pem"), None).unwrap().keys[0] else { panic!() };
    let plain = Key::Encrypted(key.clone()).open(KEY.1).unwrap();
    for key in [key, plain.secret_der()] {
        let loaded = keystore(&[key, &leaf().der, b"\r\n"].concat(), &[KEY]).unwrap();
        assert_eq!(subjects(loaded.chain()), [LEAF]);
    }
}

#[test]
fn a_file_of_another_kind_is_named() {
    use base64::prelude::{BASE64_STANDARD, Engine as _};
    let pem = pem_of("ca.pem");
    for (text, cause) in [
        ("\n".to_owned(), "is empty"),
        (BASE64_STANDARD.encode(&pem), "is PEM that was encoded with base64 again"),
        (BASE64_STANDARD.encode(leaf().der), "is base64 without the lines"),
        (pem.replace("-----", "——"), "has no line that starts with -----BEGIN"),
        (pem.replacen("E-----", "E", 1), "a line -----BEGIN does not end with five hyphens"),
        (pem[..200].to_owned() + &pem, r#"the line "-----END CERTIFICATE-----" is missing or damaged"#),
        (pem.replacen("\nMI", "\n> MI", 1), r#"the PEM section "CERTIFICATE" is damaged"#),
        (pem.replace("CERTIFICATE", "PKCS7"), "contains PKCS7; extract"),
        (pem.replace("CERTIFICATE", "CERTIFICATE REQUEST"), "contains a certificate request"),
    ] {
        let error = trusted(text.as_bytes()).unwrap_err();
        assert!(error.starts_with(&format!("file: {cause}")), "{error}");
    }
}

#[test]
fn a_wrong_password_in_a_file_names_what_is_odd_about_it() {
    let open = |password: &str| {
        let keys = ["ssl.keystore.location", "ssl.keystore.credentials"];
        let settings = TlsSettings::new(|key| keys.into_iter().find(|it| *it == key)).unwrap();
        let read = |path: &Path| Ok(if path.ends_with(keys[0]) { file("aes.p12") } else { password.into() });
        Credentials::new(&settings, &settings.read(read).unwrap(), Vec::new, now())
    };
    open("\n store-secret \r\n\r\n").unwrap();
    for (password, oddity) in [
        ("\n", "is empty"),
        ("# comment\nstore-secret", "has several lines"),
        ("store-secret\u{200b}", "contains an invisible character"),
        ("\"store-secret\"\n", "is in quotes"),
    ] {
        let error = open(password).unwrap_err().reason;
        assert!(
            error.contains("wrong or missing; check ssl.keystore.credentials: /etc/kafka/secrets/"),
            "{error}"
        );
        assert!(error.ends_with(&format!("the password {oddity}")) && !error.contains(STORE.1), "{error}");
    }
}

#[test]
fn a_password_in_a_file_is_utf_8_or_has_a_byte_order_mark() {
    let keys = ["ssl.keystore.location", "ssl.keystore.credentials"];
    let settings = TlsSettings::new(|key| keys.into_iter().find(|it| *it == key)).unwrap();
    let contents = |password: &[u8]| {
        settings.read(|path| Ok(if path.ends_with(keys[0]) { file("aes.p12") } else { password.to_vec() }))
    };
    let marked = "\u{feff}store-secret\r\n";
    let utf_16: Vec<u8> = marked.encode_utf16().flat_map(u16::to_le_bytes).collect();
    for password in [marked.as_bytes(), &utf_16, "\u{feff}\n\u{feff}store-secret\n\u{feff}".as_bytes()] {
        Credentials::new(&settings, &contents(password).unwrap(), Vec::new, now()).unwrap();
    }
    for password in [&b"store-s\xe4cret"[..], &utf_16[2..]] {
        let error = contents(password).err().unwrap().reason;
        assert!(error.ends_with("credentials: the password is not UTF-8; save the file as UTF-8"), "{error}");
    }
}

#[test]
fn unknown_cipher_suites_are_ignored_while_a_usable_one_remains() {
    let old = "TLS_ECDHE_RSA_WITH_AES_128_CBC_SHA";
    let load =
        |suite| keystore(&file("aes.p12"), &[STORE, ("ssl.cipher.suites", &format!("{old}, {suite},"))]);
    let loaded = load("TLS_AES_128_GCM_SHA256").unwrap();
    assert_eq!(loaded.warnings()[0].reason, format!("ignoring {old}, which Millrace does not support"));
    let suites = loaded.server().unwrap().crypto_provider().cipher_suites.clone();
    assert_eq!(suites, [rustls::crypto::aws_lc_rs::cipher_suite::TLS13_AES_128_GCM_SHA256]);
    let error = load("TLS_ECDHE_RSA_WITH_AES_128_GCM_SHA256").unwrap().server().unwrap_err();
    assert_eq!(error.reason, "has no suite for the versions in ssl.enabled.protocols and an ECDSA key");
}

#[test]
fn patterns_without_a_translation_are_refused() {
    for (rule, cause) in [
        (r"(?<!a)b/x", "look-around"),
        (r"(?>a)/x", "atomic groups"),
        (r"(a)\1/x", "back references"),
        (r"(?:a*+a)+/x", "not supported inside a repetition"),
        (r"(?:|a)*+/x", "cannot repeat the empty text"),
        (r"(a)++/$1", "or in a possessive one"),
        (r"\p{IsGreek}+/x", r"\p{IsGreek} is not supported"),
        (r"(a*)+/$1", "group 1 is in a repetition that can match the empty text"),
        (r"[a&&]/x", "&& needs a set on both sides"),
        (r"[b-a]/x", "the range that starts with b"),
        (r"\y/x", r"\y is not supported"),
        (r"a)(b/x", "a ) closes no group"),
        (&("(".repeat(10_000) + "/x"), "more than 50 levels"),
    ] {
        let error = PrincipalMapper::parse(&format!("RULE:{rule}/")).unwrap_err();
        assert!(error.contains(cause), "{error}");
    }
}

#[test]
fn a_possessive_quantifier_never_gives_back_characters() {
    for (rule, subject, expected) in [
        (r"^CN=(\p{L}++),O=(?<o>.*+)$/$1@$2@${o}", "CN=Jürgen,O=shop", Some("Jürgen@shop@shop")),
        (r"^\w++=([^,]++).*$/$1", "CN=a,O=shop", Some("a")),
        (r"^CN=(\w++),.*$/$1", "CN=a", Some("CN=a")),
        // In Java, these rules do not match. A greedy quantifier would give the client another name.
        (r"^CN=(\w*+)a$/$1", "CN=anna", None),
        (r"^CN=(a?+)a$/$1", "CN=a", None),
    ] {
        let mapper = PrincipalMapper::parse(&format!("RULE:{rule}/,DEFAULT")).unwrap();
        assert_eq!(mapper.name(subject).as_deref(), expected, "{rule}");
    }
}

/// In Java, the first rule matches, because `$` also matches before the last line break.
#[test]
fn a_line_break_at_an_anchor_gives_no_principal() {
    let mapper = PrincipalMapper::parse(r"RULE:^CN=(\w+)$\s/$1/,DEFAULT").unwrap();
    assert_eq!(mapper.name("CN=a\n"), None);
    assert_eq!(mapper.name("CN=a\nb").as_deref(), Some("CN=a\nb"));
}

#[test]
fn the_first_key_exchange_is_post_quantum() {
    let server = keystore(&file("aes.p12"), &[STORE]).unwrap().server().unwrap();
    assert_eq!(server.crypto_provider().kx_groups[0].name(), rustls::NamedGroup::X25519MLKEM768);
}
