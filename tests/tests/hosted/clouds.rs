//! The fake cloud, a manual clock, and clients with valid credentials for EKS, AKS and GKE.

use std::{collections::BTreeMap, sync::OnceLock, time::Duration};

use evenkeel_cloud::{clouds::Providers, env::EnvVars, transport::TrustStore};
use evenkeel_hosted::{
    operation::Operation,
    provider::{self, CloudError, Clouds, Observation, Progress, Started, Target},
};
use evenkeel_shared::hosted::Provider;
use evenkeel_tests::{
    clock::ManualClock,
    cloud::{Cloud, Edit, Settings, variables},
};
use serde_json::{Value, json};
use tokio::net::TcpListener;
use tokio_util::sync::{CancellationToken, DropGuard};

/// The secret in the credentials, which must never appear in any output.
pub const SECRET: &str = "m4rked-secret";
/// How long a cluster operation takes in the fake cloud.
pub const CLUSTER_DELAY: Duration = Duration::from_secs(30);
/// How long a node pool operation takes in the fake cloud.
pub const POOL_DELAY: Duration = Duration::from_secs(20);

pub struct CloudFixture {
    pub cloud: Cloud,
    pub clock: ManualClock,
    pub variables: Vec<(String, String)>,
    google_key: OnceLock<Vec<u8>>,
    _stop: DropGuard,
}

impl CloudFixture {
    pub async fn new() -> Self {
        Self::with_page_size(100).await
    }

    /// Starts a fake cloud whose lists return at most `page` items per page.
    pub async fn with_page_size(page: usize) -> Self {
        let clock = ManualClock::new("2026-01-02T03:04:05Z".parse().expect("a time"));
        let cloud = Cloud::new(Settings {
            cluster: CLUSTER_DELAY,
            group: POOL_DELAY,
            page,
            keys: BTreeMap::from([("AKIATESTCLOUD".into(), SECRET.into())]),
            applications: BTreeMap::from([("app".into(), SECRET.into())]),
            clock: clock.shared(),
        });
        Self::serve(cloud, clock).await
    }

    async fn serve(cloud: Cloud, clock: ManualClock) -> Self {
        let listener = TcpListener::bind("127.0.0.1:0").await.expect("a port");
        let variables = variables(listener.local_addr().expect("an address"));
        let stop = CancellationToken::new();
        tokio::spawn(cloud.clone().serve(listener, stop.clone()));
        Self {
            cloud,
            clock,
            variables,
            google_key: OnceLock::new(),
            _stop: stop.drop_guard(),
        }
    }

    /// Returns an independent copy of the fake cloud in its current state.
    pub async fn fork(&self) -> Self {
        let clock = ManualClock::new(self.clock.now());
        let mut copy = Self::serve(self.cloud.copy(clock.shared()), clock).await;
        copy.google_key.clone_from(&self.google_key);
        copy
    }

    /// Returns the URL of the fake cloud.
    pub fn url(&self) -> String {
        self.variables[0].1.clone()
    }

    /// Returns cloud clients with empty caches, as after a restart.
    pub fn clouds(&self) -> Providers {
        static TRUST: OnceLock<TrustStore> = OnceLock::new();
        let trust = TRUST.get_or_init(|| TrustStore::new(None).expect("roots"));
        let cloud_env = EnvVars::new(self.variables.clone());
        Providers::new(trust.clone(), cloud_env, self.clock.shared()).expect("clients")
    }

    /// Returns the data of a credential Secret that the fake cloud accepts.
    pub fn credential(&self, provider: Provider) -> BTreeMap<String, Vec<u8>> {
        let key = || {
            let key = self.cloud.google_key("robot@example.com");
            key.expect("a key").to_string().into_bytes()
        };
        let google;
        let pairs: &[(&str, &[u8])] = match provider {
            Provider::Eks => &[
                ("AWS_ACCESS_KEY_ID", b"AKIATESTCLOUD"),
                ("AWS_SECRET_ACCESS_KEY", SECRET.as_bytes()),
            ],
            Provider::Aks => &[
                ("azurecredentialConfig-subscriptionId", b"s"),
                ("azurecredentialConfig-tenantId", b"t"),
                ("azurecredentialConfig-clientId", b"app"),
                ("azurecredentialConfig-clientSecret", SECRET.as_bytes()),
            ],
            Provider::Gke => {
                google = [(
                    "googlecredentialConfig-authEncodedJson",
                    self.google_key.get_or_init(key).as_slice(),
                )];
                &google
            }
        };
        let pairs = pairs.iter();
        pairs
            .map(|(name, value)| ((*name).to_owned(), value.to_vec()))
            .collect()
    }

    pub fn target(&self, provider: Provider, config: &Value) -> Target {
        Target {
            provider,
            config: config.clone(),
            // GKE uses a token from the fake metadata server, because signing a JWT would dominate the test's run time.
            credential: (provider != Provider::Gke).then(|| self.credential(provider)),
        }
    }

