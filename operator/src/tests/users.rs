//! The operator's code for users, against a broker with TLS, logins and ACLs. Clients use the text of `client.properties`.

use std::net::SocketAddr;
use std::process::Command;
use std::sync::Arc;
use std::time::Duration;

use millrace_client::{
    Admin, Client, ClientConfig, ClientError, CommittedOffset, ProducerConfig, Record, TopicPartition,
    TransactionalProducer,
};
use millrace_protocol::ErrorCode;
use millrace_security::sasl::{SaltedPassword, ScramHash};
use millrace_security::tls::{Authority, Subject};
use millrace_tests::{Millrace, http_get, local_address, paths};
use tokio::runtime::Runtime;

use super::fixture::{Output, output};
use crate::certificates::ClientAccess;
use crate::controllers::user::apply::{ApplyOutcome, apply, observe, remove};
use crate::controllers::user::plan::{UserChange, UserObservation};
use crate::controllers::user::secret::{ClientSettings, Files};
use crate::controllers::user::validate::validate;
use crate::kafka::connect::connect;
use crate::model::resource::ObjectKey;
use crate::runtime::metrics::now_seconds;

const GRANTS: &str = "consume: [{topicPrefix: own-, group: readers}], produce: [{topicPrefix: own-}]";

struct Secured {
    access: ClientAccess,
    admin: Admin,
    http: SocketAddr,
    runtime: Runtime,
    directory: tempfile::TempDir,
    broker: Millrace,
}

fn authority(name: &str) -> Authority {
    Authority::generate(name, 0..now_seconds() as u64 + 365 * 86_400).unwrap()
}

impl Secured {
    fn start() -> Self {
        let (directory, cluster_ca, users_ca) =
            (tempfile::tempdir().unwrap(), authority("cluster"), authority("users"));
        let subject = Subject { common_name: "broker", organization: None, hosts: &["127.0.0.1".to_owned()] };
        let own = cluster_ca.issue(subject, 0..u64::MAX).unwrap();
        for (name, text) in [
            ("tls.key", own.key.expose()),
            ("tls.crt", &own.certificate),
            ("ca.crt", &users_ca.pem().certificate),
        ] {
            std::fs::write(directory.path().join(name), text).unwrap();
        }
        let [plain, password, certificate, http] = [(); 4].map(|()| local_address());
        let broker = Millrace::start_at(
            plain,
            &[
                &format!("listeners=PLAINTEXT://{plain},SASL_SSL://{password},SSL://{certificate}"),
                &format!("http.listen={http}"),
                &format!("ssl.keystore.location={}", directory.path().display()),
                &format!("ssl.truststore.location={}", directory.path().display()),
                "listener.name.ssl.ssl.client.auth=required",
                "ssl.principal.mapping.rules=RULE:^CN=([^,=]+)$/$1/",
                "sasl.enabled.mechanisms=SCRAM-SHA-512,SCRAM-SHA-256",
                "authorizer.class.name=org.apache.kafka.metadata.authorizer.StandardAuthorizer",
                "super.users=User:ANONYMOUS",
            ],
        );
        broker.create_topic("other", &[]);
        let access = ClientAccess {
            password_bootstrap: password.to_string(),
            certificate_bootstrap: certificate.to_string(),
            // As while a CA is replaced.
            ca_crt: format!("{}{}", authority("next").pem().certificate, cluster_ca.pem().certificate),
            users_ca: Arc::new(users_ca),
        };
        let runtime = tokio::runtime::Builder::new_current_thread().enable_all().build().unwrap();
        let admin = runtime.block_on(async { connect(&plain.to_string()).unwrap() });
        Self { access, admin, http, runtime, directory, broker }
    }

    /// Reconciles the User `shop/NAME` of a cluster in another namespace, and updates `secret`.
    fn try_reconcile(&self, name: &str, spec: &str, secret: &mut Files) -> ApplyOutcome {
        let spec: millrace_crds::UserSpec =
            serde_yaml::from_str(&format!("{{clusterRef: {{name: main, namespace: infra}}, {spec}}}"))
                .unwrap();
        let user = validate(&ObjectKey::new("shop", name), &spec).unwrap();
        let settings = ClientSettings::new(&user, &self.access, secret, now_seconds() as u64).unwrap();
        *secret = settings.files();
        let closes_connections = spec.close_connections_on_rotation == Some(true);
        self.runtime.block_on(apply(&self.admin, &user, &settings, self.observe(name), closes_connections))
    }

    fn reconcile(&self, name: &str, spec: &str, secret: &mut Files) -> Vec<UserChange> {
        let outcome = self.try_reconcile(name, spec, secret);
        assert_eq!(outcome.error, None);
        outcome.applied
    }

