//! Parses JAAS configurations, initial users, SASL tokens, JWTs and their keys. No input may log in without the password
//! or a signature.
#![no_main]

use std::time::Duration;

use millrace_fuzz::write_seeds;
use millrace_security::Secret;
use millrace_security::sasl::jaas::Modules;
use millrace_security::sasl::jwt::{KeySet, TokenRules, discovered_issuer};
use millrace_security::sasl::oauth::{Location, error_in_response, token_in_response};
use millrace_security::sasl::{
    ListenerUsers, Login, Mechanism, ScramCredential, ScramHash, ScramUsers, ServerExchange, Step,
    check_basic, parse_initial_users,
};

libfuzzer_sys::fuzz_target!(init: write_seeds(seeds()), |input: &[u8]| parse(input));

/// A public key, and the only token that it has signed.
const KEYS: &str =
    r#"{"keys":[{"kty":"OKP","crv":"Ed25519","kid":"k","x":"X3Kjytfrl8RoJRqrbaQGTWHWDsmDeKEdWenetwLLMFI"}]}"#;
const JWT: &str = "eyJhbGciOiJFZERTQSIsImtpZCI6ImsifQ.eyJpc3MiOiJpIiwiYXVkIjpbImEiXSwic3ViIjoicyIsImlhdCI6MCwiZXhwIjo5fQ.\
    0QQZHfmGF-sLGeOqVF5MWyyv0pQ_w44RqnDb_XEBcWCNTbPBL4JQfP5zRBwHOTpgAwW04Hta2NAZTuYNp1AnCg";

fn rules() -> TokenRules {
    let (issuer, audiences) = (Some("i".to_owned()), vec!["a".to_owned()]);
    TokenRules { issuer, audiences, subject_claim: "sub".to_owned(), clock_skew: Duration::from_secs(30) }
}

/// Every user has the same credential, for which no password is known.
struct Everyone(ScramCredential);

impl ScramUsers for Everyone {
    fn get(&self, _: ScramHash, _: &str) -> Option<&ScramCredential> {
        Some(&self.0)
    }

    fn first(&self, _: ScramHash) -> Option<&ScramCredential> {
        Some(&self.0)
    }
}

fn parse(input: &[u8]) {
    let text = String::from_utf8_lossy(input);
    let _ =
        (Modules::parse(&text), Modules::parse_section(&text, &["KafkaServer"]), parse_initial_users(&text));
    let key = vec![7; 32];
    let users =
        Everyone(ScramCredential { salt: vec![1], stored_key: key.clone(), server_key: key, iterations: 1 });
    let listener = ListenerUsers { plain_with: ScramHash::ALL.to_vec(), ..ListenerUsers::default() };
    let _ = (discovered_issuer(input), token_in_response(input, 0), error_in_response(input));
    let _ = (Location::parse(&text, &Modules::default(), &text), check_basic(input, &listener, &users));
    // The first line may bring its own keys, so that the claims of a signed token are reached.
    if let Some((keys, jwt)) = text.split_once('\n') {
        let _ = rules().verify(jwt, &KeySet::parse(keys.as_bytes()).unwrap_or_default(), 0);
    }
    for mechanism in Mechanism::ALL {
        let login = Login::new(mechanism, "user", Secret::new("password"));
        let (mut server, (mut client, _)) = (ServerExchange::new(mechanism), login.start().unwrap());
        let mut nonces = String::new();
        for token in text.split('\n') {
            let token = token.replace("NONCES", &nonces);
            let _ = client.step(token.as_bytes());
            match server.step(token.as_bytes(), &listener, &users) {
                Ok(Step::Challenge(challenge)) => {
                    nonces = String::from_utf8(challenge).unwrap().split(',').next().unwrap().to_owned();
                }
                Ok(Step::Check(check)) => assert!(check.run().is_err()),
                Ok(Step::Verify { jwt, .. }) => {
                    let keys = KeySet::parse(KEYS.as_bytes()).unwrap();
                    assert!(jwt.expose() == JWT || rules().verify(jwt.expose(), &keys, 0).is_err());
                }
                step => assert!(step.is_err()),
            }
        }
    }
}

fn seeds() -> [Vec<u8>; 8] {
    [
        &*format!("n,a=s,\x01auth=Bearer {JWT}\x01key=value\x01\x01"),
        &format!("{KEYS}\n{JWT}"),
        &format!(r#"{{"access_token":"{JWT}","expires_in":1,"issuer":"i","error":"invalid_client"}}"#),
        "Basic dXNlcjpwYXNzd29yZA==",
        "n,a=u=2C,n=u=2C,r=abc,x=y\nc=biws,NONCES,p=dHzbZapWIk4jUhN+Ute9ytag9zjfMHgsqmmiz7AndVQ=",
        "user\0user\0password",
        "KafkaServer { org.apache.kafka.common.security.plain.PlainLoginModule required /* c */ user_a=\"\\101\"; };",
        "SCRAM-SHA-256=[name=a,salt=\"AAAA\",saltedpassword=AAAA,iterations=4096]",
    ]
    .map(Vec::from)
}
