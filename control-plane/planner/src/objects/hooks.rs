//! The install hooks of a Helm release, kept for the clusters that get it later.
//!
//! Helm runs a hook once, as a template, and usually deletes it then. A hook is kept as it was written, and never taken from Helm's own
//! record, whose content has passed no authorization and no admission.

use std::{
    collections::{BTreeMap, BTreeSet},
    sync::Arc,
};

use evenkeel_interpreter::builtin;
use evenkeel_placement::fleet::ClusterView;
use evenkeel_render::template::TemplateInfo;
use serde::{Deserialize, Serialize};
use serde_json::Value;

use super::{
    add_on,
    binding::{self, Claim},
    policies::{self, Policy},
};

/// On a template: the events at which Helm creates it, separated by commas.
pub const EVENTS_ANNOTATION: &str = "helm.sh/hook";

#[derive(Clone, Debug, Default, PartialEq, Eq, PartialOrd, Ord, Hash, Serialize, Deserialize)]
pub struct ReleaseId {
    pub namespace: String,
    pub name: String,
}

impl ReleaseId {
    /// Returns the release that a template belongs to. Helm marks neither its hooks nor the files in `crds/`.
    pub fn of(template: &Value) -> Option<Self> {
        let annotation = |key: &str| template["metadata"]["annotations"][key].as_str();
        Some(Self {
            namespace: annotation("meta.helm.sh/release-namespace")?.to_owned(),
            name: annotation("meta.helm.sh/release-name")?.to_owned(),
        })
    }
}

#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
#[serde(rename_all = "kebab-case")]
pub enum Phase {
    PreInstall,
    PostInstall,
}

impl Phase {
    pub const ALL: [Self; 2] = [Self::PreInstall, Self::PostInstall];

    /// Returns Helm's name of the event.
    pub fn as_str(self) -> &'static str {
        match self {
            Self::PreInstall => "pre-install",
            Self::PostInstall => "post-install",
        }
    }
}

#[derive(Clone, Debug, PartialEq, Serialize, Deserialize)]
#[serde(rename_all = "camelCase")]
pub struct Hook {
    pub template: Value,
    /// The digest of the manifest in Helm's record, by which a rollback finds the hook again.
    pub digest: u64,
    /// The phases that the hook is for, each with the clusters that have run it.
    pub ran_in: BTreeMap<Phase, BTreeSet<String>>,
}

impl Hook {
    /// Returns whether Helm waits for the hook to end. The others, such as an account and its roles, only serve those.
    pub fn runs(&self) -> bool {
        builtin::batch_job::is_one(&self.template) || builtin::kind(&self.template) == Some("Pod")
    }

    pub(crate) fn title(&self) -> String {
        let info = TemplateInfo::of(&self.template);
        format!("the Helm hook {} {}", info.kind, info.name)
    }
}

/// The record of one release.
#[derive(Clone, Debug, Default, PartialEq, Serialize, Deserialize)]
#[serde(rename_all = "camelCase", default)]
pub struct KeptHooks {
    pub release: ReleaseId,
    /// In the order in which Helm runs them.
    pub hooks: Vec<Hook>,
    /// The hooks of earlier revisions, the oldest first.
    pub former: Vec<Hook>,
    /// The clusters that have been seen with the release. One that loses it runs the hooks again when it returns.
    pub installed_in: BTreeSet<String>,
    /// By cluster, the Works that may exist for hooks.
    pub works: BTreeMap<String, BTreeSet<String>>,
    /// By cluster, the hook that has failed there.
    pub failed: BTreeMap<String, String>,
}

/// A kept hook, with the policy that would deliver it today.
pub struct ClaimedHook<'a> {
    pub hook: &'a Hook,
    pub claim: Claim,
}

impl ClaimedHook<'_> {
    /// Returns whether the hook has a part in a phase in a cluster, and has not run there.
    pub(crate) fn is_open(&self, phase: Phase, cluster: &ClusterView) -> bool {
        let ran_in = self.hook.ran_in.get(&phase);
        ran_in.is_some_and(|clusters| !clusters.contains(&cluster.name))
            && binding::is_placed_in(&self.claim.spec.placement, cluster)
    }
}

impl KeptHooks {
    /// Returns the hooks that are meant for each of their clusters. One whose policy chooses among clusters, as for the migration of a
    /// shared database, has run once and for all.
    pub fn claimed(
        &self,
        policies_for: impl Fn(&TemplateInfo) -> Vec<Arc<Policy>>,
    ) -> Vec<ClaimedHook<'_>> {
        let mut claimed = Vec::new();
        for hook in &self.hooks {
            let info = TemplateInfo::of(&hook.template);
            if let Some(claim) = policies::best_match(&policies_for(&info), &info)
                && add_on::duplicates_everywhere(&claim.spec.placement)
            {
                claimed.push(ClaimedHook { hook, claim });
            }
        }
        claimed
    }
}

/// Returns the first hook that a cluster has yet to run in a phase.
pub(crate) fn next_due<'a>(
    hooks: &[ClaimedHook<'a>],
    phase: Phase,
    cluster: &ClusterView,
) -> Option<&'a Hook> {
    let due = hooks
        .iter()
        .find(|claimed| claimed.hook.runs() && claimed.is_open(phase, cluster))?;
    Some(due.hook)
}