    fn observe(&self, name: &str) -> UserObservation {
        self.runtime.block_on(observe(&self.admin, &format!("shop/{name}"))).unwrap()
    }

    /// Runs `millrace` with a Secret.
    fn client(&self, secret: &Files, arguments: &str) -> Output {
        let (file, record) =
            (self.directory.path().join("client.properties"), self.directory.path().join("record"));
        std::fs::write(&file, secret["client.properties"].expose()).unwrap();
        std::fs::write(&record, "hello\n").unwrap();
        let mut command = Command::new(paths::millrace());
        command.args(arguments.split(' ')).args([
            "-b",
            secret["bootstrap.servers"].expose(),
            "--command-config",
        ]);
        output(&command.arg(file).stdin(std::fs::File::open(record).unwrap()).output().unwrap())
    }

    /// The numbers of requests that change users, as lines of the broker's metrics.
    fn writes(&self) -> Vec<String> {
        let apis = ["CreateAcls", "DeleteAcls", "AlterUserScramCredentials", "AlterClientQuotas"];
        let counts = apis.map(|api| format!("millrace_request_duration_seconds_count{{api=\"{api}\"}}"));
        let page = http_get(self.http, "/metrics").1;
        page.lines()
            .filter(|line| counts.iter().any(|count| line.starts_with(count)))
            .map(str::to_owned)
            .collect()
    }
}

#[test]
fn users_on_a_secured_broker() {
    let mut cluster = Secured::start();
    a_user_can_use_only_its_own_topics(&cluster);
    the_example_for_streams_allows_only_its_own_transactions(&cluster);
    a_password_of_someone_else_is_replaced_or_deleted(&cluster);
    only_the_users_own_rights_are_changed_and_removed(&cluster);
    a_new_password_closes_connections_on_request(&cluster);
    settled_users_cause_no_writes(&cluster, 4);
    a_login_that_fails_is_reported_and_does_not_delay_acls(&mut cluster);
}

fn a_user_can_use_only_its_own_topics(cluster: &Secured) {
    for login in ["Password", "Certificate"] {
        let (name, mut secret) = (login.to_lowercase(), Files::new());
        cluster.reconcile(&name, &format!("login: {login}, {GRANTS}"), &mut secret);
        let produced = cluster.client(&secret, &format!("produce own-{name}"));
        assert_eq!(produced.code, 0, "{}", produced.err);
        let consumed = cluster.client(&secret, &format!("consume own-{name} --from-beginning --count 1"));
        assert_eq!(consumed.out, "hello\n", "{}", consumed.err);
        for refused in
            ["produce other", "consume other --until-end", &format!("topics delete own-{name} --yes")]
        {
            let refused = cluster.client(&secret, refused);
            assert!(refused.code != 0 && refused.err.contains("AUTHORIZATION_FAILED"), "{}", refused.err);
        }
    }
}

fn the_example_for_streams_allows_only_its_own_transactions(cluster: &Secured) {
    let example = std::fs::read_to_string(paths::repository().join("charts/examples/streams.yaml")).unwrap();
    let user: serde_json::Value = serde_yaml::from_str(example.split("---").next().unwrap()).unwrap();
    let grants = ["consume", "produce", "acls"].map(|field| format!("{field}: {}", user["spec"][field]));
    let mut secret = Files::new();
    cluster.reconcile("word-count", &grants.join(", "), &mut secret);
    cluster.broker.create_topic("orders", &[]);
    let transaction = async |id: &str| -> Result<(), ClientError> {
        let lines = secret["client.properties"].expose().lines().filter_map(|line| line.split_once('='));
        let properties = lines.map(|(key, value)| (key, value.replace("\\n", "\n")));
        let config = ProducerConfig::from_properties(properties).unwrap();
        let mut producer = TransactionalProducer::init(config, id, Duration::from_secs(600)).await?;
        producer.begin()?;
        for topic in ["word-counts", "word-count-store-changelog"] {
            producer.send(Record::to(topic)).await?;
        }
        producer
            .send_offsets("word-count", &[(TopicPartition::new("orders", 0), CommittedOffset::at(0))])
            .await?;
        producer.commit().await
    };
    cluster.runtime.block_on(transaction("word-count-1")).unwrap();
    let refused = cluster.runtime.block_on(transaction("billing-1")).unwrap_err();
    assert_eq!(refused.code(), Some(ErrorCode::TRANSACTIONAL_ID_AUTHORIZATION_FAILED));
}

