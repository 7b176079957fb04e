//! Where a store is, and where its credentials may come from.

use std::collections::BTreeMap;
use std::fmt;
use std::path::PathBuf;
use std::str::FromStr;

use http::Uri;

use super::is_valid_name;
use crate::{ErrorKind, StoreError};

/// The value of `object.storage.credentials`.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq)]
pub enum Credentials {
    /// Environment variables have keys, or name a workload identity.
    #[default]
    Environment,
    /// Without such variables, the cloud's metadata service is asked for the credentials of the machine.
    Instance,
}

impl FromStr for Credentials {
    type Err = String;

    fn from_str(text: &str) -> Result<Self, String> {
        match text {
            "environment" => Ok(Self::Environment),
            "instance" => Ok(Self::Instance),
            _ => Err("expected environment or instance".to_owned()),
        }
    }
}

/// The settings of a store.
#[derive(Clone, PartialEq, Eq)]
pub struct StoreConfig {
    /// `s3://BUCKET/PATH`, `gs://BUCKET/PATH`, `az://CONTAINER/PATH` or `file:///PATH`. Nothing in it is percent-encoded.
    pub url: String,
    /// The server, if it is not the cloud's own.
    pub endpoint: Option<String>,
    /// The region of an S3 bucket.
    pub region: Option<String>,
    /// Where credentials may come from.
    pub credentials: Credentials,
    /// The environment variables that the store may use.
    pub variables: BTreeMap<String, String>,
}

/// Shows no credentials.
impl fmt::Debug for StoreConfig {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("StoreConfig").field("url", &self.url).finish_non_exhaustive()
    }
}

pub(super) enum Location {
    Directory(PathBuf),
    Bucket(Bucket),
}

pub(super) struct Bucket {
    pub(super) provider: Provider,
    pub(super) name: String,
    /// Empty, or ends with a slash.
    pub(super) prefix: String,
}

#[derive(Debug, Clone, Copy)]
pub(super) enum Provider {
    Amazon,
    Google,
    Azure,
}

impl StoreConfig {
    /// The defaults, with the variables of this process.
    pub fn new(url: &str) -> Self {
        Self::with_prefix(url, "")
    }

    /// As [`StoreConfig::new`], for a second store. If the process has variables such as `{prefix}AWS_ACCESS_KEY_ID`, the store
    /// gets only those, so that the keys of two accounts never mix.
    pub fn with_prefix(url: &str, prefix: &str) -> Self {
        let read = |prefix: &str| {
            BTreeMap::from_iter(std::env::vars_os().filter_map(|(name, value)| {
                let name = name.to_str()?.strip_prefix(prefix)?.to_owned();
                let is_used = ["AWS_", "AZURE_", "GOOGLE_"].iter().any(|provider| name.starts_with(provider));
                is_used.then_some((name, value.into_string().ok()?))
            }))
        };
        let variables =
            Some(read(prefix)).filter(|variables| !variables.is_empty()).unwrap_or_else(|| read(""));
        let url = url.to_owned();
        Self { url, endpoint: None, region: None, credentials: Credentials::default(), variables }
    }

    /// Checks the URL, the endpoint and the region, without any I/O.
    ///
    /// # Errors
    /// One of them is malformed. The error does not quote it, because it may contain a password.
    pub fn check(&self) -> Result<(), StoreError> {
        self.location().map(drop)
    }

    pub(super) fn location(&self) -> Result<Location, StoreError> {
        let invalid = |reason: &str| Err(StoreError::new(ErrorKind::Unusable, "object storage", reason));
        let (provider, rest) = match self.url.split_once("://") {
            Some(("file", path)) if path.starts_with('/') => return Ok(Location::Directory(path.into())),
            Some(("file", _)) => {
                return invalid("a directory needs an absolute path, as in file:///mnt/backups");
            }
            Some(("s3", rest)) => (Provider::Amazon, rest),
            Some(("gs", rest)) => (Provider::Google, rest),
            Some(("az", rest)) => (Provider::Azure, rest),
            _ => return invalid("the URL must start with s3://, gs://, az:// or file://"),
        };
        let (name, path) = rest.split_once('/').unwrap_or((rest, ""));
        if !is_plain(name) {
            return invalid("the URL must name only a bucket and a path, as in s3://backups/orders");
        }
        let path = path.trim_end_matches('/');
        if !path.is_empty() && (!path.split('/').all(is_valid_name) || path.contains(['?', '#'])) {
            return invalid("the URL's path has a query, an empty part, or a part that begins with a dot");
        }
        if self.endpoint.as_deref().is_some_and(|endpoint| !is_endpoint(endpoint)) {
            return invalid(
                "the endpoint must be a URL without a password or query, such as https://s3.example.com",
            );
        }
        if self.region.as_deref().is_some_and(|region| !is_plain(region)) {
            return invalid("the region must be a name such as eu-west-1");
        }
        let prefix = if path.is_empty() { String::new() } else { format!("{path}/") };
        Ok(Location::Bucket(Bucket { provider, name: name.to_owned(), prefix }))
    }
}

/// Whether the text can be part of a host name or a path as it is.
pub(super) fn is_plain(text: &str) -> bool {
    is_valid_name(text) && text.bytes().all(|byte| byte.is_ascii_alphanumeric() || b"-._".contains(&byte))
}

pub(super) fn is_endpoint(text: &str) -> bool {
    let is_valid = |uri: Uri| {
        let (host, authority) =
            (uri.host().unwrap_or_default(), uri.authority().map_or("", |it| it.as_str()));
        let has_valid_port = authority == host || uri.port_u16().is_some();
        matches!(uri.scheme_str(), Some("http" | "https")) && !host.is_empty() && has_valid_port
    };
    !text.contains(['@', '?', '#']) && text.parse().is_ok_and(is_valid)
}
