//! A network of brokers, each in its own Linux network namespace. Everything lives in namespaces of the test process, so the
//! kernel removes it when the process ends, however it ends.

use std::net::{IpAddr, Ipv4Addr, SocketAddr};
use std::process::Command;

use millrace_tests::paths;

/// Set in the process that runs in its own namespaces, to a file in which that process confirms the name of its test.
const ISOLATED: &str = "MILLRACE_FAULTS_ISOLATED";
/// A hardware address that no interface has.
const NOWHERE: &str = "02:00:00:00:00:01";
const BRIDGE: &str = "brokers";

/// A host in the network: a broker's node id, or [`CLIENTS`].
pub(super) type Host = i32;

/// The host on which all clients run.
pub(super) const CLIENTS: Host = 254;

/// Runs its arguments as process 1 of a new process namespace. A process that waits for a frozen file system cannot be killed,
/// so a shell outside of the namespace thaws the test's disks when process 1 has ended. See `Disk::freeze`.
const IN_PROCESS_NAMESPACE: &str = r#"
setsid sh -c 'while [ -h /proc/1/fd/1 ]; do sleep 0.2; done
    for disk in /run/millrace-frozen-*; do fsfreeze --unfreeze "$disk"; done' </dev/null >/dev/null 2>&1 &
exec unshare --pid --fork --kill-child sh -c 'mount -t proc proc /proc && exec "$@"' sh "$@"
"#;

/// Runs a test of this program again in new network, mount and process namespaces. Returns true in that process.
pub(super) fn isolate(test: &str) -> bool {
    if let Some(confirmation) = std::env::var_os(ISOLATED) {
        std::fs::write(confirmation, test).unwrap();
        return true;
    }
    // These tests start many processes, so they run one after the other, also with `cargo test`.
    let turn = millrace_tests::lock_file("faults");
    turn.lock().unwrap();
    if !can_isolate() {
        return false;
    }
    let confirmation = tempfile::NamedTempFile::new().unwrap();
    let mut command = unshare();
    command.args(["sh", "-c", IN_PROCESS_NAMESPACE, "sh"]).arg(std::env::current_exe().unwrap());
    command.args(["--exact", test, "--nocapture"]).env(ISOLATED, confirmation.path());
    command.env("MILLRACE_BIN", paths::millrace());
    assert!(command.status().unwrap().success(), "see above");
    assert_eq!(std::fs::read_to_string(confirmation).unwrap(), test, "no test has this name");
    false
}

fn unshare() -> Command {
    let mut command = Command::new("setpriv");
    // If this process is killed, the kernel kills the other one, too.
    command.args(["--pdeathsig", "KILL", "unshare", "--net", "--mount"]);
    command
}

/// Notes that tests are left out if this machine cannot create the namespaces.
fn can_isolate() -> bool {
    let probe = ["--pid", "--fork", "--mount-proc", "ip", "link", "add", BRIDGE, "type", "bridge"];
    let works = unshare().args(probe).output().is_ok_and(|output| output.status.success());
    if !works {
        paths::report_skipped(
            "random-faults",
            "cannot create network namespaces (not root, or no iproute2?)",
        );
    }
    works
}

#[test]
fn isolate_fails_if_it_runs_no_test() {
    if can_isolate() {
        let panic = std::panic::catch_unwind(|| isolate("misspelled")).unwrap_err();
        assert!(panic.downcast_ref::<String>().unwrap().contains("no test has this name"));
    }
}

/// The address of a host.
pub(super) fn address(host: Host, port: u16) -> SocketAddr {
    SocketAddr::new(IpAddr::V4(Ipv4Addr::new(10, 0, 0, u8::try_from(host).unwrap())), port)
}

/// The command that runs another one on a broker's host.
pub(super) fn launcher(host: Host) -> [String; 4] {
    ["ip", "netns", "exec", &namespace(host)].map(str::to_owned)
}

/// As [`launcher`], but without a mount namespace of its own, which would keep the disks of other brokers mounted.
pub(super) fn launcher_with_shared_mounts(host: Host) -> [String; 2] {
    ["nsenter".to_owned(), format!("--net=/run/netns/{}", namespace(host))]
}

fn namespace(host: Host) -> String {
    format!("broker-{host}")
}

