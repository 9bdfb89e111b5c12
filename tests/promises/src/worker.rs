//! Plays each simulated history in a process of its own, so that none depends on an earlier one, and a panic or a hang ends only it.

use std::{os::unix::process::ExitStatusExt as _, process::Stdio, time::Duration};

use rustix::process::{Resource, getrlimit, setrlimit};
use tokio::{io::AsyncWriteExt as _, process::Command};

use crate::{
    history::History,
    play::Outcome,
    simulated::{self, Pause},
};

/// A history that takes more processor time is in a loop that never waits. The time on the clock depends on what else the machine runs.
const PROCESSOR_TIME: Duration = Duration::from_mins(3);
/// A history that takes longer is deadlocked.
const TIMEOUT: Duration = Duration::from_mins(20);

pub fn parallelism() -> usize {
    std::thread::available_parallelism().map_or(1, usize::from)
}

/// Plays a history in a child process.
pub async fn simulate(history: &History) -> Result<Outcome, String> {
    simulate_with(history, None).await
}

/// Does so with the variable that switches a planted fault on.
pub async fn simulate_with(history: &History, fault: Option<&str>) -> Result<Outcome, String> {
    let run = async {
        let mut command = Command::new(std::env::current_exe()?);
        let mut child = command
            .arg("worker")
            .envs(fault.map(|name| (name, "1")))
            .stdin(Stdio::piped())
            .stdout(Stdio::piped())
            .kill_on_drop(true)
            .spawn()?;
        if let Some(mut input) = child.stdin.take() {
            input.write_all(&serde_json::to_vec(history)?).await?;
        }
        child.wait_with_output().await
    };
    let output = tokio::time::timeout(TIMEOUT, run)
        .await
        .map_err(|_| "the simulation does not end".to_owned())?;
    let output = output.map_err(|error| format!("failed to run the simulation: {error}"))?;
    if output.status.signal() == Some(libc::SIGXCPU) {
        return Err("the simulation does not end: it has used up its processor time".to_owned());
    }
    serde_json::from_slice(&output.stdout)
        .unwrap_or_else(|_| Err(format!("the simulation ended with {}", output.status)))
}

/// Is the child process: reads a history, and prints its outcome.
pub fn serve(pause: Pause) -> Result<(), Box<dyn std::error::Error>> {
    let mut limit = getrlimit(Resource::Cpu);
    limit.current = Some(PROCESSOR_TIME.as_secs());
    setrlimit(Resource::Cpu, limit)?;
    // tokio would keep the panic of a controller's task to itself.
    let report = std::panic::take_hook();
    std::panic::set_hook(Box::new(move |panic| {
        report(panic);
        std::process::exit(101);
    }));
    let history: History = serde_json::from_reader(std::io::stdin())?;
    println!(
        "{}",
        serde_json::to_string(&simulated::run(pause, &history))?
    );
    Ok(())
}