fn a_password_of_someone_else_is_replaced_or_deleted(cluster: &Secured) {
    let plant = || {
        let password = SaltedPassword::new(ScramHash::Sha256, "planted", 4096).unwrap();
        cluster.runtime.block_on(cluster.admin.set_password("shop/planted", &password)).unwrap();
    };
    let mut secret = Files::new();
    plant();
    assert_eq!(cluster.reconcile("planted", "", &mut secret), ScramHash::ALL.map(UserChange::SetPassword));
    let before = secret.clone();
    plant();
    assert_eq!(cluster.reconcile("planted", "", &mut secret), [UserChange::SetPassword(ScramHash::Sha256)]);
    assert_eq!(secret, before);
    let changes = cluster.reconcile("planted", "login: Certificate", &mut secret);
    assert_eq!(changes, ScramHash::ALL.map(UserChange::DeletePassword));
    let refused = cluster.client(&before, "topics list");
    assert!(refused.err.contains("SASL_AUTHENTICATION_FAILED"), "{}", refused.err);
}

fn a_new_password_closes_connections_on_request(cluster: &Secured) {
    let mut secret = Files::new();
    cluster.reconcile("leaked", "", &mut secret);
    let lines = secret["client.properties"].expose().lines().filter_map(|line| line.split_once('='));
    let config =
        ClientConfig::from_properties(lines.map(|(key, value)| (key, value.replace("\\n", "\n")))).unwrap();
    let application = cluster.runtime.block_on(async { Admin::new(Client::new(config).unwrap()) });
    let request = || cluster.runtime.block_on(application.describe_cluster());
    request().unwrap();

    let closing = "closeConnectionsOnRotation: true";
    assert_eq!(cluster.reconcile("leaked", closing, &mut secret), []);
    cluster.reconcile("leaked", "", &mut Files::new());
    request().unwrap();

    cluster.reconcile("leaked", closing, &mut Files::new());
    assert_eq!(request().unwrap_err().code(), Some(ErrorCode::SASL_AUTHENTICATION_FAILED));
}

fn only_the_users_own_rights_are_changed_and_removed(cluster: &Secured) {
    let (spec, mut secret) =
        (format!("{GRANTS}, quotas: {{produceBytesPerSecond: 1Mi, requestPercentage: 50}}"), Files::new());
    cluster.reconcile("app", &spec, &mut secret);
    cluster.reconcile("app-2", &spec, &mut Files::new());
    let neighbour = cluster.observe("app-2");
    assert_eq!((neighbour.passwords.len(), neighbour.acls.len(), neighbour.quotas.len()), (2, 5, 2));
    cluster.reconcile("app", "consume: [{topic: other}], quotas: {consumeBytesPerSecond: 2k}", &mut secret);
    assert_eq!(cluster.observe("app").quotas, [("consumer_byte_rate".to_owned(), 2000.0)].into());
    let listed = cluster.client(&secret, "topics list");
    assert!(listed.out.contains("other") && !listed.out.contains("own-"), "{}{}", listed.out, listed.err);
    for _ in 0..2 {
        cluster.runtime.block_on(remove(&cluster.admin, "shop/app")).unwrap();
    }
    assert_eq!((cluster.observe("app"), cluster.observe("app-2")), (UserObservation::default(), neighbour));
}

fn settled_users_cause_no_writes(cluster: &Secured, count: usize) {
    let mut secrets = vec![Files::new(); count];
    let reconcile_all = |secrets: &mut [Files]| {
        for (number, secret) in secrets.iter_mut().enumerate() {
            let login = ["Password", "Certificate"][number % 2];
            let spec = format!("login: {login}, {GRANTS}, quotas: {{produceBytesPerSecond: 1.5Mi}}");
            cluster.reconcile(&format!("settled-{number}"), &spec, secret);
        }
    };
    let at_first = cluster.writes();
    reconcile_all(&mut secrets);
    let before = (cluster.writes(), secrets.clone());
    assert_ne!(before.0, at_first, "the metrics do not count writes");
    reconcile_all(&mut secrets);
    assert_eq!((cluster.writes(), secrets), before);
}

fn a_login_that_fails_is_reported_and_does_not_delay_acls(cluster: &mut Secured) {
    let mut secret = Files::new();
    cluster.reconcile("untrusting", "", &mut secret);
    cluster.access.ca_crt = "not a certificate".to_owned();
    let outcome = cluster.try_reconcile("untrusting", GRANTS, &mut secret);
    assert!(
        outcome.error.is_some() && matches!(outcome.applied[..], [UserChange::CreateAcls(_)]),
        "{outcome:?}"
    );
}

mod long {
    #[test]
    fn a_thousand_settled_users_cause_no_writes() {
        super::settled_users_cause_no_writes(&super::Secured::start(), 1000);
    }
}
