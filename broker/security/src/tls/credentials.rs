//! A key with its chain, and the trusted certificates: their checks, and rustls' configurations for both sides.

use std::sync::Arc;

use rustls::client::Resumption;
use rustls::crypto::aws_lc_rs::sign::any_supported_type;
use rustls::pki_types::{CertificateDer, PrivateKeyDer, UnixTime};
use rustls::server::NoServerSessionStorage;
use rustls::sign::{CertifiedKey, SigningKey, SingleCertAndKey};
use rustls::{ClientConfig, Error, ServerConfig, SignatureAlgorithm};

use super::algorithms::{SUPPORTED_KEYS, SUPPORTED_SIGNATURES, unsupported_own_key};
use super::encryption::StoreError;
use super::verifier::{Verifier, describe_certificate};
use super::{Certificate, ClientAuth, Contents, Part, Store, TlsError, TlsSettings};
use crate::Secret;

/// Maximum number of certificates in the chain of a key.
const CHAIN_MAX: usize = 10;

/// The side of a connection that a certificate identifies.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Usage {
    /// The side that listens.
    Server,
    /// The side that connects.
    Client,
}

/// The parsed keystore and truststore of a listener or client.
#[derive(Debug)]
pub struct Credentials {
    settings: TlsSettings,
    /// The certificate of the key, followed by its issuers. Empty without a keystore.
    chain: Vec<Certificate>,
    key: Option<Arc<CertifiedKey>>,
    verifier: Arc<Verifier>,
    warnings: Vec<TlsError>,
}

impl Credentials {
    /// Parses the files, and checks that the key has a certificate that is valid `now`. Without a truststore, the
    /// certificates of `system` are trusted.
    ///
    /// # Errors
    /// The first problem.
    pub fn new(
        settings: &TlsSettings,
        contents: &Contents,
        system: impl FnOnce() -> Vec<CertificateDer<'static>>,
        now: UnixTime,
    ) -> Result<Self, TlsError> {
        let (mut chain, mut key, mut warnings) = (Vec::new(), None, settings.warnings().to_vec());
        if let Some(part) = &settings.keystore {
            let password = Password::new(&settings.keystore_password, &contents.keystore_password);
            let store = parse(part, &contents.keystore, password, "ssl.keystore.password", &mut warnings)?;
            let password = Password::new(&settings.key_password, &contents.key_password).or(password);
            let signer;
            (signer, chain) = read_keystore(part, &store, password, now)?;
            key = Some(Arc::new(CertifiedKey::new(chain.iter().map(|it| it.der.clone()).collect(), signer)));
        }
        let trusted = match &settings.truststore {
            Some(part) => {
                let password = Password::new(&settings.truststore_password, &contents.truststore_password);
                let store =
                    parse(part, &contents.truststore, password, "ssl.truststore.password", &mut warnings)?;
                let trusted = store.into_trusted();
                if trusted.is_empty() {
                    return Err(part.error("contains no certificate"));
                }
                warnings.extend(trusted.iter().filter_map(trust_problem).map(|problem| part.error(problem)));
                trusted
            }
            None => system().iter().filter_map(|der| Certificate::parse(der)).collect(),
        };
        Ok(Self {
            settings: settings.clone(),
            chain,
            key,
            verifier: Arc::new(Verifier::new(trusted, settings)),
            warnings,
        })
    }

    /// The parts of the settings and files that are ignored, or that cannot verify the other side.
    pub fn warnings(&self) -> &[TlsError] {
        &self.warnings
    }

    /// The certificate of the key, followed by its issuers. Empty without a keystore.
    pub fn chain(&self) -> &[Certificate] {
        &self.chain
    }

    /// The certificates in the truststore. Empty without one.
    pub fn trusted(&self) -> &[Certificate] {
        if self.settings.truststore.is_some() { &self.verifier.trusted } else { &[] }
    }

    /// Checks that clients that connect to `host` accept the certificate.
    ///
    /// # Errors
    /// The certificate is for other hosts.
    pub fn check_host(&self, host: &str) -> Result<(), TlsError> {
        match (&self.settings.keystore, self.chain.first()) {
            (Some(part), Some(own)) if !own.covers(host) => Err(part.error(format!(
                "the certificate {} is valid for {:?}, not for the advertised host {host}",
                own.subject,
                own.hosts()
            ))),
            _ => Ok(()),
        }
    }

