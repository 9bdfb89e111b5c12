//! The state that a release left behind, and the member clusters and agents that belong to it.

use std::{
    collections::BTreeMap,
    fs,
    path::{Path, PathBuf},
    process::Command,
    sync::Arc,
};

use base64::{Engine as _, prelude::BASE64_STANDARD};
use evenkeel_store::{Change, Key, Precondition, Write};
use evenkeel_tests::{
    ca::{Identity, client_config},
    clock::now,
    harness::{Agent, ControlPlane, FakeTime, Folder, Target, Timings, etcd::Etcd, eventually},
    kubeconfig::read_with_certificate,
    wire::Endpoint,
};
use http::Method;
use serde::Deserialize;
use serde_json::{Value, json};

use super::{
    Release,
    cloud::{CloudWrite, send_plain},
};
use crate::e2e::ARRIVES;

/// This variable passes the unpacked fixture to the test process that runs at the recorded time.
const UNPACKED: &str = "EVENKEEL_TEST_UNPACKED_RELEASE";

/// API objects by their URL paths.
pub type Objects = BTreeMap<String, Value>;

/// The folders of an archive that hold the same state.
pub const PLAIN: &str = ".";
pub const ENCRYPTED: &str = "encrypted";

#[derive(Clone, Copy)]
pub enum Form {
    Directory,
    Backup,
    Etcd,
}

