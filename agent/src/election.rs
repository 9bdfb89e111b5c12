//! Elects the active one of several replicas, with a Lease in the member.
//!
//! 1. A standby takes the Lease when it is released, or when it has seen no change for [`DURATION`]. No two clocks are compared.
//! 2. The leader writes to the member only within [`RENEW_DEADLINE`] of its last renewal, so two replicas never do at once.
//! 3. A leader that cannot reach the member goes on with its heartbeats, and so reports that the member is down.
//! 4. A leader stops when it learns of a successor: from the Lease, or from the annotation that each new leader sets on the Cluster.
//! 5. A leader that cannot reach the control plane says so on the Lease, and hands over to a standby that can. One that has no
//!    current Works either hands over to a standby that has them, as after a reboot.
//! 6. No replica becomes the leader while a pod of the agent runs that takes no part in the election, as during an upgrade from such a one.
//! 7. A replica [on trial](crate::upgrade) leads only if the Lease is handed to it.

use std::{convert::Infallible, sync::Arc, time::Duration};

use evenkeel_member::{
    client::{ApiClient, RequestError},
    clock,
    status::watchers::ClusterState,
};
use http::{Method, Request};
use jiff::Timestamp;
use kube::client::Body;
use parking_lot::Mutex;
use serde_json::{Value, json};
use tokio::{
    sync::watch,
    time::{Instant, sleep},
};
use tower::BoxError;

use crate::{
    annotations::annotation, contact::Contact, readiness::Readiness, register::CLUSTERS_PATH,
    work_file::LocalWorks,
};

const LEASE: &str = "evenkeel-agent";
/// With a heartbeat every 10 s, a successor's first one follows within 30 s, which is inside the default grace period.
const DURATION: Duration = Duration::from_secs(15);
const RENEW_DEADLINE: Duration = Duration::from_secs(10);
const RENEW_PERIOD: Duration = Duration::from_secs(3);
const RETRY_PERIOD: Duration = Duration::from_secs(2);
const REQUEST_TIMEOUT: Duration = Duration::from_secs(4);
/// Selects the pods of the agent that act without a Lease.
const UNELECTED_PODS: &str =
    "app.kubernetes.io%2Fname%3Devenkeel-agent,!agent.evenkeel.io%2Fleader-elect";
/// On the Lease, while its holder cannot reach the control plane.
const CUT_OFF_ANNOTATION: &str = "agent.evenkeel.io/cut-off";
/// Its value if the holder has no current Works.
const WITHOUT_WORKS: &str = "without-works";
/// On the Lease: a standby that is better placed.
const VOLUNTEER_ANNOTATION: &str = "agent.evenkeel.io/volunteer";
/// On the Cluster: the replica that became the leader last.
const LEADER_ANNOTATION: &str = "agent.evenkeel.io/leader";

/// One replica's part in the election.
pub(crate) struct Election {
    member: ApiClient,
    namespace: String,
    identity: String,
    readiness: Arc<Readiness>,
    works: Arc<LocalWorks>,
    /// When the last renewal was sent, and the resourceVersion that it gave the Lease.
    renewed: Mutex<Option<(Instant, Value)>>,
    successor: watch::Sender<Option<Successor>>,
}

/// The replica for which a leader stops.
#[derive(Clone)]
pub(crate) enum Successor {
    /// It has taken the Lease.
    Rival(String),
    /// It is handed the Lease, and this replica stands by. The empty name stands for any.
    Chosen(String),
}

fn holder(lease: &Value) -> &str {
    lease["spec"]["holderIdentity"].as_str().unwrap_or_default()
}

pub(crate) fn is_held_by(lease: &Value, identity: &str) -> bool {
    holder(lease) == identity
}

/// Returns whether the holder of the Lease says that it cannot reach the control plane.
pub(crate) fn is_cut_off(lease: &Value) -> bool {
    mark(lease, CUT_OFF_ANNOTATION).is_some()
}

