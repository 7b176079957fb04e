//! The settings that say where tokens and their keys come from, and the messages of a token endpoint (KIP-768, RFC 6749).

use std::collections::BTreeMap;
use std::fmt;
use std::net::IpAddr;
use std::path::PathBuf;
use std::time::Duration;

use base64::Engine as _;
use base64::prelude::BASE64_STANDARD;
use http::Uri;
use serde_json::Value;

use super::jaas::{Modules, java_property};
use super::jwt::{JWT_BYTES_MAX, unverified_expiry_ms};
use super::server::is_bearer_pair;
use crate::Secret;

/// The setting that says where a client gets its tokens.
pub const TOKEN_URL: &str = "sasl.oauthbearer.token.endpoint.url";
const CLIENT_ID: &str = "sasl.oauthbearer.client.credentials.client.id";
const CLIENT_SECRET: &str = "sasl.oauthbearer.client.credentials.client.secret";
/// The Java property in which Kafka 4 wants all these URLs.
const ALLOWED_URLS: &str = "org.apache.kafka.sasl.oauthbearer.allowed.urls";
/// The settings that name a class for OAUTHBEARER only.
pub const CLASS_KEYS: [&str; 2] =
    ["sasl.oauthbearer.jwt.retriever.class", "sasl.oauthbearer.jwt.validator.class"];
const CLASSES: [&str; 10] = [
    "OAuthBearerLoginCallbackHandler",
    "OAuthBearerValidatorCallbackHandler",
    "secured.OAuthBearerLoginCallbackHandler",
    "secured.OAuthBearerValidatorCallbackHandler",
    "DefaultJwtRetriever",
    "ClientCredentialsJwtRetriever",
    "FileJwtRetriever",
    "DefaultJwtValidator",
    "BrokerJwtValidator",
    "ClientJwtValidator",
];

/// Whether this is one of Kafka's classes for signed tokens, whose work Millrace does.
pub fn is_built_in(class: &str) -> bool {
    let name = class.trim().strip_prefix("org.apache.kafka.common.security.oauthbearer.");
    name.is_some_and(|name| CLASSES.contains(&name))
}

/// Where a token or a set of keys is.
#[derive(Debug, Clone, PartialEq, Eq)]
pub enum Location {
    /// In a file.
    File(PathBuf),
    /// At a web server.
    Http {
        /// Its address.
        uri: Uri,
        /// The `ssl.*` settings for the connection.
        tls: BTreeMap<String, Secret>,
    },
}

impl Location {
    /// Parses a URL. As in Kafka, the options of the login module configure TLS. `java_options` is `KAFKA_OPTS`.
    ///
    /// # Errors
    /// A message without any part of the URL.
    pub fn parse(url: &str, modules: &Modules, java_options: &str) -> Result<Self, String> {
        let is_listed =
            java_property(java_options, ALLOWED_URLS).map(|urls| urls.split(',').any(|other| other == url));
        if is_listed == Some(false) {
            return Err(format!("the URL is not in -D{ALLOWED_URLS} of KAFKA_OPTS"));
        }
        if let Some(path) = url.strip_prefix("file:") {
            return Ok(Self::File(path.strip_prefix("//").unwrap_or(path).into()));
        }
        let expected = "expected https://HOST/PATH or file:PATH";
        let uri: Uri = url.parse().map_err(|_| expected)?;
        let authority = uri.authority().filter(|it| !it.as_str().contains('@')).ok_or(expected)?;
        let host = authority.host().trim_matches(['[', ']']);
        let is_local = host == "localhost" || host.parse().is_ok_and(|address: IpAddr| address.is_loopback());
        match uri.scheme_str() {
            Some("http") if !is_local && is_listed.is_none() => Err(format!(
                "others on the network can read and change what http:// sends; use https://, or accept that with \
                 KAFKA_OPTS=-D{ALLOWED_URLS}=URL"
            )),
            Some("http" | "https") => Ok(Self::Http { uri, tls: modules.oauth_options("ssl.") }),
            _ => Err(expected.to_owned()),
        }
    }
}

impl fmt::Display for Location {
    /// Without the query, which may contain a secret.
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            Self::File(path) => write!(f, "{}", path.display()),
            Self::Http { uri, .. } => f.write_str(uri.to_string().split('?').next().unwrap_or_default()),
        }
    }
}

/// Where a client gets its tokens.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct TokenSource {
    /// A file with a token, or a token endpoint.
    pub location: Location,
    /// Set for a token endpoint.
    pub request: Option<TokenRequest>,
    /// `KEY=VALUE^A` for each extension (KIP-342).
    pub(super) extensions: String,
}

/// A request with the grant type `client_credentials`.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct TokenRequest {
    client_id: String,
    /// The value of the header `Authorization`.
    pub authorization: Secret,
    /// The body.
    pub form: String,
}

