//! The `discover` command, which prints an import manifest for each cluster that a cloud credential can see.

use std::{
    collections::{BTreeMap, BTreeSet},
    path::PathBuf,
};

use base64::{Engine as _, prelude::BASE64_STANDARD};
use clap::{Args, ValueEnum};
use evenkeel_cloud::{clouds::Providers, transport::TrustStore};
use evenkeel_control_plane_common::clock;
use evenkeel_control_plane_server::config::settings::cloud_env;
use evenkeel_hosted::provider::Target;
use evenkeel_shared::{
    hosted::{GROUP, HostedCluster, Provider, VERSION},
    validate::names,
};
use http::Method;
use serde_json::{Value, json};

use super::remote::{AdminClient, REQUEST_TIMEOUT};

/// The maximum length of a Cluster's name, which a HostedCluster shares.
const MAX_NAME_LEN: usize = 48;

type Error = Box<dyn std::error::Error>;

#[derive(Clone, Copy, Debug, ValueEnum)]
pub enum ProviderName {
    Eks,
    Aks,
    Gke,
}

#[derive(Debug, Args)]
pub struct DiscoverFlags {
    /// The managed Kubernetes service to ask
    #[arg(
        long,
        env = "EVENKEEL_DISCOVER_PROVIDER",
        value_name = "NAME",
        ignore_case = true
    )]
    pub provider: ProviderName,

    /// The AWS regions to search, separated by commas. Required for EKS. AKS and GKE are searched in all locations
    #[arg(
        long,
        env = "EVENKEEL_DISCOVER_REGIONS",
        value_name = "NAMES",
        value_delimiter = ','
    )]
    pub regions: Vec<String>,

    /// The Google Cloud project to search. Required for GKE
    #[arg(long, env = "EVENKEEL_DISCOVER_PROJECT", value_name = "ID")]
    pub project: Option<String>,

    /// The Secret in the control plane that holds the credential [default: this command's ambient credentials]
    #[arg(
        long,
        env = "EVENKEEL_DISCOVER_SECRET",
        value_name = "NAMESPACE:NAME",
        requires = "data_dir"
    )]
    pub secret: Option<String>,

    /// The data directory of the running control plane, for --secret
    #[arg(long, env = "EVENKEEL_DATA_DIR", value_name = "DIR")]
    pub data_dir: Option<PathBuf>,

    /// PEM file with further CAs to trust for cloud APIs
    #[arg(long, env = "EVENKEEL_HOSTED_CA", value_name = "FILE")]
    pub hosted_ca: Option<PathBuf>,
}

impl DiscoverFlags {
    /// Returns the provider, and a partial config for each place to search.
    fn places(&self) -> Result<(Provider, Vec<Value>), &'static str> {
        match (self.provider, self.regions.is_empty(), &self.project) {
            (ProviderName::Eks, false, None) => Ok((
                Provider::Eks,
                self.regions
                    .iter()
                    .map(|region| json!({"region": region}))
                    .collect(),
            )),
            (ProviderName::Aks, true, None) => Ok((Provider::Aks, vec![json!({})])),
            (ProviderName::Gke, true, Some(project)) => {
                Ok((Provider::Gke, vec![json!({"projectID": project})]))
            }
            (ProviderName::Eks, ..) => {
                Err("--provider eks needs --regions, and takes no --project")
            }
            (ProviderName::Aks, ..) => Err(
                "--provider aks searches the credential's subscription, and takes neither --regions nor --project",
            ),
            (ProviderName::Gke, ..) => {
                Err("--provider gke needs --project, and takes no --regions")
            }
        }
    }

    async fn credential(&self) -> Result<Option<BTreeMap<String, Vec<u8>>>, Error> {
        let (Some(secret), Some(data_dir)) = (&self.secret, &self.data_dir) else {
            return Ok(None);
        };
        let is_valid = |(namespace, name): &(&str, &str)| {
            [namespace, name]
                .iter()
                .all(|part| names::subdomain(part).is_empty())
        };
        let (namespace, name) = secret
            .split_once(':')
            .filter(is_valid)
            .ok_or("expected NAMESPACE:NAME")?;
        let path = format!("/api/v1/namespaces/{namespace}/secrets/{name}");
        let secret = AdminClient::open(data_dir)?
            .call(Method::GET, &path, None, REQUEST_TIMEOUT)
            .await?;
        let decode = |(key, value): (&String, &Value)| {
            Ok((
                key.clone(),
                BASE64_STANDARD.decode(value.as_str().unwrap_or_default())?,
            ))
        };
        secret["data"]
            .as_object()
            .into_iter()
            .flatten()
            .map(decode)
            .collect::<Result<_, _>>()
            .map(Some)
    }
}

