//! Runs the control plane as a process: its runtime, its log and its signals.

use std::{error::Error, io};

use tokio::{
    runtime::{Builder, Runtime},
    signal::unix::{SignalKind, signal},
};

use super::{ControlPlane, log, notify, open_files};
use crate::config::{ServeFlags, Settings};

pub fn runtime() -> io::Result<Runtime> {
    Builder::new_multi_thread()
        .enable_all()
        .thread_name("evenkeel")
        .build()
}

/// Serves until SIGTERM or SIGINT. It is not `async`, so that the server's futures are compiled in this crate alone.
pub fn serve(flags: ServeFlags) -> Result<(), Box<dyn Error>> {
    runtime()?.block_on(serve_until_signal(flags))
}

async fn serve_until_signal(flags: ServeFlags) -> Result<(), Box<dyn Error>> {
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
    Ok(())
}
