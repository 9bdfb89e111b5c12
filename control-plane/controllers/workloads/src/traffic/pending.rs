//! Says which records would change if an emergency stop ended.

use evenkeel_explain::pending::{Change, Effect};
use evenkeel_shared::{
    condition,
    traffic::{DNSZone, GlobalEndpoint, PUBLISHED, Target},
};
use evenkeel_store::{ListQuery, Resource, Scope, Store};
use evenkeel_traffic::{plan::plan, report::PAUSED, zone};
use serde::de::DeserializeOwned;

use super::sites;
use crate::propagation::Scheduler;

fn list<T: DeserializeOwned>(store: &Store, resource: Resource) -> Vec<T> {
    let listing = store.list(&Scope::all(resource), &ListQuery::default(), &|_| true);
    let objects = listing.map_or_default(|listing| listing.objects);
    objects
        .iter()
        .filter_map(|object| serde_json::from_slice(&object.json).ok())
        .collect()
}

/// Returns a change for each cluster that a paused GlobalEndpoint would withdraw, add, or publish at other addresses.
pub fn changes(scheduler: &Scheduler) -> Vec<Change> {
    let zones: Vec<DNSZone> = list(scheduler.store(), super::zones());
    let mut changes = Vec::new();
    for endpoint in list::<GlobalEndpoint>(scheduler.store(), super::endpoints()) {
        let before = endpoint.status.clone().unwrap_or_default();
        if condition::find(&before.conditions, PUBLISHED)
            .is_none_or(|published| published.reason != PAUSED)
        {
            continue;
        }
        let hostname = &endpoint.spec.hostname;
        let zone = zone::find(&zones, (endpoint.namespace(), hostname), &before.zone);
        let former_zone = zones.iter().find(|zone| zone.name() == before.zone);
        let observed = sites::observe(scheduler, &endpoint);
        let after = plan(&observed.inputs(scheduler, &endpoint, zone, former_zone)).status;
        for target in &after.targets {
            let earlier = before
                .targets
                .iter()
                .find(|known| known.cluster == target.cluster && known.is_wanted());
            let (effect, detail) = match earlier {
                Some(_) if !target.is_wanted() => (
                    Effect::Delete,
                    format!("withdrawn from {}", before.hostname),
                ),
                Some(earlier) if earlier.addresses != target.addresses => {
                    (Effect::Update, publication(hostname, target))
                }
                None if target.is_wanted() => (Effect::Create, publication(hostname, target)),
                _ => continue,
            };
            changes.push(Change {
                effect,
                cluster: target.cluster.clone(),
                namespace: endpoint.namespace().to_owned(),
                kind: GlobalEndpoint::KIND.to_owned(),
                name: endpoint.name().to_owned(),
                detail,
                ..Change::default()
            });
        }
    }
    changes
}

fn publication(hostname: &str, target: &Target) -> String {
    format!("{hostname} leads to {}", target.addresses.join(", "))
}
