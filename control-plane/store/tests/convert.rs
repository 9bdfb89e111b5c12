//! The conversion of earlier formats. The workspace's tests start the control plane on the stores that the releases have written.

use std::{
    fs,
    os::unix::fs::{MetadataExt as _, PermissionsExt as _, chown},
    path::Path,
    process::{Command, Stdio},
};

use evenkeel_store::{
    ContentSummary, ListQuery, Revision, Snapshot, Store, backup, restore, restore::REVISION_GAP,
};
use redb::TableDefinition;
use tokio::time::Instant;

use crate::common::*;

const FILE: &str = "store.redb";
const DIRECTORY: &str = "EVENKEEL_STORE_CONVERT_DIR";
const OBJECTS: u64 = 2000;
/// The revision of the old store, at which it has deleted an object.
const LAST: u64 = 200 + OBJECTS;

fn text(number: u64) -> String {
    format!("{} {number}", r#"\"a line of the manifest\""#.repeat(80))
}

/// Writes a store as 0.1.0 did.
fn write_old(dir: &Path, format: u32) {
    let value = |name: &str, text: &str, revision: u64| {
        let body = body(name, text);
        let version_at = u32::try_from(body.version_at).unwrap().to_le_bytes();
        [
            &150_u64.to_le_bytes()[..],
            &revision.to_le_bytes(),
            &version_at,
            &body.json,
        ]
        .concat()
    };
    let database = redb::Database::create(dir.join(FILE)).unwrap();
    let transaction = database.begin_write().unwrap();
    {
        let named = |name| transaction.open_table(TableDefinition::<&str, &[u8]>::new(name));
        let mut meta = named("meta").unwrap();
        meta.insert("magic", &b"evenkeel store"[..]).unwrap();
        meta.insert("format", &format.to_le_bytes()[..]).unwrap();
        meta.insert("revision", &LAST.to_le_bytes()[..]).unwrap();
        meta.insert("floor", &120_u64.to_le_bytes()[..]).unwrap();
        named("state").unwrap().insert("s", &b"kept"[..]).unwrap();
        let objects = TableDefinition::<&[u8], &[u8]>::new("objects");
        let mut objects = transaction.open_table(objects).unwrap();
        for number in 0..OBJECTS {
            let (key, value) = (
                format!("/pods\0n{number}/web"),
                value("web", &text(number), 200 + number),
            );
            objects.insert(key.as_bytes(), value.as_slice()).unwrap();
        }
        let deletions = TableDefinition::<u64, &[u8]>::new("deletions");
        let deletion = [
            &12_u32.to_le_bytes()[..],
            b"/pods\0n/gone",
            &value("gone", "1", LAST),
        ]
        .concat();
        let mut deletions = transaction.open_table(deletions).unwrap();
        deletions.insert(LAST, deletion.as_slice()).unwrap();
    }
    transaction.commit().unwrap();
}

fn assert_whole(store: &Store) {
    let listing = store.list(&all(), &ListQuery::default(), &|_| true);
    assert_eq!(listing.unwrap().objects.len() as u64, OBJECTS);
    for number in 0..OBJECTS {
        let object = store.get(&key(&format!("n{number}"), "web")).unwrap();
        assert_eq!((object.created.0, object.revision.0), (150, 200 + number));
        assert!(object.body().concat() == body("web", &text(number)).json);
    }
    assert_eq!(store.state("s").as_deref(), Some(&b"kept"[..]));
}

fn files(dir: &Path) -> Vec<String> {
    let name = |entry: std::io::Result<fs::DirEntry>| entry.unwrap().file_name().into_string();
    let mut names: Vec<_> = fs::read_dir(dir).unwrap().flat_map(name).collect();
    names.sort();
    names
}

#[tokio::test]
async fn an_old_store_is_converted_with_its_history_and_the_kept_file_restores() {
    for format in [1, 2] {
        let dir = tempfile::tempdir().unwrap();
        write_old(dir.path(), format);
        let store = Store::open(dir.path(), options(), keyring()).await.unwrap();
        assert_whole(&store);
        assert!(!contains(
            &fs::read(dir.path().join(FILE)).unwrap(),
            "line of the manifest"
        ));
        let mut watch = store.watch(&all(), Revision(LAST - 1)).unwrap();
        assert_eq!(describe_event(&next(&mut watch).await), "Deleted n/gone 1");
        assert_eq!(
            commit_create(&store, &key("n", "new"), "1").await.0,
            LAST + 1
        );

        let kept = format!("{FILE}.format-{format}");
        assert_eq!(files(dir.path()), [FILE, &kept]);
        let target = tempfile::tempdir().unwrap();
        let restored = restore(&dir.path().join(kept), target.path()).unwrap();
        assert_eq!(restored.revision.0, LAST + REVISION_GAP);
        assert_whole(
            &Store::open(target.path(), options(), keyring())
                .await
                .unwrap(),
        );
        assert_eq!(files(target.path()), [FILE]);
    }
}

#[tokio::test]
async fn a_conversion_keeps_the_owner_and_the_mode_of_the_file() {
    let dir = tempfile::tempdir().unwrap();
    write_old(dir.path(), 2);
    let path = dir.path().join(FILE);
    fs::set_permissions(&path, fs::Permissions::from_mode(0o660)).unwrap();
    // Only root can give a file away.
    let _ = chown(&path, Some(65532), Some(65532));
    let access = || fs::metadata(&path).map(|file| (file.uid(), file.gid(), file.mode()));
    let before = access().unwrap();
    assert_whole(&Store::open(dir.path(), options(), keyring()).await.unwrap());
    assert_eq!(access().unwrap(), before);
}

#[tokio::test]
async fn the_backup_of_a_stopped_store_does_not_convert_it() {
    let (dir, target) = (tempfile::tempdir().unwrap(), tempfile::tempdir().unwrap());
    write_old(dir.path(), 1);
    let file = tempfile::NamedTempFile::new().unwrap();
    backup::write(
        Snapshot::read(dir.path(), &keyring()).unwrap(),
        &keyring(),
        &file,
    )
    .unwrap();
    assert_eq!(files(dir.path()), [FILE]);
    assert!(!contains(&fs::read(&file).unwrap(), "line of the manifest"));
    restore(file.path(), target.path()).unwrap();
    assert_whole(
        &Store::open(target.path(), options(), keyring())
            .await
            .unwrap(),
    );
}

#[tokio::test]
#[ignore = "the process that the tests below start"]
async fn convert() {
    let dir = std::env::var(DIRECTORY).expect("started by a test below");
    if let Err(error) = Store::open(Path::new(&dir), options(), keyring()).await {
        println!("{error}");
    }
}

/// Returns the command that opens `dir` in another process, after a line of shell.
fn converter(dir: &Path, shell: &str) -> Command {
    let mut command = Command::new("sh");
    let script = format!(r#"{shell}; exec "$0" --ignored --exact convert::convert --nocapture"#);
    command
        .args(["-c", &script])
        .arg(std::env::current_exe().unwrap());
    command.env(DIRECTORY, dir);
    command
}

/// Writes the store that release 0.4.0 has recorded. Format 4 has the same layout.
fn write_recorded(dir: &Path, format: u32) {
    let archive = concat!(
        env!("CARGO_MANIFEST_DIR"),
        "/../../tests/data/release-0.4.0/waits.tar.gz"
    );
    let unpacked = Command::new("tar")
        .args(["-xzOf", archive, "./data/store.redb"])
        .output();
    fs::write(dir.join(FILE), unpacked.unwrap().stdout).unwrap();
    let database = redb::Database::open(dir.join(FILE)).unwrap();
    let transaction = database.begin_write().unwrap();
    let mut meta = transaction
        .open_table(TableDefinition::<&str, &[u8]>::new("meta"))
        .unwrap();
    meta.insert("format", &format.to_le_bytes()[..]).unwrap();
    drop(meta);
    transaction.commit().unwrap();
}

async fn summary(store: &Store) -> ContentSummary {
    evenkeel_store::migrate(store, &Store::in_memory(options()), 0)
        .await
        .unwrap()
}

#[tokio::test]
async fn the_conversion_of_every_format_survives_a_kill_at_any_point() {
    for format in 1..evenkeel_store::FORMAT {
        let old = tempfile::tempdir().unwrap();
        if format <= 2 {
            write_old(old.path(), format);
        } else {
            write_recorded(old.path(), format);
        }
        let expected = summary(&Snapshot::read(old.path(), &keyring()).unwrap().into_store()).await;
        assert!(expected.objects > 100, "{expected:?}");
        let start = || {
            let dir = tempfile::tempdir().unwrap();
            fs::copy(old.path().join(FILE), dir.path().join(FILE)).unwrap();
            let child = converter(dir.path(), ":").stdout(Stdio::null()).spawn();
            let mut child = child.unwrap();
            while files(dir.path()).len() == 1 {
                assert!(child.try_wait().unwrap().is_none() || files(dir.path()).len() > 1);
            }
            (dir, child, Instant::now())
        };
        let (_dir, mut child, began) = start();
        child.wait().unwrap();
        let took = began.elapsed();
        let kept = format!("{FILE}.format-{format}");
        let mut interrupted = 0;
        for step in 0..6 {
            let (dir, mut child, _) = start();
            if step > 0 {
                tokio::time::sleep(took * step / 6).await;
            }
            child.kill().unwrap();
            child.wait().unwrap();
            if dir.path().join("store.redb.converting").exists() {
                interrupted += 1;
                // No kill is likely to fall between the link and the rename.
                if step % 2 == 0 && !dir.path().join(&kept).exists() {
                    fs::hard_link(dir.path().join(FILE), dir.path().join(&kept)).unwrap();
                }
            }
            let store = Store::open(dir.path(), options(), keyring()).await.unwrap();
            assert_eq!(summary(&store).await, expected, "format {format}");
            assert_eq!(files(dir.path()), [FILE, &kept]);
        }
        assert!(
            interrupted > 0,
            "every kill came after the conversion of format {format}"
        );
    }
}

#[tokio::test]
async fn a_conversion_without_space_says_so_and_leaves_the_old_store() {
    let dir = tempfile::tempdir().unwrap();
    write_old(dir.path(), 1);
    // No file may grow beyond 100 kB.
    let output = converter(dir.path(), "trap '' XFSZ; ulimit -f 200").output();
    let said = String::from_utf8(output.unwrap().stdout).unwrap();
    assert!(
        said.contains("failed to convert the store from format 1 to format 5"),
        "{said}"
    );
    assert_eq!(files(dir.path()), [FILE]);
    assert_whole(&Store::open(dir.path(), options(), keyring()).await.unwrap());
}