impl TokenSource {
    /// Reads the settings of a client. `get` returns the value of a key, unless it is empty.
    ///
    /// # Errors
    /// The key that cannot be honoured, and why.
    pub fn new<'a>(
        get: impl Fn(&'static str) -> Option<&'a str>,
        modules: &Modules,
        java_options: &str,
    ) -> Result<Self, (&'static str, String)> {
        let unset = "is not set: OAUTHBEARER needs a token endpoint or a file: URL; Kafka's unsecured tokens are not supported";
        let location =
            Location::parse(get(TOKEN_URL).ok_or((TOKEN_URL, unset.to_owned()))?, modules, java_options);
        let location = location.map_err(|reason| (TOKEN_URL, reason))?;
        let (options, mut extensions) = (modules.oauth_options(""), String::new());
        for (key, value) in &options {
            let Some(key) = key.strip_prefix("extension_") else { continue };
            if key == "auth" || !is_bearer_pair(key, value.expose()) {
                let reason = "the name of an extension must consist of letters and not be auth, and its value of ASCII";
                return Err(("sasl.jaas.config", reason.to_owned()));
            }
            extensions += &format!("{key}={}\x01", value.expose());
        }
        if matches!(location, Location::File(_)) {
            return Ok(Self { location, request: None, extensions });
        }
        let value = |key, option: &str| get(key).or_else(|| Some(options.get(option)?.expose().trim()));
        let required = |key, option: &str| {
            value(key, option)
                .ok_or_else(|| (key, format!("is not set, and sasl.jaas.config has no {option}")))
        };
        let (id, secret) = (required(CLIENT_ID, "clientId")?, required(CLIENT_SECRET, "clientSecret")?);
        let encode = |text: &str| form_urlencoded::byte_serialize(text.as_bytes()).collect::<String>();
        let credentials = match get("sasl.oauthbearer.header.urlencode") {
            Some(flag) if flag.eq_ignore_ascii_case("true") => format!("{}:{}", encode(id), encode(secret)),
            _ => format!("{id}:{secret}"),
        };
        let scope = value("sasl.oauthbearer.scope", "scope").map(|scope| format!("&scope={}", encode(scope)));
        let request = TokenRequest {
            client_id: id.to_owned(),
            authorization: Secret::new(format!("Basic {}", BASE64_STANDARD.encode(credentials))),
            form: format!("grant_type=client_credentials{}", scope.unwrap_or_default()),
        };
        Ok(Self { location, request: Some(request), extensions })
    }

    pub(super) fn client_id(&self) -> Option<&str> {
        self.request.as_ref().map(|request| request.client_id.as_str())
    }
}

/// The reason if [`token_in_file`] finds none.
pub const NO_TOKEN: &str = "does not contain a token: expected one line of less than 64 KiB, in ASCII and without spaces or the word Bearer";

/// The token in a file.
pub fn token_in_file(bytes: &[u8]) -> Option<Secret> {
    let token = str::from_utf8(bytes).ok()?.trim();
    let is_token =
        (1..JWT_BYTES_MAX).contains(&token.len()) && token.bytes().all(|byte| byte.is_ascii_graphic());
    is_token.then(|| Secret::new(token))
}

/// The token in the response of a token endpoint, and how long it is valid. That is zero if it is not known.
pub fn token_in_response(body: &[u8], now_ms: i64) -> Option<(Secret, Duration)> {
    let response: Value = serde_json::from_slice(body).ok()?;
    let token =
        token_in_file(response["access_token"].as_str().or(response["id_token"].as_str())?.as_bytes())?;
    let of_claim = || u64::try_from(unverified_expiry_ms(token.expose())?.saturating_sub(now_ms)).ok();
    let lifetime = response["expires_in"].as_u64().map(Duration::from_secs);
    let lifetime = lifetime.or_else(|| of_claim().map(Duration::from_millis));
    Some((token, lifetime.unwrap_or_default()))
}

/// The error code of RFC 6749 in the response of a token endpoint. Other text could repeat the request with its secret.
pub fn error_in_response(body: &[u8]) -> Option<&'static str> {
    let response: Value = serde_json::from_slice(body).ok()?;
    let codes = [
        "invalid_request",
        "invalid_client",
        "invalid_grant",
        "invalid_scope",
        "unauthorized_client",
        "unsupported_grant_type",
    ];
    codes.into_iter().find(|code| response["error"] == *code)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn http_needs_loopback_or_the_permission_of_the_user() {
        let parse =
            |url, options| Location::parse(url, &Modules::default(), options).map(|it| it.to_string());
        for url in
            ["https://issuer.test/keys", "http://localhost:1/", "http://[::1]:1/keys", "http://127.0.0.1/"]
        {
            assert_eq!(parse(url, "").as_deref(), Ok(url));
        }
        for url in [
            "http://issuer.test/",
            "http://localhost.test/",
            "http://localhost@a.test/",
            "ftp://a.test/",
            "/keys",
        ] {
            assert!(parse(url, "").is_err(), "{url}");
        }
        let options = format!("-Xmx1g -D{ALLOWED_URLS}=file:/a,http://issuer.test/keys");
        assert!(
            parse("http://issuer.test/keys", &options).is_ok()
                && parse("http://issuer.test/", &options).is_err()
        );
        assert_eq!(
            ["file:/a", "file:/b", "https://issuer.test/keys"].map(|url| parse(url, &options).is_ok()),
            [true, false, false]
        );
        assert_eq!(
            [parse("file:/a", ""), parse("file:///a", "")],
            [Ok("/a".to_owned()), Ok("/a".to_owned())]
        );
    }

    #[test]
    fn settings_take_precedence_over_the_login_module() {
        let class = "org.apache.kafka.common.security.oauthbearer.OAuthBearerLoginModule";
        let modules =
            Modules::parse(&format!("{class} required clientId=old clientSecret=\"a:b\" extension_a=b;"))
                .unwrap();
        let settings = [
            (TOKEN_URL, "https://issuer.test"),
            (CLIENT_ID, "new"),
            ("sasl.oauthbearer.header.urlencode", "true"),
        ];
        let get = |key| settings.iter().find(|(other, _)| *other == key).map(|(_, value)| *value);
        let source = TokenSource::new(get, &modules, "").unwrap();
        assert_eq!(source.extensions, "a=b\x01");
        let expected = format!("Basic {}", BASE64_STANDARD.encode("new:a%3Ab"));
        assert_eq!(source.request.unwrap().authorization.expose(), expected);
        assert_eq!(TokenSource::new(get, &Modules::default(), "").unwrap_err().0, CLIENT_SECRET);
    }
}
