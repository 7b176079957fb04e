//! What `spec.http` means: the port of the HTTP API, and the Kafka listener whose rules it has.

use millrace_crds::{BrokerClusterSpec, HttpLogin};

use super::ValidatedCluster;
use crate::model::names::{self, API_PORT};
use crate::model::problem::Problem;

/// The config with the address of the API.
pub(super) const LISTEN: &str = "http.api.listen";

#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) struct HttpApi {
    pub port: i32,
    pub login: HttpLogin,
}

impl HttpApi {
    /// `used_ports` are those of the listeners and containers of the spec.
    pub(super) fn validate(
        spec: &BrokerClusterSpec,
        mut used_ports: impl Iterator<Item = i32>,
    ) -> Result<Option<Self>, Problem> {
        let Some(http) = &spec.http else { return Ok(None) };
        let default = if spec.security.is_some() { HttpLogin::Password } else { HttpLogin::None };
        let (port, login) = (http.port.unwrap_or(API_PORT), http.login.unwrap_or(default));
        let has_plaintext = spec.security.as_ref().is_none_or(|security| security.plaintext != Some(false));
        let message = if login != HttpLogin::None && spec.security.is_none() {
            format!("login {login:?} needs spec.security")
        } else if login == HttpLogin::None && !has_plaintext {
            "login None needs port 9092, which security.plaintext: false closes".to_owned()
        } else if used_ports.any(|used| used == port) {
            format!("a listener or a container has port {port}; set http.port to another one")
        } else {
            return Ok(Some(Self { port, login }));
        };
        Err(Problem::new("InvalidHttp", format!("http: {message}")))
    }

    pub(super) fn scheme(self) -> &'static str {
        if self.login == HttpLogin::None { "http" } else { "https" }
    }
}

impl ValidatedCluster {
    /// The HTTP API, if its Kafka listener is open. While a cluster is being secured, the listeners with logins are not.
    pub(super) fn open_http(&self) -> Option<HttpApi> {
        self.http.filter(|http| match http.login {
            HttpLogin::None => self.has_plaintext(),
            HttpLogin::Password | HttpLogin::Certificate => self.has_logins(),
        })
    }

    pub(super) fn http_url(&self) -> Option<String> {
        self.open_http().map(|http| format!("{}://{}", http.scheme(), names::address(&self.key, http.port)))
    }
}
