//! The files of `millrace users create --password-file`, as people save them.

use std::process::Command;

use millrace_tests::{Millrace, local_address, paths};

use super::millrace;

#[test]
fn a_password_is_clean_or_has_a_warning() {
    let (plain, sasl) = (local_address(), local_address());
    let listeners = format!("listeners=PLAINTEXT://{plain},SASL_PLAINTEXT://{sasl}");
    let _broker = Millrace::start_at(plain, &[&listeners, "sasl.enabled.mechanisms=SCRAM-SHA-512"]);
    let file = tempfile::NamedTempFile::new().unwrap();
    let create = |bytes: &[u8]| {
        std::fs::write(file.path(), bytes).unwrap();
        let mut command = Command::new(paths::millrace());
        command.args(["users", "create", "bob", "--replace", "-b", &plain.to_string(), "--password-file"]);
        let output = command.arg(file.path()).output().unwrap();
        (output.status.success(), String::from_utf8(output.stderr).unwrap())
    };
    for (bytes, password, warning) in [
        (&b"\xef\xbb\xbfone\r\n"[..], "one", ""),
        (b"\xff\xfet\0w\0o\0\r\0\n\0", "two", ""),
        (b"\nthree words here\n \n\n", "three words here", ""),
        (b"four \n", "four ", "the password ends with white space"),
        (b" five", " five", "the password starts with white space"),
        (b"'six'\n", "'six'", "the password is in quotes"),
    ] {
        let (is_created, errors) = create(bytes);
        assert!(
            is_created && errors.contains(warning) && errors.is_empty() == warning.is_empty(),
            "{errors}"
        );
        let module = "org.apache.kafka.common.security.scram.ScramLoginModule";
        let properties = [
            "security.protocol=SASL_PLAINTEXT\nsasl.mechanism=SCRAM-SHA-512".to_owned(),
            format!(r#"sasl.jaas.config={module} required username="bob" password="{password}";"#),
        ];
        millrace("topics list", sasl, &properties).unwrap();
    }
    let (is_created, errors) = create(b"bob\nsecret\n");
    assert!(!is_created && errors.contains("expected one line with the password, found 2"), "{errors}");
}
