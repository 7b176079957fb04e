//! Makes the next request of a connection wait until the batches before it are appended, and until other connections have had
//! their turn. It does not wait for the followers to copy these batches.

use std::sync::atomic::{AtomicBool, AtomicUsize, Ordering};

use parking_lot::Mutex;
use tokio_util::sync::{CancellationToken, DropGuard};

/// A connection's task lets other tasks run after it has decompressed this many bytes.
pub(crate) const TURN_BYTES_MAX: usize = 1 << 20;

/// The time in which a connection starts one request after the other.
#[derive(Debug, Default)]
pub(crate) struct Turn {
    is_obeyed: AtomicBool,
    has_ended: AtomicBool,
    decompressed_bytes: AtomicUsize,
    /// Cancelled when the latest append outside the connection's task has ended.
    appended: Mutex<Option<CancellationToken>>,
}

impl Turn {
    /// Counts bytes that the connection's task has decompressed.
    pub(crate) fn count(&self, bytes: usize) {
        if bytes > 0 && self.decompressed_bytes.fetch_add(bytes, Ordering::Relaxed) + bytes >= TURN_BYTES_MAX
        {
            self.end();
        }
    }

    /// Whether the transport asks for the end of a turn. Otherwise [`Turn::hold`] has no effect.
    pub(crate) fn is_obeyed(&self) -> bool {
        self.is_obeyed.load(Ordering::Relaxed)
    }

    /// Keeps the connection from starting requests until the result is dropped.
    pub(crate) fn hold(&self) -> DropGuard {
        self.end();
        self.appended.lock().insert(CancellationToken::new()).clone().drop_guard()
    }

    fn end(&self) {
        self.decompressed_bytes.store(0, Ordering::Relaxed);
        self.has_ended.store(true, Ordering::Relaxed);
    }

    /// Whether a turn has ended since the last call.
    pub(super) fn take_end(&self) -> bool {
        self.is_obeyed.store(true, Ordering::Relaxed);
        self.has_ended.load(Ordering::Relaxed) && self.has_ended.swap(false, Ordering::Relaxed)
    }

    /// Waits for the next turn.
    pub(super) fn wait(&self) -> impl Future<Output = ()> + Send + use<> {
        let appended = self.appended.lock().clone();
        async move {
            match appended {
                Some(appended) if !appended.is_cancelled() => appended.cancelled().await,
                _ => tokio::task::yield_now().await,
            }
        }
    }
}