/// Returns a valid object name for a cluster that is not among `taken`, and adds it to them.
fn object_name(cluster: &str, taken: &mut BTreeSet<String>) -> String {
    let stem = cluster
        .to_ascii_lowercase()
        .replace(|c: char| !c.is_ascii_alphanumeric(), "-");
    let with_suffix = |suffix: &str| {
        format!(
            "{}{suffix}",
            stem[..stem.len().min(MAX_NAME_LEN - suffix.len())].trim_matches('-')
        )
    };
    let (mut name, mut count) = (with_suffix(""), 1);
    while !taken.insert(name.clone()) {
        count += 1;
        name = with_suffix(&format!("-{count}"));
    }
    name
}

/// Lists the clusters, and returns their manifests as a YAML stream. Each manages no field, so applying it changes nothing.
pub(crate) async fn run(flags: &DiscoverFlags) -> Result<String, Error> {
    let (provider, places) = flags.places()?;
    let credential = flags
        .credential()
        .await
        .map_err(|error| format!("--secret: {error}"))?;
    let ca = flags
        .hosted_ca
        .as_deref()
        .map(|path| evenkeel_program::text::read(path).map(String::into_bytes))
        .transpose()
        .map_err(|error| format!("--hosted-ca: {error}"))?;
    let clouds = Providers::new(TrustStore::new(ca.as_deref())?, cloud_env(), clock::wall())?;
    let (mut documents, mut taken) = (Vec::new(), BTreeSet::new());
    for config in places {
        let found = clouds
            .discover(&Target {
                provider,
                config,
                credential: credential.clone(),
            })
            .await;
        for mut config in found.map_err(|error| {
            format!(
                "failed to list the clusters in {}: {error}",
                provider.name()
            )
        })? {
            if let Some(secret) = &flags.secret {
                config[provider.secret_field()] = secret.as_str().into();
            }
            // A JSON value is valid YAML, whatever text the cloud has returned.
            let fields = config
                .as_object()
                .into_iter()
                .flatten()
                .map(|(name, value)| format!("    {name}: {value}"));
            documents.push(format!(
                "apiVersion: {GROUP}/{VERSION}\nkind: {}\nmetadata:\n  name: \"{}\"\nspec:\n  {}:\n{}",
                HostedCluster::KIND,
                object_name(provider.cluster_name(&config), &mut taken),
                provider.config_field(),
                fields.collect::<Vec<_>>().join("\n")
            ));
        }
    }
    Ok(if documents.is_empty() {
        "# The credential sees no cluster.".to_owned()
    } else {
        documents.join("\n---\n")
    })
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn object_names_are_valid_and_unique() {
        let (mut taken, long) = (BTreeSet::new(), "x".repeat(100));
        let names =
            ["Prod_EU", "prod-eu", &long, &long].map(|cluster| object_name(cluster, &mut taken));
        assert_eq!(
            names,
            [
                "prod-eu".to_owned(),
                "prod-eu-2".into(),
                "x".repeat(48),
                "x".repeat(46) + "-2"
            ]
        );
    }
}
