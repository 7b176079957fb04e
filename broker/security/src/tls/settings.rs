//! The `ssl.*` settings of a listener or a client.

use std::io;
use std::path::{Path, PathBuf};
use std::sync::Arc;

use rustls::crypto::CryptoProvider;
use rustls::crypto::aws_lc_rs::default_provider;
use rustls::version::{TLS12, TLS13};
use rustls::{SupportedCipherSuite, SupportedProtocolVersion};

use super::{PrincipalMapper, TlsError};
use crate::Secret;

/// Where the images of Apache Kafka and Confluent expect the files that `KAFKA_SSL_KEYSTORE_FILENAME` and the like name.
const SECRETS_DIR: &str = "/etc/kafka/secrets";

/// `ssl.client.auth`.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum ClientAuth {
    /// Clients are not asked for a certificate.
    None,
    /// A client without a certificate is anonymous.
    Requested,
    /// A client needs a certificate.
    Required,
}

/// Where a keystore, truststore or password is.
#[derive(Debug, Clone)]
pub enum Source {
    /// In a file, or in a directory with `tls.key`, `tls.crt` and `ca.crt`.
    Path(PathBuf),
    /// In the setting itself.
    Inline(Secret),
}

/// A keystore, truststore or password, with the setting that names it.
#[derive(Debug, Clone)]
pub struct Part {
    /// The setting.
    pub key: &'static str,
    /// Its value.
    pub source: Source,
}

impl Part {
    /// An error that names the setting and its file.
    pub(super) fn error(&self, reason: impl std::fmt::Display) -> TlsError {
        match &self.source {
            Source::Path(path) => TlsError::new(self.key, format!("{}: {reason}", path.display())),
            Source::Inline(_) => TlsError::new(self.key, reason.to_string()),
        }
    }
}

/// The valid settings. No file has been read yet.
#[derive(Debug, Clone)]
pub struct TlsSettings {
    /// The key and its certificates.
    pub keystore: Option<Part>,
    /// The trusted certificates.
    pub truststore: Option<Part>,
    pub(super) keystore_password: Option<Part>,
    pub(super) key_password: Option<Part>,
    pub(super) truststore_password: Option<Part>,
    /// Whether a listener asks for certificates.
    pub client_auth: ClientAuth,
    /// Whether the certificate of a broker must name the host that the client has connected to.
    pub verifies_hosts: bool,
    /// The names of clients with a certificate.
    pub principals: PrincipalMapper,
    pub(super) versions: Vec<&'static SupportedProtocolVersion>,
    pub(super) provider: Arc<CryptoProvider>,
    warnings: Vec<TlsError>,
}

/// What the files of [`TlsSettings`] contained at one time.
#[derive(Clone, PartialEq, Eq)]
pub struct Contents {
    pub(super) keystore: Vec<u8>,
    pub(super) truststore: Vec<u8>,
    pub(super) keystore_password: Option<Secret>,
    pub(super) key_password: Option<Secret>,
    pub(super) truststore_password: Option<Secret>,
}

