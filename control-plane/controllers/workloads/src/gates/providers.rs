//! Sends a query to a MetricProvider: to its URL, or through the agent of the measured cluster to its Service.

use std::{collections::HashMap, sync::Arc};

use base64::{Engine as _, engine::general_purpose::STANDARD};
use evenkeel_control_plane_common::cache::rollouts;
use evenkeel_hosted::{
    metrics::{self, SecretData},
    provider::{Clouds, Target},
};
use evenkeel_member::{client::error_chain, prometheus};
use evenkeel_shared::gates::{
    checks::{MetricProvider, MetricProviderSpec, Sample},
    inquiry::Question,
};
use evenkeel_store::{Key, Object, Resource, Revision, Store};
use http::{HeaderValue, Uri};
use parking_lot::Mutex;
use rustls::pki_types::{CertificateDer, pem::PemObject as _};
use serde_json::Value;
use tokio::sync::Semaphore;

use super::exchange::Exchange;

/// The most queries that one URL has at a time.
const MAX_QUERIES: usize = 16;

struct Connection {
    /// The revisions of the provider and of its Secret.
    built_from: (Revision, Option<Revision>),
    client: kube::Client,
    permits: Semaphore,
    /// The credential of a managed Prometheus.
    cloud: Option<Target>,
}

pub(super) struct Providers {
    clouds: Arc<dyn Clouds>,
    connections: Mutex<HashMap<String, Arc<Connection>>>,
}

fn data_of(secret: &Object) -> SecretData {
    let secret: Value = serde_json::from_slice(&secret.json).unwrap_or_default();
    let data = secret["data"].as_object().into_iter().flatten();
    data.filter_map(|(key, value)| Some((key.clone(), STANDARD.decode(value.as_str()?).ok()?)))
        .collect()
}

/// Returns the client of a provider, and its cloud credential if it has one.
fn connect(
    spec: &MetricProviderSpec,
    secret: Option<&SecretData>,
) -> Result<(kube::Client, Option<Target>), String> {
    let url: Uri = spec
        .url
        .trim_end_matches('/')
        .parse()
        .map_err(|_| "its URL is invalid")?;
    let cloud = metrics::target(
        url.host().unwrap_or_default(),
        url.scheme_str() == Some("https"),
        secret,
    )?;
    let mut config = kube::Config::new(url);
    config.default_retry = false;
    let headers = spec.headers.iter().map(|(name, value)| {
        let value = HeaderValue::from_bytes(value.as_bytes()).ok()?;
        Some((name.parse().ok()?, value))
    });
    config.headers = headers
        .collect::<Option<_>>()
        .ok_or("a header is invalid")?;
    if let Some(secret) = secret {
        let read = |key: &str| String::from_utf8(secret.get(key)?.clone()).ok();
        let user = &mut config.auth_info;
        user.token = read("token").map(|token| token.trim().to_owned().into());
        (user.username, user.password) = (read("username"), read("password").map(Into::into));
        let has_credentials =
            user.token.is_some() || (user.username.is_some() && user.password.is_some());
        if let Some(bundle) = read("ca.crt") {
            let all = CertificateDer::pem_slice_iter(bundle.as_bytes())
                .map(|one| Some(one.ok()?.to_vec()));
            let all = all
                .collect::<Option<Vec<_>>>()
                .filter(|all| !all.is_empty());
            config.root_cert =
                Some(all.ok_or("the ca.crt of its Secret has no valid certificate")?);
        } else if !has_credentials && cloud.is_none() {
            return Err(
                "its Secret has no token, no username with a password, no cloud credential and no ca.crt".to_owned(),
            );
        }
    }
    // Plain HTTP must work on a machine without CAs.
    if spec.url.starts_with("http:") {
        config.root_cert = Some(Vec::new());
    }
    let client = kube::Client::try_from(config).map_err(|error| error_chain(&error))?;
    Ok((client, cloud))
}

impl Providers {
    pub(super) fn new(clouds: Arc<dyn Clouds>) -> Self {
        Self {
            clouds,
            connections: Mutex::default(),
        }
    }

    /// Returns the value of a query about a cluster, or why there is none.
    pub(super) async fn query(
        &self,
        (store, exchange): (&Store, &Exchange),
        name: &str,
        cluster: &str,
        query: String,
    ) -> Result<Sample, String> {
        let stored = store.get(&Key::new(rollouts::providers(), None, name));
        let Some(stored) = stored else {
            self.connections.lock().remove(name);
            return Err(format!("the MetricProvider {name} does not exist"));
        };
        let unusable = |why: &str| format!("the MetricProvider {name} cannot be used: {why}");
        let MetricProvider { spec, .. } =
            serde_json::from_slice(&stored.json).map_err(|error| unusable(&error.to_string()))?;
        if spec.service.is_some() {
            let answer = exchange
                .ask(
                    cluster,
                    Question {
                        service: spec.service,
                        query,
                        ..Question::default()
                    },
                )
                .await;
            return if answer.error.is_empty() {
                Ok(Sample {
                    value: answer.value,
                    time: answer.time,
                })
            } else {
                Err(answer.error)
            };
        }
        let secret = spec.secret_ref.as_ref().map(|one| {
            let key = Key::new(
                Resource::new("", "secrets"),
                Some(&one.namespace),
                &one.name,
            );
            store
                .get(&key)
                .ok_or_else(|| unusable("its Secret does not exist"))
        });
        let secret = secret.transpose()?;
        let built_from = (stored.revision, secret.as_ref().map(|one| one.revision));
        let connection = {
            let mut connections = self.connections.lock();
            if connections
                .get(name)
                .is_none_or(|known| known.built_from != built_from)
            {
                let secret = secret.as_deref().map(data_of);
                let (client, cloud) =
                    connect(&spec, secret.as_ref()).map_err(|why| unusable(&why))?;
                let permits = Semaphore::new(MAX_QUERIES);
                connections.insert(
                    name.to_owned(),
                    Connection {
                        built_from,
                        client,
                        permits,
                        cloud,
                    }
                    .into(),
                );
            }
            connections[name].clone()
        };
        // A provider that hangs must not hold the controller's workers for long.
        let permit =
            tokio::time::timeout(super::ANSWER_TIMEOUT / 5, connection.permits.acquire()).await;
        let _permit = permit.map_err(|_| "the provider is too slow for all its queries")?;
        let Some(target) = &connection.cloud else {
            return prometheus::query(&connection.client, "", &query).await;
        };
        let path = prometheus::instant_query("", &query);
        let url = format!("{}{path}", spec.url.trim_end_matches('/'));
        let headers = self
            .clouds
            .query_headers(target, &url)
            .await
            .map_err(|error| unusable(&error.message))?;
        prometheus::send(&connection.client, &path, &headers).await
    }
}
