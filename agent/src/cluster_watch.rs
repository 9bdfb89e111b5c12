//! The own Cluster object, as it stands in the control plane.

use std::sync::Arc;

use evenkeel_member::{
    client::Failure,
    status::watchers::{Standing, newer},
    watcher::{Event, Sink},
};
use evenkeel_shared::{cluster::Cluster, identity::REMOVED};
use tokio::sync::watch;

use crate::{readiness::Vitals, register::is_removal};

/// Follows the own Cluster object.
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
            tracing::warn!("there is no Cluster of this name any more: the agent reports nothing");
            self.vitals
                .registered(Some(&format!("the cluster {REMOVED}")));
        }
    }
}

impl Sink<Cluster> for ClusterSink {
    /// A control plane that lost its store gives out the same revisions again, and a watch from one of them would never tell
    /// that the Cluster is gone. One object costs little to list.
    const RESUMES: bool = false;

    async fn take(&mut self, event: Event<Cluster>) {
        match event {
            Event::Restart => self.listed = false,
            // Whatever its revision: that of an etcd out of a snapshot has gone back.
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
        tracing::debug!(error = %failure, "the Cluster cannot be watched");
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

    /// Regression: an agent that was not there when its Cluster was deleted asked for it for ever.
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
