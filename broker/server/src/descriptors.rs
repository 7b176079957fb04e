//! The limit of open files, which log files and client connections share.

use millrace_http::CONNECTIONS_MAX;
use rustix::process::{Resource, Rlimit, getrlimit, setrlimit};
use tracing::{debug, warn};

/// File descriptors for listeners, the metadata log, directories and libraries.
const RESERVED: usize = 64;
const LOG_FILES_MIN: usize = 32;
const CONNECTIONS_MIN: usize = 16;

/// Used if there is no hard limit, as on macOS, which may refuse more than this (`OPEN_MAX`).
const UNLIMITED: u64 = 10_240;

/// A busy broker may exceed a lower limit.
const RECOMMENDED_MIN: usize = 4096;

/// Raises the soft limit of open files to the hard limit, and returns it.
pub(crate) fn raise() -> usize {
    let Rlimit { current, maximum } = getrlimit(Resource::Nofile);
    let wanted = maximum.unwrap_or(UNLIMITED);
    if current.is_some_and(|current| current < wanted)
        && let Err(error) = setrlimit(Resource::Nofile, Rlimit { current: Some(wanted), maximum })
    {
        debug!("cannot raise the limit of open files: {error}");
    }
    let limit = getrlimit(Resource::Nofile).current.unwrap_or(UNLIMITED) as usize;
    if limit < RECOMMENDED_MIN {
        warn!(
            "the system allows {limit} open files, connections included; `ulimit -n` or LimitNOFILE raise that"
        );
    }
    limit
}

/// File descriptors by use.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) struct Shares {
    pub(crate) log_files: usize,
    /// Client connections.
    pub(crate) connections: usize,
}

/// Divides `limit` file descriptors, so that connections cannot use those of the logs. `log_files` is
/// `log.max.open.files`.
pub(crate) fn share(limit: usize, log_files: Option<usize>) -> Shares {
    let log_files = log_files.unwrap_or((limit / 4).max(LOG_FILES_MIN));
    let others = log_files.saturating_add(CONNECTIONS_MAX + RESERVED);
    Shares { log_files, connections: limit.saturating_sub(others).max(CONNECTIONS_MIN) }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn connections_leave_descriptors_for_logs_and_http() {
        assert_eq!(share(20_000, None), Shares { log_files: 5_000, connections: 14_872 });
        assert_eq!(share(1_024, Some(500)), Shares { log_files: 500, connections: 396 });
        let Shares { log_files, connections } = share(300, None);
        assert!(log_files + connections + CONNECTIONS_MAX + RESERVED <= 300);
    }
}
