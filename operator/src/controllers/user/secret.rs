//! The content of a User's Secret: its credential, and the settings of clients. Sends no requests.

use std::collections::BTreeMap;

use millrace_crds::{UserLogin, UserSpec};
use millrace_security::Secret;
use millrace_security::sasl::{ScramHash, random_text};
use millrace_security::tls::{Authority, KeyAndCertificate, Subject};

use super::ValidatedUser;
use crate::certificates::ClientAccess;
use crate::certificates::pem::own_certificate;
use crate::model::problem::Problem;

const VALIDITY_S: u64 = 90 * 86_400;
/// A new certificate is also valid for brokers whose clock is behind.
const CLOCK_SKEW_S: u64 = 3600;
/// Where a pod mounts the token of its ServiceAccount.
const TOKEN_URL: &str = "file:///var/run/secrets/millrace/token";
const SECURITY_PACKAGE: &str = "org.apache.kafka.common.security";

/// The files of a Secret by name.
pub(crate) type Files = BTreeMap<String, Secret>;
type Properties = Vec<(&'static str, String)>;

/// The keys that the operator writes for any login. It leaves the other keys of a Secret alone.
pub(crate) const KEYS: [&str; 11] = [
    "bootstrap.servers",
    "ca.crt",
    "client.properties",
    "librdkafka.json",
    "password",
    "sasl.jaas.config",
    "sasl.mechanism",
    "security.protocol",
    "user.crt",
    "user.key",
    "username",
];

/// The default name. It has a suffix, so that it is not the name of the application's own Secret.
pub(crate) fn secret_name(user: &str) -> String {
    format!("{user}-kafka")
}

pub(crate) fn chosen_secret_name(user: &str, spec: &UserSpec) -> String {
    spec.secret_name.clone().unwrap_or_else(|| secret_name(user))
}

#[derive(Debug, Clone, PartialEq)]
pub(crate) enum Credential {
    Password(Secret),
    /// With its expiry, in seconds since 1970.
    Certificate(KeyAndCertificate, u64),
    Token,
    External,
}

/// What the clients of a user need.
#[derive(Debug, Clone, PartialEq)]
pub(crate) struct ClientSettings {
    name: String,
    bootstrap: String,
    ca_crt: String,
    pub credential: Credential,
    /// Whether the credential was generated instead of read from the Secret.
    pub is_new: bool,
}

impl ClientSettings {
    /// Keeps the credential in `current` if it is still good. `now` is in seconds since 1970.
    pub(crate) fn new(
        user: &ValidatedUser,
        access: &ClientAccess,
        current: &Files,
        now: u64,
    ) -> Result<Self, Problem> {
        let (credential, is_new) = match user.login {
            UserLogin::Password => password(current)?,
            UserLogin::Certificate => certificate(
                user.name.trim_start_matches(super::validate::COMMON_NAME),
                &access.users_ca,
                current,
                now,
            )?,
            UserLogin::ServiceAccount => (Credential::Token, false),
            UserLogin::External => (Credential::External, false),
        };
        let bootstrap = match credential {
            Credential::Password(_) | Credential::Token => access.password_bootstrap.clone(),
            Credential::Certificate(..) | Credential::External => access.certificate_bootstrap.clone(),
        };
        Ok(Self { name: user.name.clone(), bootstrap, ca_crt: access.ca_crt.clone(), credential, is_new })
    }

    /// The settings that have the same names for Java and librdkafka.
    fn common(&self, hash: ScramHash) -> Properties {
        let mechanism = match self.credential {
            Credential::Password(_) => Some(hash.name()),
            Credential::Token => Some("OAUTHBEARER"),
            Credential::Certificate(..) | Credential::External => None,
        };
        let protocol = if mechanism.is_some() { "SASL_SSL" } else { "SSL" };
        let mut properties =
            vec![("bootstrap.servers", self.bootstrap.clone()), ("security.protocol", protocol.to_owned())];
        properties.extend(mechanism.map(|name| ("sasl.mechanism", name.to_owned())));
        properties
    }

    fn jaas(&self) -> Option<String> {
        match &self.credential {
            Credential::Password(password) => Some(format!(
                "{SECURITY_PACKAGE}.scram.ScramLoginModule required username=\"{}\" password=\"{}\";",
                self.name,
                password.expose()
            )),
            Credential::Token => {
                Some(format!("{SECURITY_PACKAGE}.oauthbearer.OAuthBearerLoginModule required;"))
            }
            Credential::Certificate(..) | Credential::External => None,
        }
    }

    /// The settings of Java's clients and of Millrace's. A password logs in with `hash`.
    pub(crate) fn java(&self, hash: ScramHash) -> Properties {
        let mut properties = self.common(hash);
        properties.extend(self.jaas().map(|jaas| ("sasl.jaas.config", jaas)));
        match &self.credential {
            Credential::Certificate(pem, _) => properties.extend([
                ("ssl.keystore.type", "PEM".to_owned()),
                ("ssl.keystore.key", pem.key.expose().to_owned()),
                ("ssl.keystore.certificate.chain", pem.certificate.clone()),
            ]),
            Credential::Token => properties.extend([
                (
                    "sasl.login.callback.handler.class",
                    format!("{SECURITY_PACKAGE}.oauthbearer.OAuthBearerLoginCallbackHandler"),
                ),
                ("sasl.oauthbearer.token.endpoint.url", TOKEN_URL.to_owned()),
            ]),
            Credential::Password(_) | Credential::External => {}
        }
        properties.push(("ssl.truststore.type", "PEM".to_owned()));
        properties.push(("ssl.truststore.certificates", self.ca_crt.clone()));
        properties
    }

    fn librdkafka(&self) -> Properties {
        let mut properties = self.common(ScramHash::Sha512);
        properties.push(("ssl.ca.pem", self.ca_crt.clone()));
        properties.extend(
            self.credential_as([["sasl.username", "sasl.password"], ["ssl.certificate.pem", "ssl.key.pem"]]),
        );
        properties
    }

    /// The public and the secret part of the credential, with the names for a password or for a certificate.
    fn credential_as(&self, [for_password, for_certificate]: [[&'static str; 2]; 2]) -> Properties {
        let (names, public, secret) = match &self.credential {
            Credential::Password(password) => (for_password, &self.name, password),
            Credential::Certificate(pem, _) => (for_certificate, &pem.certificate, &pem.key),
            Credential::Token | Credential::External => return Vec::new(),
        };
        names.into_iter().zip([public.clone(), secret.expose().to_owned()]).collect()
    }

    pub(crate) fn files(&self) -> Files {
        let line = |(key, value): &(&str, String)| {
            format!("{key}={}\n", value.replace('\r', "").replace('\n', "\\n"))
        };
        // librdkafka's files of properties cannot contain a certificate.
        let librdkafka = serde_json::Value::from_iter(self.librdkafka());
        let mut files = self.common(ScramHash::Sha512);
        files.extend(self.credential_as([["username", "password"], ["user.crt", "user.key"]]));
        files.extend(self.jaas().map(|jaas| ("sasl.jaas.config", jaas)));
        files.extend([
            ("ca.crt", self.ca_crt.clone()),
            ("client.properties", self.java(ScramHash::Sha512).iter().map(line).collect()),
            ("librdkafka.json", format!("{librdkafka:#}\n")),
        ]);
        files.into_iter().map(|(name, text)| (name.to_owned(), Secret::new(text))).collect()
    }
}

/// Users can put a password of their own into the Secret. It must not need escapes, which clients read differently.
fn password(current: &Files) -> Result<(Credential, bool), Problem> {
    let Some(password) = current.get("password") else {
        let password = random_text().map_err(|message| Problem::new("CredentialFailed", message))?;
        return Ok((Credential::Password(Secret::new(password)), true));
    };
    let is_plain = |byte: u8| byte.is_ascii_graphic() && !b"\"\\".contains(&byte);
    if !(1..=256).contains(&password.expose().len()) || !password.expose().bytes().all(is_plain) {
        let message = "the password in the Secret must have 1 to 256 ASCII characters, and no space, line break, \
                       double quote or backslash; correct it in the Secret of passwordFrom, or else in the User's own Secret";
        return Err(Problem::new("InvalidPassword", message));
    }
    Ok((Credential::Password(password.clone()), false))
}

fn certificate(name: &str, ca: &Authority, current: &Files, now: u64) -> Result<(Credential, bool), Problem> {
    let kept = || {
        let (certificate, key) =
            (current.get("user.crt")?.expose().to_owned(), current.get("user.key")?.clone());
        let pem = KeyAndCertificate { certificate, key };
        let parsed =
            own_certificate("user.crt", &[pem.key.expose(), &pem.certificate].concat(), &[], now).ok()?;
        let renewal = parsed.not_before + parsed.not_after.saturating_sub(parsed.not_before) * 2 / 3;
        // A certificate that ends with its CA would not get a later end.
        let is_fresh =
            now < renewal || (parsed.not_after == ca.certificate().not_after && now < parsed.not_after);
        let is_ours = parsed.subject == format!("CN={name}") && parsed.issuer == ca.certificate().subject;
        (is_fresh && is_ours).then_some(Credential::Certificate(pem, parsed.not_after))
    };
    if let Some(kept) = kept() {
        return Ok((kept, false));
    }
    let validity = now.saturating_sub(CLOCK_SKEW_S)..ca.certificate().not_after.min(now + VALIDITY_S);
    let issued = ca.issue(Subject { common_name: name, ..Subject::default() }, validity.clone());
    let pem = issued.map_err(|error| Problem::new("CredentialFailed", error.to_string()))?;
    Ok((Credential::Certificate(pem, validity.end), true))
}

#[cfg(test)]
mod tests {
    use std::sync::Arc;

    use super::*;
    use crate::controllers::user::validate::tests::user;

    const DAY: u64 = 86_400;

    fn access(ca: &str) -> ClientAccess {
        ClientAccess {
            password_bootstrap: "main:9093".to_owned(),
            certificate_bootstrap: "main:9090".to_owned(),
            ca_crt: "first\nsecond\n".to_owned(),
            users_ca: Arc::new(Authority::generate(ca, 0..1000 * DAY).unwrap()),
        }
    }

    fn settings(spec: &str, access: &ClientAccess, current: &Files, day: u64) -> ClientSettings {
        ClientSettings::new(&user("shop", spec).unwrap(), access, current, day * DAY).unwrap()
    }

    fn with_password(password: &str) -> Files {
        [("password".to_owned(), Secret::new(password))].into()
    }

    #[test]
    fn the_files_for_a_password() {
        let settings = settings("", &access("ca"), &with_password("s3cret"), 1);
        let text =
            Vec::from_iter(settings.files().iter().map(|(name, text)| format!("[{name}] {}", text.expose())));
        expect_test::expect![[r#"
            [bootstrap.servers] main:9093
            [ca.crt] first
            second

            [client.properties] bootstrap.servers=main:9093
            security.protocol=SASL_SSL
            sasl.mechanism=SCRAM-SHA-512
            sasl.jaas.config=org.apache.kafka.common.security.scram.ScramLoginModule required username="shop/billing" password="s3cret";
            ssl.truststore.type=PEM
            ssl.truststore.certificates=first\nsecond\n

            [librdkafka.json] {
              "bootstrap.servers": "main:9093",
              "sasl.mechanism": "SCRAM-SHA-512",
              "sasl.password": "s3cret",
              "sasl.username": "shop/billing",
              "security.protocol": "SASL_SSL",
              "ssl.ca.pem": "first\nsecond\n"
            }

            [password] s3cret
            [sasl.jaas.config] org.apache.kafka.common.security.scram.ScramLoginModule required username="shop/billing" password="s3cret";
            [sasl.mechanism] SCRAM-SHA-512
            [security.protocol] SASL_SSL
            [username] shop/billing"#]].assert_eq(&text.join("\n"));
        assert!(!format!("{settings:?}").contains("s3cret"));
    }

    #[test]
    fn a_password_is_generated_once_and_one_that_needs_escapes_is_rejected() {
        let access = access("ca");
        let [first, other] = [(); 2].map(|()| settings("", &access, &Files::new(), 1));
        assert!(first.is_new && first.credential != other.credential);
        assert_eq!(settings("", &access, &first.files(), 500), ClientSettings { is_new: false, ..first });
        for password in ["", "s3cret\n", "s3cret\" a=\"b", "s3cret\\", "s3cretä"] {
            let problem =
                ClientSettings::new(&user("shop", "").unwrap(), &access, &with_password(password), 0);
            assert!(
                problem.is_err_and(|it| it.reason == "InvalidPassword" && !it.message.contains("s3cret"))
            );
        }
    }

    #[test]
    fn a_certificate_is_replaced_if_it_is_old_damaged_or_of_another_ca_or_user() {
        const LOGIN: &str = "login: Certificate";
        let ca = access("ca");
        let files = settings(LOGIN, &ca, &with_password("earlier"), 100).files();
        assert!(!files.contains_key("password"));
        assert_eq!(settings(LOGIN, &ca, &files, 159).files(), files);
        assert!(settings(LOGIN, &ca, &files, 160).is_new && settings(LOGIN, &ca, &files, 300).is_new);
        assert!(settings(LOGIN, &access("next"), &files, 101).is_new);
        let other = ClientSettings::new(&user("bank", LOGIN).unwrap(), &ca, &files, 101 * DAY).unwrap();
        assert!(other.is_new);
        for (name, text) in [("user.key", other.files()["user.key"].clone()), ("user.crt", Secret::new("x"))]
        {
            let mut damaged = files.clone();
            damaged.insert(name.to_owned(), text);
            assert!(settings(LOGIN, &ca, &damaged, 101).is_new, "{name}");
        }
        let last = settings(LOGIN, &ca, &files, 990).files();
        assert!(!settings(LOGIN, &ca, &last, 999).is_new, "it ends with its CA");
    }

    #[test]
    fn the_list_of_keys_is_complete() {
        let logins =
            ["", "login: Certificate", "login: External", "login: ServiceAccount, serviceAccountName: a"];
        let files =
            logins.into_iter().flat_map(|login| settings(login, &access("ca"), &Files::new(), 1).files());
        assert_eq!(Vec::from_iter(files.collect::<Files>().into_keys()), KEYS);
    }
}
