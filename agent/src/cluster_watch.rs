//! Watches the agent's own Cluster object in the control plane, and detects its deletion.

use std::sync::Arc;

use evenkeel_member::{
    client::RequestError,
    status::watchers::{ClusterState, update_if_newer},
    watcher::{Event, Sink},
};
use evenkeel_shared::{cluster::Cluster, identity::REMOVED};
use tokio::sync::watch;

use crate::{readiness::Readiness, register::is_removal};

/// The event handler for the agent's own Cluster.
pub(crate) struct ClusterSink {
    cluster_state: watch::Sender<ClusterState>,
    readiness: Arc<Readiness>,
    listed: bool,
}

impl ClusterSink {
    pub(crate) fn new(
        cluster_state: watch::Sender<ClusterState>,
        readiness: Arc<Readiness>,
    ) -> Self {
        Self {
            cluster_state,
            readiness,
            listed: false,
        }
    }

    fn mark_removed(&self) {
        let changed = self
            .cluster_state
            .send_if_modified(|cluster_state| !std::mem::replace(&mut cluster_state.removed, true));
        if changed {
            tracing::warn!(
                "the Cluster no longer exists in the control plane, stopping status reports"
            );
            self.readiness
                .set_registration(Some(&format!("the cluster {REMOVED}")));
        }
    }
}

impl Sink<Cluster> for ClusterSink {
    /// A control plane that lost its store reuses resourceVersions, so a resumed watch would never report that the Cluster is
    /// gone. Listing one object is cheap.
    const RESUMES: bool = false;

    async fn take(&mut self, event: Event<Cluster>) {
        match event {
            Event::Restart => self.listed = false,
            // A listed Cluster is accepted at any resourceVersion, because restoring etcd from a snapshot lowers it.
            Event::Listed(cluster) => {
                self.listed = true;
                self.cluster_state
                    .send_modify(|cluster_state| cluster_state.cluster = Arc::new(cluster));
            }
            Event::Changed(cluster) => {
                self.cluster_state
                    .send_if_modified(|cluster_state| update_if_newer(cluster_state, cluster));
            }
            Event::Synced if !self.listed => self.mark_removed(),
            Event::Synced => {}
            Event::Deleted(_) => self.mark_removed(),
        }
    }

    fn trouble(&mut self, failure: &RequestError) {
        tracing::debug!(error = %failure, "failed to watch Cluster");
        if is_removal(failure) {
            self.mark_removed();
        }
    }
}

#[cfg(test)]
mod tests {
    use kube::core::Status;

    use super::*;
    use crate::metrics::Metrics;

    /// An agent that missed the deletion of its Cluster must detect it from the 403, rather than retry forever.
    #[test]
    fn a_403_with_the_removal_message_marks_the_cluster_removed() {
        let (cluster_state, receiver) = watch::channel(ClusterState {
            cluster: Arc::default(),
            removed: false,
        });
        let mut sink =
            ClusterSink::new(cluster_state, Arc::new(Readiness::new(Metrics::default())));
        for (message, removed) in [
            ("an agent may not do this".to_owned(), false),
            (format!("this cluster {REMOVED}"), true),
        ] {
            let status = Status::failure(&message, "Forbidden").with_code(403);
            sink.trouble(&RequestError::Refused(Box::new(status)));
            assert_eq!(receiver.borrow().removed, removed, "{message}");
        }
    }
}
