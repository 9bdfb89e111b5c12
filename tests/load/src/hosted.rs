//! A simulated cloud on loopback, with clusters to import.

use std::{collections::BTreeMap, sync::Arc, time::Duration};

use evenkeel_shared::hosted::Provider;
use evenkeel_tests::{
    clock::now,
    cloud::{Cloud, Settings, variables},
    targets::LoadError,
};
use serde_json::{Value, json};
use tokio::net::TcpListener;
use tokio_util::sync::{CancellationToken, DropGuard};

pub const HOSTED: &str = "/apis/hosted.evenkeel.io/v1alpha1/hostedclusters";
const REGIONS: [&str; 3] = ["eu-west-1", "us-east-2", "ap-south-1"];

/// It is served until it is dropped.
pub struct ServedCloud {
    pub cloud: Cloud,
    /// The environment that leads a control plane to it, with ambient credentials.
    pub variables: Vec<(String, String)>,
    _stop: DropGuard,
}

impl ServedCloud {
    pub async fn start() -> Result<Self, LoadError> {
        let cloud = Cloud::new(Settings {
            cluster: Duration::ZERO,
            group: Duration::ZERO,
            page: 100,
            keys: BTreeMap::from([("AKIATESTCLOUD".into(), "secret".into())]),
            applications: BTreeMap::new(),
            clock: Arc::new(now),
        });
        let listener = TcpListener::bind("127.0.0.1:0").await?;
        let mut variables = variables(listener.local_addr()?);
        for (name, value) in [
            ("AWS_ACCESS_KEY_ID", "AKIATESTCLOUD"),
            ("AWS_SECRET_ACCESS_KEY", "secret"),
            ("AZURE_SUBSCRIPTION_ID", "s"),
            ("AZURE_POD_IDENTITY_AUTHORITY_HOST", &variables[0].1.clone()),
        ] {
            variables.push((name.to_owned(), value.to_owned()));
        }
        let stop = CancellationToken::new();
        tokio::spawn(cloud.clone().serve(listener, stop.clone()));
        Ok(Self {
            cloud,
            variables,
            _stop: stop.drop_guard(),
        })
    }

    /// Adds a cluster to the cloud, and returns the HostedCluster that imports it. The providers alternate, as in `aks-0` and `eks-1`.
    pub fn seed(&self, number: usize) -> Result<Value, LoadError> {
        let provider = Provider::ALL[number % 3];
        let name = format!("{}-{number}", provider.name().to_lowercase());
        let config = config(provider, &name, REGIONS[number / 3 % 3]);
        self.cloud.seed_cluster(provider, &config)?;
        Ok(json!({
            "apiVersion": "hosted.evenkeel.io/v1alpha1", "kind": "HostedCluster", "metadata": {"name": name},
            "spec": imported_spec(provider, config),
        }))
    }
}

fn config(provider: Provider, name: &str, region: &str) -> Value {
    match provider {
        Provider::Aks => json!({
            "clusterName": name, "resourceGroup": region, "resourceLocation": region, "imported": false,
            "tags": {"a": "b"}, "nodePools": [{"name": "blue", "mode": "System", "count": 1}],
        }),
        Provider::Eks => json!({
            "displayName": name, "region": region, "imported": false, "tags": {"a": "b"},
            "subnets": ["subnet-0a", "subnet-0b"], "serviceRole": "arn:aws:iam::111122223333:role/eks",
        }),
        Provider::Gke => json!({
            "clusterName": name, "projectID": "p", "region": region, "imported": false,
            "labels": {"a": "b"}, "nodePools": [{"name": "blue", "initialNodeCount": 1}],
        }),
    }
}

/// Builds the spec of an imported cluster: the fields of `config` that identify it, and one managed field.
fn imported_spec(provider: Provider, mut config: Value) -> Value {
    let kept = [
        "clusterName",
        "displayName",
        "region",
        "resourceGroup",
        "resourceLocation",
        "projectID",
        "tags",
        "labels",
    ];
    if let Some(fields) = config.as_object_mut() {
        fields.retain(|name, _| kept.contains(&name.as_str()));
        fields.insert("imported".into(), true.into());
    }
    json!({provider.config_field(): config})
}