impl TlsSettings {
    /// Reads the settings. `get` returns the value of a key such as `ssl.keystore.location`, also an empty one.
    ///
    /// # Errors
    /// The first setting that cannot be honoured.
    pub fn new<'a>(get: impl Fn(&str) -> Option<&'a str>) -> Result<Self, TlsError> {
        let text = |key: &str| get(key).map(str::trim).filter(|value| !value.is_empty());
        let inline = |key| Some(Part { key, source: Source::Inline(Secret::new(text(key)?)) });
        let file = |key, dir| Some(Part { key, source: Source::Path(Path::new(dir).join(text(key)?)) });
        let list = |key| {
            let elements = text(key).into_iter().flat_map(|it| it.split(',')).map(str::trim);
            elements.filter(|element| !element.is_empty()).collect::<Vec<_>>()
        };
        if text("ssl.engine.factory.class").is_some_and(|class| !class.ends_with(".DefaultSslEngineFactory"))
        {
            return Err(TlsError::new("ssl.engine.factory.class", "Millrace cannot run Java classes"));
        }
        let (key, chain) = ("ssl.keystore.key", "ssl.keystore.certificate.chain");
        let pem = match (text(key), text(chain)) {
            (Some(pem), Some(more)) => {
                Some(Part { key, source: Source::Inline(Secret::new([pem, more].concat())) })
            }
            (Some(_), None) => return Err(TlsError::new(key, format!("needs {chain}"))),
            (None, Some(_)) => return Err(TlsError::new(chain, format!("needs {key}"))),
            (None, None) => None,
        };
        let keystore =
            file("ssl.keystore.location", "").or_else(|| file("ssl.keystore.filename", SECRETS_DIR));
        let truststore =
            file("ssl.truststore.location", "").or_else(|| file("ssl.truststore.filename", SECRETS_DIR));
        let password = |key, in_file| inline(key).or_else(|| file(in_file, SECRETS_DIR));
        let rules = "ssl.principal.mapping.rules";
        let mut warnings = Vec::new();
        if text(rules).is_some_and(|rules| rules.contains("[[:") || rules.contains("[^[:")) {
            let reason = r"as in Java, [[:alpha:]] is a list of characters; the POSIX class is \p{Alpha}";
            warnings.push(TlsError::new(rules, reason));
        }
        Ok(Self {
            keystore: one_of(pem, keystore)?,
            truststore: one_of(inline("ssl.truststore.certificates"), truststore)?,
            keystore_password: password("ssl.keystore.password", "ssl.keystore.credentials"),
            key_password: password("ssl.key.password", "ssl.key.credentials"),
            truststore_password: password("ssl.truststore.password", "ssl.truststore.credentials"),
            client_auth: client_auth(get("ssl.client.auth").map(str::trim))?,
            verifies_hosts: verifies_hosts(get("ssl.endpoint.identification.algorithm"))?,
            principals: PrincipalMapper::parse(text(rules).unwrap_or("DEFAULT"))
                .map_err(|reason| TlsError::new(rules, reason))?,
            versions: versions(&list("ssl.enabled.protocols"))?,
            provider: Arc::new(provider(&list("ssl.cipher.suites"), &mut warnings)?),
            warnings,
        })
    }

    /// The parts of the settings that are ignored, or probably a mistake.
    pub fn warnings(&self) -> &[TlsError] {
        &self.warnings
    }

    /// Collects the contents of all files with `read_file`.
    ///
    /// # Errors
    /// A file cannot be read, or a password is not text.
    pub fn read(&self, read_file: impl Fn(&Path) -> io::Result<Vec<u8>>) -> Result<Contents, TlsError> {
        let read = |part: &Option<Part>, in_directory: &[&str]| {
            let Some(part) = part else { return Ok(None) };
            let bytes = match &part.source {
                Source::Inline(text) => Ok(text.expose().as_bytes().to_vec()),
                Source::Path(path) => match read_file(path) {
                    Err(error) if error.kind() == io::ErrorKind::IsADirectory && !in_directory.is_empty() => {
                        let files = in_directory.iter().map(|name| {
                            read_file(&path.join(name)).map_err(|error| format!("{name}: {error}"))
                        });
                        files.collect::<Result<Vec<_>, _>>().map(|files| files.concat())
                    }
                    read => read.map_err(|error| error.to_string()),
                },
            };
            bytes.map(Some).map_err(|reason| part.error(reason))
        };
        let password = |part: &Option<Part>| -> Result<_, TlsError> {
            let Some((bytes, part)) = read(part, &[])?.zip(part.as_ref()) else { return Ok(None) };
            let (text, _, has_invalid_bytes) = encoding_rs::UTF_8.decode(&bytes);
            if has_invalid_bytes || text.contains('\0') {
                return Err(part.error("the password is not UTF-8; save the file as UTF-8"));
            }
            Ok(Some(Secret::new(text.trim_matches(|it: char| it.is_whitespace() || it == '\u{feff}'))))
        };
        Ok(Contents {
            keystore: read(&self.keystore, &["tls.key", "tls.crt"])?.unwrap_or_default(),
            truststore: read(&self.truststore, &["ca.crt"])?.unwrap_or_default(),
            keystore_password: password(&self.keystore_password)?,
            key_password: password(&self.key_password)?,
            truststore_password: password(&self.truststore_password)?,
        })
    }
}

