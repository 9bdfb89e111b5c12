//! Records a scenario with the programs of `EVENKEEL_BIN_DIR`, in every form in which they store it.

use std::{collections::BTreeMap, fs, path::Path, process::Command};

use evenkeel_store::restore::REVISION_GAP;
use evenkeel_tests::{
    clock::now,
    harness::{Agent, ControlPlane, Folder, Target, etcd::Etcd},
    real::objects::Objects,
};
use serde_json::{Value, json};

use super::{
    fixture::{ENCRYPTED, copy_folder, folder_of_parent, run_at},
    scenario::{FROZEN, NAMESPACE, TIMINGS},
};
use crate::e2e::{JOINS, delivery::fixture::ApiServer};

/// Noon of 2015-01-01. Every recorded certificate has expired, so a test that depends on the real date fails today.
const EPOCH: i64 = 1_420_113_600;

/// Runs the test `record` of a module again at [`EPOCH`], where it calls `record_into`, and packs what that writes.
pub async fn archive(name: &str, module: &str, record_into: impl AsyncFnOnce(&Path)) {
    if let Some(folder) = folder_of_parent() {
        return record_into(&folder).await;
    }
    let output = std::env::var_os("EVENKEEL_RECORD_INTO").expect("EVENKEEL_RECORD_INTO is set");
    let folder = Folder::new();
    run_at(EPOCH, &folder, module, "record");
    let mut tar = Command::new("tar");
    tar.args([
        "--owner=0",
        "--group=0",
        "--numeric-owner",
        &format!("--mtime=@{EPOCH}"),
        "--exclude=clock",
        "-czf",
    ])
    .arg(Path::new(&output).join(name))
    .arg(".");
    assert!(tar.current_dir(folder.path()).status().unwrap().success());
}

pub struct Recording {
    pub control_plane: ControlPlane,
    clusters: BTreeMap<&'static str, (Target, Agent)>,
}

impl Recording {
    pub async fn start(flags: &[&str]) -> Self {
        Self {
            control_plane: ControlPlane::start_with(TIMINGS, flags).await,
            clusters: BTreeMap::new(),
        }
    }

    pub async fn join(&mut self, cluster: &'static str, region: &str) -> ApiServer {
        let target = Target::simulated(cluster, region).await;
        target
            .switches()
            .change(|state| state.frozen = cluster == FROZEN)
            .unwrap();
        let agent = Agent::join(&self.control_plane, &target);
        self.control_plane
            .wait_for_full_status(cluster, JOINS)
            .await;
        let member = ApiServer::for_member(&target, NAMESPACE);
        self.clusters.insert(cluster, (target, agent));
        member
    }

    pub fn lose(&mut self, cluster: &str) {
        self.clusters.remove(cluster);
    }

    /// Stops the programs, and writes their state into a folder.
    pub async fn save(mut self, folder: &Path) {
        let namespaces = self
            .control_plane
            .object("/api/v1/namespaces")
            .await
            .unwrap();
        let revision: u64 = namespaces["metadata"]["resourceVersion"]
            .as_str()
            .unwrap()
            .parse()
            .unwrap();
        self.control_plane.process().terminate(JOINS).await;
        fs::create_dir(folder.join("identities")).unwrap();
        let mut members = BTreeMap::new();
        for (cluster, (target, agent)) in &mut self.clusters {
            agent.kill();
            copy_folder(
                &agent.folder.path().join("identity"),
                &folder.join("identities").join(cluster),
            );
            members.insert(*cluster, objects_of(target).await);
        }
        self.save_stores(folder, &[]);

        let key_file = format!(
            "--encryption-key-file={}",
            folder.join("encryption.key").display()
        );
        self.control_plane.restart_with(&key_file).await;
        self.control_plane.process().terminate(JOINS).await;
        fs::create_dir(folder.join(ENCRYPTED)).unwrap();
        self.save_stores(&folder.join(ENCRYPTED), &[&key_file]);

        // No etcd could be advanced past a restore's gap, so a scenario deletes only what was delivered before that.
        let expected = json!({"stoppedAt": now().as_second(), "revision": revision % REVISION_GAP, "objects": {}, "members": members});
        fs::write(folder.join("expected.json"), format!("{expected:#}")).unwrap();
    }

    fn save_stores(&self, folder: &Path, flags: &[&str]) {
        let data_dir = self.control_plane.data_dir();
        copy_folder(&data_dir, &folder.join("data"));
        self.control_plane
            .command(&["backup", "--to", folder.join("backup").to_str().unwrap()]);
        let etcd = Etcd::start();
        self.control_plane
            .command(&[&["migrate", "to-etcd", &etcd.flag()], flags].concat());
        let dump: Value =
            serde_json::from_str(&etcd.ctl(&["get", "--prefix", "", "-w", "json"]).unwrap())
                .unwrap();
        let pairs: Value = dump["kvs"].as_array().unwrap().iter().map(|pair| json!({"key": pair["key"], "value": pair["value"].as_str().unwrap_or_default()})).collect();
        fs::write(folder.join("etcd.json"), pairs.to_string()).unwrap();
        // The migration retires the embedded store.
        fs::remove_dir_all(&data_dir).unwrap();
        copy_folder(&folder.join("data"), &data_dir);
    }
}

async fn objects_of(member: &Target) -> BTreeMap<String, Value> {
    let mut objects = BTreeMap::new();
    let collections = [
        "/api/v1/namespaces",
        "/api/v1/nodes",
        "/api/v1/namespaces/shop/pods",
        "/api/v1/namespaces/shop/services",
        "/apis/apps/v1/namespaces/shop/deployments",
        "/apis/apps/v1/namespaces/shop/replicasets",
    ];
    for collection in collections {
        for object in Objects(member.client.clone())
            .list(collection)
            .await
            .unwrap()
        {
            objects.insert(
                format!(
                    "{collection}/{}",
                    object["metadata"]["name"].as_str().unwrap()
                ),
                object,
            );
        }
    }
    objects
}
