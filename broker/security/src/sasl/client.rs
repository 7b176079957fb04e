//! The client's side of a login.

use base64::Engine as _;
use base64::prelude::BASE64_STANDARD;
use subtle::ConstantTimeEq as _;

use super::Mechanism;
use super::credential::{ITERATIONS, SaltedPassword, ScramHash, random_text, xor};
use super::oauth::TokenSource;
use crate::Secret;

/// A broker cannot keep a client busy with more iterations than this. Kafka with ZooKeeper had no limit for its users.
const ITERATIONS_MAX: i32 = 100_000;

/// The mechanism and the credentials of a client.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Login {
    mechanism: Mechanism,
    user: String,
    password: Secret,
    tokens: Option<TokenSource>,
}

impl Login {
    /// A login with a user name and a password. The password of OAUTHBEARER is a token that never changes.
    pub fn new(mechanism: Mechanism, user: impl Into<String>, password: Secret) -> Self {
        Self { mechanism, user: user.into(), password, tokens: None }
    }

    /// A login with OAUTHBEARER. Each exchange needs [`Login::with_token`].
    pub fn from_tokens(source: TokenSource) -> Self {
        let user = source.client_id().unwrap_or("a token").to_owned();
        Self { mechanism: Mechanism::OAuthBearer, user, password: Secret::default(), tokens: Some(source) }
    }

    /// Where the tokens come from.
    pub fn tokens(&self) -> Option<&TokenSource> {
        self.tokens.as_ref()
    }

    /// A copy that sends this token.
    #[must_use]
    pub fn with_token(&self, token: Secret) -> Self {
        Self { password: token, ..self.clone() }
    }

    /// The mechanism.
    pub fn mechanism(&self) -> Mechanism {
        self.mechanism
    }

    /// The user name.
    pub fn user(&self) -> &str {
        &self.user
    }

    /// The password.
    pub fn password(&self) -> &Secret {
        &self.password
    }

    /// Starts an exchange. Returns the first token to send.
    ///
    /// # Errors
    /// The system has no random numbers.
    pub fn start(&self) -> Result<(ClientExchange<'_>, Vec<u8>), String> {
        Ok(self.start_with(random_text()?))
    }

    pub(super) fn start_with(&self, nonce: String) -> (ClientExchange<'_>, Vec<u8>) {
        let (state, token) = match self.mechanism {
            Mechanism::Plain => (State::Done, format!("\0{}\0{}", self.user, self.password.expose())),
            Mechanism::OAuthBearer => {
                let extensions = self.tokens.as_ref().map_or("", |source| &source.extensions);
                (
                    State::SentToken,
                    format!("n,,\x01auth=Bearer {}\x01{extensions}\x01", self.password.expose()),
                )
            }
            Mechanism::Scram(hash) => {
                let first = format!("n={},r={nonce}", self.user.replace('=', "=3D").replace(',', "=2C"));
                let token = format!("n,,{first}");
                (State::SentFirst { hash, nonce, first }, token)
            }
        };
        (ClientExchange { login: self, state }, token.into_bytes())
    }
}

/// A login in progress.
pub struct ClientExchange<'a> {
    login: &'a Login,
    state: State,
}

enum State {
    SentFirst { hash: ScramHash, nonce: String, first: String },
    SentProof { signature: Vec<u8> },
    SentToken,
    Refused,
    Done,
}

impl ClientExchange<'_> {
    /// Takes the broker's token. Returns the next token to send, or `None` if the login is complete.
    ///
    /// # Errors
    /// The token is invalid, or the broker does not know the password.
    pub fn step(&mut self, token: &[u8]) -> Result<Option<Vec<u8>>, String> {
        let token = String::from_utf8_lossy(token);
        match std::mem::replace(&mut self.state, State::Done) {
            State::Done => Ok(None),
            State::SentToken if token.is_empty() => Ok(None),
            // The challenge describes an error. The broker fails the login after the client has confirmed it.
            State::SentToken => {
                self.state = State::Refused;
                Ok(Some(vec![1]))
            }
            State::Refused => Err("the broker has refused the token".to_owned()),
            State::SentFirst { hash, nonce, first } => {
                let (both_nonces, salt, iterations) =
                    parse_challenge(&token).ok_or("the SCRAM challenge is invalid")?;
                if !both_nonces.starts_with(&nonce) {
                    return Err("the SCRAM challenge lacks the client's nonce".to_owned());
                }
                if !(*ITERATIONS.start()..=ITERATIONS_MAX).contains(&iterations) {
                    return Err(format!("the SCRAM challenge asks for {iterations} iterations"));
                }
                let salted = SaltedPassword::derive(hash, self.login.password.expose(), salt, iterations);
                let (credential, last) = (salted.credential(), format!("c=biws,r={both_nonces}"));
                let signed = format!("{first},{token},{last}");
                let proof = xor(&salted.client_key(), &hash.hmac(&credential.stored_key, signed.as_bytes()));
                self.state =
                    State::SentProof { signature: hash.hmac(&credential.server_key, signed.as_bytes()) };
                Ok(Some(format!("{last},p={}", BASE64_STANDARD.encode(proof)).into_bytes()))
            }
            State::SentProof { signature } => {
                let sent = token.split(',').next().and_then(|field| field.strip_prefix("v="));
                match sent.and_then(|text| BASE64_STANDARD.decode(text).ok()) {
                    Some(sent) if bool::from(sent.ct_eq(&signature)) => Ok(None),
                    _ => Err("the broker cannot prove that it knows the password".to_owned()),
                }
            }
        }
    }
}

/// The nonce, the salt and the iterations.
fn parse_challenge(token: &str) -> Option<(&str, Vec<u8>, i32)> {
    let mut fields = token.split(',');
    let mut field = |prefix| fields.next()?.strip_prefix(prefix);
    Some((field("r=")?, BASE64_STANDARD.decode(field("s=")?).ok()?, field("i=")?.parse().ok()?))
}