pub(crate) fn mark<'a>(lease: &'a Value, name: &str) -> Option<&'a str> {
    lease["metadata"]["annotations"][name]
        .as_str()
        .filter(|value| !value.is_empty())
}

impl Election {
    pub(crate) fn new(
        member: kube::Client,
        namespace: &str,
        readiness: Arc<Readiness>,
        works: Arc<LocalWorks>,
    ) -> Arc<Self> {
        let pod = std::env::var("HOSTNAME").unwrap_or_default();
        Arc::new(Self {
            member: ApiClient::new(member, REQUEST_TIMEOUT),
            namespace: namespace.to_owned(),
            identity: format!("{pod}_{:08x}", rand::random::<u32>()),
            readiness,
            works,
            renewed: Mutex::default(),
            successor: watch::Sender::default(),
        })
    }

    pub(crate) fn identity(&self) -> &str {
        &self.identity
    }

    /// Sets an annotation of the Lease, if that is still as it was `read`.
    pub(crate) async fn annotate(
        &self,
        read: &Value,
        key: &str,
        value: &str,
    ) -> Result<(), RequestError> {
        let version = &read["metadata"]["resourceVersion"];
        let patch = json!({"metadata": {"resourceVersion": version, "annotations": {key: value}}});
        let path = format!("{}/{LEASE}", self.leases());
        self.member.merge::<_, Value>(&path, &patch).await.map(drop)
    }

    fn leases(&self) -> String {
        format!(
            "/apis/coordination.k8s.io/v1/namespaces/{}/leases",
            self.namespace
        )
    }

    /// Returns the Lease, or null if there is none.
    pub(crate) async fn read(&self) -> Result<Value, RequestError> {
        let lease = self
            .member
            .find(&format!("{}/{LEASE}", self.leases()))
            .await?;
        Ok(lease.unwrap_or_default())
    }

    /// Writes a holder into the Lease if that still has `version`, or creates the Lease if `version` is null.
    async fn write(&self, holder: &str, version: &Value) -> Result<(), RequestError> {
        let cut_off = match (self.readiness.is_cut_off(), self.works.is_current()) {
            (false, _) => None,
            (true, true) => Some("true"),
            (true, false) => Some(WITHOUT_WORKS),
        };
        let marks = json!({CUT_OFF_ANNOTATION: cut_off, VOLUNTEER_ANNOTATION: null});
        let lease = json!({
            "apiVersion": "coordination.k8s.io/v1", "kind": "Lease",
            "metadata": {"name": LEASE, "resourceVersion": version, "annotations": marks},
            "spec": {"holderIdentity": holder, "leaseDurationSeconds": DURATION.as_secs(), "renewTime": format!("{:.6}", clock::now())},
        });
        let sent = Instant::now();
        let mut stored: Value = if version.is_null() {
            self.member.create(&self.leases(), &lease).await?
        } else {
            (self
                .member
                .merge(&format!("{}/{LEASE}", self.leases()), &lease))
            .await?
        };
        *self.renewed.lock() = Some((sent, stored["metadata"]["resourceVersion"].take()));
        Ok(())
    }

    /// Waits as a standby until this replica leads.
    pub(crate) async fn acquire(&self, contact: &mut Contact) {
        self.successor.send_replace(None);
        let mut seen = None;
        let mut last = None;
        loop {
            let outcome = match self.try_acquire(&mut seen, contact).await {
                Ok(None) => break,
                Ok(Some(leader)) => contact.readiness().map(|()| leader),
                Err(error) if error.is_conflict() => {
                    contact.readiness().map(|()| "another replica".to_owned())
                }
                Err(error) => {
                    // The leader may not reach the member either, and gets a whole duration once it does.
                    seen = seen.map(|(version, _)| (version, Instant::now()));
                    Err(format!(
                        "failed to read or take the Lease {}/{LEASE}: {error}",
                        self.namespace
                    ))
                }
            };
            match &outcome {
                _ if last.as_ref() == Some(&outcome) => {}
                Ok(leader) => tracing::info!(leader, "standing by"),
                Err(error) => {
                    tracing::warn!(error, "this standby could not take over, retrying");
                }
            }
            self.readiness.set_standby(Some(outcome.clone().map(drop)));
            last = Some(outcome);
            sleep(RETRY_PERIOD).await;
        }
        self.readiness.set_standby(None);
        tracing::info!(identity = self.identity, "elected as the leader");
    }

