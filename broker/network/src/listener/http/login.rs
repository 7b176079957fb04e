//! The login of an HTTP request: a password (RFC 7617) or a token (RFC 6750) of a SASL listener, and otherwise the certificate of
//! its connection. Each request repeats its login, and checking one is slow on purpose, so successes are remembered.

use std::collections::HashMap;
use std::hash::{BuildHasher as _, RandomState};
use std::net::{IpAddr, Ipv4Addr, Ipv6Addr};
use std::sync::Arc;
use std::time::Duration;

use millrace_metadata::image::ClusterImage;
use millrace_security::Secret;
use millrace_security::sasl::{
    Cause, Failure, Mechanism, ScramCredential, ScramHash, ScramUsers as _, Step, check_basic,
};
use parking_lot::Mutex;
use tokio::sync::Notify;
use tokio::time::{Instant, sleep_until};
use tokio_util::sync::CancellationToken;
use tracing::{info, warn};

use crate::logins::Logins;
use crate::tokens::Unverified;
use crate::{BoundListener, Handler, Identity, Principal, SaslListener, Session};

/// After this time a login is checked again, and appears in the audit log again. The key of a token may have been withdrawn.
const REMEMBERED_MAX: Duration = Duration::from_secs(300);
const REMEMBERED_LOGINS_MAX: usize = 10_000;

/// Why a request has no identity. Each has a message for the client.
#[derive(Debug, Clone, PartialEq, Eq)]
pub enum LoginError {
    /// The login is missing or wrong.
    Refused(String),
    /// The login cannot be checked now.
    Unavailable(String),
}

/// The other end of an HTTP connection. Behind a proxy, its requests can come from several users.
pub struct HttpClient {
    /// The name of the Kafka listener whose settings apply.
    pub listener: Arc<str>,
    /// `connections.max.idle.ms`.
    pub idle_max: Duration,
    /// Anonymous, or the owner of the connection's certificate.
    pub(super) connected: Identity,
    pub(super) has_logged_in: Notify,
    /// Set on SASL listeners.
    verifier: Option<Arc<Verifier>>,
}

impl HttpClient {
    pub(super) fn new(
        listener: Arc<str>,
        connected: Identity,
        verifier: Option<Arc<Verifier>>,
        idle_max: Duration,
    ) -> Self {
        Self { listener, idle_max, connected, has_logged_in: Notify::new(), verifier }
    }

    /// The address of the connection.
    pub fn address(&self) -> IpAddr {
        self.connected.address
    }

    /// The values of `WWW-Authenticate` for a request without a valid login.
    pub fn challenges(&self) -> impl Iterator<Item = &'static str> {
        let verifier = self.verifier.as_deref();
        let basic = verifier.is_some_and(|it| it.takes_passwords(self.address()).is_ok());
        let bearer = verifier.is_some_and(|it| it.sasl.tokens.is_some());
        [basic.then_some("Basic realm=\"Millrace\""), bearer.then_some("Bearer")].into_iter().flatten()
    }

    /// The sender of a request with this `Authorization` header. A listener without SASL ignores the header. A login with a
    /// password of the cluster also has a token, which is cancelled when that password is revoked. The request must end then.
    ///
    /// # Errors
    /// The listener has SASL, and the header has no valid login.
    pub async fn log_in(
        &self,
        authorization: Option<&[u8]>,
    ) -> Result<(Identity, Option<CancellationToken>), LoginError> {
        let Some(verifier) = &self.verifier else { return Ok((self.connected.clone(), None)) };
        let header = authorization.ok_or_else(|| {
            LoginError::Refused("This listener needs a login in the header Authorization.".to_owned())
        })?;
        let Login { user, revoked } = match verifier.recall(header, self.address()) {
            Some(login) => login,
            None => Box::pin(verifier.log_in(header, self)).await?,
        };
        self.has_logged_in.notify_one();
        let principal = Principal { kind: "User".to_owned(), name: user };
        Ok((Identity { principal, address: self.address() }, revoked))
    }
}

