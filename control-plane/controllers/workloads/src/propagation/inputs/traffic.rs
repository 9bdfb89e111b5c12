//! Reads what the GlobalEndpoints in front of a template allow its moves.

use evenkeel_planner::relations::Source as _;
use evenkeel_planner::relations::index::Edge;
use std::collections::BTreeSet;

use evenkeel_planner::{
    input::{
        Snapshot,
        traffic::{Traffic, TrafficInputs},
    },
    objects::binding::share,
};
use evenkeel_shared::traffic::{GlobalEndpoint, Target, parse_template};
use evenkeel_store::{Event, EventKind, Key, Resource};

use super::{Inputs, decode, index::TemplateKey};

/// Returns how the status of a GlobalEndpoint in some namespace names a template.
pub(crate) fn template_entry(key: &TemplateKey, namespace: &str) -> String {
    let resource = format!("{}.{}", key.resource.plural(), key.resource.group());
    let resource = resource.trim_end_matches('.');
    match key.namespace().filter(|own| *own != namespace) {
        Some(own) => format!("{resource}/{own}/{}", key.name()),
        None => format!("{resource}/{}", key.name()),
    }
}

/// Returns the templates that the status of a GlobalEndpoint names.
pub fn templates_behind(endpoint: &GlobalEndpoint) -> BTreeSet<TemplateKey> {
    let entries = endpoint.status.iter().flat_map(|status| &status.templates);
    let keys = entries.filter_map(|entry| {
        let [resource, namespace, name] = parse_template(entry, endpoint.namespace())?;
        let (plural, group) = resource.split_once('.').unwrap_or((resource, ""));
        Some(Key::new(
            Resource::new(group, plural),
            Some(namespace),
            name,
        ))
    });
    keys.collect()
}

impl Inputs {
    /// Takes an event of a GlobalEndpoint. Returns the templates whose moves it may concern.
    pub(crate) fn see_endpoint(&self, event: &Event) -> BTreeSet<TemplateKey> {
        let mut endpoint = GlobalEndpoint::default();
        if event.kind != EventKind::Deleted {
            endpoint = decode(&event.object.json).unwrap_or_default();
        }
        let templates = templates_behind(&endpoint);
        let mut targets = endpoint.status.iter().flat_map(|status| &status.targets);
        let mut concerned = self
            .relations
            .edges(Edge::LeadsTo)
            .set(&event.object.key, &templates);
        let has_move = |target: &Target| !target.waiting.is_empty() || !target.may_leave.is_empty();
        if targets.any(has_move) {
            concerned.extend(templates);
        }
        concerned
    }

    /// Returns `None` for a template without a GlobalEndpoint.
    pub(super) fn traffic(
        &self,
        key: &TemplateKey,
        snapshot: &Snapshot<'_>,
    ) -> Option<TrafficInputs> {
        let endpoints = self.relations.edges(Edge::LeadsTo).sources_of(key);
        let spec = &snapshot.binding.as_ref()?.spec;
        if endpoints.is_empty() || self.is_simulated() {
            return None;
        }
        // An override may take the replicas of any cluster.
        let unwanted: Vec<_> = snapshot
            .works
            .keys()
            .filter(|name| share(&spec.clusters, name) == 0 || !snapshot.overrides.is_empty())
            .collect();
        let mut inputs = TrafficInputs::new();
        if !unwanted.is_empty() {
            for endpoint in &endpoints {
                let Some(endpoint) = self
                    .store
                    .get(endpoint)
                    .and_then(|object| decode::<GlobalEndpoint>(&object.json).ok())
                else {
                    continue;
                };
                let entry = template_entry(key, endpoint.namespace());
                for cluster in &unwanted {
                    if let Some(traffic) = Traffic::of(&endpoint, cluster, &entry) {
                        inputs.entry((*cluster).clone()).or_insert(traffic);
                    }
                }
            }
        }
        Some(inputs)
    }
}
