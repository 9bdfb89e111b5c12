//! The `evenkeel-agent` binary: loads the configuration, and runs the agent until SIGTERM or SIGINT.

use std::{
    io::{IsTerminal, Write as _},
    path::PathBuf,
    process::ExitCode,
};

use clap::{CommandFactory as _, Parser};
use evenkeel_agent::config::{Command, ConfigError, Environment, LogFormat, Settings, read_file};
use tokio::signal::unix::{SignalKind, signal};
use tokio_util::sync::CancellationToken;
use tracing_subscriber::EnvFilter;

#[global_allocator]
static ALLOCATOR: tikv_jemallocator::Jemalloc = tikv_jemallocator::Jemalloc;

/// The settings of jemalloc: one arena that returns freed pages within a second, so that memory drops after a list of all pods.
/// Blocks of 1 MiB and more are returned at once. That is above the buffers of a proxied stream, which are freed all the time.
#[expect(unsafe_code, reason = "jemalloc reads its settings from this symbol")]
#[unsafe(export_name = "_rjem_malloc_conf")]
static ALLOCATOR_SETTINGS: &u8 =
    &c"narenas:1,oversize_threshold:1048576,dirty_decay_ms:1000,muzzy_decay_ms:0,lg_tcache_max:13"
        .to_bytes_with_nul()[0];

fn main() -> ExitCode {
    let command = Command::parse();
    if let Some(shell) = command.completion {
        let mut script = Vec::new();
        clap_complete::generate(
            shell,
            &mut Command::command(),
            "evenkeel-agent",
            &mut script,
        );
        return std::io::stdout()
            .write_all(&script)
            .map_or(ExitCode::FAILURE, |()| ExitCode::SUCCESS);
    }
    let settings = match settings(command) {
        Ok(settings) => settings,
        Err(error) => {
            eprintln!("evenkeel-agent: {error}");
            return ExitCode::from(2);
        }
    };
    log_to_stderr(&settings);
    let runtime = tokio::runtime::Builder::new_current_thread()
        .enable_all()
        .build();
    let outcome = match runtime {
        Ok(runtime) => runtime.block_on(run(settings)),
        Err(error) => Err(error.to_string()),
    };
    match outcome {
        Ok(()) => ExitCode::SUCCESS,
        Err(error) => {
            tracing::error!("{error}");
            ExitCode::FAILURE
        }
    }
}

fn settings(command: Command) -> Result<Settings, ConfigError> {
    let flags = match &command.config {
        Some(path) => command.flags.merged_over(read_file(path)?),
        None => command.flags,
    };
    Settings::new(flags, &read_environment())
}

/// Reads the environment variables that do not correspond to flags.
fn read_environment() -> Environment {
    let path = |name: &str| std::env::var_os(name).map(PathBuf::from);
    let text = |name: &str| {
        [name, &name.to_lowercase()]
            .into_iter()
            .find_map(|name| std::env::var(name).ok().filter(|value| !value.is_empty()))
    };
    let kubeconfigs = std::env::var_os("KUBECONFIG").unwrap_or_default();
    Environment {
        kubeconfigs: std::env::split_paths(&kubeconfigs)
            .filter(|path| !path.as_os_str().is_empty())
            .collect(),
        https_proxy: text("HTTPS_PROXY"),
        no_proxy: text("NO_PROXY").unwrap_or_default(),
        in_cluster: path("KUBERNETES_SERVICE_HOST").is_some(),
        state_home: path("STATE_DIRECTORY")
            .or_else(|| path("XDG_STATE_HOME"))
            .or_else(|| path("HOME").map(|home| home.join(".local/state"))),
    }
}

fn log_to_stderr(settings: &Settings) {
    let filter = EnvFilter::try_new(&settings.log_level).unwrap_or_else(|_| EnvFilter::new("info"));
    let lines = tracing_subscriber::fmt()
        .with_env_filter(filter)
        .with_ansi(std::io::stderr().is_terminal())
        .with_writer(std::io::stderr);
    match settings.log_format {
        LogFormat::Text => lines.init(),
        LogFormat::Json => lines.json().flatten_event(true).init(),
    }
}

async fn run(settings: Settings) -> Result<(), String> {
    let stop = CancellationToken::new();
    let mut terminate = signal(SignalKind::terminate()).map_err(|error| error.to_string())?;
    let mut interrupt = signal(SignalKind::interrupt()).map_err(|error| error.to_string())?;
    let shutdown = stop.clone();
    let agent = evenkeel_agent::run(settings, stop);
    tokio::pin!(agent);
    tokio::select! {
        outcome = &mut agent => return outcome.map_err(|error| error.to_string()),
        _ = terminate.recv() => shutdown.cancel(),
        _ = interrupt.recv() => shutdown.cancel(),
    }
    agent.await.map_err(|error| error.to_string())
}
