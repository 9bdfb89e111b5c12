//! The registration controller: approves, signs and cleans up CertificateSigningRequests, and deletes expired bootstrap tokens.

use std::{sync::Arc, time::Duration};

use base64::{Engine as _, prelude::BASE64_STANDARD};
use evenkeel_api::{
    auth::{Clock, bootstrap},
    kind::Kind,
    loopback::{Client, Preconditions},
    status::StatusError,
};
use evenkeel_runtime::{ReconcileResult, Runtime, WorkQueue};
use evenkeel_shared::{identity::cluster_of_user, well_known::CONTROL_PLANE_MANAGER};
use evenkeel_store::{Event, EventKind};
use jiff::Timestamp;
use parking_lot::Mutex;
use serde_json::{Value, json};
use tokio_util::{sync::CancellationToken, task::TaskTracker};

use super::{
    CertificateRequest,
    cluster_index::ClusterIndex,
    plan::{Action, next_action},
    signer::{Lifetimes, sign},
};
use crate::pki::Pki;

/// The resync period, at which failed steps are retried and expired objects are deleted.
const RESYNC_PERIOD: Duration = Duration::from_mins(1);
/// The maximum number of steps in one reconcile. A new request needs two: approval and signing.
const MAX_STEPS: usize = 3;

/// The dependencies of the registration controller.
pub struct Registration {
    pub client: Client,
    pub pki: Arc<Pki>,
    pub fleet: Arc<ClusterIndex>,
    pub lifetimes: Lifetimes,
    pub clock: Clock,
}

/// Runs the registration controller until `stop` is cancelled.
pub async fn run(registration: Registration, stop: CancellationToken) {
    let registry = registration.client.server().registry().table();
    let (Some(requests), Some(secrets)) = (
        registry.find_kind("certificates.k8s.io", "CertificateSigningRequest"),
        registry.find_kind("", "Secret"),
    ) else {
        tracing::error!(
            "CertificateSigningRequests or Secrets are not served, so no cluster can join"
        );
        return;
    };
    let controller = Controller {
        registration,
        requests: Arc::clone(requests),
        secrets: Arc::clone(secrets),
        changes: Mutex::default(),
    };
    let runtime = controller
        .registration
        .client
        .server()
        .runtime(TaskTracker::new(), stop.child_token());
    runtime.spawn(controller);
    runtime.join().await;
}

struct Controller {
    registration: Registration,
    requests: Arc<Kind>,
    secrets: Arc<Kind>,
    changes: Mutex<Vec<Event>>,
}

/// What the controller reconciles.
#[derive(Clone, Debug, PartialEq, Eq, Hash, PartialOrd, Ord)]
enum Item {
    /// The changes of requests, in the order of their writes: the first request for a cluster name claims it.
    Changes,
    /// All requests and bootstrap tokens, periodically.
    Resync,
}

impl evenkeel_runtime::Controller for Controller {
    type Key = Item;
    const NAME: &'static str = "registration";
    /// Two requests for one cluster name must not be approved side by side.
    const CONCURRENCY: usize = 1;

    async fn start(self: &Arc<Self>, runtime: &Runtime) -> WorkQueue<Self::Key> {
        let queue = WorkQueue::default();
        queue.add(Item::Resync);
        let (this, changed) = (Arc::clone(self), queue.clone());
        let request_changed = move |event: &Event| {
            this.changes.lock().push(event.clone());
            changed.add(Item::Changes);
        };
        runtime
            .watch(self.requests.resource(), request_changed)
            .await;
        queue
    }

    async fn reconcile(&self, item: Item) -> ReconcileResult {
        if item == Item::Resync {
            self.resync().await;
            return ReconcileResult::RequeueAfter(RESYNC_PERIOD);
        }
        let changes = std::mem::take(&mut *self.changes.lock());
        for event in changes {
            if event.kind == EventKind::Deleted {
                self.registration.fleet.release(event.object.key.name());
            } else if let Ok(request) = serde_json::from_slice(&event.object.json) {
                self.advance(request).await;
            }
        }
        ReconcileResult::Done
    }
}

impl Controller {
    /// Retries the requests that failed, and deletes old requests and expired tokens.
    async fn resync(&self) {
        match self
            .registration
            .client
            .list(&self.requests, None, "")
            .await
        {
            Ok(requests) => {
                for request in requests {
                    self.advance(request).await;
                }
            }
            Err(error) => {
                tracing::warn!(error = %error.message, "failed to list certificate signing requests");
            }
        }
        self.remove_expired_tokens().await;
    }

    /// Takes every step that a request allows now.
    async fn advance(&self, mut object: Value) {
        for _ in 0..MAX_STEPS {
            let Ok(request) = CertificateRequest::read(&object) else {
                return;
            };
            self.record_claim(&request);
            let action = next_action(
                &request,
                &*self.registration.fleet,
                (self.registration.clock)(),
            );
            match self.apply_action(&request, &object, action).await {
                Ok(Some(next)) => object = next,
                Ok(None) => return,
                // The request was changed or deleted concurrently. Its watch event or the next resync reconciles it again.
                Err(error) if matches!(error.code.as_u16(), 404 | 409) => return,
                Err(error) => {
                    tracing::warn!(request = request.metadata.name, error = %error.message, "failed to reconcile certificate request");
                    return;
                }
            }
        }
    }

    /// Records the claim that an approved agent request has on its cluster's name.
    fn record_claim(&self, request: &CertificateRequest) {
        let alive = request.condition("Approved").is_some()
            && request.condition("Denied").is_none()
            && request.condition("Failed").is_none();
        if alive
            && let Ok(subject) = request.subject()
            && let Some(cluster) = cluster_of_user(&subject.common_name)
        {
            let created = request.metadata.creation_timestamp;
            let created = created.unwrap_or_else(|| (self.registration.clock)());
            self.registration
                .fleet
                .claim(cluster, &request.metadata.name, &subject, created);
        }
    }

