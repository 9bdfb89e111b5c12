//! What keeps changes from reaching members: an emergency stop, the check after a restore, and the review of a cluster that the store
//! did not know.

use std::collections::BTreeMap;

use jiff::Timestamp;
use k8s_openapi::api::core::v1::Taint;
use serde::{Deserialize, Serialize};
use serde_json::json;

use crate::{well_known::TAINT_UNSCHEDULABLE, work::Work};

/// On a Cluster: its [`Stops`] as JSON. Any other value pauses the cluster too.
pub const PAUSED_ANNOTATION: &str = "delivery.evenkeel.io/paused";
/// On a Cluster, from a restore until its member has been compared with the store: a revision up to which nothing is lost, a
/// slash, and a revision that tells this restore from others.
pub const RESTORED_ANNOTATION: &str = "delivery.evenkeel.io/restored";
/// The value of the cordon taint on a cluster that has registered with a certificate that the store does not know.
pub const UNREVIEWED: &str = "unreviewed";

/// On a Work that would take its member back to a backup: its [`Confirmation`]. The agent does not apply such a Work.
pub const CONFIRMATION_LABEL: &str = "delivery.evenkeel.io/confirmation";
/// Beside [`CONFIRMATION_LABEL`]: what a member has that the store lacks.
pub const CONFIRMATION_CAUSE_ANNOTATION: &str = "delivery.evenkeel.io/confirmation-cause";
/// The reason of a Work's `InSync` condition while its object differs from it, and may not be changed.
pub const CHANGES_PAUSED: &str = "ChangesPaused";

/// The condition of a Work with a [`Confirmation`]. Its reason is a [`Comparison`].
pub const COMPARED: &str = "Compared";

crate::wire::words! {
    /// What a member has of a Work that its agent may not apply.
    pub enum Comparison {
        /// The member runs the manifest already.
        Same = "Same",
        /// The member has another object of that name.
        Different = "Different",
        /// The member has no object of that name.
        Missing = "Missing",
    }
}

/// An administrator's order to change nothing in a cluster.
#[derive(Clone, Debug, Default, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
#[serde(default)]
pub struct EmergencyStop {
    /// The user who gave the order. The API server sets it.
    pub user: String,
    /// The time of the order. The API server sets it.
    pub since: Option<Timestamp>,
    /// The user's reason.
    pub reason: String,
    /// Whether the order is for the whole fleet. Clusters that join meanwhile are then paused too.
    pub fleet: bool,
}

impl EmergencyStop {
    /// Returns a sentence with the author and the reason.
    pub fn describe(&self) -> String {
        let user = if self.user.is_empty() {
            "An administrator"
        } else {
            &self.user
        };
        let scope = if self.fleet { " in the fleet" } else { "" };
        match self.reason.trim_end_matches('.') {
            "" => format!("{user} has paused all changes{scope}."),
            reason => format!("{user} has paused all changes{scope}: {reason}."),
        }
    }
}

/// The stops of one cluster, oldest first. The cluster is paused until the last of them is lifted.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct Stops(pub Vec<EmergencyStop>);

impl Stops {
    /// Reads the value of [`PAUSED_ANNOTATION`]: one stop, or a list of them. Any other text is the reason of one.
    pub fn parse(text: &str) -> Self {
        let stops = if text.starts_with('[') {
            serde_json::from_str(text)
        } else {
            serde_json::from_str(text).map(|stop| vec![stop])
        };
        match stops {
            Ok(stops) if !stops.is_empty() => Self(stops),
            _ => Self(vec![EmergencyStop {
                reason: text.to_owned(),
                ..EmergencyStop::default()
            }]),
        }
    }

    /// Returns the value of [`PAUSED_ANNOTATION`], or `None` if there is no stop.
    pub fn encode(&self) -> Option<String> {
        match self.0.as_slice() {
            [] => None,
            [only] => Some(json!(only).to_string()),
            several => Some(json!(several).to_string()),
        }
    }

    /// Returns the stops that were ordered for the whole fleet.
    #[must_use]
    pub fn of_fleet(&self) -> Self {
        Self(self.0.iter().filter(|stop| stop.fleet).cloned().collect())
    }

    /// Adds a stop, unless its user has one of the same scope. One order reaches many clusters, each at a time of its own.
    pub fn add(&mut self, stop: EmergencyStop) {
        if !self
            .0
            .iter()
            .any(|known| known.user == stop.user && known.fleet == stop.fleet)
        {
            self.0.push(stop);
        }
    }

    pub fn is_empty(&self) -> bool {
        self.0.is_empty()
    }

    /// Returns a sentence for each stop.
    pub fn describe(&self) -> String {
        let sentences: Vec<_> = self.0.iter().map(EmergencyStop::describe).collect();
        sentences.join(" ")
    }
}

/// Why nothing is changed in a cluster.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum Pause {
    /// An administrator has ordered it.
    Stop(Stops),
    /// The store did not know the cluster, and no administrator has uncordoned it yet.
    Unreviewed,
    /// The store has been restored, and the member has yet to be compared with it.
    Restored,
}

impl Pause {
    /// Reads the pause of a Cluster. Of several, the first variant counts.
    pub fn of(annotations: &BTreeMap<String, String>, taints: &[Taint]) -> Option<Self> {
        let is_unreviewed = |taint: &Taint| {
            taint.key == TAINT_UNSCHEDULABLE && taint.value.as_deref() == Some(UNREVIEWED)
        };
        match annotations.get(PAUSED_ANNOTATION) {
            Some(text) => Some(Self::Stop(Stops::parse(text))),
            None if taints.iter().any(is_unreviewed) => Some(Self::Unreviewed),
            None => (annotations.contains_key(RESTORED_ANNOTATION)).then_some(Self::Restored),
        }
    }
}

/// Returns the revision up to which a restore has lost nothing, from the value of [`RESTORED_ANNOTATION`].
pub fn backup_revision(restored: &str) -> u64 {
    let revision = restored.split('/').next().unwrap_or_default();
    revision.parse().unwrap_or(0)
}

/// How far a Work has come that would take its member back to a backup.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Confirmation {
    /// No Work of the template is applied or deleted.
    Awaited,
    /// A user has edited the template since the restore. The Work is applied once it has that edit.
    Edited,
    /// The Work is applied as soon as its binding still wants it.
    Given,
}

impl Confirmation {
    /// Reads the label of a Work. An unknown value confirms nothing.
    pub fn of(work: &Work) -> Option<Self> {
        let value = work.metadata.labels.as_ref()?.get(CONFIRMATION_LABEL)?;
        let known = [Self::Edited, Self::Given];
        Some((known.into_iter().find(|one| one.as_str() == value)).unwrap_or(Self::Awaited))
    }

    /// Returns the value of [`CONFIRMATION_LABEL`].
    pub const fn as_str(self) -> &'static str {
        match self {
            Self::Awaited => "Awaited",
            Self::Edited => "Edited",
            Self::Given => "Given",
        }
    }
}
