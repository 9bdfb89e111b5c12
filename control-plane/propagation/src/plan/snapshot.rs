//! The input of the planner.

use std::{
    collections::{BTreeMap, BTreeSet},
    sync::Arc,
};

use evenkeel_placement::{
    fleet::ClusterView, reservations::Others, topology_spread::defaults::Defaults,
};
use evenkeel_shared::{
    binding::{BindingSnapshot, ResourceBinding},
    work::Work,
};
use serde_json::Value;

use crate::{
    binding::{Claim, Inherited},
    failover::{Situation, observed::Returned},
    overrides,
    skipped::SkippedNamespaces,
};

/// Everything that a decision about one template looks at, as it stands at one moment.
#[derive(Clone, Debug, Default)]
pub struct Snapshot<'a> {
    /// The template; `None` when it is gone.
    pub template: Option<&'a Value>,
    /// The policy that claims it.
    pub claim: Option<Claim>,
    /// The policy that claims it and cannot be read.
    pub unread: Option<String>,
    /// The bindings that need it where they are.
    pub required_by: Vec<BindingSnapshot>,
    /// What it inherits from them.
    pub inherited: Inherited,
    /// The clusters of the workloads that needed it and have been deleted.
    pub dependents_deleted_in: BTreeSet<String>,
    /// The namespaces that are not propagated.
    pub skipped: SkippedNamespaces,
    /// The name of a new binding; `None`: Karmada's.
    pub binding_name: Option<String>,
    /// The clusters in which a Work of another template has Karmada's name for this one's.
    pub work_name_taken: BTreeSet<String>,
    /// Why the control plane rejected the last write of a Work, by cluster.
    pub rejected: BTreeMap<String, String>,
    /// The binding of that name.
    pub binding: Option<ResourceBinding>,
    /// The binding's Works, by cluster.
    pub works: BTreeMap<String, Work>,
    /// The override policies that its policy waits for and that are not there.
    pub awaited: Vec<String>,
    /// The override policies that select it, in the order in which they apply.
    pub overrides: Vec<Arc<overrides::Policy>>,
    /// All clusters, sorted by name.
    pub fleet: &'a [Arc<ClusterView>],
    /// What may be moved away.
    pub failover: Situation,
    /// Clusters that are not to be believed yet.
    pub returned: Returned,
    /// The topology spread constraints of workloads that have none.
    pub defaults: Arc<Defaults>,
    /// A Service selects its pods.
    pub served: bool,
    /// How early its turn comes.
    pub priority: Priority,
    /// What other workloads hold.
    pub others: Others,
    /// Somebody wants to know how the decision comes about.
    pub accounted: bool,
}

/// What the policy says of a template's priority.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub enum Priority {
    /// Nothing.
    #[default]
    Unset,
    /// That of a class.
    Of(i32),
    /// That of a class which is not there.
    NoClass(String),
}

impl Priority {
    /// The higher, the earlier.
    pub fn value(&self) -> i32 {
        match self {
            Self::Of(value) => *value,
            Self::Unset | Self::NoClass(_) => 0,
        }
    }
}

/// The place of a cluster in a fleet that is sorted by name.
pub(super) fn find<'a>(fleet: &'a [Arc<ClusterView>], name: &str) -> Option<&'a ClusterView> {
    fleet
        .binary_search_by(|cluster| cluster.name.as_str().cmp(name))
        .ok()
        .map(|place| fleet[place].as_ref())
}
