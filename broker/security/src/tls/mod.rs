//! TLS: Kafka's `ssl.*` settings, keystores, the verification of certificates, and their principals.

mod algorithms;
mod authority;
mod certificate;
mod chain;
mod credentials;
mod encryption;
mod mapping;
mod name;
mod pattern;
mod settings;
mod store;
#[cfg(test)]
mod tests;
mod verifier;

pub use authority::{Authority, AuthorityError, KeyAndCertificate, Subject};
pub use certificate::Certificate;
pub use credentials::{Credentials, Usage};
pub use encryption::StoreError;
pub use mapping::PrincipalMapper;
pub use settings::{ClientAuth, Contents, Part, Source, TlsSettings};
pub use store::Store;
pub use verifier::describe;

/// A setting that cannot be honoured. It contains no secret.
#[derive(Debug, Clone, PartialEq, Eq, thiserror::Error)]
#[error("{key}: {reason}")]
pub struct TlsError {
    /// The setting, without the prefix of a listener.
    pub key: &'static str,
    /// What is wrong.
    pub reason: String,
}

impl TlsError {
    /// An error about `key`.
    pub fn new(key: &'static str, reason: impl Into<String>) -> Self {
        Self { key, reason: reason.into() }
    }
}