/// Connects `brokers` hosts and the clients with a bridge.
pub(super) fn connect(brokers: Host) {
    // `ip` keeps the names of namespaces in /run/netns. Other processes must not see them.
    run("mount", &["-t", "tmpfs", "run", "/run"]);
    run("ip", &["link", "add", BRIDGE, "type", "bridge"]);
    run("ip", &["address", "add", &format!("{}/24", address(CLIENTS, 0).ip()), "dev", BRIDGE]);
    run("ip", &["link", "set", "lo", "up"]);
    run("ip", &["link", "set", BRIDGE, "up"]);
    for broker in 1..=brokers {
        let (name, port) = (namespace(broker), format!("port-{broker}"));
        run("ip", &["netns", "add", &name]);
        run("ip", &["link", "add", &port, "type", "veth", "peer", "name", "eth0", "netns", &name]);
        run("ip", &["link", "set", &port, "master", BRIDGE, "up"]);
        run(
            "ip",
            &["-n", &name, "address", "add", &format!("{}/24", address(broker, 0).ip()), "dev", "eth0"],
        );
        run("ip", &["-n", &name, "link", "set", "lo", "up"]);
        run("ip", &["-n", &name, "link", "set", "eth0", "up"]);
    }
}

/// Replaces a file of the system, only for the processes of this test. Call it after [`connect`].
pub(super) fn replace_file(path: &str, text: &str) {
    assert!(std::env::var_os(ISOLATED).is_some(), "the test has no mount namespace of its own");
    let own = format!("/run/{}", path.replace('/', "-"));
    std::fs::write(&own, text).unwrap();

    // With systemd, the file can be a link into /run, which is empty here.
    if let Ok(link) = std::fs::read_link(path)
        && let Ok(rest) = link.strip_prefix("/run").or_else(|_| link.strip_prefix("../run"))
    {
        let target = std::path::Path::new("/run").join(rest);
        std::fs::create_dir_all(target.parent().unwrap()).unwrap();
        std::fs::write(target, "").unwrap();
    }
    run("mount", &["--bind", &own, path]);
}

/// Drops all packets from one host to another, without an error for the sender.
pub(super) fn cut(from: Host, to: Host) {
    neighbour(from, "replace", to, &["lladdr", NOWHERE, "nud", "permanent"]);
}

/// Ends [`cut`].
pub(super) fn restore(from: Host, to: Host) {
    neighbour(from, "delete", to, &[]);
}

/// Limits the bytes per second that a broker receives. Packets wait up to 200 ms, and are dropped after that.
pub(super) fn limit(broker: Host, bytes_per_second: u32) {
    let (port, rate) = (format!("port-{broker}"), format!("{bytes_per_second}bps"));
    let bucket = ["tbf", "rate", &rate, "burst", "64kb", "latency", "200ms"];
    run("tc", &[&["qdisc", "add", "dev", &port, "root"][..], &bucket].concat());
}

/// Ends [`limit`].
pub(super) fn remove_limit(broker: Host) {
    run("tc", &["qdisc", "delete", "dev", &format!("port-{broker}"), "root"]);
}

/// The state of a TCP socket.
pub(super) struct Socket {
    pub(super) unread_bytes: u64,
    pub(super) sent_ago_ms: u64,
    pub(super) received_ago_ms: u64,
}

/// The socket on which a broker has last received bytes from `peer`.
pub(super) fn socket(broker: Host, peer: SocketAddr) -> Option<Socket> {
    let mut command = Command::new("ss");
    command.args(["--net", &namespace(broker), "--tcp", "--numeric", "--info", "--oneline", "--no-header"]);
    let output = command.args(["state", "established", "dst", &peer.to_string()]).output().unwrap();
    assert!(output.status.success(), "ss: {}", String::from_utf8_lossy(&output.stderr));
    let parse = |line: &str| {
        // The first column has no label, and `ss` omits times that are 0.
        let [unread_bytes, sent_ago_ms, received_ago_ms] = ["", "lastsnd:", "lastrcv:"].map(|label| {
            let value = line.split_whitespace().find_map(|field| field.strip_prefix(label));
            value.map_or(0, |value| value.parse().unwrap())
        });
        Socket { unread_bytes, sent_ago_ms, received_ago_ms }
    };
    String::from_utf8_lossy(&output.stdout).lines().map(parse).min_by_key(|socket| socket.received_ago_ms)
}

/// Changes which hardware address `from` uses for `to`.
fn neighbour(from: Host, action: &str, to: Host, settings: &[&str]) {
    let (name, to) = (namespace(from), address(to, 0).ip().to_string());
    let (namespace, device) = if from == CLIENTS { (vec![], BRIDGE) } else { (vec!["-n", &*name], "eth0") };
    let entry = ["neighbour", action, &to, "dev", device];
    run("ip", &[&namespace[..], &entry, settings].concat());
}

/// Runs a command and requires that it succeeds.
pub(super) fn run(program: &str, arguments: &[&str]) {
    let output = Command::new(program).args(arguments).output().unwrap();
    assert!(output.status.success(), "{program} {arguments:?}: {}", String::from_utf8_lossy(&output.stderr));
}
