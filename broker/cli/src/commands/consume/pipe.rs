//! Watches the pipe at standard output, because a successful write does not mean that its reader gets the record.

use std::io::stdout;
use std::time::Duration;

use rustix::event::{PollFd, PollFlags, Timespec, poll};
use tokio::time::{Instant, sleep};

/// The kernel has no event for an empty pipe.
const PAUSE_MAX: Duration = Duration::from_millis(20);

/// How the wait for the reader has ended.
pub(super) enum Drain {
    Read,
    Closed,
    TimedOut,
}

/// Waits until the reader has taken all bytes.
pub(super) async fn drain(timeout: Duration) -> Drain {
    let started = Instant::now();
    loop {
        // In this order, because a reader such as `head` takes its line and then leaves.
        let was_closed = is_closed();
        if rustix::io::ioctl_fionread(stdout()).unwrap_or(0) == 0 {
            return Drain::Read;
        }
        if was_closed {
            return Drain::Closed;
        }
        if started.elapsed() >= timeout {
            return Drain::TimedOut;
        }
        sleep(started.elapsed().min(PAUSE_MAX)).await;
    }
}

/// Whether the reader has left.
pub(super) fn is_closed() -> bool {
    let out = stdout();
    let mut descriptors = [PollFd::new(&out, PollFlags::OUT)];
    poll(&mut descriptors, Some(&Timespec::default())).is_ok()
        && descriptors[0].revents().intersects(PollFlags::ERR | PollFlags::HUP)
}
