//! The disk of a broker: an ext4 file system on a loop device, which can fill up, hang and lose what was not synced. It exists
//! only in the namespaces of the test process.

use std::fs::File;
use std::path::{Path, PathBuf};
use std::process::Command;
use std::sync::mpsc::{self, RecvTimeoutError, Sender};
use std::thread::JoinHandle;
use std::time::Duration;

use rustix::fs::{FallocateFlags, fallocate};

use super::network::{Host, run};

const BLOCK_BYTES: u64 = 4096;
/// `EXT4_IOC_SHUTDOWN` with `EXT4_GOING_FLAGS_NOLOGFLUSH`: neither data nor the journal is written any more.
const SHUT_DOWN: &str = "import fcntl, os, struct, sys
fcntl.ioctl(os.open(sys.argv[1], os.O_RDONLY), 0x8004587D, struct.pack('I', 2))";

/// A mounted file system; thawed and unmounted when dropped.
pub(super) struct Disk {
    id: Host,
    path: String,
    /// A file without a name that takes the free space.
    filler: Option<File>,
    /// A thread that freezes the file system again and again, until the sender is dropped.
    slowing: Option<(Sender<()>, JoinHandle<()>)>,
}

impl Disk {
    /// Mounts a new file system; `None` if this machine cannot. Call `network::connect` first, which provides `/run`.
    pub(super) fn create(id: Host, path: &Path, size_mib: u64) -> Option<Self> {
        std::fs::create_dir_all(path).unwrap();
        File::create(image(id)).unwrap().set_len(size_mib << 20).unwrap();
        let mut format = Command::new("mkfs.ext4");
        format.args(["-q", "-m", "0", "-b", &BLOCK_BYTES.to_string(), &image(id)]);
        let mut mount = Command::new("mount");
        mount.args(["-o", "loop", &image(id)]).arg(path);
        for mut command in [format, mount] {
            command.output().ok().filter(|output| output.status.success())?;
        }
        std::fs::remove_dir(path.join("lost+found")).unwrap();
        Some(Self { id, path: path.display().to_string(), filler: None, slowing: None })
    }

    pub(super) fn free_bytes(&self) -> u64 {
        let found = rustix::fs::statvfs(&self.path).unwrap();
        found.f_bavail * found.f_frsize
    }

    /// Takes all free space but `left_bytes`.
    pub(super) fn fill(&mut self, left_bytes: u64) {
        let filler = tempfile::tempfile_in(&self.path).unwrap();
        let (mut size, mut step) = (0, self.free_bytes());
        while step >= BLOCK_BYTES {
            step = step.min(self.free_bytes().saturating_sub(left_bytes));
            match fallocate(&filler, FallocateFlags::empty(), size, step) {
                Ok(()) => size += step,
                Err(_) => step /= 2,
            }
        }
        self.filler = Some(filler);
    }

    /// All writes wait.
    pub(super) fn freeze(&self) {
        freeze(self.id, &self.path);
    }

    /// Writes wait for up to `delay`.
    pub(super) fn slow_down(&mut self, delay: Duration) {
        let (id, path) = (self.id, self.path.clone());
        let (sender, receiver) = mpsc::channel();
        let thread = std::thread::spawn(move || {
            while receiver.recv_timeout(delay / 20) == Err(RecvTimeoutError::Timeout) {
                freeze(id, &path);
                std::thread::sleep(delay);
                thaw(id);
            }
        });
        self.slowing = Some((sender, thread));
    }

    /// Ends [`Disk::fill`], [`Disk::freeze`] and [`Disk::slow_down`].
    pub(super) fn restore(&mut self) {
        if let Some((sender, thread)) = self.slowing.take() {
            drop(sender);
            let _ = thread.join();
        }
        thaw(self.id);
        self.filler = None;
    }

    pub(super) fn sync(&self) {
        rustix::fs::syncfs(File::open(&self.path).unwrap()).unwrap();
    }

    /// Loses everything that is only in the page cache, as a power loss does. No process may use the disk.
    pub(super) fn lose_unsynced(&self) {
        run("python3", &["-c", SHUT_DOWN, &self.path]);
        run("umount", &[&self.path]);
        run("mount", &["-o", "loop", &image(self.id), &self.path]);
    }
}

impl Drop for Disk {
    fn drop(&mut self) {
        self.restore();
        let _ = Command::new("umount").args(["--lazy", &self.path]).status();
    }
}

fn image(id: Host) -> String {
    format!("/run/disk-{id}")
}

/// A link to the file system while it is frozen. If the test process is killed, `network::isolate` thaws it through this link.
fn frozen_link(id: Host) -> PathBuf {
    format!("/run/millrace-frozen-{id}").into()
}

fn freeze(id: Host, path: &str) {
    std::os::unix::fs::symlink(path, frozen_link(id)).unwrap();
    run("fsfreeze", &["--freeze", path]);
}

fn thaw(id: Host) {
    if let Ok(path) = std::fs::read_link(frozen_link(id)) {
        let _ = Command::new("fsfreeze").arg("--unfreeze").arg(path).status();
        let _ = std::fs::remove_file(frozen_link(id));
    }
}