    /// Checks that a node with the same truststore accepts the certificate.
    ///
    /// # Errors
    /// The chain is incomplete or not trusted, or the certificate is not for this usage.
    pub fn check_own_trust(&self, usage: Usage, now: UnixTime) -> Result<(), TlsError> {
        let (Some(part), Some(key), Some(own)) = (&self.settings.keystore, &self.key, self.chain.first())
        else {
            return Ok(());
        };
        self.verify(usage, &key.cert, now).map(drop).map_err(|reason| {
            let (subject, issuer) = (&own.subject, &own.issuer);
            part.error(format!(
                "other nodes would reject the certificate {subject} from {issuer}: it {reason}"
            ))
        })
    }

    /// Verifies a chain as a handshake does, without the host name. Returns its first certificate.
    ///
    /// # Errors
    /// Text that continues "the certificate".
    pub fn verify(
        &self,
        usage: Usage,
        chain: &[CertificateDer<'_>],
        now: UnixTime,
    ) -> Result<Certificate, String> {
        let (first, intermediates) = chain.split_first().ok_or("is missing")?;
        self.verifier.verify(usage, first, intermediates, now).map_err(|error| reason(&error))
    }

    /// The configuration of a listener. Sessions are not resumed, so that each connection is verified with the current
    /// truststore.
    ///
    /// # Errors
    /// The keystore is missing, or the truststore for the certificates of clients, or no client could connect.
    pub fn server(&self) -> Result<ServerConfig, TlsError> {
        let missing =
            || TlsError::new("ssl.keystore.location", "is not set; TLS needs a key and a certificate");
        let key = self.key.clone().ok_or_else(missing)?;
        self.check_usable(key.key.algorithm())?;
        let builder = ServerConfig::builder_with_provider(Arc::clone(&self.settings.provider));
        let builder = builder.with_protocol_versions(&self.settings.versions).map_err(no_suite)?;
        let builder = match self.settings.client_auth {
            ClientAuth::None => builder.with_no_client_auth(),
            // Java would accept every certificate of a public CA.
            _ if self.settings.truststore.is_none() => {
                return Err(TlsError::new(
                    "ssl.client.auth",
                    "needs ssl.truststore.location with the CAs of the clients",
                ));
            }
            _ => builder.with_client_cert_verifier(self.verifier.clone()),
        };
        let mut config = builder.with_cert_resolver(Arc::new(SingleCertAndKey::from(key)));
        config.session_storage = Arc::new(NoServerSessionStorage {});
        config.send_tls13_tickets = 0;
        Ok(config)
    }

    /// Checks that a listener with this kind of key does not refuse every client.
    fn check_usable(&self, key: SignatureAlgorithm) -> Result<(), TlsError> {
        let TlsSettings { provider, versions, truststore, client_auth, .. } = &self.settings;
        let mut suites = provider.cipher_suites.iter().filter(|it| versions.contains(&it.version()));
        if !suites.any(|suite| suite.usable_for_signature_algorithm(key)) {
            let reason = format!("has no suite for the versions in ssl.enabled.protocols and an {key:?} key");
            return Err(TlsError::new("ssl.cipher.suites", reason));
        }
        if let (Some(part), ClientAuth::Required) = (truststore, client_auth)
            && self.trusted().iter().all(|it| it.unsupported_key().is_some())
            && let Some(problem) = self.trusted().first().and_then(trust_problem)
        {
            return Err(part.error(format!("no client can be verified: {problem}")));
        }
        Ok(())
    }

    /// The configuration of a client.
    ///
    /// # Errors
    /// No cipher suite belongs to an enabled version.
    pub fn client(&self) -> Result<ClientConfig, TlsError> {
        let builder = ClientConfig::builder_with_provider(Arc::clone(&self.settings.provider));
        let builder = builder.with_protocol_versions(&self.settings.versions).map_err(no_suite)?;
        let builder = builder.dangerous().with_custom_certificate_verifier(self.verifier.clone());
        let mut config = match self.key.clone() {
            Some(key) => builder.with_client_cert_resolver(Arc::new(SingleCertAndKey::from(key))),
            None => builder.with_no_client_auth(),
        };
        config.resumption = Resumption::disabled();
        Ok(config)
    }
}

fn no_suite(_: Error) -> TlsError {
    TlsError::new("ssl.cipher.suites", "has no suite for the versions in ssl.enabled.protocols")
}

fn reason(error: &Error) -> String {
    match error {
        Error::InvalidCertificate(error) => describe_certificate(error),
        other => format!("is not valid: {other}"),
    }
}

/// Why a trusted certificate may verify nothing. Bundles of public CAs have a few of these.
fn trust_problem(trusted: &Certificate) -> Option<String> {
    let subject = &trusted.subject;
    if let Some(key) = trusted.unsupported_key() {
        return Some(format!(
            "the certificate {subject} has a key of the kind {key}; Millrace supports only {SUPPORTED_KEYS}"
        ));
    }
    // A CA probably signs others as it has signed itself, unless that was with a hash that is long out of use.
    let is_current = |name: &String| !name.ends_with("SHA-1") && !name.ends_with("MD5");
    let signature = trusted.unsupported_signature().filter(is_current)?;
    (trusted.is_ca && *subject == trusted.issuer).then(|| {
        format!(
            "the CA {subject} has signed itself with {signature}, and certificates with such a signature are \
             refused; Millrace supports only {SUPPORTED_SIGNATURES}"
        )
    })
}

/// A password, and the setting that it comes from.
#[derive(Clone, Copy)]
struct Password<'a> {
    part: &'a Part,
    secret: &'a Secret,
}

