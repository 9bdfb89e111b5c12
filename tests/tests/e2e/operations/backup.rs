//! Runs the commands of the page on backup and restore.

use std::{
    fs,
    os::unix::fs::{PermissionsExt as _, symlink},
};

use evenkeel_tests::harness::manifests::binding;
use evenkeel_tests::harness::{ControlPlane, Folder, Timings, process::program};
use tokio::process::Command;

use super::{assert_has, printed, remote};
use crate::e2e::{
    delivery::fixture::{APP, Fleet, WEB, deployment},
    introspection::repository,
};

/// Runs the first shell block below a heading, with `root` as the root directory.
async fn walk(heading: &str, root: &Folder) -> String {
    let page =
        fs::read_to_string(repository().join("docs/operations/backup-and-restore.md")).unwrap();
    let block = page
        .split(heading)
        .nth(1)
        .and_then(|section| section.split("```sh\n").nth(1)?.split("```").next())
        .unwrap();
    let root = root.path().display();
    let block = block
        .replace(" /var/lib", &format!(" {root}"))
        .replace(" /backup", &format!(" {root}/backup"));
    let programs = program("evenkeel-control-plane");
    let script = format!(
        "PATH={}:$PATH; sudo() {{ \"$@\"; }}; systemctl() {{ :; }}\n{block}",
        programs.parent().unwrap().display()
    );
    printed(
        &Command::new("bash")
            .args(["-euc", &script])
            .output()
            .await
            .unwrap(),
    )
    .unwrap()
}

#[tokio::test(flavor = "multi_thread")]
async fn the_manual_restores_a_fleet_with_its_keys() {
    let root = Folder::new();
    fs::create_dir(root.path().join("evenkeel-keys")).unwrap();
    let key = format!(
        "--encryption-key-file={}/evenkeel-keys/encryption.key",
        root.path().display()
    );
    let mut fleet = Fleet::with_flags(1, &[&key]).await;
    // Under the unit, the data directory is a link too.
    let (link, data_dir) = (root.path().join("evenkeel"), fleet.control_plane.data_dir());
    symlink(&data_dir, &link).unwrap();
    fleet
        .hub
        .run("create secret generic kept --from-literal=a=b")
        .await;
    fleet.hub.apply(&deployment("replicas: 1,", APP)).await;
    fleet.apply_policy("apps/v1/Deployment", "m1", "", "").await;
    let uid = fleet.m[0].wait_for_object(WEB).await["metadata"]["uid"].clone();
    assert_has(
        &walk("## Backing up the embedded store", &root).await,
        &["verified"],
    );
    fleet.hub.run("scale deployment web --replicas=2").await;
    fleet.m[0].wait_for_value(WEB, "/spec/replicas", 2).await;

    fleet.control_plane.kill();
    walk("## Restoring the embedded store", &root).await;
    // systemd would move the directory in the same way.
    fs::rename(&link, &data_dir).unwrap();
    fleet.control_plane.restart().await;
    assert_has(
        &fleet
            .control_plane
            .kubectl()
            .ok(&["get", "secrets", "-A", "-o=jsonpath={..data.a}"])
            .await,
        &["Yg=="],
    );
    (fleet
        .hub
        .wait_for_text(&binding("web-deployment"), "AwaitingConfirmation"))
    .await;
    fleet.control_plane.command(&["confirm", "--all"]);
    fleet.m[0].wait_for_value(WEB, "/spec/replicas", 1).await;
    assert_eq!(fleet.m[0].field(WEB, "/metadata/uid").await, uid);
}

#[tokio::test(flavor = "multi_thread")]
async fn the_command_writes_the_backup_and_only_for_an_administrator() {
    let (control_plane, folder) = (
        ControlPlane::start_with(Timings::SHORT, &[]).await,
        Folder::new(),
    );
    let backup = async |to: &str, flags: &str| {
        remote(
            &control_plane,
            &format!("backup --to={}/{to}{flags}", folder.path().display()),
        )
        .await
    };
    backup("a.redb", "").await.unwrap();
    assert_has(
        &backup("a.redb", "").await.unwrap_err(),
        &["already exists"],
    );
    assert_has(
        &backup("missing/a.redb", "").await.unwrap_err(),
        &["--to: cannot write in"],
    );
    let ann = control_plane.folder.write(
        "ann",
        &remote(&control_plane, "kubeconfig --user=ann")
            .await
            .unwrap(),
    );
    control_plane
        .kubectl()
        .ok(&[
            "create",
            "clusterrolebinding",
            "ann",
            "--clusterrole=cluster-admin",
            "--user=ann",
        ])
        .await;
    assert_has(
        &backup("b.redb", &format!(" --kubeconfig={}", ann.display()))
            .await
            .unwrap_err(),
        &["403"],
    );
    let files: Vec<_> = fs::read_dir(folder.path())
        .unwrap()
        .flatten()
        .map(|file| {
            (
                file.file_name(),
                file.metadata().unwrap().permissions().mode() & 0o777,
            )
        })
        .collect();
    assert_eq!(files, [("a.redb".into(), 0o600)]);
    assert!(
        !fs::read_dir(control_plane.data_dir())
            .unwrap()
            .flatten()
            .any(|file| file.file_name().to_string_lossy().contains("backup"))
    );
}

#[tokio::test(flavor = "multi_thread")]
async fn a_signal_ends_the_backup_of_a_stopped_store_and_leaves_no_file() {
    let mut control_plane = ControlPlane::start_with(Timings::SHORT, &[]).await;
    let mut connection = control_plane.admin_endpoint().connect().await.unwrap();
    for number in 0..20 {
        let secret = serde_json::json!({"metadata": {"name": format!("s{number}")}, "stringData": {"a": "b".repeat(500_000)}});
        let created = connection.post("/api/v1/namespaces/default/secrets", &secret);
        assert!(created.await.unwrap().code.is_success());
    }
    control_plane.kill();
    let script = r#""$0" backup --data-dir "$1" --to a.redb & until [ -n "$(ls -A)" ]; do :; done; kill $!; wait $!"#;
    // On a busy machine, the backup may end before the signal.
    for _ in 0..10 {
        let folder = Folder::new();
        let output = Command::new("timeout")
            .args(["60", "bash", "-c", script])
            .args([program("evenkeel-control-plane"), control_plane.data_dir()])
            .current_dir(folder.path())
            .output();
        if String::from_utf8_lossy(&output.await.unwrap().stderr).contains("was interrupted") {
            assert_eq!(fs::read_dir(folder.path()).unwrap().count(), 0);
            return;
        }
    }
    panic!("no signal has ended a backup");
}
