//! Object stores for backups: a directory, SeaweedFS for S3, and Azurite for Azure. The servers listen only on the loopback
//! interface, accept only their static keys, and send no telemetry.

use std::collections::BTreeMap;
use std::io::{Read as _, Write as _};
use std::net::{Ipv4Addr, TcpStream};
use std::path::PathBuf;
use std::process::Command;
use std::time::Duration;

use tempfile::TempDir;

use crate::{Process, free_ports, paths, until_within};

const START_MAX: Duration = Duration::from_secs(120);

/// An empty store, which is removed when it is dropped.
#[derive(Debug)]
pub struct ObjectStore {
    /// The value of `object.storage.url`.
    pub url: String,
    /// The value of `object.storage.endpoint`.
    pub endpoint: Option<String>,
    /// The environment variables with the keys.
    pub variables: BTreeMap<String, String>,
    /// The server, unless the store is a directory.
    pub process: Option<Process>,
    _directory: TempDir,
}

impl ObjectStore {
    /// A temporary directory.
    #[must_use]
    pub fn directory() -> Self {
        let directory = temporary_directory();
        let url = format!("file://{}", directory.path().display());
        Self { url, endpoint: None, variables: BTreeMap::new(), process: None, _directory: directory }
    }

    /// A server with the bucket `backups`. The test fails if `tests/setup` has not installed it.
    #[must_use]
    pub fn seaweedfs() -> Option<Self> {
        Self::seaweedfs_with("test", &[])
    }

    /// As [`ObjectStore::seaweedfs`], with another key and further options of the server.
    #[must_use]
    pub fn seaweedfs_with(key_id: &str, options: &[String]) -> Option<Self> {
        let mut command = Command::new(installed("seaweedfs", "bin/weed")?);
        let (directory, first) = (temporary_directory(), free_ports(8));
        let variables = owned([("AWS_ACCESS_KEY_ID", key_id), ("AWS_SECRET_ACCESS_KEY", "testtest")]);
        command.current_dir(directory.path()).envs(&variables);
        command.args(["server", "-dir=.", "-ip=127.0.0.1", "-ip.bind=127.0.0.1", "-master.telemetry=false"]);
        command.args(["-master.volumeSizeLimitMB=256", "-volume.max=64", "-s3", "-s3.port.iceberg=0"]);
        command.args(["-filer.localSocket=filer.sock", "-s3.localSocket=s3.sock"]).args(options);
        for (part, port) in ["s3", "filer", "master", "volume"].into_iter().zip((first..).step_by(2)) {
            command.args([format!("-{part}.port={port}"), format!("-{part}.port.grpc={}", port + 1)]);
        }
        let mut process = Process::start(command, &directory.path().join("server.log"));
        // A bucket is a directory of the filer. The master has a place for objects once the volume server has registered.
        for (port, request) in
            [(first + 2, "POST /buckets/backups/"), (first + 4, "GET /dir/assign"), (first, "GET /status")]
        {
            wait(&mut process, request, || succeeds(port, request));
        }
        let (url, endpoint) = ("s3://backups/tests".to_owned(), Some(format!("http://127.0.0.1:{first}")));
        Some(Self { url, endpoint, variables, process: Some(process), _directory: directory })
    }

    /// A server with the container `backups`. The test fails if `tests/setup` has not installed it.
    #[must_use]
    pub fn azurite() -> Option<Self> {
        let script = installed("azurite", "azurite/serve.mjs")?;
        let (directory, port) = (temporary_directory(), free_ports(1));
        let variables =
            owned([("AZURE_STORAGE_ACCOUNT_NAME", "test"), ("AZURE_STORAGE_ACCOUNT_KEY", "dGVzdHRlc3Q=")]);
        let mut command = Command::new("node");
        command.arg(script).arg(port.to_string()).current_dir(directory.path()).envs(&variables);
        let log = directory.path().join("server.log");
        let mut process = Process::start(command, &log);
        wait(&mut process, "Azurite starts", || {
            std::fs::read_to_string(&log).unwrap().contains("container created")
        });
        let (url, endpoint) =
            ("az://backups/tests".to_owned(), Some(format!("http://127.0.0.1:{port}/test")));
        Some(Self { url, endpoint, variables, process: Some(process), _directory: directory })
    }

    /// The settings of a broker that uses this store.
    #[must_use]
    pub fn settings(&self) -> Vec<String> {
        let endpoint = self.endpoint.iter().map(|endpoint| format!("object.storage.endpoint={endpoint}"));
        endpoint.chain([format!("object.storage.url={}", self.url)]).collect()
    }

    /// A command that runs another one with the keys, for [`crate::Millrace::spawn_with`].
    #[must_use]
    pub fn launcher(&self) -> Vec<String> {
        let variables = self.variables.iter().map(|(name, value)| format!("{name}={value}"));
        std::iter::once("env".to_owned()).chain(variables).collect()
    }
}

fn temporary_directory() -> TempDir {
    tempfile::Builder::new().prefix("millrace-store-").tempdir().unwrap()
}

fn owned(variables: [(&str, &str); 2]) -> BTreeMap<String, String> {
    variables.into_iter().map(|(name, value)| (name.to_owned(), value.to_owned())).collect()
}

fn installed(part: &str, file: &str) -> Option<PathBuf> {
    let path = paths::cache().join(file);
    if path.exists() && paths::cache().join("stamps").join(part).exists() {
        return Some(path);
    }
    paths::missing_tool(part);
    None
}

fn wait(server: &mut Process, what: &str, is_done: impl Fn() -> bool) {
    until_within(START_MAX, what, || {
        assert!(server.exit_status().is_none(), "the store has ended: {}", server.output());
        is_done().then_some(())
    });
}

fn succeeds(port: u16, request: &str) -> bool {
    let status = || {
        let (mut stream, mut start) = (TcpStream::connect((Ipv4Addr::LOCALHOST, port))?, [0; 10]);
        stream.set_read_timeout(Some(START_MAX))?;
        write!(stream, "{request} HTTP/1.0\r\nContent-Length: 0\r\n\r\n")?;
        stream.read_exact(&mut start).map(|()| start[9])
    };
    matches!(status(), Ok(b'2'))
}