impl<'a> Password<'a> {
    fn new(part: &'a Option<Part>, secret: &'a Option<Secret>) -> Option<Self> {
        Some(Self { part: part.as_ref()?, secret: secret.as_ref()? })
    }
}

fn parse(
    part: &Part,
    bytes: &[u8],
    password: Option<Password<'_>>,
    password_key: &str,
    warnings: &mut Vec<TlsError>,
) -> Result<Store, TlsError> {
    let store = Store::parse(bytes, password.map(|it| it.secret.expose()));
    let store = store.map_err(|error| store_error(part, &error, password, password_key))?;
    if store.has_stray_end {
        warnings.push(part.error("ignoring a PEM section whose line -----BEGIN is missing or damaged"));
    }
    Ok(store)
}

fn store_error(
    part: &Part,
    error: &StoreError,
    password: Option<Password<'_>>,
    password_key: &str,
) -> TlsError {
    if *error != StoreError::Password {
        return part.error(error);
    }
    let oddity = password.and_then(|it| Some(it.part.error(format!("the password {}", it.secret.oddity()?))));
    part.error(match oddity {
        Some(oddity) => format!("{error}; check {oddity}"),
        None => format!("{error}; check {password_key}"),
    })
}

/// The first key with a valid certificate, and its chain.
fn read_keystore(
    part: &Part,
    store: &Store,
    password: Option<Password<'_>>,
    now: UnixTime,
) -> Result<(Arc<dyn SigningKey>, Vec<Certificate>), TlsError> {
    // A renewed certificate may have the same key as an older one.
    let mut certificates: Vec<_> = store.certificates().collect();
    certificates.sort_by_key(|certificate| certificate.check_dates(now).is_err());
    let mut problem = part.error("contains no private key");
    for key in store.keys.iter() {
        let open = || {
            let key = key.open(password.map_or("", |it| it.secret.expose()));
            let key = key.map_err(|error| store_error(part, &error, password, "ssl.key.password"))?;
            let (signer, own) = find_certificate(&key, &certificates).map_err(|reason| part.error(reason))?;
            let mut chain = vec![own.clone()];
            while let Some(last) =
                chain.last().filter(|it| it.subject != it.issuer && chain.len() < CHAIN_MAX)
                && let Some(issuer) = certificates
                    .iter()
                    .find(|it| last.is_issued_by(it))
                    // The other side may know a signature algorithm that this one does not.
                    .or_else(|| certificates.iter().find(|it| it.subject == last.issuer))
            {
                chain.push((*issuer).clone());
            }
            // The other side does not check the dates of a root, and may have a newer one.
            for link in chain.iter().filter(|it| it.subject != it.issuer).chain([own]) {
                let invalid =
                    |error| part.error(format!("the certificate {} {}", link.subject, reason(&error)));
                link.check_dates(now).map_err(invalid)?;
            }
            Ok((signer, chain))
        };
        match open() {
            Ok(found) => return Ok(found),
            Err(error) => problem = error,
        }
    }
    Err(problem)
}

fn find_certificate<'a>(
    key: &PrivateKeyDer<'_>,
    certificates: &[&'a Certificate],
) -> Result<(Arc<dyn SigningKey>, &'a Certificate), String> {
    let signer = any_supported_type(key).ok();
    let public = signer.as_ref().and_then(|signer| signer.public_key());
    let own = certificates.iter().find(|it| public.as_deref() == Some(&it.key_info));
    let found = signer.clone().zip(own.copied());
    found.ok_or_else(|| match certificates.first() {
        None => "contains no certificate".to_owned(),
        Some(first) if signer.is_some() => {
            format!("the key does not match the certificate {}", first.subject)
        }
        Some(first) => {
            let subject = &first.subject;
            match unsupported_own_key(&first.key_algorithm, &first.key) {
                Some(kind) => {
                    format!("the certificate {subject} has a key of the kind {kind}; use {SUPPORTED_KEYS}")
                }
                None => {
                    format!("the key does not match the certificate {subject}, or is not {SUPPORTED_KEYS}")
                }
            }
        }
    })
}
