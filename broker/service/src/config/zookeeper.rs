//! In the container image, keeps the brokers of a Compose file for ZooKeeper from becoming separate clusters. Their settings
//! look like those of a single broker, so each new broker asks its network with a UDP multicast whether there are others.

use std::io;
use std::net::{Ipv4Addr, SocketAddr, UdpSocket};
use std::time::Duration;

use tracing::debug;

use super::{Inputs, OWN_CLUSTER_HELP, ServerConfig, volumes};

/// The number of the status port, but for UDP.
const PORT: u16 = 9644;
/// The group of all hosts, which routers do not forward. Podman would change the sender of a broadcast.
const ALL_HOSTS: Ipv4Addr = Ipv4Addr::new(224, 0, 0, 1);
const ATTEMPTS: usize = 5;
const ATTEMPT_TIMEOUT: Duration = Duration::from_millis(100);
const MESSAGE_BYTES_MAX: usize = 1400;

/// Answers the questions of later brokers from now on. A broker that has data always starts, so that its records stay available.
///
/// # Errors
/// This broker is new, and a broker with another id names the same ZooKeeper.
pub fn refuse_separate_clusters(inputs: &Inputs, config: &ServerConfig) -> Result<(), String> {
    if !config.cluster.ignores_zookeeper || !inputs.is_in_image() {
        return Ok(());
    }
    let settings = inputs.read()?;
    let zookeeper = settings.ignored.get("zookeeper.connect").map_or("", |it| it.trim());
    // Each container has a localhost of its own, as with Testcontainers.
    if zookeeper.is_empty() || ["localhost:", "127."].iter().any(|own| zookeeper.starts_with(own)) {
        return Ok(());
    }
    let own = Member { node_id: config.node_id, zookeeper: zookeeper.to_owned() };
    // Without multicast, only the warning that this broker is a cluster of its own remains.
    if let Err(error) = own.clone().answer_questions() {
        debug!("cannot answer other brokers for ZooKeeper: {error}");
    }
    if config.log_dirs.iter().any(|dir| volumes::has_data(dir)) {
        return Ok(());
    }
    match own.find_other() {
        Ok(Some((other_id, address))) => Err(format!(
            "broker {other_id} at {} also has zookeeper.connect={zookeeper}, but Millrace does not use ZooKeeper. \
             {OWN_CLUSTER_HELP}",
            address.ip()
        )),
        Ok(None) => Ok(()),
        Err(error) => {
            debug!("cannot look for other brokers for ZooKeeper: {error}");
            Ok(())
        }
    }
}

/// A broker that expects to join others through ZooKeeper. Questions and answers both describe their sender.
#[derive(Debug, Clone)]
struct Member {
    node_id: i32,
    zookeeper: String,
}

impl Member {
    fn message(&self, kind: &str) -> String {
        format!("millrace {kind} {} {}", self.node_id, self.zookeeper)
    }

    /// The sender's id, if the sender is another member of the same cluster.
    fn other_id(&self, kind: &str, message: &[u8]) -> Option<i32> {
        let text = str::from_utf8(message).ok()?.strip_prefix("millrace ")?.strip_prefix(kind)?;
        let (id, zookeeper) = text.trim_start().split_once(' ')?;
        id.parse::<i32>().ok().filter(|id| *id != self.node_id && zookeeper == self.zookeeper)
    }

    fn answer_questions(self) -> io::Result<()> {
        let socket = UdpSocket::bind((Ipv4Addr::UNSPECIFIED, PORT))?;
        let answer = move || {
            let mut buffer = [0; MESSAGE_BYTES_MAX];
            while let Ok((length, sender)) = socket.recv_from(&mut buffer) {
                if self.other_id("question", &buffer[..length]).is_some() {
                    // The sender asks again.
                    socket.send_to(self.message("answer").as_bytes(), sender).ok();
                }
            }
        };
        std::thread::Builder::new().name("zookeeper-peers".to_owned()).spawn(answer).map(drop)
    }

    fn find_other(&self) -> io::Result<Option<(i32, SocketAddr)>> {
        let socket = UdpSocket::bind((Ipv4Addr::UNSPECIFIED, 0))?;
        socket.set_read_timeout(Some(ATTEMPT_TIMEOUT))?;
        let mut buffer = [0; MESSAGE_BYTES_MAX];
        for _ in 0..ATTEMPTS {
            socket.send_to(self.message("question").as_bytes(), (ALL_HOSTS, PORT))?;
            if let Ok((length, sender)) = socket.recv_from(&mut buffer)
                && let Some(id) = self.other_id("answer", &buffer[..length])
            {
                return Ok(Some((id, sender)));
            }
        }
        Ok(None)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_another_id_with_the_same_zookeeper_is_another_member() {
        let member = |node_id, zookeeper: &str| Member { node_id, zookeeper: zookeeper.to_owned() };
        let own = member(1, "a:2181, b:2181");
        let other_id = |message: String| own.other_id("question", message.as_bytes());
        assert_eq!(other_id(member(2, "a:2181, b:2181").message("question")), Some(2));
        assert_eq!(other_id(member(2, "a:2181, b:2181").message("answer")), None);
        assert_eq!(other_id(member(2, "a:2181, b:2181/other").message("question")), None);
        assert_eq!(other_id(own.message("question")), None);
        assert_eq!(own.other_id("question", b"millrace question \xff"), None);
    }
}
