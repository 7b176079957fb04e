//! The certificates, the user and the settings of `millrace dev --secure`.

use std::path::{Path, PathBuf};
use std::time::{SystemTime, UNIX_EPOCH};

use anyhow::Context as _;
use millrace_protocol::shell;
use millrace_security::Secret;
use millrace_security::sasl::{ScramHash, random_text};
use millrace_security::tls::{Authority, KeyAndCertificate, Subject};

use super::BROKERS;

const USER: &str = "admin";
const MECHANISM: &str = "SCRAM-SHA-512";
const VALID_SECONDS: u64 = 10 * 365 * 24 * 3600;
/// Certificates are valid from this long ago, in case the clock is set back.
const BACKDATED_SECONDS: u64 = 24 * 3600;

/// The directory `security` in the data directory. It exists only for a secured cluster. The CA and the password stay the
/// same; all other files are written at each start, because they depend on its options.
#[derive(Debug)]
pub(super) struct Security(PathBuf);

impl Security {
    pub(super) fn of(data_dir: &Path) -> Self {
        // Clients read their files from other directories.
        Self(std::path::absolute(data_dir).unwrap_or_else(|_| data_dir.to_owned()).join("security"))
    }

    pub(super) fn exists(&self) -> bool {
        self.0.join("ca.key").exists()
    }

    fn path(&self, name: &str) -> String {
        self.0.join(name).display().to_string()
    }

    fn read(&self, name: &str) -> anyhow::Result<String> {
        std::fs::read_to_string(self.0.join(name)).with_context(|| format!("cannot read {}", self.path(name)))
    }

    fn write(&self, name: &str, text: &str) -> anyhow::Result<()> {
        std::fs::write(self.0.join(name), text).with_context(|| format!("cannot write {}", self.path(name)))
    }

    /// Writes the files. From now on, only the owner can read what this process and its brokers create.
    pub(super) fn prepare(&self, brokers: u16, bootstrap_servers: &str) -> anyhow::Result<()> {
        rustix::process::umask(rustix::fs::Mode::RWXG | rustix::fs::Mode::RWXO);
        let now = SystemTime::now().duration_since(UNIX_EPOCH)?.as_secs();
        let validity = now.saturating_sub(BACKDATED_SECONDS)..now + VALID_SECONDS;
        if !self.exists() {
            // An interrupted start leaves all three files or none.
            let new = Self(self.0.with_extension("new"));
            std::fs::create_dir_all(&new.0).with_context(|| format!("cannot create {}", new.0.display()))?;
            let authority = Authority::generate("millrace dev", validity.clone())?;
            new.write("ca.crt", &authority.pem().certificate)?;
            new.write("ca.key", authority.pem().key.expose())?;
            new.write("password", &random_text().map_err(anyhow::Error::msg)?)?;
            std::fs::rename(&new.0, &self.0)
                .with_context(|| format!("cannot create {}", self.0.display()))?;
        }
        // A copy of the directory may have lost its mode.
        rustix::fs::chmod(&self.0, rustix::fs::Mode::RWXU)
            .with_context(|| format!("cannot protect {}", self.0.display()))?;
        let pem =
            KeyAndCertificate { certificate: self.read("ca.crt")?, key: Secret::new(self.read("ca.key")?) };
        let authority = Authority::load(pem).with_context(|| self.0.display().to_string())?;
        let hosts = ["127.0.0.1", "localhost"].map(str::to_owned);
        for id in 1..=brokers {
            let subject = Subject {
                common_name: &format!("broker-{id}"),
                organization: Some("millrace"),
                hosts: &hosts,
            };
            let KeyAndCertificate { certificate, key } = authority.issue(subject, validity.clone())?;
            self.write(&format!("broker-{id}.pem"), &[key.expose(), &certificate].concat())?;
        }
        self.write_clients(bootstrap_servers, &authority.pem().certificate)
    }

    /// Java and librdkafka have different names for the CA and the login, and kcat rejects those of Java.
    fn write_clients(&self, bootstrap_servers: &str, ca: &str) -> anyhow::Result<()> {
        let (password, ca) = (self.password()?, ca.lines().collect::<Vec<_>>().join("\\n\\\n  "));
        let common = format!(
            "# millrace dev --secure writes this file at each start.
bootstrap.servers={bootstrap_servers}
security.protocol=SASL_SSL
sasl.mechanism={MECHANISM}"
        );
        let java = format!(
            "{common}
sasl.jaas.config=org.apache.kafka.common.security.scram.ScramLoginModule required username=\"{USER}\" password=\"{password}\";
ssl.truststore.type=PEM
ssl.truststore.certificates={ca}\n"
        );
        self.write("client.properties", &java)?;
        let ca = self.path("ca.crt");
        self.write(
            "kcat.conf",
            &format!("{common}\nsasl.username={USER}\nsasl.password={password}\nssl.ca.location={ca}\n"),
        )
    }

    fn password(&self) -> anyhow::Result<String> {
        let password = self.read("password")?.trim().to_owned();
        let is_generated =
            !password.is_empty() && password.chars().all(|letter| letter.is_ascii_alphanumeric());
        anyhow::ensure!(is_generated, "{}: expected a password of letters and digits", self.path("password"));
        Ok(password)
    }

    /// The environment variable that creates the user. Unlike an argument, it is hidden from other users of the machine.
    pub(super) fn initial_user(&self) -> anyhow::Result<(&'static str, String)> {
        let password = self.password()?;
        let users = ScramHash::ALL.map(|hash| format!("{}=[name={USER},password={password}]", hash.name()));
        Ok(("KAFKA_SASL_SCRAM_INITIAL_USERS", users.join(";")))
    }

    pub(super) fn settings(&self, id: u16) -> Vec<String> {
        let brokers = format!("listener.name.{}", BROKERS.to_lowercase());
        vec![
            format!("ssl.keystore.location={}", self.path(&format!("broker-{id}.pem"))),
            format!("{brokers}.ssl.truststore.location={}", self.path("ca.crt")),
            format!("{brokers}.ssl.client.auth=required"),
            "node.principal=User:CN=broker-{id},O=millrace".to_owned(),
            format!("sasl.enabled.mechanisms={MECHANISM},SCRAM-SHA-256,PLAIN"),
            "authorizer.class.name=org.apache.kafka.metadata.authorizer.StandardAuthorizer".to_owned(),
            format!("super.users=User:{USER}"),
        ]
    }

    /// Where the login is, and commands that use it.
    pub(super) fn introduction(&self, millrace: &str, bootstrap_servers: &str) -> String {
        format!(
            "Clients need TLS and a login. The CA and the password of the super user {USER} are in\n{}\n
To write a record and read it, type in another terminal:\n
  export MILLRACE_PROFILE= MILLRACE_BOOTSTRAP_SERVER={bootstrap_servers}
  config={}
  {millrace} topics create orders --if-not-exists --command-config \"$config\"
  echo hello | {millrace} produce orders --command-config \"$config\"
  {millrace} consume orders --from-beginning --until-end --command-config \"$config\"\n
Then, with Kafka's own tools or kcat:\n
  kafka-topics.sh --list --bootstrap-server \"$MILLRACE_BOOTSTRAP_SERVER\" --command-config \"$config\"
  kcat -F {} -C -t orders -e",
            self.path("client.properties"),
            shell::word(&self.path("client.properties")),
            shell::word(&self.path("kcat.conf")),
        )
    }
}