/// Counts a login in the metrics.
type Observer = Box<dyn Fn(IpAddr, Result<Mechanism, &'static str>) + Send + Sync>;

/// Checks the logins of one listener.
pub(super) struct Verifier {
    sasl: Arc<SaslListener>,
    logins: Arc<Logins>,
    has_tls: bool,
    image: Box<dyn Fn() -> Arc<ClusterImage> + Send + Sync>,
    observe: Observer,
    /// Two hashes with secret keys stand in for a header, so that no password stays in memory.
    hashers: [RandomState; 2],
    remembered: Mutex<HashMap<([u64; 2], IpAddr), Remembered>>,
}

#[derive(Clone)]
struct Login {
    user: String,
    revoked: Option<CancellationToken>,
}

struct Remembered {
    login: Login,
    until: Instant,
    /// Of a login with a password. It ends when they change.
    credentials: Option<[Option<ScramCredential>; 2]>,
}

/// A login that has failed.
struct Refusal {
    /// The label in the metric.
    reason: &'static str,
    /// The cause in the log.
    text: String,
    error: LoginError,
}

impl Refusal {
    fn of_mechanism(text: &str) -> Self {
        Self {
            reason: "mechanism",
            text: text.to_owned(),
            error: LoginError::Refused(format!("Cannot log in: {text}.")),
        }
    }
}

impl Verifier {
    /// `None` for a listener without SASL.
    pub(super) fn new<H: Handler>(
        handler: &Arc<H>,
        listener: &BoundListener,
        logins: &Arc<Logins>,
    ) -> Option<Self> {
        let sasl = handler.sasl(listener).filter(|_| listener.protocol.has_sasl())?;
        let (source, observer, name) = (Arc::clone(handler), Arc::clone(handler), Arc::clone(&listener.name));
        Some(Self {
            sasl,
            logins: Arc::clone(logins),
            has_tls: listener.protocol.has_tls(),
            image: Box::new(move || source.metadata()),
            observe: Box::new(move |address, result| {
                observer.observe_login(&Session::new(address, Arc::clone(&name), false), result);
            }),
            hashers: [RandomState::new(), RandomState::new()],
            remembered: Mutex::default(),
        })
    }

    fn key(&self, header: &[u8], address: IpAddr) -> ([u64; 2], IpAddr) {
        (self.hashers.each_ref().map(|hasher| hasher.hash_one(header)), address)
    }

    fn recall(&self, header: &[u8], address: IpAddr) -> Option<Login> {
        let (key, image) = (self.key(header, address), (self.image)());
        let remembered = self.remembered.lock();
        let Remembered { login, until, credentials } = remembered.get(&key)?;
        let is_current = credentials.as_ref().is_none_or(|credentials| {
            ScramHash::ALL
                .into_iter()
                .zip(credentials)
                .all(|(hash, known)| image.get(hash, &login.user) == known.as_ref())
        });
        let is_revoked = login.revoked.as_ref().is_some_and(CancellationToken::is_cancelled);
        (is_current && !is_revoked && Instant::now() < *until).then(|| login.clone())
    }

    async fn log_in(&self, header: &[u8], client: &HttpClient) -> Result<Login, LoginError> {
        let (address, listener, received) = (client.address(), &client.listener, Instant::now());
        let scheme = str::from_utf8(header).ok().and_then(|text| text.split_once(' '));
        let (mechanism, name, result) =
            match scheme.filter(|(scheme, _)| scheme.eq_ignore_ascii_case("bearer")) {
                Some((_, token)) => (Mechanism::OAuthBearer, "Bearer", self.check_token(token.trim()).await),
                None => (Mechanism::Plain, "Basic", self.check_password(header, address).await),
            };
        (self.observe)(address, result.as_ref().map(|_| mechanism).map_err(|refusal| refusal.reason));
        match result {
            Ok(checked) => {
                let login = checked.login.clone();
                let user = &login.user;
                info!(target: "audit", principal = format!("User:{user}"), %address, %listener, mechanism = %name, "logged in");
                let mut remembered = self.remembered.lock();
                if remembered.len() >= REMEMBERED_LOGINS_MAX {
                    remembered.clear();
                }
                remembered.insert(self.key(header, address), checked);
                Ok(login)
            }
            Err(Refusal { text, error, .. }) => {
                if self.logins.is_news(address, &text) {
                    warn!(target: "audit", %address, %listener, "login failed: HTTP {name}: {text}");
                }
                // From the arrival of the request, so that the time does not depend on the cause.
                sleep_until(received + self.sasl.failure_delay).await;
                Err(error)
            }
        }
    }

    /// Basic reveals the password, which SCRAM does not. Without TLS, the administrator must have chosen PLAIN.
    fn takes_passwords(&self, address: IpAddr) -> Result<(), Refusal> {
        let mut mechanisms = self.sasl.mechanisms.iter().map(|(mechanism, _)| *mechanism);
        // Not all of 127.0.0.0/8: Istio's sidecar forwards remote clients from 127.0.0.6.
        let is_local = address == Ipv4Addr::LOCALHOST || address == Ipv6Addr::LOCALHOST;
        if mechanisms.clone().all(|mechanism| mechanism == Mechanism::OAuthBearer) {
            Err(Refusal::of_mechanism("the listener takes only bearer tokens"))
        } else if self.has_tls || is_local || mechanisms.any(|mechanism| mechanism == Mechanism::Plain) {
            Ok(())
        } else {
            Err(Refusal::of_mechanism("passwords need a listener with TLS, or with the mechanism PLAIN"))
        }
    }

    async fn check_password(&self, header: &[u8], address: IpAddr) -> Result<Remembered, Refusal> {
        self.takes_passwords(address)?;
        let image = (self.image)();
        let step = check_basic(header, &self.sasl.users, &*image);
        let checked = match step {
            Ok(Step::Accepted { user, .. }) => Ok(user),
            Ok(Step::Check(check)) => self.logins.cpu_pool.run(|| check.run()).await,
            Ok(_) => Err(Failure { user: None, cause: Cause::Invalid("it is not a password") }),
            Err(failure) => Err(failure),
        };
        let checked = checked.and_then(|user| {
            let revoked = self.logins.revocations.watch(&image, &self.sasl.users, Mechanism::Plain, &user)?;
            Ok(Login { user, revoked })
        });
        let login = checked.map_err(|Failure { user, cause }| {
            let user = format!("{:.100}", user.unwrap_or_default());
            let text = match cause {
                Cause::UnknownUser => format!("there is no user {user:?}"),
                Cause::Invalid(description) => description.to_owned(),
                _ => format!("wrong password of user {user:?}"),
            };
            let error = LoginError::Refused("The user name or the password is wrong.".to_owned());
            Refusal { reason: "credentials", text, error }
        })?;
        let credentials = Some(ScramHash::ALL.map(|hash| image.get(hash, &login.user).cloned()));
        Ok(Remembered { login, until: Instant::now() + REMEMBERED_MAX, credentials })
    }

    async fn check_token(&self, token: &str) -> Result<Remembered, Refusal> {
        let tokens = self
            .sasl
            .tokens
            .as_ref()
            .ok_or_else(|| Refusal::of_mechanism("the listener takes no bearer tokens"))?;
        match tokens.verify(&Secret::new(token), &self.logins.cpu_pool).await {
            Ok(verified) => {
                let until = Instant::now() + verified.lifetime.min(REMEMBERED_MAX);
                Ok(Remembered {
                    login: Login { user: verified.user, revoked: None },
                    until,
                    credentials: None,
                })
            }
            Err(Unverified::Invalid(error)) => Err(Refusal {
                reason: "credentials",
                text: format!("{}: {}", error.summary, error.detail),
                error: LoginError::Refused(format!("The token is refused: {}.", error.summary)),
            }),
            Err(Unverified::NoKeys(reason)) => Err(Refusal {
                reason: "keys",
                text: format!("the key of the token is not known, and cannot be fetched: {reason}"),
                error: LoginError::Unavailable("The broker cannot fetch the key of the token.".to_owned()),
            }),
        }
    }
}
