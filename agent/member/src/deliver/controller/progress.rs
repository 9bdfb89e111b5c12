//! Says how far the Work controller has come, and reports a lasting backlog on the Cluster.

use std::time::Duration;

use evenkeel_shared::{
    backlog::{ANNOTATION, Backlog},
    condition::whole_second,
};
use k8s_openapi::apimachinery::pkg::apis::meta::v1::Time;
use serde_json::json;
use tokio::{sync::watch, time::timeout};

use super::entries::ControllerState;
use crate::{annotations, client::ApiClient, clock, status::watchers::ClusterState};

/// A backlog that ends within this time is not reported.
const TOLERATED: Duration = Duration::from_secs(5);
const REPORT_PERIOD: Duration = Duration::from_secs(10);

#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct Progress {
    /// The Works that have yet to be downloaded, and their size.
    pub awaited_works: usize,
    pub awaited_bytes: u64,
    /// Whether the controller has once had all Works from the control plane, and has reconciled each at least as well as its predecessor.
    pub has_delivered: bool,
}

impl Progress {
    pub(super) fn after(self, state: &ControllerState) -> Self {
        Self {
            awaited_works: state.backlog.len(),
            awaited_bytes: state.backlog.bytes(),
            has_delivered: self.has_delivered
                || (state.has_listed && state.knows_all_works() && state.unproven == 0),
        }
    }
}

/// Keeps the Cluster's annotation true, until the task is aborted.
pub(crate) async fn report_backlog(
    control: ApiClient,
    mut cluster: watch::Receiver<ClusterState>,
    mut progress: watch::Receiver<Progress>,
) {
    loop {
        // An earlier agent may have left a report, and the watch may show this one's late.
        annotations::write(&control, &cluster, ANNOTATION, "").await;
        tokio::select! {
            true = async { progress.wait_for(|now| now.awaited_works > 0).await.is_ok() } => {}
            Ok(()) = cluster.changed() => continue,
            else => return std::future::pending().await,
        }
        let since = Time(whole_second(clock::now()));
        let mut wait = TOLERATED;
        loop {
            let has_ended = async { drop(progress.wait_for(|now| now.awaited_works == 0).await) };
            if timeout(wait, has_ended).await.is_ok() {
                break;
            }
            let now = *progress.borrow();
            let backlog = Backlog {
                works: now.awaited_works,
                bytes: now.awaited_bytes,
                since: Some(since.clone()),
            };
            annotations::write(&control, &cluster, ANNOTATION, &json!(backlog).to_string()).await;
            wait = REPORT_PERIOD;
        }
    }
}
