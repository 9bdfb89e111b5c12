//! Everything is encrypted in the store and in backups.

use std::{fs, path::Path};

use evenkeel_tests::harness::{
    ControlPlane, Folder, control_plane::REPLICAS_KEY, etcd::Etcd, eventually,
};

use super::{PASSWORD, assert_contains, start_alone};
use crate::e2e::{
    ARRIVES,
    delivery::fixture::{ApiServer, Fleet},
};

const DB: &str = "v1/secrets/db";
const OTHER_KEY: &str = "AAECAwQFBgcICQoLDA0ODxAREhMUFRYXGBkaGxwdHh8=\n";

fn has_text(file: &Path, text: &str) -> bool {
    String::from_utf8_lossy(&fs::read(file).unwrap()).contains(text)
}

fn key_flag(file: &Path) -> String {
    format!("--encryption-key-file={}", file.display())
}

async fn wait_for_encryption(control_plane: &ControlPlane) -> String {
    eventually(
        "everything is encrypted with the first key",
        ARRIVES,
        async || {
            let status = control_plane.command(&["encryption", "status"]);
            if status.starts_with("everything") && status.lines().count() == 1 {
                Ok(status)
            } else {
                Err(status)
            }
        },
    )
    .await
}

#[tokio::test(flavor = "multi_thread")]
async fn the_store_changes_over_to_a_key_file_and_the_key_is_rotated_while_serving() {
    let mut fleet = Fleet::start(1).await;
    fleet.hub.create_secret("db").await;
    fleet.apply_policy("v1/Secret", "m1", "", "").await;
    let delivered = fleet.m[0].wait_for_object(DB).await;
    let (control_plane, keys) = (&mut fleet.control_plane, Folder::new());
    let (store, key, backup) = (
        control_plane.data_dir().join("store.redb"),
        keys.path().join("key"),
        keys.path().join("backup"),
    );
    assert!(!has_text(&store, PASSWORD[1]));

    control_plane.restart_with(&key_flag(&key)).await;
    let first = wait_for_encryption(control_plane).await;
    control_plane.command(&["backup", "--to", backup.to_str().unwrap()]);
    assert!(!has_text(&store, PASSWORD[1]) && !has_text(&backup, PASSWORD[1]));
    let old_keys = fs::read_to_string(&key).unwrap();
    control_plane.command(&["encryption", "rotate"]);
    assert_ne!(wait_for_encryption(control_plane).await, first);

    // The store now opens with the new key alone, and the backup with the old one.
    let keys_now = fs::read_to_string(&key).unwrap();
    fs::write(&key, keys_now.strip_suffix(&old_keys).unwrap()).unwrap();
    control_plane.restart().await;
    assert_eq!(fleet.hub.field(DB, "/data/password").await, PASSWORD[1]);
    control_plane.kill();
    let (data, old) = (control_plane.data_dir(), keys.path().join("old"));
    fs::rename(&data, &old).unwrap();
    control_plane.command(&["restore", "--from", backup.to_str().unwrap()]);
    fs::rename(old.join("pki"), data.join("pki")).unwrap();
    assert_contains(
        &control_plane.fail_to_restart(&[]).await,
        "--encryption-key-file",
    );
    fs::write(&key, keys_now).unwrap();
    control_plane.restart().await;
    assert_eq!(fleet.m[0].get(DB).await, delivered);
    fleet.hub.run("label secret db restored=yes").await;
    fleet.m[0]
        .wait_for_value(DB, "/metadata/labels/restored", "yes")
        .await;
}

