//! Lets the agent take another image, and return from a bad one without the control plane.
//!
//! 1. The leader records an order as a [`Trial`] on the election's Lease, and sets the image of its Deployment.
//! 2. The new pod is not Ready, so no old pod is stopped. Once it has its rights and reaches the control plane, it offers to lead.
//! 3. The leader hands the Lease over, and stands by.
//! 4. When the new pod has renewed the cluster's Lease and delivered, it ends the trial. It is then Ready, and the old pods are replaced.
//! 5. Every old pod watches the new one, and restores the image if that crashes, cannot be pulled or makes no progress.
//!
//! | Module | Job |
//! |---|---|
//! | [`leader`] | Steps 1 and 4, and the report on the Cluster |
//! | [`replica`] | Steps 2, 3 and 5 |
//! | [`trial`] | The record, and when it has failed |
//! | [`deployment`] | The agent's own pod and Deployment |
//! | [`rights`] | What this release needs in the member |

mod deployment;
mod leader;
mod replica;
mod rights;
mod trial;

use std::sync::Arc;

use evenkeel_member::client::{ApiClient, RequestError};
use serde_json::{Value, json};

pub(crate) use self::leader::report_inability;
use self::{deployment::OwnWorkload, trial::Trial};
use crate::{
    election::{self, Election},
    readiness::Readiness,
};

/// On the election's Lease: the last [`Trial`], as JSON.
const TRIAL_ANNOTATION: &str = "agent.evenkeel.io/trial";

/// One replica's part in upgrades.
pub(crate) struct Upgrader {
    pub election: Arc<Election>,
    own: OwnWorkload,
    readiness: Arc<Readiness>,
}

fn trial_on(lease: &Value) -> Option<Trial> {
    serde_json::from_str(election::mark(lease, TRIAL_ANNOTATION)?).ok()
}

impl Upgrader {
    /// The client of the `member` is not fenced, because a standby restores the image too.
    pub(crate) fn new(
        member: ApiClient,
        namespace: &str,
        election: Arc<Election>,
        readiness: Arc<Readiness>,
    ) -> Arc<Self> {
        Arc::new(Self {
            election,
            own: OwnWorkload::new(member, namespace),
            readiness,
        })
    }

    /// Writes a trial, unless the `lease` has changed since it was read. So of a proof and a failure, only one counts.
    async fn record(&self, lease: &Value, trial: &Trial) -> Result<(), RequestError> {
        if trial_on(lease).as_ref() == Some(trial) {
            return Ok(());
        }
        let text = json!(trial).to_string();
        self.election.annotate(lease, TRIAL_ANNOTATION, &text).await
    }
}
