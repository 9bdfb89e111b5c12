//! Fills Secrets of type `kubernetes.io/service-account-token`, as Kubernetes' token controller does. `argocd cluster add` waits
//! for that. A Secret whose account does not exist is left alone, because it may be a template for member clusters.

use std::sync::Arc;

use base64::{Engine as _, prelude::BASE64_STANDARD};
use evenkeel_api::{
    auth::serviceaccount::{
        keys::{self, Keys},
        secret_token::{self, ACCOUNT_NAME_ANNOTATION, ACCOUNT_UID_ANNOTATION, SECRET_TYPE},
    },
    kind::Kind,
    loopback::Client,
    status::StatusError,
};
use evenkeel_runtime::{ReconcileResult, Runtime, WorkQueue};
use evenkeel_shared::well_known::CONTROL_PLANE_MANAGER;
use evenkeel_store::{Event, Key, ListQuery, Object, Resource, Scope, Store};
use serde_json::{Value, json};

use crate::pki::Pki;

/// On a token Secret: its author passed the check. Users cannot set it.
pub const PERMITTED_ANNOTATION: &str = "authentication.evenkeel.io/token-permitted";

/// Returns whether a token Secret may be filled.
pub fn is_token_permitted(secret: &Value) -> bool {
    secret["metadata"]["annotations"][PERMITTED_ANNOTATION] == "true"
}

pub struct Controller {
    pub client: Client,
    pub secrets: Arc<Kind>,
    pub keys: Keys,
    pub pki: Arc<Pki>,
}

fn accounts() -> Resource {
    Resource::new("", "serviceaccounts")
}

fn is_token_secret(secret: &Object) -> bool {
    secret
        .attributes
        .fields
        .iter()
        .any(|(field, value)| &**field == "type" && &**value == SECRET_TYPE)
}

fn enqueue_all(store: &Store, scope: &Scope, queue: &WorkQueue<Key>) {
    let listing = store.list(scope, &ListQuery::default(), &is_token_secret);
    queue.add_all(
        listing
            .iter()
            .flat_map(|listing| &listing.objects)
            .map(|secret| secret.key.clone()),
    );
}

impl evenkeel_runtime::Controller for Controller {
    type Key = Key;
    const NAME: &'static str = "token_secrets";
    const CONCURRENCY: usize = 1;

    async fn start(self: &Arc<Self>, runtime: &Runtime) -> WorkQueue<Key> {
        let queue = WorkQueue::default();
        for resource in [
            self.secrets.resource(),
            accounts(),
            Resource::new("", "configmaps"),
        ] {
            let (store, secrets, queue) = (
                self.client.server().store().clone(),
                self.secrets.resource(),
                queue.clone(),
            );
            let changed = move |event: &Event| {
                let key = &event.object.key;
                match (
                    key.resource.plural(),
                    key.namespace().unwrap_or_default(),
                    key.name(),
                ) {
                    // The signing key or the CAs have changed.
                    ("secrets", keys::NAMESPACE, keys::NAME)
                    | ("configmaps", "kube-public", "cluster-info") => {
                        enqueue_all(&store, &Scope::all(secrets.clone()), &queue);
                    }
                    ("serviceaccounts", namespace, _) => enqueue_all(
                        &store,
                        &Scope::namespace(secrets.clone(), namespace),
                        &queue,
                    ),
                    ("secrets", ..) if is_token_secret(&event.object) => queue.add(key.clone()),
                    _ => {}
                }
            };
            runtime.watch(resource, changed).await;
        }
        queue
    }

    async fn reconcile(&self, key: Key) -> ReconcileResult {
        match self.fill(&key).await {
            Err(failure) if ![404, 409, 422].contains(&failure.code.as_u16()) => {
                tracing::warn!(secret = ?key, error = %failure.message, "failed to fill a service account token Secret");
                ReconcileResult::Failed
            }
            _ => ReconcileResult::Done,
        }
    }
}

impl Controller {
    fn read(&self, key: &Key) -> Option<Value> {
        serde_json::from_slice(&self.client.server().store().get(key)?.json).ok()
    }

    async fn fill(&self, key: &Key) -> Result<(), StatusError> {
        let Some(secret) = self
            .read(key)
            .filter(|secret| secret["type"] == SECRET_TYPE && is_token_permitted(secret))
        else {
            return Ok(());
        };
        let name = secret["metadata"]["annotations"][ACCOUNT_NAME_ANNOTATION]
            .as_str()
            .unwrap_or_default();
        let Some(account) = self.read(&Key::new(accounts(), key.namespace(), name)) else {
            return Ok(());
        };
        // The token of a deleted account must not come back to life with a new account of the same name.
        let (uid, recorded) = (
            &account["metadata"]["uid"],
            &secret["metadata"]["annotations"][ACCOUNT_UID_ANNOTATION],
        );
        if !recorded.is_null() && recorded != uid {
            return Ok(());
        }
        let mut data = json!({
            "ca.crt": BASE64_STANDARD.encode(self.pki.ca_pem()),
            "namespace": BASE64_STANDARD.encode(key.namespace().unwrap_or_default()),
        });
        if secret_token::needs_token(&self.keys, &secret) {
            self.ensure_signing_key().await?;
            let token = secret_token::issue(&self.keys, &secret, &account)
                .map_err(|error| StatusError::internal(error.to_string()))?;
            data["token"] = BASE64_STANDARD.encode(token).into();
        } else if recorded.is_null()
            || data
                .as_object()
                .into_iter()
                .flatten()
                .all(|(name, value)| secret["data"][name] == *value)
        {
            return Ok(());
        }
        let metadata = json!({"resourceVersion": secret["metadata"]["resourceVersion"], "annotations": {ACCOUNT_UID_ANNOTATION: uid}});
        let patch = json!({"metadata": metadata, "data": data});
        self.client
            .patch_merge(
                &self.secrets,
                key.namespace(),
                key.name(),
                None,
                &patch,
                CONTROL_PLANE_MANAGER,
            )
            .await
            .map(drop)
    }

    async fn ensure_signing_key(&self) -> Result<(), StatusError> {
        let mut secret = self
            .client
            .get(&self.secrets, Some(keys::NAMESPACE), keys::NAME)
            .await?;
        if secret["data"][keys::SECRET_TOKEN_KEY].is_null() {
            secret["data"][keys::SECRET_TOKEN_KEY] = keys::generate()
                .map_err(|error| StatusError::internal(error.to_string()))?
                .into();
            self.client
                .replace(&self.secrets, Some(keys::NAMESPACE), secret)
                .await?;
        }
        Ok(())
    }
}