    /// Returns the issue time for a certificate: now, but not before the last revocation of its user or removal of its cluster.
    /// Another replica, whose clock may be ahead, may have recorded that.
    fn issue_time(&self, request: &CertificateRequest) -> Timestamp {
        let (now, removals) = (
            (self.registration.clock)(),
            self.registration.fleet.removals(),
        );
        let user = request
            .subject()
            .map_or_default(|subject| subject.common_name);
        let removal = cluster_of_user(&user).and_then(|cluster| removals.of(cluster));
        let revoked = removals.revocations().current().users.get(&user).copied();
        removal
            .map(|removal| removal.done)
            .into_iter()
            .chain(revoked)
            .fold(now, Timestamp::max)
    }

    /// Applies one action. Returns the updated object if another action may follow.
    async fn apply_action(
        &self,
        request: &CertificateRequest,
        object: &Value,
        action: Action,
    ) -> Result<Option<Value>, StatusError> {
        let name = &request.metadata.name;
        let requester = &request.spec.username;
        match action {
            Action::Leave => self
                .registration
                .record_certificate(request)
                .await
                .map(|()| None),
            Action::Approve { cluster, why } => {
                if !cluster.is_empty() {
                    self.registration
                        .record_token_use(request, &cluster)
                        .await?;
                }
                let next = self
                    .add_condition(object, "approval", "Approved", "AutoApproved", &why)
                    .await?;
                tracing::info!(
                    request = name,
                    cluster,
                    requester,
                    why,
                    "certificate request approved"
                );
                Ok(Some(next))
            }
            Action::Deny(why) => {
                self.add_condition(object, "approval", "Denied", "Refused", &why)
                    .await?;
                tracing::warn!(request = name, requester, why, "certificate request denied");
                Ok(None)
            }
            Action::Sign => {
                self.registration
                    .apply_token_attributes(request, false)
                    .await?;
                let signed = sign(
                    &self.registration.pki.ca(),
                    request,
                    self.registration.lifetimes,
                    self.issue_time(request),
                );
                match signed {
                    Ok(pem) => {
                        let status = json!({"certificate": BASE64_STANDARD.encode(pem)});
                        self.patch(object, "status", status).await?;
                        tracing::info!(request = name, requester, "certificate issued");
                    }
                    Err(why) => {
                        self.add_condition(object, "status", "Failed", "SigningFailed", &why)
                            .await?;
                        tracing::warn!(
                            request = name,
                            requester,
                            why,
                            "failed to sign certificate"
                        );
                    }
                }
                Ok(None)
            }
            Action::Remove(why) => {
                self.registration
                    .client
                    .delete(
                        &self.requests,
                        None,
                        name,
                        &Preconditions {
                            uid: Some(request.metadata.uid.clone()),
                            resource_version: Some(request.metadata.resource_version.clone()),
                        },
                    )
                    .await?;
                tracing::debug!(request = name, why, "certificate request deleted");
                Ok(None)
            }
        }
    }

    async fn add_condition(
        &self,
        object: &Value,
        subresource: &str,
        type_: &str,
        reason: &str,
        message: &str,
    ) -> Result<Value, StatusError> {
        let now = evenkeel_api::clock::format_rfc3339((self.registration.clock)());
        let mut conditions = object
            .pointer("/status/conditions")
            .and_then(Value::as_array)
            .cloned()
            .unwrap_or_default();
        conditions.push(json!({
            "type": type_, "status": "True", "reason": reason, "message": message,
            "lastUpdateTime": now, "lastTransitionTime": now,
        }));
        self.patch(object, subresource, json!({"conditions": conditions}))
            .await
    }

    /// Patches the request's status, on condition that its `resourceVersion` is unchanged.
    async fn patch(
        &self,
        object: &Value,
        subresource: &str,
        status: Value,
    ) -> Result<Value, StatusError> {
        let metadata = &object["metadata"];
        let name = metadata["name"].as_str().unwrap_or_default();
        let patch = json!({
            "metadata": {"resourceVersion": metadata["resourceVersion"]},
            "status": status,
        });
        self.registration
            .client
            .patch_merge(
                &self.requests,
                None,
                name,
                Some(subresource),
                &patch,
                CONTROL_PLANE_MANAGER,
            )
            .await
    }

    async fn remove_expired_tokens(&self) {
        let client = &self.registration.client;
        let secrets = match client
            .list(&self.secrets, Some(bootstrap::NAMESPACE), "")
            .await
        {
            Ok(secrets) => secrets,
            Err(error) => {
                tracing::warn!(error = %error.message, "failed to list bootstrap tokens");
                return;
            }
        };
        let now = (self.registration.clock)();
        for secret in secrets {
            if secret["type"] != bootstrap::SECRET_TYPE {
                continue;
            }
            let Ok(token) = bootstrap::TokenRecord::decode(secret.to_string().as_bytes()) else {
                continue;
            };
            if !token.is_expired(now) || token.deleted {
                continue;
            }
            let text = |field: &str| secret["metadata"][field].as_str().map(str::to_owned);
            let preconditions = Preconditions {
                uid: text("uid"),
                resource_version: text("resourceVersion"),
            };
            let name = text("name").unwrap_or_default();
            match client
                .delete(
                    &self.secrets,
                    Some(bootstrap::NAMESPACE),
                    &name,
                    &preconditions,
                )
                .await
            {
                Ok(()) => tracing::info!(token = token.id, "expired bootstrap token deleted"),
                Err(error) => {
                    tracing::warn!(token = token.id, error = %error.message, "failed to delete expired bootstrap token");
                }
            }
        }
    }
}
