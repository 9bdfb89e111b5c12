//! The `evenkeel-control-plane` binary.

use std::process::ExitCode;

use clap::CommandFactory;
use evenkeel_control_plane_cli::{
    Cli, Command, approve, backup, ca, cordon, discover, doctor, drain, encryption, import,
    kubeconfig, migrate, reports, restore, revoke, survivability, token, ui, unjoin,
};
use evenkeel_control_plane_cli::{pause, preflight, recover, terminal};
use evenkeel_control_plane_server::{
    config::{ServeFlags, Settings},
    server::{ControlPlane, log, notify, open_files},
};
use tokio::signal::unix::{SignalKind, signal};

#[global_allocator]
static ALLOCATOR: tikv_jemallocator::Jemalloc = tikv_jemallocator::Jemalloc;

/// The settings of jemalloc. With its defaults, a control plane with thousands of agents needs a third more memory.
///
/// - Blocks of 16 KiB and more, such as a connection's write buffer, bypass the thread caches and are returned when freed.
///   The proxy's `bulk.rs` suspends that during a bulk stream.
/// - The pages of smaller blocks are kept for a second, because faulting them in again was half the cost of a list request.
/// - A thread caches up to 1,000 small blocks of a size, because one write allocates and frees several thousand.
#[expect(unsafe_code, reason = "jemalloc reads its settings from this symbol")]
#[unsafe(export_name = "_rjem_malloc_conf")]
static ALLOCATOR_SETTINGS: &u8 =
    &c"narenas:1,oversize_threshold:16384,dirty_decay_ms:1000,muzzy_decay_ms:0,\
    lg_tcache_max:13,tcache_nslots_small_max:1000,lg_tcache_nslots_mul:4"
        .to_bytes_with_nul()[0];

type Outcome = Result<ExitCode, Box<dyn std::error::Error>>;

fn main() -> ExitCode {
    let cli = Cli::of_process();
    let runtime = match tokio::runtime::Builder::new_multi_thread()
        .enable_all()
        .thread_name("evenkeel")
        .build()
    {
        Ok(runtime) => runtime,
        Err(error) => return report_failure(&error),
    };
    match runtime.block_on(run(cli)) {
        Ok(code) => code,
        Err(error) => report_failure(error.as_ref()),
    }
}

fn report_failure(error: &dyn std::error::Error) -> ExitCode {
    eprintln!("evenkeel-control-plane: {error}");
    ExitCode::FAILURE
}

async fn run(cli: Cli) -> Outcome {
    let output = match cli.command {
        None => return serve(cli.serve).await,
        Some(Command::Serve(flags)) => return serve(*flags).await,
        Some(Command::Status(flags)) => return Ok(reports::status(&flags).await?.print()?),
        Some(Command::Where(flags)) => return Ok(reports::locate(&flags).await?.print()?),
        Some(Command::Why(flags)) => return Ok(reports::why(&flags).await?.print()?),
        Some(Command::Diff(flags)) => return Ok(reports::diff(&flags).await?.print()?),
        Some(Command::History(flags)) => return Ok(reports::history(&flags).await?.print()?),
        Some(Command::Preflight(flags)) => return Ok(preflight::run(&flags).await?.print()?),
        Some(Command::Token(command)) => token::run(&command).await?,
        Some(Command::Kubeconfig(flags)) => kubeconfig::run(&flags).await?,
        Some(Command::Ui(flags)) => ui::run(&flags).await?,
        Some(Command::Cordon(flags)) => cordon::cordon(&flags).await?,
        Some(Command::Uncordon(flags)) => cordon::uncordon(&flags).await?,
        Some(Command::Pause(flags)) => pause::pause(&flags).await?,
        Some(Command::Resume(flags)) => pause::resume(&flags).await?,
        Some(Command::Confirm(flags)) => recover::confirm(&flags).await?,
        Some(Command::DeleteLeftover(flags)) => recover::delete_leftover(&flags).await?,
        Some(Command::Drain(flags)) => drain::run(&flags).await?,
        Some(Command::Unjoin(flags)) => unjoin::run(&flags).await?,
        Some(Command::Approve(flags)) => approve::run(&flags, false).await?,
        Some(Command::Reject(flags)) => approve::run(&flags, true).await?,
        Some(Command::Survivability(flags)) => survivability::run(&flags).await?,
        Some(Command::Doctor(flags)) => doctor::run(&flags).await?,
        Some(Command::Completion { shell }) => {
            let mut script = Vec::new();
            clap_complete::generate(
                shell,
                &mut Cli::command(),
                "evenkeel-control-plane",
                &mut script,
            );
            String::from_utf8(script)?
        }
        Some(Command::Revoke(flags)) => revoke::run(&flags).await?,
        Some(Command::Ca(command)) => ca::run(&command).await?,
        Some(Command::Encryption(command)) => encryption::run(&command).await?,
        Some(Command::Discover(flags)) => discover::run(&flags).await?,
        Some(Command::Import(command)) => import::run(&command).await?,
        Some(Command::Backup(flags)) => backup::backup(&flags).await?,
        Some(Command::Restore(flags)) => restore::run(&flags).await?,
        Some(Command::Migrate(command)) => migrate::run(&command).await?,
        Some(Command::Version) => Cli::command().render_version().trim_end().to_owned(),
    };
    terminal::write(&output)?;
    Ok(ExitCode::SUCCESS)
}

async fn serve(flags: ServeFlags) -> Outcome {
    let mut settings = Settings::resolve(flags)?;
    log::init(&settings)?;
    let connections = &mut settings.limits.max_connections;
    *connections = open_files::raise_limit_for_connections(*connections);
    // The handlers are installed before anything is opened, so that a signal during start-up is not missed.
    let mut terminate = signal(SignalKind::terminate())?;
    let mut interrupt = signal(SignalKind::interrupt())?;
    let shutdown = async move {
        tokio::select! {
            _ = terminate.recv() => tracing::info!("SIGTERM: stopping"),
            _ = interrupt.recv() => tracing::info!("SIGINT: stopping"),
        }
    };
    let control_plane = ControlPlane::start(settings).await?;
    tracing::info!(
        address = %control_plane.address(),
        url = control_plane.url(),
        kubeconfig = %control_plane.kubeconfig().display(),
        "serving"
    );
    if let Err(error) = notify::ready() {
        tracing::warn!(%error, "failed to tell systemd that the control plane serves");
    }
    control_plane.run_until(shutdown).await?;
    tracing::info!("stopped");
    Ok(ExitCode::SUCCESS)
}
