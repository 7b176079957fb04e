//! Which connections end when a password is deleted or replaced.

use millrace_protocol::messages::fetch::FetchRequest;
use millrace_tests::records::{FETCH_VERSION, fetch_request};

use super::*;

const MECHANISMS: [&str; 3] = ["PLAIN", "SCRAM-SHA-256", SCRAM];
const ALL_MECHANISMS: &str =
    "listener.name.sasl_plaintext.sasl.enabled.mechanisms=PLAIN,SCRAM-SHA-256,SCRAM-SHA-512";

fn admin(at: SocketAddr, arguments: &str) -> String {
    run(at, [SCRAM, "admin", "admin-secret"], arguments, "").unwrap().trim().to_owned()
}

fn open(at: SocketAddr, mechanism: &str, user: &str, password: &str) -> Connection {
    let mut connection = Connection::open(at);
    assert_eq!(log_in(&mut connection, mechanism, user, password).0.error_code, ErrorCode::NONE);
    connection
}

#[test]
fn a_deletion_closes_connections_and_a_replacement_does_unless_it_keeps_them() {
    let secured = Secured::start(&[ALL_MECHANISMS]);
    let open_all =
        |password: &str| MECHANISMS.map(|mechanism| open(secured.sasl, mechanism, "jörg", password));
    let mut other_user = secured.logged_in("admin", "admin-secret");
    secured.broker.create_topic("empty", &[]);

    let mut first = open_all(&admin(secured.sasl, "users create jörg"));
    let mut second = open_all(&admin(secured.sasl, "users create jörg --replace --keep-connections"));
    assert!(first.iter_mut().all(Connection::is_ready));

    let misspelled = "users create jorg --replace --close-connections";
    let error = run(secured.sasl, [SCRAM, "admin", "admin-secret"], misspelled, "").unwrap_err();
    assert!(error.contains("user jorg does not exist"), "{error}");

    assert!(!admin(secured.sasl, "users list").contains("jorg"));
    let created = run(
        secured.sasl,
        [SCRAM, "admin", "admin-secret"],
        "users create jorg --replace --password-file -",
        "x",
    );
    assert_eq!(created.unwrap(), "Created user jorg.\n");

    let mut third = open_all(&admin(secured.sasl, "users create jörg --replace"));
    first.iter_mut().chain(&mut second).for_each(Connection::wait_until_closed);
    assert!(third.iter_mut().all(Connection::is_ready));

    let waiting = FetchRequest { max_wait_ms: 600_000, min_bytes: 1, ..fetch_request("empty", 0, 1024) };
    third[0].send(&waiting, FETCH_VERSION);
    admin(secured.sasl, "users delete jörg --yes");
    third.iter_mut().for_each(Connection::wait_until_closed);
    assert!(open_all(&admin(secured.sasl, "users create jörg")).iter_mut().all(Connection::is_ready));
    assert!(other_user.is_ready());
}

#[test]
fn a_login_that_began_before_a_deletion_fails_after_the_user_is_created_again() {
    let secured = Secured::start(&[]);
    let password = admin(secured.sasl, "users create app");
    let login = Login::new(Mechanism::from_name(SCRAM).unwrap(), "app", Secret::new(password));
    let (mut exchange, first) = login.start().unwrap();
    let mut connection = Connection::open(secured.sasl);
    handshake(&mut connection, SCRAM);
    let proof = exchange.step(&authenticate(&mut connection, &first).auth_bytes).unwrap().unwrap();

    admin(secured.sasl, "users delete app --yes");
    admin(secured.sasl, "users create app");
    assert_eq!(authenticate(&mut connection, &proof).error_code, ErrorCode::SASL_AUTHENTICATION_FAILED);
}

#[test]
fn users_can_revoke_their_own_passwords() {
    let secured = Secured::start(&[ALL_MECHANISMS]);
    for mechanism in MECHANISMS {
        let own = |password: &str, arguments| {
            run(secured.sasl, [mechanism, "own", password.trim()], arguments, "").unwrap()
        };
        for deletion in [
            "users delete own --yes",
            "kafka-configs --alter --user own --delete-config SCRAM-SHA-256,SCRAM-SHA-512",
        ] {
            let first = admin(secured.sasl, "users create own");
            let second = own(&first, "users create own --replace --close-connections");
            own(&second, deletion);
            assert!(!admin(secured.sasl, "users list").contains("own"), "{mechanism}: {deletion}");
        }
    }
}

#[test]
fn a_login_with_another_credential_of_the_same_name_continues() {
    let listed =
        format!("listener.name.sasl_plaintext.plain.sasl.jaas.config={PLAIN_MODULE} user_app=\"listed\";");
    let secured = Secured::start(&[ALL_MECHANISMS, &listed]);
    let password = admin(secured.sasl, "users create app");
    let mut plain = open(secured.sasl, "PLAIN", "app", "listed");
    let [mut sha_256, mut sha_512] =
        ["SCRAM-SHA-256", SCRAM].map(|mechanism| open(secured.sasl, mechanism, "app", &password));

    admin(secured.sasl, "kafka-configs --alter --user app --delete-config SCRAM-SHA-256");
    sha_256.wait_until_closed();
    assert!(plain.is_ready() && sha_512.is_ready());
}