#[tokio::test(flavor = "multi_thread")]
async fn a_missing_or_wrong_key_is_an_error_and_loses_nothing() {
    let keys = Folder::new();
    let (key, kept) = (keys.path().join("key"), keys.path().join("kept"));
    let (mut control_plane, hub) = start_alone(&[&key_flag(&key)]).await;
    hub.create_secret("db").await;
    control_plane.kill();
    fs::rename(&key, &kept).unwrap();
    assert_contains(
        &control_plane.fail_to_restart(&[]).await,
        "--encryption-key-file",
    );
    assert!(!key.exists());
    for (content, expected) in [
        (OTHER_KEY, "--encryption-key-file"),
        ("# keys\nhunter2\n", "line 2 is not a key"),
        ("", "holds no key"),
    ] {
        fs::write(&key, content).unwrap();
        let error = control_plane.fail_to_restart(&[]).await;
        assert!(
            error.contains(expected) && !error.contains("hunter2"),
            "{error}"
        );
    }
    fs::rename(&kept, &key).unwrap();
    control_plane.restart().await;
    assert_eq!(hub.field(DB, "/data/password").await, PASSWORD[1]);
}

#[tokio::test(flavor = "multi_thread")]
async fn a_backup_opens_with_the_cas_key_or_with_the_key_file_alone() {
    for kept in [&["ca.crt", "ca.key"][..], &["encryption.key"]] {
        let (mut control_plane, hub) = start_alone(&[]).await;
        hub.create_secret("db").await;
        let ca = control_plane.ca_pem();
        let backup = control_plane.folder.path().join("backup");
        let said = control_plane.command(&["backup", "--to", backup.to_str().unwrap()]);
        assert_contains(&said, "a restore needs the key");
        control_plane.kill();
        let data = control_plane.data_dir();
        let old = control_plane.folder.path().join("old");
        fs::rename(&data, &old).unwrap();
        let wrong_key = key_flag(&control_plane.folder.write("wrong.key", OTHER_KEY));
        let drill =
            control_plane.try_command(&["restore", "--from", backup.to_str().unwrap(), &wrong_key]);
        assert_contains(&drill.unwrap_err(), "failed its check");
        fs::remove_dir_all(&data).unwrap();
        fs::create_dir_all(data.join("lost+found")).unwrap();
        control_plane.command(&["restore", "--from", backup.to_str().unwrap()]);
        assert_contains(&control_plane.fail_to_restart(&[]).await, "pki/");

        fs::create_dir_all(data.join("pki")).unwrap();
        for name in kept {
            fs::copy(old.join("pki").join(name), data.join("pki").join(name)).unwrap();
        }
        control_plane.restart().await;
        assert_eq!(control_plane.ca_pem(), ca);
        assert_eq!(hub.field(DB, "/data/password").await, PASSWORD[1]);
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn replicas_switch_keys_only_when_all_have_the_key() {
    let (etcd, keys) = (Etcd::start(), Folder::new());
    let store = etcd.flag();
    let (mut first, _) = start_alone(&[&store]).await;
    let key = key_flag(&keys.write("key", &format!("{OTHER_KEY}{REPLICAS_KEY}")));
    let (mut second, hub) = start_alone(&[&store]).await;
    hub.create_secret("db").await;
    let stored = || etcd.ctl(&["get", "--prefix", ""]).unwrap();
    assert!(!stored().contains(PASSWORD[1]) && !stored().contains("PRIVATE KEY"));

    first.restart_with(&key).await;
    assert_contains(
        &first.command(&["encryption", "status"]),
        "other replica(s) do not have",
    );
    assert_eq!(hub.field(DB, "/data/password").await, PASSWORD[1]);
    second.restart_with(&key).await;
    let before = wait_for_encryption(&second).await;
    assert!(!stored().contains(PASSWORD[1]) && !stored().contains("PRIVATE KEY"));

    second.command(&["encryption", "rotate"]);
    hub.create_secret("later").await;
    assert_ne!(wait_for_encryption(&second).await, before);
    let through_first = ApiServer::for_control_plane(&first, "default").await;
    for secret in [DB, "v1/secrets/later"] {
        assert_eq!(
            through_first.field(secret, "/data/password").await,
            PASSWORD[1]
        );
    }
}
