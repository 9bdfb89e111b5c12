//! Sends a query to a MetricProvider: to its URL, or through the agent of the measured cluster to its Service.

use std::collections::HashMap;

use base64::{Engine as _, engine::general_purpose::STANDARD};
use evenkeel_control_plane_common::cache::rollouts;
use evenkeel_member::{client::error_chain, prometheus};
use evenkeel_shared::gates::{
    checks::{MetricProvider, MetricProviderSpec},
    inquiry::Question,
};
use evenkeel_store::{Key, Resource, Revision, Store};
use http::HeaderValue;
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
}

#[derive(Default)]
pub(super) struct Providers(Mutex<HashMap<String, std::sync::Arc<Connection>>>);

fn connect(spec: &MetricProviderSpec, secret: Option<&Value>) -> Result<kube::Client, String> {
    let url = spec.url.trim_end_matches('/').parse();
    let mut config = kube::Config::new(url.map_err(|_| "its URL is invalid")?);
    config.default_retry = false;
    let headers = spec.headers.iter().map(|(name, value)| {
        let value = HeaderValue::from_bytes(value.as_bytes()).ok()?;
        Some((name.parse().ok()?, value))
    });
    config.headers = headers
        .collect::<Option<_>>()
        .ok_or("a header is invalid")?;
    if let Some(secret) = secret {
        let read = |key: &str| {
            String::from_utf8(STANDARD.decode(secret["data"][key].as_str()?).ok()?).ok()
        };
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
        } else if !has_credentials {
            return Err(
                "its Secret has no token, no username with a password, and no ca.crt".to_owned(),
            );
        }
    }
    // Plain HTTP must work on a machine without CAs.
    if spec.url.starts_with("http:") {
        config.root_cert = Some(Vec::new());
    }
    kube::Client::try_from(config).map_err(|error| error_chain(&error))
}

impl Providers {
    /// Returns the value of a query about a cluster, or why there is none.
    pub(super) async fn query(
        &self,
        (store, exchange): (&Store, &Exchange),
        name: &str,
        cluster: &str,
        query: String,
    ) -> Result<String, String> {
        let stored = store.get(&Key::new(rollouts::providers(), None, name));
        let Some(stored) = stored else {
            self.0.lock().remove(name);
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
                Ok(answer.value)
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
            let mut connections = self.0.lock();
            if connections
                .get(name)
                .is_none_or(|known| known.built_from != built_from)
            {
                let secret = secret.and_then(|one| serde_json::from_slice(&one.json).ok());
                let client = connect(&spec, secret.as_ref()).map_err(|why| unusable(&why))?;
                let permits = Semaphore::new(MAX_QUERIES);
                connections.insert(
                    name.to_owned(),
                    Connection {
                        built_from,
                        client,
                        permits,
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
        prometheus::query(&connection.client, "", &query).await
    }
}
