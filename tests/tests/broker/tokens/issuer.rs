//! An issuer of tokens: `openssl` signs them, and a web server on loopback returns what the test tells it.

use std::collections::BTreeMap;
use std::io::{BufRead as _, BufReader, Read as _, Write as _};
use std::net::{SocketAddr, TcpListener, TcpStream};
use std::sync::{Arc, Mutex};
use std::time::{SystemTime, UNIX_EPOCH};

use base64::Engine as _;
use base64::prelude::BASE64_URL_SAFE_NO_PAD;
use millrace_security::tls::{Credentials, TlsSettings};
use millrace_tests::Pki;
use rustls::pki_types::UnixTime;
use rustls::{ServerConfig, ServerConnection, StreamOwned};
use serde_json::{Value, json};

pub(super) const ISSUER: &str = "https://issuer.test";

/// It has the keys `first` and `second`. Its directory has `ca.crt`, and `first` in `jwks.json`.
pub(super) struct Issuer {
    pub(super) pki: Pki,
    pub(super) address: SocketAddr,
    state: Arc<Mutex<State>>,
}

#[derive(Default)]
struct State {
    /// Status and body, by path.
    responses: BTreeMap<String, (u16, String)>,
    requests: Vec<String>,
}

impl Issuer {
    pub(super) fn start() -> Self {
        let (pki, listener) = (Pki::default(), TcpListener::bind("127.0.0.1:0").unwrap());
        pki.issue("server", "ca");
        pki.run("openssl genrsa -out first.key 2048; openssl genrsa -out second.key 2048");
        let keystore = pki.path("server.pem");
        let settings =
            TlsSettings::new(|key| keystore.to_str().filter(|_| key == "ssl.keystore.location")).unwrap();
        let contents = settings.read(|path| std::fs::read(path)).unwrap();
        let config = Arc::new(
            Credentials::new(&settings, &contents, Vec::new, UnixTime::now()).unwrap().server().unwrap(),
        );
        let issuer = Self { pki, address: listener.local_addr().unwrap(), state: Arc::default() };
        let state = Arc::downgrade(&issuer.state);
        std::thread::spawn(move || {
            while let (Ok((socket, _)), Some(state)) = (listener.accept(), state.upgrade()) {
                // Clients that do not trust the certificate, or do not read everything, cause errors.
                let _ = respond(socket, &config, &state);
            }
        });
        issuer.pki.write("jwks.json", &issuer.jwks("first"));
        issuer
    }

    pub(super) fn serve(&self, path: &str, status: u16, body: &str) {
        self.state.lock().unwrap().responses.insert(path.to_owned(), (status, body.to_owned()));
    }

    /// The text of all requests so far.
    pub(super) fn requests(&self) -> Vec<String> {
        self.state.lock().unwrap().requests.clone()
    }

    pub(super) fn url(&self, path: &str) -> String {
        format!("https://{}{path}", self.address)
    }

    pub(super) fn file_url(&self, name: &str) -> String {
        format!("file://{}", self.pki.path(name).display())
    }

    /// A login module that trusts the web server.
    pub(super) fn module(&self, options: &str) -> String {
        let (class, ca) = (super::class("OAuthBearerLoginModule"), self.pki.path("ca.crt"));
        format!("{class} required ssl.truststore.type=PEM ssl.truststore.location={ca:?} {options};")
    }

    pub(super) fn jwks(&self, key: &str) -> String {
        let modulus = format!(
            "openssl rsa -in {key}.key -noout -modulus | cut -d= -f2 | basenc -d --base16 | {ENCODE}"
        );
        json!({ "keys": [{ "kty": "RSA", "use": "sig", "kid": key, "n": self.pki.run(&modulus), "e": "AQAB" }] }).to_string()
    }

    /// A token of `alice` for ten minutes. `changes` replaces claims; null removes one.
    pub(super) fn token(&self, key: &str, changes: &Value) -> String {
        self.sign(&json!({ "alg": "RS256", "kid": key }), &format!("-sha256 -sign {key}.key"), changes)
    }

    /// Signs with these options of `openssl dgst`.
    pub(super) fn sign(&self, header: &Value, options: &str, changes: &Value) -> String {
        let mut claims =
            json!({ "iss": ISSUER, "aud": "millrace", "sub": "alice", "iat": now(), "exp": now() + 600 });
        let map = claims.as_object_mut().unwrap();
        map.extend(changes.as_object().unwrap().clone());
        map.retain(|_, value| !value.is_null());
        let signed = [header, &claims].map(|part| BASE64_URL_SAFE_NO_PAD.encode(part.to_string())).join(".");
        format!(
            "{signed}.{}",
            self.pki.run(&format!("printf %s {signed} | openssl dgst -binary {options} | {ENCODE}"))
        )
    }
}

const ENCODE: &str = "basenc -w0 --base64url | tr -d =";

/// Seconds since 1970.
pub(super) fn now() -> u64 {
    SystemTime::now().duration_since(UNIX_EPOCH).unwrap().as_secs()
}

fn respond(socket: TcpStream, config: &Arc<ServerConfig>, state: &Mutex<State>) -> std::io::Result<()> {
    let mut stream =
        BufReader::new(StreamOwned::new(ServerConnection::new(Arc::clone(config)).unwrap(), socket));
    let mut request = String::new();
    while stream.read_line(&mut request)? > 2 {}
    let length = request.lines().find_map(|line| line.strip_prefix("content-length: ")?.parse().ok());
    stream.by_ref().take(length.unwrap_or(0)).read_to_string(&mut request)?;
    let (status, body) = {
        let mut state = state.lock().unwrap();
        state.requests.push(request.clone());
        state
            .responses
            .get(request.split(' ').nth(1).unwrap_or_default())
            .cloned()
            .unwrap_or((503, String::new()))
    };
    let response = format!(
        "HTTP/1.1 {status} Status\r\ncontent-length: {}\r\nconnection: close\r\n\r\n{body}",
        body.len()
    );
    stream.get_mut().write_all(response.as_bytes())?;
    stream.get_mut().flush()
}
