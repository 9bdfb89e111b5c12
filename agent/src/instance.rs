//! Lets only one agent count when two have the identity of one Cluster, as after a member was cloned.
//!
//! 1. An agent that starts writes a random ID into its Cluster, so that a restart takes effect at once.
//! 2. A running agent that finds another ID there writes its own back, and names the other as displaced.
//! 3. The displaced agent stands by, and says so every minute.
//! 4. It takes over when the Lease is no longer renewed, unless both agents have run side by side for minutes. It is then in a clone,
//!    which must not keep a dead member Ready.

use std::time::Duration;

use evenkeel_member::{
    client::{ApiClient, RequestError},
    clock,
    status::watchers::ClusterState,
};
use evenkeel_shared::{
    condition::whole_second,
    delivery::{DUPLICATE_ANNOTATION, INSTANCE_ANNOTATION},
    names::CLUSTER_NAMESPACE,
};
use serde_json::{Value, json};
use tokio::{
    sync::watch,
    time::{Instant, sleep, timeout},
};

use crate::{annotations::annotation, register::CLUSTERS_PATH};

const REPORT_PERIOD: Duration = Duration::from_mins(1);
/// How long two agents of one member can overlap, as in a rolling update.
const MAX_OVERLAP: Duration = Duration::from_mins(2);

async fn annotate(
    control: &ApiClient,
    cluster: &str,
    key: &str,
    value: String,
) -> Result<Value, RequestError> {
    let patch = json!({"metadata": {"annotations": {key: value}}});
    control
        .merge(&format!("{CLUSTERS_PATH}/{cluster}"), &patch)
        .await
}

/// Carries out the steps 1 and 2. Returns when another agent has displaced this one.
pub(crate) async fn hold(
    control: &ApiClient,
    mut state: watch::Receiver<ClusterState>,
    period: Duration,
) {
    let (own, mut has_claimed) = (format!("{:016x}", rand::random::<u64>()), false);
    let cluster = state.borrow().cluster.name().to_owned();
    loop {
        let value = annotation(&state.borrow().cluster, INSTANCE_ANNOTATION).to_owned();
        let holder = value.split(',').next().unwrap_or_default();
        if holder != own {
            let claim = if has_claimed {
                format!("{own},{holder}")
            } else {
                own.clone()
            };
            match annotate(control, &cluster, INSTANCE_ANNOTATION, claim).await {
                Ok(_) => has_claimed = true,
                Err(error) => {
                    tracing::debug!(%error, "failed to record this agent's ID in the Cluster");
                }
            }
        }
        let is_displaced = |state: &ClusterState| {
            let ids = annotation(&state.cluster, INSTANCE_ANNOTATION).split_once(',');
            ids.is_some_and(|(_, displaced)| displaced == own)
        };
        match timeout(period, async { state.wait_for(is_displaced).await.is_ok() }).await {
            Ok(true) => return,
            Ok(false) => sleep(period).await,
            Err(_) => {}
        }
    }
}

/// Carries out the steps 3 and 4. Returns when this agent is to register again.
pub(crate) async fn stand_by(control: &ApiClient, cluster: &str, lease_interval: Duration) {
    let path =
        format!("/apis/coordination.k8s.io/v1/namespaces/{CLUSTER_NAMESPACE}/leases/{cluster}");
    let (start, mut renewal) = (Instant::now(), None);
    let (mut overlap, mut silent_since, mut reported) = (Duration::ZERO, start, None::<Instant>);
    loop {
        match control.get::<Value>(&path).await {
            Err(failure) if !failure.is_passing() => return,
            // The other agent cannot renew the Lease either.
            Err(_) => silent_since = Instant::now(),
            Ok(lease) => {
                let time = lease["spec"]["renewTime"].clone();
                if renewal
                    .replace(time.clone())
                    .is_some_and(|before| before != time)
                {
                    (overlap, silent_since) = (start.elapsed(), Instant::now());
                }
            }
        }
        if overlap < MAX_OVERLAP && silent_since.elapsed() > lease_interval * 2 {
            return;
        }
        if !overlap.is_zero() && reported.is_none_or(|at| at.elapsed() >= REPORT_PERIOD) {
            let now = whole_second(clock::now()).to_string();
            let written = annotate(control, cluster, DUPLICATE_ANNOTATION, now).await;
            reported = written.is_ok().then(Instant::now);
        }
        sleep(lease_interval / 4).await;
    }
}
