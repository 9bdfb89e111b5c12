//! The index of the relations between templates. It is in memory only, and is rebuilt from the store at a start.

pub mod edges;
pub mod presence;
pub mod selectors;

use self::{edges::Edges, presence::Presence, selectors::PodSelectors};

use super::order::{policies::PolicyOrders, standings::Standings};

/// A relation from one object to others.
#[derive(Clone, Copy)]
pub enum Edge {
    /// A template names others, as a Deployment does its ConfigMaps.
    Names,
    /// A Service whose selector changes follows the pod labels of workloads.
    Selects,
    /// A template waits for a change in the binding or in the Works of others.
    Awaits,
    /// A rollout waits for those of workloads that share a changed dependency.
    HeldBy,
    /// A GlobalEndpoint leads to templates, whose moves wait for it.
    LeadsTo,
}

#[derive(Default)]
pub struct Index {
    names: Edges,
    selects: Edges,
    awaits: Edges,
    held_by: Edges,
    leads_to: Edges,
    /// The templates that share a policy or a namespace, with the clusters of the workloads among them.
    pub presence: Presence,
    /// The policies and the templates that depend on a policy.
    pub order: PolicyOrders,
    pub standings: Standings,
    pub selectors: PodSelectors,
    pub pod_labels: selectors::PodLabelIndex,
}

impl Index {
    pub fn edges(&self, edge: Edge) -> &Edges {
        match edge {
            Edge::Names => &self.names,
            Edge::Selects => &self.selects,
            Edge::Awaits => &self.awaits,
            Edge::HeldBy => &self.held_by,
            Edge::LeadsTo => &self.leads_to,
        }
    }
}
