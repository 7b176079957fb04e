//! A broker in a cgroup with a memory limit.

use std::fs;
use std::path::PathBuf;

use millrace_tests::records::{batch, produce};
use millrace_tests::{Millrace, paths};

use crate::dynamic_settings::{BROKER, describe};

const LIMIT_BYTES: usize = 128 << 20;

/// A cgroup with a limit below that of the test, and one without a limit below it. Dropping it removes both.
struct Cgroups {
    outer: PathBuf,
}

impl Cgroups {
    fn create() -> Option<Self> {
        let own = fs::read_to_string("/proc/self/cgroup").ok()?;
        let (parent, file) = match own.lines().find_map(|line| line.split_once(":memory:")) {
            Some((_, path)) => (format!("/sys/fs/cgroup/memory{path}"), "memory.limit_in_bytes"),
            None => (format!("/sys/fs/cgroup{}", own.trim().strip_prefix("0::")?), "memory.max"),
        };
        let outer = PathBuf::from(parent).join(format!("millrace-test-{}", std::process::id()));
        fs::create_dir(&outer).ok()?;
        let cgroups = Self { outer };
        fs::write(cgroups.outer.join(file), LIMIT_BYTES.to_string()).ok()?;
        fs::create_dir(cgroups.outer.join("inner")).ok()?;
        Some(cgroups)
    }
}

impl Drop for Cgroups {
    fn drop(&mut self) {
        let _ = fs::remove_dir(self.outer.join("inner"));
        let _ = fs::remove_dir(&self.outer);
    }
}

#[test]
fn large_requests_do_not_exceed_the_limit_of_a_parent_cgroup() {
    let Some(cgroups) = Cgroups::create() else {
        return paths::report_skipped("memory-limit", "cgroups with a memory limit cannot be created here");
    };
    let directory = tempfile::tempdir().unwrap();
    let enter = format!("echo $$ >'{}/inner/cgroup.procs' && exec \"$@\"", cgroups.outer.display());
    let mut broker =
        Millrace::spawn_with(&["sh", "-c", &enter, "sh"], crate::free_address(), directory.path(), &[]);
    broker.wait_ready();
    broker.create_topic("orders", &[]);

    // Together, these requests are twice the limit. They are never complete, so the broker keeps what it has read.
    let unfinished = [&(15_i32 << 20).to_be_bytes()[..], &vec![0; (15 << 20) - 1]].concat();
    let mut connections: Vec<_> = std::iter::repeat_with(|| broker.connect()).take(17).collect();
    std::thread::scope(|scope| {
        for connection in &mut connections {
            connection.stream().set_write_timeout(Some(std::time::Duration::from_secs(1))).unwrap();
            scope.spawn(|| connection.try_send_bytes(&unfinished));
        }
    });
    assert_eq!(broker.process.exit_status(), None);
    let mut client = broker.connect();
    assert!(produce(&mut client, "orders", batch(&[b"small"])).error_code.is_ok());
    let budget = describe(&mut client, BROKER, "1", "queued.max.request.bytes").value;
    assert_eq!(budget, Some((LIMIT_BYTES / 4).to_string()));
    assert!(broker.process.output().contains("the memory limit is 128 MiB"));
}
