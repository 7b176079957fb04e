//! TLS: listeners, keystores, client certificates and reloads, with keys from `openssl` and `keytool`.

mod algorithms;
mod clients;
mod cluster;
mod dev;
mod keystores;
mod limits;
mod nodes;
mod password_files;
mod patterns;
mod protocols;
mod reload;
mod streams;

use std::io::{self, Read as _, Write as _};
use std::net::{SocketAddr, TcpStream};
use std::process::Command;
use std::sync::Arc;

use millrace_client::net::Tls;
use millrace_security::tls::{Certificate, Credentials, TlsSettings};
use millrace_tests::{DEADLINE, Millrace, Pki, local_address, metric, paths, until};
use rustls::pki_types::UnixTime;

/// A broker with a plaintext listener and the listener SSL.
struct Secured {
    broker: Millrace,
    tls: SocketAddr,
    http: SocketAddr,
    pki: Pki,
}

impl Secured {
    /// The broker has `keystore.pem`, and trusts `truststore.pem`, which starts with the CA of `alice`.
    fn start(overrides: &[&str]) -> Self {
        let pki = Pki::default();
        pki.issue("broker", "ca");
        pki.issue("alice", "ca");
        pki.join("keystore.pem", &["broker.pem"]);
        pki.join("truststore.pem", &["ca.crt"]);
        let (plain, tls, http) = (local_address(), local_address(), local_address());
        let mut settings =
            vec![format!("listeners=PLAINTEXT://{plain},SSL://{tls}"), format!("http.listen={http}")];
        settings.push(pki.setting("ssl.keystore.location", "keystore.pem"));
        settings.push(pki.setting("listener.name.ssl.ssl.truststore.location", "truststore.pem"));
        let settings: Vec<_> = settings.iter().map(String::as_str).chain(overrides.iter().copied()).collect();
        let launcher = ["env", "MILLRACE_LOG_LEVEL=info,millrace_network::listener=debug"];
        let mut broker = Millrace::spawn_with(&launcher, plain, &pki.path(""), &settings);
        broker.wait_ready();
        Self { broker, tls, http, pki }
    }

    fn connect(&self, user: Option<&str>) -> Client {
        Client::connect(self.tls, &properties(&self.pki, user))
    }

    fn lines_with(&self, text: &str) -> usize {
        self.broker.process.output().lines().filter(|line| line.contains(text)).count()
    }

    fn wait_for_line(&self, text: &str) {
        until(&format!("the broker logs {text}"), || (self.lines_with(text) > 0).then_some(()));
    }

    fn refused(&self, listener: &str, reason: &str) -> f64 {
        let series =
            format!(r#"millrace_connections_refused_total{{listener="{listener}",reason="{reason}"}}"#);
        metric(self.http, &series).unwrap_or(0.0)
    }
}

/// The properties of a client that trusts `ca`.
fn properties(pki: &Pki, user: Option<&str>) -> Vec<String> {
    let mut all = vec!["security.protocol=SSL".to_owned(), pki.setting("ssl.truststore.location", "ca.crt")];
    all.extend(user.map(|user| pki.setting("ssl.keystore.location", &format!("{user}.pem"))));
    all
}

/// Runs `millrace LINE` with these properties. Returns the output of a success or the errors of a failure.
fn millrace(line: &str, address: SocketAddr, properties: &[String]) -> Result<String, String> {
    let file = tempfile::NamedTempFile::new().unwrap();
    std::fs::write(file.path(), properties.join("\n")).unwrap();
    let mut command = Command::new(paths::millrace());
    command.args(line.split(' ')).args(["--bootstrap-server", &address.to_string(), "--command-config"]);
    outcome(command.arg(file.path()))
}

fn outcome(command: &mut Command) -> Result<String, String> {
    let output = command.output().unwrap();
    let text = |bytes| String::from_utf8(bytes).unwrap();
    if output.status.success() { Ok(text(output.stdout)) } else { Err(text(output.stderr)) }
}

/// Writes different lines of 1,000 bytes to the file `records`, and returns them.
fn write_records(pki: &Pki, count: usize) -> String {
    let records: String = (0..count).map(|number| format!("{number:09}").repeat(111) + "\n").collect();
    pki.write("records", &records);
    records
}

#[track_caller]
fn assert_fails(result: Result<String, String>, cause: &str) {
    assert!(result.as_ref().is_err_and(|error| error.contains(cause)), "expected {cause}: {result:?}");
}

/// One connection, which is never opened again.
struct Client(rustls::StreamOwned<rustls::ClientConnection, TcpStream>);

impl Client {
    fn config(properties: &[String]) -> Arc<rustls::ClientConfig> {
        let get =
            |key: &str| properties.iter().rev().find_map(|line| line.strip_prefix(key)?.strip_prefix('='));
        let settings = TlsSettings::new(get).unwrap();
        let contents = settings.read(Tls::read_file).unwrap();
        // An hour ago, so that the client does not notice that its certificate has expired.
        let now =
            UnixTime::since_unix_epoch(std::time::Duration::from_secs(UnixTime::now().as_secs() - 3600));
        Arc::new(Credentials::new(&settings, &contents, Vec::new, now).unwrap().client().unwrap())
    }

    fn connect(address: SocketAddr, properties: &[String]) -> Self {
        let session = rustls::ClientConnection::new(Self::config(properties), address.ip().into()).unwrap();
        let socket = TcpStream::connect(address).unwrap();
        socket.set_read_timeout(Some(DEADLINE)).unwrap();
        Self(rustls::StreamOwned::new(session, socket))
    }

    fn send(&mut self, api: i16, version: i16, body: &[u8]) -> io::Result<()> {
        let request = [&api.to_be_bytes()[..], &version.to_be_bytes(), &[0, 0, 0, 7, 0, 0], body].concat();
        self.0.write_all(&[&(request.len() as u32).to_be_bytes()[..], &request].concat())
    }

    /// Sends ApiVersions and reads the response.
    fn call(&mut self) -> io::Result<()> {
        self.send(18, 0, &[])?;
        let mut length = [0; 4];
        self.0.read_exact(&mut length)?;
        let mut response = vec![0; u32::from_be_bytes(length) as usize];
        self.0.read_exact(&mut response)?;
        assert_eq!(response[..6], [0, 0, 0, 7, 0, 0]);
        Ok(())
    }

    fn broker_certificate(&mut self) -> Certificate {
        self.call().unwrap();
        Certificate::parse(&self.0.conn.peer_certificates().unwrap()[0]).unwrap()
    }
}
