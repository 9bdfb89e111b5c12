//! The `backup` command. The file appears only once it is complete, on disk and verified.

use std::{
    error::Error,
    fs::{File, Permissions},
    io::Write as _,
    os::unix::fs::PermissionsExt as _,
    path::{Path, PathBuf},
    time::Duration,
};

use clap::Args;
use evenkeel_control_plane_server::server::{
    backup::{CHECKSUM_HEADER, DOWNLOAD_PATH, checksum},
    lock::{DirLock, LockError},
};
use evenkeel_store::{Store, restore::REVISION_GAP};
use http::Method;
use http_body_util::BodyExt as _;
use tokio::{
    signal::unix::{SignalKind, signal},
    task::spawn_blocking,
    time::timeout,
};

use super::remote::{AdminClient, Connection};

/// How long the control plane may take to copy its store, and to send the next bytes.
const COPY_TIMEOUT: Duration = Duration::from_hours(1);
const IDLE_TIMEOUT: Duration = Duration::from_mins(1);

#[derive(Debug, Args)]
pub struct BackupFlags {
    #[command(flatten)]
    pub data: Connection,
    /// The backup file to create. It must not exist, and its directory needs space for three copies while it is verified
    #[arg(long, env = "EVENKEEL_BACKUP_TO", value_name = "FILE")]
    pub to: PathBuf,
}

/// Writes a backup through the running control plane, or directly from the store if none is running.
pub(crate) async fn backup(flags: &BackupFlags) -> Result<String, Box<dyn Error>> {
    // A signal drops the unfinished copy, which holds Secrets.
    let (mut terminate, mut interrupt) = (
        signal(SignalKind::terminate())?,
        signal(SignalKind::interrupt())?,
    );
    tokio::select! {
        written = write(flags) => return written,
        _ = terminate.recv() => {}
        _ = interrupt.recv() => {}
    }
    Err("the backup was interrupted, and no file was written".into())
}

async fn write(flags: &BackupFlags) -> Result<String, Box<dyn Error>> {
    let to = std::path::absolute(&flags.to).map_err(|error| format!("--to: {error}"))?;
    let at_target = |error: &dyn Error| format!("--to: {}: {error}", to.display());
    if to.symlink_metadata().is_ok() {
        return Err(format!("--to: {} already exists", to.display()).into());
    }
    if flags.to == Path::new("-") {
        return Err("--to: a backup cannot go to standard output, because it is verified as a file; from another machine, use --kubeconfig".into());
    }
    let directory = to.parent().unwrap_or(&to);
    let scratch = tempfile::Builder::new()
        .prefix(".backup-")
        .permissions(Permissions::from_mode(0o700))
        .tempdir_in(directory);
    let scratch = scratch.map_err(|error| {
        format!(
            "--to: cannot write in {}: {}",
            directory.display(),
            error.kind()
        )
    })?;
    let partial = scratch.path().join("backup.redb");
    match flags
        .data
        .local()?
        .map(|dir| (dir, DirLock::acquire_existing(dir)))
    {
        Some((dir, Ok(_lock))) => copy_stopped(dir, &partial).await?,
        Some((_, Err(LockError::InUse { .. }))) | None => {
            download(&flags.data.open().await?, &partial).await?;
        }
        Some((_, Err(error))) => return Err(error.into()),
    }
    let (copy, trial) = (partial.clone(), scratch.path().join("trial"));
    let trial = spawn_blocking(move || evenkeel_store::restore(&copy, &trial))
        .await?
        .map_err(|error| format!("the backup failed its trial restore: {error}"))?;
    let file = File::open(&partial)?;
    file.set_permissions(Permissions::from_mode(0o600))
        .map_err(|error| at_target(&error))?;
    file.sync_all().map_err(|error| at_target(&error))?;
    tempfile::TempPath::try_from_path(partial)?
        .persist_noclobber(&to)
        .map_err(|error| at_target(&error.error))?;
    File::open(directory)
        .and_then(|directory| directory.sync_all())
        .map_err(|error| at_target(&error))?;
    Ok(format!(
        "{} holds revision {} with {} objects, verified by a trial restore; it includes neither pki/ nor the encryption key",
        to.display(),
        trial.revision.0 - REVISION_GAP,
        trial.objects
    ))
}

async fn copy_stopped(data_dir: &Path, to: &Path) -> Result<(), Box<dyn Error>> {
    if !Store::exists(data_dir) {
        return Err(format!("--data-dir: {} has no store.redb", data_dir.display()).into());
    }
    let (data_dir, to) = (data_dir.to_owned(), to.to_owned());
    Ok(spawn_blocking(move || Store::backup_stopped(&data_dir, &to)).await??)
}

async fn download(client: &AdminClient, to: &Path) -> Result<(), Box<dyn Error>> {
    let response = timeout(COPY_TIMEOUT, client.send(Method::GET, DOWNLOAD_PATH, None)).await;
    let response = response.map_err(|_| "the control plane did not start to send the backup")??;
    let (head, mut body) = response.into_parts();
    let unwritable = |error: std::io::Error| format!("--to: failed to write the backup: {error}");
    let mut file = File::create_new(to).map_err(unwritable)?;
    while let Some(frame) = timeout(IDLE_TIMEOUT, body.frame())
        .await
        .map_err(|_| "the control plane stopped sending the backup")?
    {
        let frame =
            frame.map_err(|error| format!("the download of the backup broke off: {error}"))?;
        file.write_all(&frame.into_data().unwrap_or_default())
            .map_err(unwritable)?;
    }
    let received = checksum(File::open(to)?)?;
    if head
        .headers
        .get(CHECKSUM_HEADER)
        .is_none_or(|sent| *sent != *received)
    {
        return Err(
            "the backup that arrived does not have the checksum of the one that was sent".into(),
        );
    }
    Ok(())
}
