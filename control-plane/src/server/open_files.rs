//! How many files this process may have open. Each agent and each client is one.

use rustix::process::{Resource, getrlimit, setrlimit};

/// Files that stay free for the rest: the store, the listeners, connections to clouds and members.
const OTHERS: u64 = 200;

/// Raises the limit as far as the system allows, and tells how many of `wanted` connections there are files for. Shells and
/// service managers start programs with a limit of 1,024, for the sake of old ones that use `select`; a fleet is larger.
pub fn for_connections(wanted: usize) -> usize {
    let mut limit = getrlimit(Resource::Nofile);
    limit.current = limit.maximum;
    if let Err(error) = setrlimit(Resource::Nofile, limit) {
        tracing::warn!(%error, "the limit on open files stays as it is");
    }
    let Some(files) = limit_now() else {
        return wanted;
    };
    let affordable = usize::try_from(files.saturating_sub(OTHERS).max(1)).unwrap_or(usize::MAX);
    if affordable < wanted {
        tracing::info!(
            files,
            connections = affordable,
            "fewer connections than --max-connections: each takes a file"
        );
    }
    wanted.min(affordable)
}

/// How many files may be open now. None: any number.
pub fn limit_now() -> Option<u64> {
    getrlimit(Resource::Nofile).current
}

/// How many are open.
pub fn count() -> Option<u64> {
    // The folder itself is open while it is read.
    let open = std::fs::read_dir("/proc/self/fd").ok()?.count();
    Some(open as u64 - 1)
}