    /// Takes the Lease, or returns who is active instead. `seen` is the last version of a held Lease, and when it first appeared.
    async fn try_acquire(
        &self,
        seen: &mut Option<(Value, Instant)>,
        contact: &mut Contact,
    ) -> Result<Option<String>, RequestError> {
        let lease = self.read().await?;
        let version = &lease["metadata"]["resourceVersion"];
        // The holder of a Lease that somebody has deleted may not know that yet.
        let is_held =
            !["", &self.identity].contains(&holder(&lease)) || (lease.is_null() && seen.is_some());
        if is_held {
            seen.take_if(|(known, _)| known != version);
            let (_, since) = seen.get_or_insert_with(|| (version.clone(), Instant::now()));
            if since.elapsed() < DURATION {
                let is_better_placed = contact.is_better_placed(is_cut_off(&lease)).await
                    || (mark(&lease, CUT_OFF_ANNOTATION) == Some(WITHOUT_WORKS)
                        && self.works.could_enforce().await);
                if is_better_placed
                    && !self.readiness.is_on_trial()
                    && mark(&lease, VOLUNTEER_ANNOTATION).is_none()
                {
                    let patch =
                        json!({"metadata": {"annotations": {VOLUNTEER_ANNOTATION: self.identity}}});
                    let path = format!("{}/{LEASE}", self.leases());
                    self.member.merge::<_, Value>(&path, &patch).await?;
                }
                return Ok(Some(holder(&lease).to_owned()));
            }
        }
        if self.readiness.is_on_trial() && holder(&lease) != self.identity {
            return Ok(Some(holder(&lease).to_owned()));
        }
        if let Some(pod) = self.unelected_pod().await? {
            contact.is_better_placed(false).await;
            return Ok(Some(pod));
        }
        self.write(&self.identity, version).await.map(|()| None)
    }

    /// Returns a running pod of the agent that takes no part in the election. One on a dead node counts until its grace period ends.
    async fn unelected_pod(&self) -> Result<Option<String>, RequestError> {
        let path = format!(
            "/api/v1/namespaces/{}/pods?labelSelector={UNELECTED_PODS}",
            self.namespace
        );
        let (pods, own): (Value, _) = (
            self.member.get(&path).await?,
            self.identity.rsplit_once('_'),
        );
        let running = (pods["items"].as_array().into_iter().flatten()).filter(|pod| {
            let end = (pod["metadata"]["deletionTimestamp"].as_str())
                .and_then(|end| end.parse::<Timestamp>().ok());
            pod["status"]["phase"] == "Running" && end.is_none_or(|end| end > clock::now())
        });
        let mut names = running.filter_map(|pod| pod["metadata"]["name"].as_str());
        Ok(names
            .find(|name| own.is_none_or(|(pod, _)| pod != *name))
            .map(str::to_owned))
    }

    /// Renews the Lease until another replica leads, and returns that one.
    pub(crate) async fn hold(&self) -> Successor {
        let mut successor = self.successor.subscribe();
        let renewing = async {
            let mut has_failed = false;
            loop {
                sleep(if has_failed {
                    RETRY_PERIOD / 2
                } else {
                    RENEW_PERIOD
                })
                .await;
                let renewed = self.renew(has_failed).await;
                // A conflict only means that another replica has left a message on the Lease.
                if let Err(error) = &renewed
                    && !has_failed
                    && !error.is_conflict()
                {
                    tracing::warn!(%error, "failed to renew the leader's Lease in the member, retrying");
                }
                has_failed = renewed.is_err();
            }
        };
        tokio::select! {
            never = renewing => never,
            _ = successor.wait_for(Option::is_some) => {}
        }
        let successor = self.successor.borrow().clone();
        successor.unwrap_or(Successor::Chosen(String::new()))
    }