/// One of the stores in an archive.
pub type Stored = (&'static str, Form);

/// Declares tests that each give one store of the module's `ARCHIVE` to its function `finish`.
macro_rules! finishes {
    ($($test:ident: $release:ident, $folder:ident, $form:ident;)*) => {$(
        #[tokio::test(flavor = "multi_thread")]
        async fn $test() {
            use crate::e2e::compatibility::{Release, fixture};
            if let Some(fixture) = fixture::Fixture::at_recorded_time(Release::$release, ARCHIVE, module_path!(), stringify!($test)) {
                finish(&fixture, (fixture::$folder, fixture::Form::$form)).await;
            }
        }
    )*};
}
pub(super) use finishes;

/// An unpacked archive, with the contents of its `expected.json`.
#[derive(Deserialize)]
#[serde(rename_all = "camelCase")]
pub struct Fixture {
    #[serde(skip)]
    folder: PathBuf,
    #[serde(skip)]
    pub release: Release,
    /// When the released control plane stopped, in seconds since the Unix epoch.
    stopped_at: i64,
    /// The last revision that an agent may have recorded in a member, if `objects` is empty.
    #[serde(default)]
    revision: u64,
    /// The objects as the released control plane served them.
    pub objects: Objects,
    /// The objects in each member cluster.
    pub members: BTreeMap<String, Objects>,
    #[serde(default)]
    pub service_account_token: String,
    #[serde(default)]
    pub cloud_writes: Vec<CloudWrite>,
}

impl Fixture {
    /// Runs the calling test again in a child process whose wall clock continues where the recording stopped, so that
    /// no certificate, token or timer has expired. Returns the fixture in the child, and `None` once the child passed.
    pub fn at_recorded_time(
        release: Release,
        archive: &str,
        module: &str,
        test: &str,
    ) -> Option<Self> {
        if let Some(folder) = folder_of_parent() {
            return Some(Self::read(release, &folder));
        }
        let folder = Folder::new();
        let mut tar = Command::new("tar");
        tar.arg("-xzf").arg(release.fixture_path(archive));
        let status = tar.current_dir(folder.path()).status().unwrap();
        assert!(status.success(), "failed to unpack the fixture");
        run_at(
            Self::read(release, folder.path()).stopped_at + 1,
            &folder,
            module,
            test,
        );
        None
    }

    fn read(release: Release, folder: &Path) -> Self {
        let json = fs::read(folder.join("expected.json")).unwrap();
        Self {
            folder: folder.into(),
            release,
            ..serde_json::from_slice(&json).unwrap()
        }
    }

    pub fn path(&self, name: &str) -> PathBuf {
        self.folder.join(name)
    }

    /// Returns the administrator's client certificate from the released `admin.kubeconfig`.
    pub fn admin_identity(&self) -> Identity {
        let kubeconfig = self.path("data/admin.kubeconfig");
        read_with_certificate(&kubeconfig).unwrap().1
    }

    pub fn agent_identity(&self, cluster: &str) -> Identity {
        let path = self.path(&format!("identities/{cluster}/client.pem"));
        let pem = fs::read_to_string(path).unwrap();
        Identity {
            certificate: pem.clone(),
            key: pem,
        }
    }

    /// Returns a client that trusts only the released CA.
    pub fn client(&self, control_plane: &ControlPlane, identity: Option<&Identity>) -> Endpoint {
        let ca = fs::read_to_string(self.path("data/pki/ca.crt")).unwrap();
        Endpoint {
            tls: Arc::new(client_config(&ca, identity, &["h2"]).unwrap()),
            ..control_plane.anonymous()
        }
    }

    /// Starts an etcd that holds the recorded keys.
    pub async fn start_etcd(&self, dump: &str) -> Etcd {
        let versions = self.objects.values().filter_map(|object| {
            let version = object["metadata"]["resourceVersion"].as_str()?;
            version.parse::<u64>().ok()
        });
        let etcd = start_etcd_after(versions.max().unwrap_or(self.revision)).await;
        let json = fs::read(self.path(dump)).unwrap();
        let pairs: Vec<Value> = serde_json::from_slice(&json).unwrap();
        // etcd accepts at most 128 operations in a transaction.
        for chunk in pairs.chunks(100) {
            let puts = chunk.iter().map(|pair| json!({"requestPut": pair}));
            post(
                &etcd,
                "/v3/kv/txn",
                json!({"success": puts.collect::<Vec<_>>()}),
            )
            .await;
        }
        etcd
    }

    /// Starts this build on one of the recorded stores.
    pub async fn open(
        &self,
        (folder, form): Stored,
        timings: Timings,
        flags: &[&str],
    ) -> (ControlPlane, Option<Etcd>) {
        let key_file = format!(
            "--encryption-key-file={}",
            self.path("encryption.key").display()
        );
        let mut flags = flags.to_vec();
        if folder == ENCRYPTED {
            flags.push(&key_file);
        }
        let mut control_plane = ControlPlane::start_with(timings, &flags).await;
        control_plane.kill();
        let data_dir = control_plane.data_dir();
        fs::remove_dir_all(&data_dir).unwrap();
        match form {
            Form::Directory => copy_folder(&self.path(&format!("{folder}/data")), &data_dir),
            Form::Backup => {
                let backup = self.path(&format!("{folder}/backup"));
                control_plane.command(&["restore", "--from", backup.to_str().unwrap()]);
                copy_folder(&self.path("data/pki"), &data_dir.join("pki"));
            }
            Form::Etcd => {
                let etcd = self.start_etcd(&format!("{folder}/etcd.json")).await;
                control_plane.restart_with(&etcd.flag()).await;
                return (control_plane, Some(etcd));
            }
        }
        control_plane.restart().await;
        (control_plane, None)
    }

    /// Starts a simulated member with the recorded objects. They are written to its store directly to keep their UIDs,
    /// because the UID of `kube-system` identifies the cluster. A frozen member runs no controllers.
    pub async fn start_member(&self, cluster: &str, is_frozen: bool) -> Target {
        let target = Target::simulated(cluster, "eu-west-1").await;
        target
            .switches()
            .change(|state| state.frozen = is_frozen)
            .unwrap();
        let (store, kinds) = (&target.member().store, target.member().registry.table());
        // The garbage collector has to see all owners at once, and a terminating one after its dependents.
        let mut objects: Vec<_> = self.members[cluster].values().collect();
        objects.sort_by_key(|object| object["kind"] == "Deployment");
        let mut writes = Vec::new();
        for object in objects {
            let group = object["apiVersion"].as_str().unwrap().split_once('/');
            let group = group.map_or("", |(group, _)| group);
            let kind = kinds
                .find_kind(group, object["kind"].as_str().unwrap())
                .unwrap();
            let mut object = object.clone();
            let metadata = object["metadata"].as_object_mut().unwrap();
            metadata.remove("resourceVersion");
            let field = |name: &str| object["metadata"][name].as_str();
            let key = Key::new(kind.resource(), field("namespace"), field("name").unwrap());
            let current = store.get(&key);
            writes.push(Write {
                key,
                precondition: current.map_or(Precondition::Absent, |current| {
                    Precondition::At(current.revision)
                }),
                change: Change::Put(evenkeel_api::encode(&object, kind)),
            });
        }
        store.commit(writes).await.unwrap();
        target
    }

    /// Starts an agent with the recorded identity, and without a token or a CA pin.
    pub fn start_agent(&self, control_plane: &ControlPlane, member: &Target) -> Agent {
        let name = &member.name;
        let flags = [format!("--server=https://{}", control_plane.address)];
        let mut agent = Agent::start(name, &flags, &member.kubeconfig, control_plane, &[]);
        agent.kill();
        let identity = self.path(&format!("identities/{name}"));
        copy_folder(&identity, &agent.folder.path().join("identity"));
        agent.restart();
        agent
    }
}

/// Runs a test in a child process whose wall clock starts at `second`, and which gets `folder`.
pub fn run_at(second: i64, folder: &Folder, module: &str, test: &str) {
    let clock = FakeTime::new(folder.path().join("clock"));
    clock.set(&format!("{:+}", second - now().as_second()));
    let (_crate, module) = module.split_once("::").unwrap();
    let output = Command::new(std::env::current_exe().unwrap())
        .args(["--include-ignored", "--exact", &format!("{module}::{test}")])
        .envs(clock.variables())
        .env_remove("FAKETIME_NO_CACHE")
        .env(UNPACKED, folder.path())
        .output()
        .unwrap();
    let stdout = String::from_utf8_lossy(&output.stdout);
    let stderr = String::from_utf8_lossy(&output.stderr);
    let passed = output.status.success() && stdout.contains(" 1 passed;");
    assert!(passed, "{stdout}{stderr}");
}

/// Returns the folder that [`run_at`] gave to this process.
pub fn folder_of_parent() -> Option<PathBuf> {
    std::env::var_os(UNPACKED).map(PathBuf::from)
}

/// Copies the contents of a folder with their permissions.
pub fn copy_folder(from: &Path, to: &Path) {
    let mut copy = Command::new("cp");
    let status = copy.arg("-aT").args([from, to]).status().unwrap();
    assert!(status.success(), "failed to copy {}", from.display());
}

/// Starts an empty etcd. An upgrade does not set etcd's revision back, so it is advanced past the recorded ones. An agent deletes no
/// object on behalf of a Work whose revision is lower than the one at which it applied the object.
async fn start_etcd_after(revision: u64) -> Etcd {
    let etcd = Etcd::start_with(&["--unsafe-no-fsync"]);
    for _ in 0..revision {
        post(
            &etcd,
            "/v3/kv/put",
            json!({"key": BASE64_STANDARD.encode("/other")}),
        )
        .await;
    }
    etcd
}

async fn post(etcd: &Etcd, path: &str, body: Value) {
    eventually("etcd accepts a write", ARRIVES, async || {
        send_plain(
            etcd.members[0].client,
            Method::POST,
            path,
            None,
            &body.to_string(),
        )
        .await
    })
    .await;
}