    /// Returns a client for the cluster that `config` names.
    pub fn client(&self, provider: Provider, config: &Value) -> Client<'_> {
        let client = self.clouds().connect(&self.target(provider, config));
        Client {
            env: self,
            cloud: client.expect("a client"),
        }
    }

    /// Creates the cluster of [`config`] and its node pools directly in the cloud.
    pub async fn create_cluster(&self, provider: Provider) {
        let config = config(provider, "c");
        let client = self.client(provider, &config);
        let pools = config[provider.pools_field()].clone();
        let create = Operation::CreateCluster { config };
        let created = client.run_to_completion(&create).await;
        assert_eq!(created, Ok(Progress::Succeeded));
        // AKS and GKE create the node pools together with the cluster.
        let pools = pools.as_array().filter(|_| provider == Provider::Eks);
        for config in pools.into_iter().flatten() {
            let name = config[provider.pool_name_field()].as_str();
            let create = Operation::CreatePool {
                name: name.unwrap_or_default().into(),
                config: config.clone(),
            };
            let created = client.run_to_completion(&create).await;
            assert_eq!(created, Ok(Progress::Succeeded));
        }
    }

    /// Edits a cluster or node pool directly in the cloud, as a user of the cloud's console would.
    pub fn edit_in_console(&self, cluster: &str, pool: Option<&str>, set: &[(&str, Value)]) {
        let set = set
            .iter()
            .map(|(at, value)| ((*at).to_owned(), value.clone()));
        let edit = Edit {
            pool: pool.map(str::to_owned),
            set: set.collect(),
            seconds: 0,
        };
        self.cloud.edit(cluster, &edit).expect("a cluster");
    }

    /// Injects a fault into the next matching requests.
    pub fn inject_fault(&self, fault: Value) {
        let fault = serde_json::from_value(fault);
        self.cloud.fault(fault.expect("a fault"));
    }

    /// Returns the mutating requests as `METHOD path status`, whether or not they succeeded. Token requests are left out.
    pub fn writes(&self) -> Vec<String> {
        let log = self.cloud.log().into_iter();
        let log = log
            .filter(|one| one.method != "GET" && !one.path.ends_with("/token") && one.path != "/");
        log.map(|one| {
            let path = one.path.split('?').next().unwrap_or_default();
            // The path above the cluster is always the same, so it is cut off.
            let below = ["/managedClusters", "/locations"]
                .iter()
                .find_map(|part| path.split_once(part));
            let path = below.map_or(path, |(_, below)| below);
            format!("{} {path} {}", one.method, one.status)
        })
        .collect()
    }

    /// Returns the mutating requests that succeeded, as `METHOD path`.
    pub fn accepted_writes(&self) -> Vec<String> {
        let writes = self.writes().into_iter();
        writes
            .filter_map(|line| {
                let (line, status) = line.rsplit_once(' ')?;
                status.starts_with('2').then(|| line.to_owned())
            })
            .collect()
    }
}

/// A cloud client for one cluster.
pub struct Client<'a> {
    env: &'a CloudFixture,
    pub cloud: Box<dyn provider::Cloud>,
}

impl Client<'_> {
    pub async fn observe(&self) -> Option<Observation> {
        self.cloud
            .observe()
            .await
            .expect("failed to observe the cluster")
    }

    pub async fn start(&self, operation: &Operation, token: &str) -> Result<Started, CloudError> {
        let seen = self.observe().await;
        self.cloud.start(operation, seen.as_ref(), token).await
    }

    /// Starts an operation, advances the clock until it is over, and returns its result.
    pub async fn run_to_completion(&self, operation: &Operation) -> Result<Progress, CloudError> {
        let token = uuid::Uuid::new_v4().to_string();
        let Started::Running(id) = self.start(operation, &token).await? else {
            return Ok(Progress::Succeeded);
        };
        let progress = self.cloud.poll(operation, &id).await?;
        assert!(
            matches!(progress, Progress::Running(_)),
            "the operation finished before the clock advanced"
        );
        self.env.clock.advance(CLUSTER_DELAY);
        self.cloud.poll(operation, &id).await
    }
}

/// Returns the config of a new cluster with two node pools.
pub fn config(provider: Provider, name: &str) -> Value {
    match provider {
        Provider::Eks => json!({
            "displayName": name, "region": "eu-west-1", "imported": false, "kubernetesVersion": "1.33",
            "subnets": ["subnet-0a", "subnet-0b"], "serviceRole": "role", "tags": {"a": "1"},
            "nodeGroups": [pool(provider, "blue"), pool(provider, "red")],
        }),
        Provider::Aks => json!({
            "clusterName": name, "resourceGroup": "g", "resourceLocation": "westeurope", "imported": false,
            "kubernetesVersion": "1.33", "tags": {"a": "1"},
            "nodePools": [pool(provider, "blue"), pool(provider, "red")],
        }),
        Provider::Gke => json!({
            "clusterName": name, "projectID": "example-project", "region": "europe-west1", "imported": false,
            "kubernetesVersion": "1.33", "releaseChannel": "UNSPECIFIED", "labels": {"a": "1"},
            "nodePools": [pool(provider, "blue"), pool(provider, "red")],
        }),
    }
}

/// Returns the config of a node pool.
pub fn pool(provider: Provider, name: &str) -> Value {
    match provider {
        Provider::Eks => json!({
            "nodegroupName": name, "nodeRole": "arn:aws:iam::111122223333:role/node", "subnets": ["subnet-0a"],
            "minSize": 1, "maxSize": 3, "desiredSize": 1, "labels": {"l": "1"},
        }),
        Provider::Aks => {
            json!({"name": name, "mode": "System", "count": 1, "vmSize": "Standard_D2s_v5", "nodeLabels": {"l": "1"}})
        }
        Provider::Gke => json!({
            "name": name, "initialNodeCount": 1, "config": {"labels": {"l": "1"}},
            "management": {"autoRepair": true, "autoUpgrade": false},
        }),
    }
}
