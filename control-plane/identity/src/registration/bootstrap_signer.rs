//! Signs cluster-info with each bootstrap token that has `usage-bootstrap-signing`, as kubeadm's discovery requires.
//! `karmadactl token create` makes such tokens. Evenkeel's own agent relies on the CA's pin alone.

use std::sync::Arc;

use aws_lc_rs::hmac;
use base64::{
    Engine as _,
    prelude::{BASE64_STANDARD, BASE64_URL_SAFE_NO_PAD},
};
use evenkeel_api::{auth::bootstrap, kind::Kind, loopback::Client, status::StatusError};
use evenkeel_runtime::{ReconcileResult, Runtime, WorkQueue};
use evenkeel_store::{Event, Key, ListQuery, Resource, Scope};
use serde_json::Value;

const SIGNATURE_PREFIX: &str = "jws-kubeconfig-";

pub struct Controller {
    pub client: Client,
    pub config_maps: Arc<Kind>,
}

fn secrets() -> Resource {
    Resource::new("", "secrets")
}

fn is_token(key: &Key) -> bool {
    key.namespace() == Some(bootstrap::NAMESPACE)
        && key.name().starts_with(bootstrap::SECRET_PREFIX)
}

/// Returns the key and the value of a token's signature: a JSON Web Signature with detached content.
fn signature(secret: &Value, kubeconfig: &str) -> Option<(String, Value)> {
    let field = |name: &str| {
        String::from_utf8(
            BASE64_STANDARD
                .decode(secret["data"][name].as_str()?)
                .ok()?,
        )
        .ok()
    };
    let is_signing =
        secret["type"] == bootstrap::SECRET_TYPE && field("usage-bootstrap-signing")? == "true";
    let id = field("token-id")
        .filter(|id| is_signing && id.bytes().all(|byte| byte.is_ascii_alphanumeric()))?;
    let header = BASE64_URL_SAFE_NO_PAD.encode(format!(r#"{{"alg":"HS256","kid":"{id}"}}"#));
    let message = format!("{header}.{}", BASE64_URL_SAFE_NO_PAD.encode(kubeconfig));
    let tag = hmac::sign(
        &hmac::Key::new(hmac::HMAC_SHA256, field("token-secret")?.as_bytes()),
        message.as_bytes(),
    );
    Some((
        format!("{SIGNATURE_PREFIX}{id}"),
        format!("{header}..{}", BASE64_URL_SAFE_NO_PAD.encode(tag)).into(),
    ))
}

impl evenkeel_runtime::Controller for Controller {
    type Key = ();
    const NAME: &'static str = "bootstrap_signer";
    const CONCURRENCY: usize = 1;

    async fn start(self: &Arc<Self>, runtime: &Runtime) -> WorkQueue<()> {
        let queue = WorkQueue::default();
        for resource in [secrets(), self.config_maps.resource()] {
            let queue = queue.clone();
            let changed = move |event: &Event| {
                let mut versions = event.previous.iter().chain([&event.object]);
                if &*event.object.key.path == "kube-public/cluster-info"
                    || versions
                        .any(|object| is_token(&object.key) && mentions_signing(&object.json))
                {
                    queue.add(());
                }
            };
            runtime.watch(resource, changed).await;
        }
        queue
    }

    async fn reconcile(&self, (): ()) -> ReconcileResult {
        match self.sign().await {
            Err(failure) if ![404, 409].contains(&failure.code.as_u16()) => {
                tracing::warn!(error = %failure.message, "failed to sign cluster-info");
                ReconcileResult::Failed
            }
            _ => ReconcileResult::Done,
        }
    }
}

/// Tells the few signing tokens from the thousands of others without decoding them.
fn mentions_signing(json: &[u8]) -> bool {
    std::str::from_utf8(json).is_ok_and(|text| text.contains("usage-bootstrap-signing"))
}

impl Controller {
    async fn sign(&self) -> Result<(), StatusError> {
        let mut info = self
            .client
            .get(&self.config_maps, Some("kube-public"), "cluster-info")
            .await?;
        let kubeconfig = info["data"]["kubeconfig"].as_str().unwrap_or_default();
        let scope = Scope::namespace(secrets(), bootstrap::NAMESPACE);
        let tokens = self
            .client
            .server()
            .store()
            .list(&scope, &ListQuery::default(), &|secret| {
                is_token(&secret.key) && mentions_signing(&secret.json)
            });
        let tokens = tokens
            .iter()
            .flat_map(|listing| &listing.objects)
            .filter_map(|secret| serde_json::from_slice::<Value>(&secret.json).ok());
        let mut data = info["data"].as_object().cloned().unwrap_or_default();
        data.retain(|key, _| !key.starts_with(SIGNATURE_PREFIX));
        data.extend(tokens.filter_map(|secret| signature(&secret, kubeconfig)));
        if info["data"]
            .as_object()
            .is_some_and(|current| *current != data)
        {
            info["data"] = data.into();
            self.client
                .replace(&self.config_maps, Some("kube-public"), info)
                .await?;
        }
        Ok(())
    }
}
