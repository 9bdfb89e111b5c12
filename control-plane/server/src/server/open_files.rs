//! The limit on open files (`RLIMIT_NOFILE`). Each connection of an agent or client uses one file descriptor.

use rustix::process::{Resource, getrlimit, setrlimit};

/// The descriptors reserved for the store, the listeners, and connections to clouds and members.
const RESERVED_FILES: u64 = 200;

/// Raises the soft limit to the hard limit, and returns how many of the `requested` connections it allows. Shells and service
/// managers default to 1,024 for the sake of old programs that use `select`, which is too few for a fleet.
pub(crate) fn raise_limit_for_connections(requested: usize) -> usize {
    let mut limit = getrlimit(Resource::Nofile);
    limit.current = limit.maximum;
    if let Err(error) = setrlimit(Resource::Nofile, limit) {
        tracing::warn!(%error, "failed to raise the limit on open files");
    }
    let Some(files) = soft_limit() else {
        return requested;
    };
    let allowed =
        usize::try_from(files.saturating_sub(RESERVED_FILES).max(1)).unwrap_or(usize::MAX);
    if allowed < requested {
        tracing::info!(
            files,
            connections = allowed,
            "--max-connections lowered to fit the limit on open files; raise `ulimit -Hn` or LimitNOFILE to allow more"
        );
    }
    requested.min(allowed)
}

/// Returns the current soft limit, or `None` if there is no limit.
pub(crate) fn soft_limit() -> Option<u64> {
    getrlimit(Resource::Nofile).current
}

/// Returns the number of open file descriptors.
pub(crate) fn count() -> Option<u64> {
    // The directory itself is open while it is read.
    let open = std::fs::read_dir("/proc/self/fd").ok()?.count();
    Some(open as u64 - 1)
}