fn one_of(inline: Option<Part>, file: Option<Part>) -> Result<Option<Part>, TlsError> {
    match (inline, file) {
        (Some(inline), Some(file)) => {
            Err(inline.error(format!("{} is set too; remove one of them", file.key)))
        }
        (inline, file) => Ok(inline.or(file)),
    }
}

fn client_auth(value: Option<&str>) -> Result<ClientAuth, TlsError> {
    match value.map(str::to_lowercase).as_deref() {
        None | Some("none") => Ok(ClientAuth::None),
        Some("") => Err(TlsError::new("ssl.client.auth", "is empty; use none, requested or required")),
        Some("requested") => Ok(ClientAuth::Requested),
        Some("required") => Ok(ClientAuth::Required),
        Some(other) => {
            Err(TlsError::new("ssl.client.auth", format!("{other} is not none, requested or required")))
        }
    }
}

fn verifies_hosts(value: Option<&str>) -> Result<bool, TlsError> {
    match value.map(|value| value.trim().to_lowercase()).as_deref() {
        None | Some("https") => Ok(true),
        // librdkafka's word is none.
        Some("" | "none") => Ok(false),
        Some(other) => Err(TlsError::new(
            "ssl.endpoint.identification.algorithm",
            format!("{other} is not https or empty"),
        )),
    }
}

fn versions(names: &[&str]) -> Result<Vec<&'static SupportedProtocolVersion>, TlsError> {
    let error = |reason: String| TlsError::new("ssl.enabled.protocols", reason + "; use TLSv1.2 or TLSv1.3");
    let mut versions = Vec::new();
    for name in if names.is_empty() { &["TLSv1.3", "TLSv1.2"] } else { names } {
        match *name {
            "TLSv1.3" => versions.push(&TLS13),
            "TLSv1.2" => versions.push(&TLS12),
            // Many configurations still list them. Java has disabled them too.
            "TLSv1.1" | "TLSv1" => {}
            other => return Err(error(format!("{other} is not supported"))),
        }
    }
    if versions.is_empty() { Err(error("these versions are not secure".to_owned())) } else { Ok(versions) }
}

/// Lists for Java often have suites that rustls lacks. Leaving them out enables nothing that the list does not name.
fn provider(names: &[&str], warnings: &mut Vec<TlsError>) -> Result<CryptoProvider, TlsError> {
    let mut provider = default_provider();
    if names.is_empty() {
        return Ok(provider);
    }
    let java_name = |suite: &SupportedCipherSuite| format!("{:?}", suite.suite()).replace("TLS13_", "TLS_");
    let all = std::mem::take(&mut provider.cipher_suites);
    let mut unknown = Vec::new();
    for name in names {
        match all.iter().find(|suite| java_name(suite) == *name) {
            Some(suite) => provider.cipher_suites.push(*suite),
            None => unknown.push(*name),
        }
    }
    let about = |reason| TlsError::new("ssl.cipher.suites", reason);
    if provider.cipher_suites.is_empty() {
        let known: Vec<_> = all.iter().map(java_name).collect();
        return Err(about(format!("{} is not one of {}", unknown.join(" or "), known.join(", "))));
    }
    if !unknown.is_empty() {
        warnings.push(about(format!("ignoring {}, which Millrace does not support", unknown.join(", "))));
    }
    Ok(provider)
}
