//! The `backup` command. The file appears only once it is complete, on disk and verified.

use std::{
    error::Error,
    fs::{File, Permissions},
    io::{BufWriter, Write as _},
    os::unix::fs::PermissionsExt as _,
    path::{Path, PathBuf},
    time::Duration,
};

use clap::Args;
use evenkeel_control_plane_server::server::{
    backup::DOWNLOAD_PATH,
    key_files::KeyFiles,
    lock::{DirLock, LockError},
};
use evenkeel_store::{Keyring, Snapshot, Store, backup};
use http::Method;
use http_body_util::BodyExt as _;
use tokio::{
    signal::unix::{SignalKind, signal},
    task::spawn_blocking,
    time::timeout,
};

use super::remote::{AdminClient, Connection};

/// How long the control plane may take to send the next bytes.
const IDLE_TIMEOUT: Duration = Duration::from_mins(1);

#[derive(Debug, Args)]
pub struct BackupFlags {
    #[command(flatten)]
    pub data: Connection,
    /// The backup file to create. It must not exist
    #[arg(long, env = "EVENKEEL_BACKUP_TO", value_name = "FILE")]
    pub to: PathBuf,
    /// File with the keys of a stopped store [default: the one that the control plane last ran with]
    #[arg(long, env = "EVENKEEL_ENCRYPTION_KEY_FILE", value_name = "FILE")]
    pub encryption_key_file: Option<PathBuf>,
}

/// Writes a backup through the running control plane, or directly from the store if none is running.
pub(crate) async fn backup(flags: &BackupFlags) -> Result<String, Box<dyn Error>> {
    // A signal drops the unfinished copy.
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
        Some((dir, Ok(_lock))) => copy_stopped(dir, flags, &partial).await?,
        Some((_, Err(LockError::InUse { .. }))) | None => {
            download(&flags.data.open().await?, &partial).await?;
        }
        Some((_, Err(error))) => return Err(error.into()),
    }
    let copy = partial.clone();
    let summary = spawn_blocking(move || backup::verify(&copy))
        .await?
        .map_err(|error| {
            format!(
                "the backup that arrived is not the one that was sent: {error}\n\
                 if the control plane runs another release, take the backup with the program of that release"
            )
        })?;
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
        "{} holds revision {} with {} objects, verified by decrypting all of them and by its checksum\n\
         a restore needs the key {}, which is not in the backup: keep a copy of --encryption-key-file, or of pki/ if that flag is not set",
        to.display(),
        summary.revision,
        summary.objects,
        summary.key_id
    ))
}

async fn copy_stopped(
    data_dir: &Path,
    flags: &BackupFlags,
    to: &Path,
) -> Result<(), Box<dyn Error>> {
    if !Store::exists(data_dir) {
        return Err(format!("--data-dir: {} has no store.redb", data_dir.display()).into());
    }
    let keyring = Keyring::default();
    KeyFiles::of_command(data_dir, flags.encryption_key_file.as_deref())?.load(&keyring)?;
    let data_dir = data_dir.to_owned();
    let keys = keyring.clone();
    let snapshot = spawn_blocking(move || Snapshot::read(&data_dir, &keys)).await??;
    let to = to.to_owned();
    let write = move || backup::write(snapshot, &keyring, BufWriter::new(File::create_new(to)?));
    let written = spawn_blocking(write).await?;
    Ok(written.map_err(|error| format!("--to: failed to write the backup: {error}"))?)
}

async fn download(client: &AdminClient, to: &Path) -> Result<(), Box<dyn Error>> {
    let response = timeout(IDLE_TIMEOUT, client.send(Method::GET, DOWNLOAD_PATH, None)).await;
    let response = response.map_err(|_| "the control plane did not start to send the backup")??;
    let mut body = response.into_body();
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
    Ok(())
}
