//! Keeps long computations from delaying the runtime's other tasks, such as heartbeats.

use tokio::runtime::{Handle, RuntimeFlavor};

/// Hands this thread's other tasks to another thread while `compute` runs.
pub fn off_worker_thread<T>(compute: impl FnOnce() -> T) -> T {
    if Handle::try_current()
        .is_ok_and(|handle| handle.runtime_flavor() == RuntimeFlavor::MultiThread)
    {
        tokio::task::block_in_place(compute)
    } else {
        compute()
    }
}
