//! Watches the agent's own Cluster object in the control plane, and detects its deletion.

use std::sync::Arc;

use evenkeel_member::{
    client::Failure,
    status::watchers::{Standing, newer},
    watcher::{Event, Sink},
};
use evenkeel_shared::{cluster::Cluster, identity::REMOVED};
use tokio::sync::watch;

use crate::{readiness::Vitals, register::is_removal};

/// The event handler for the agent's own Cluster.
pub struct ClusterSink {
    standing: watch::Sender<Standing>,
    vitals: Arc<Vitals>,
    listed: bool,
}

impl ClusterSink {
    pub fn new(standing: watch::Sender<Standing>, vitals: Arc<Vitals>) -> Self {
        Self {
            standing,
            vitals,
            listed: false,
        }
    }

    fn removed(&self) {
        let is_news = self
            .standing
            .send_if_modified(|standing| !std::mem::replace(&mut standing.removed, true));
        if is_news {
            tracing::warn!(
                "the Cluster no longer exists in the control plane, stopping status reports"
            );
            self.vitals
                .registered(Some(&format!("the cluster {REMOVED}")));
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
                self.standing
                    .send_modify(|standing| standing.cluster = Arc::new(cluster));
            }
            Event::Changed(cluster) => {
                self.standing
                    .send_if_modified(|standing| newer(standing, cluster));
            }
            Event::Synced if !self.listed => self.removed(),
            Event::Synced => {}
            Event::Deleted(_) => self.removed(),
        }
    }

    fn trouble(&mut self, failure: &Failure) {
        tracing::debug!(error = %failure, "failed to watch Cluster");
        if is_removal(failure) {
            self.removed();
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
    fn a_refusal_tells_of_the_removal_too() {
        let (standing, known) = watch::channel(Standing {
            cluster: Arc::default(),
            removed: false,
        });
        let mut sink = ClusterSink::new(standing, Arc::new(Vitals::new(Metrics::default())));
        for (message, removed) in [
            ("an agent may not do this".to_owned(), false),
            (format!("this cluster {REMOVED}"), true),
        ] {
            let status = Status::failure(&message, "Forbidden").with_code(403);
            sink.trouble(&Failure::Refused(Box::new(status)));
            assert_eq!(known.borrow().removed, removed, "{message}");
        }
    }
}
