//! Long computations on a user's input, in code that knows nothing of the server that runs it.

use std::sync::OnceLock;

/// A function that calls its argument once.
type Runner = fn(&mut dyn FnMut());

static RUNNER: OnceLock<Runner> = OnceLock::new();

/// Makes all such computations of this process run through a function, with which a server keeps them from delaying its other
/// tasks. Only the first call has an effect.
pub fn run_all_through(runner: Runner) {
    RUNNER.get_or_init(|| runner);
}

/// Runs a computation that may take long.
pub fn run<T>(compute: impl Fn() -> T) -> T {
    let mut outcome = None;
    if let Some(runner) = RUNNER.get() {
        runner(&mut || outcome = Some(compute()));
    }
    outcome.unwrap_or_else(compute)
}