    /// Has the leader stop and stand by. [`Self::release`] then gives the Lease to the `successor`.
    pub(crate) fn hand_over(&self, successor: &str) {
        self.successor
            .send_replace(Some(Successor::Chosen(successor.to_owned())));
    }

    /// Renews the Lease, or records its new holder. After a failure the known version may be outdated.
    async fn renew(&self, has_failed: bool) -> Result<(), RequestError> {
        let mut version = self.version();
        if has_failed {
            let mut lease = self.read().await?;
            if !["", &self.identity].contains(&holder(&lease)) {
                self.yield_to(holder(&lease));
                return Ok(());
            }
            if let Some(volunteer) =
                mark(&lease, VOLUNTEER_ANNOTATION).filter(|_| self.readiness.is_cut_off())
            {
                self.hand_over(volunteer);
                return Ok(());
            }
            version = lease["metadata"]["resourceVersion"].take();
        }
        self.write(&self.identity, &version).await
    }

    fn version(&self) -> Value {
        (self.renewed.lock().as_ref()).map_or(Value::Null, |(_, version)| version.clone())
    }

    fn yield_to(&self, successor: &str) {
        *self.renewed.lock() = None;
        self.successor
            .send_replace(Some(Successor::Rival(successor.to_owned())));
    }

    pub(crate) fn may_write(&self) -> bool {
        (self.renewed.lock().as_ref()).is_some_and(|(sent, _)| sent.elapsed() < RENEW_DEADLINE)
    }

    /// Lets a standby take over at once: the `successor`, or any if that is empty. The caller has stopped all work.
    pub(crate) async fn release(&self, successor: &str) {
        if self.may_write() {
            // A renewal that was under way may have changed the version.
            let released = async {
                let lease = self.read().await?;
                if holder(&lease) != self.identity {
                    return Ok(());
                }
                self.write(successor, &lease["metadata"]["resourceVersion"])
                    .await
            };
            if let Err(error) = released.await {
                tracing::warn!(%error, "failed to release the leader's Lease, so a standby waits until it expires");
            }
        }
        *self.renewed.lock() = None;
    }

    /// Returns a client of the member that only reads unless this replica has renewed the Lease in time.
    pub(crate) fn fenced(self: &Arc<Self>) -> kube::Client {
        let this = Arc::clone(self);
        let send = move |request: Request<Body>| {
            let this = Arc::clone(&this);
            async move {
                if request.method() != Method::GET && !this.may_write() {
                    return Err(BoxError::from(
                        "this replica has not renewed the leader's Lease in time",
                    ));
                }
                Ok(this.member.client().send(request).await?)
            }
        };
        kube::Client::new(tower::service_fn(send), self.namespace.clone())
    }

    /// Names this replica on the Cluster, and yields to one that does so later. Runs until the task is aborted.
    pub(crate) async fn announce(
        self: Arc<Self>,
        control: ApiClient,
        state: watch::Receiver<ClusterState>,
    ) -> Infallible {
        let path = format!("{CLUSTERS_PATH}/{}", state.borrow().cluster.name());
        let patch = json!({"metadata": {"annotations": {LEADER_ANNOTATION: self.identity}}});
        let mut was_named = false;
        loop {
            let named = annotation(&state.borrow().cluster, LEADER_ANNOTATION).to_owned();
            if named == self.identity {
                was_named = true;
            } else if self.may_write() {
                // The Lease is the authority, so the annotation is outdated.
                if let Err(error) = control.update(&path, &patch).await {
                    tracing::debug!(%error, "failed to name the leader on the Cluster");
                }
            } else if was_named && !named.is_empty() {
                self.yield_to(&named);
            }
            sleep(RETRY_PERIOD).await;
        }
    }
}
