//! What the planner reads about the GlobalEndpoints in front of a template. [`evenkeel_shared::traffic`] describes the exchange.

use std::collections::BTreeMap;

use evenkeel_shared::{
    binding::ResourceBinding,
    traffic::{GlobalEndpoint, LEAVING_ANNOTATION},
};
use jiff::Timestamp;

use crate::objects::binding;

/// For each cluster that the template may not leave yet, a name that may still lead there.
pub type TrafficInputs = BTreeMap<String, Traffic>;

#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Traffic {
    pub hostname: String,
    /// Until when resolvers may have the withdrawn cluster.
    pub cached_until: Option<Timestamp>,
}

impl Traffic {
    /// Returns `None` if a GlobalEndpoint lets one of its templates leave a cluster.
    pub fn of(endpoint: &GlobalEndpoint, cluster: &str, template: &str) -> Option<Self> {
        let target = endpoint
            .status
            .iter()
            .flat_map(|status| &status.targets)
            .find(|target| target.cluster == cluster);
        let may_leave =
            target.is_some_and(|target| target.may_leave.iter().any(|entry| entry == template));
        if may_leave {
            return None;
        }

        Some(Self {
            hostname: endpoint.spec.hostname.clone(),
            cached_until: target.and_then(|target| Some(target.cached_until.as_ref()?.0)),
        })
    }
}

/// Returns the clusters in which only traffic keeps a binding's template.
pub fn leaving(binding: &ResourceBinding) -> impl Iterator<Item = &str> {
    binding::annotation(binding, LEAVING_ANNOTATION)
        .into_iter()
        .flat_map(|names| names.split(','))
}
