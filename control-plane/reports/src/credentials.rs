//! Reports the credentials of the control plane that a member has got without being named, and that have to be rotated.

use std::collections::BTreeSet;

use evenkeel_control_plane_common::credentials;
use evenkeel_propagation::binding;
use evenkeel_shared::{binding::ResourceBinding, names};
use evenkeel_store::{Key, ListQuery, Object, Resource, Scope, Store};
use serde_json::Value;

use super::{
    Reader,
    status::{Problem, Severity},
};

pub(super) fn problems(reader: &Reader<'_>, namespace: &str) -> Vec<Problem> {
    let store = &reader.reports.census.store;
    let list = |resource: Resource, is_wanted: &(dyn Fn(&Object) -> bool + Sync)| {
        let listing = store.list(&Scope::all(resource), &ListQuery::default(), &is_wanted);
        listing.map_or_default(|listing| listing.objects)
    };
    let mut secrets = BTreeSet::new();
    for referrer in credentials::referrers()
        .into_iter()
        .flat_map(|resource| list(resource, &|_| true))
    {
        secrets.extend(credentials::named_by(&referrer));
    }
    let of_clouds = list(credentials::secrets(), &credentials::has_cloud_keys);
    secrets.extend(of_clouds.iter().map(|secret| secret.key.clone()));
    let mut problems = Vec::new();
    for secret in secrets {
        let own_namespace = secret.namespace().unwrap_or_default();
        let is_shown = (namespace.is_empty() || namespace == own_namespace)
            && reader.may("get", &secret.resource, own_namespace, secret.name());
        let clusters = holders(store, &secret).unwrap_or_default();
        if !is_shown || clusters.is_empty() {
            continue;
        }
        problems.push(Problem {
            severity: Severity::Critical,
            kind: "Secret".to_owned(),
            namespace: own_namespace.to_owned(),
            name: secret.name().to_owned(),
            state: "CredentialDelivered".to_owned(),
            message: format!(
                "It is a credential of the control plane, and a policy that does not name it has delivered it to {}.",
                evenkeel_propagation::status::join_truncated(clusters)
            ),
            next_step: "Rotate it; the new value stays in the control plane. If the members need it, name it in a policy".to_owned(),
            ..Problem::default()
        });
    }
    problems
}

/// Returns the clusters whose Works have the present data of a Secret that no policy claims and no workload needs.
fn holders(store: &Store, secret: &Key) -> Option<Vec<String>> {
    let namespace = secret.namespace()?;
    let name = names::binding_name("Secret", secret.name());
    let stored = store.get(&Key::new(
        super::census::bindings(namespace),
        Some(namespace),
        &name,
    ))?;
    let bound: ResourceBinding = serde_json::from_slice(&stored.json).ok()?;
    if binding::claiming_policy(&bound).is_some() || !bound.spec.required_by.is_empty() {
        return None;
    }
    let decode = |key: &Key| serde_json::from_slice::<Value>(&store.get(key)?.json).ok();
    let template = decode(secret)?;
    let work_name = names::work_name("Secret", secret.name(), namespace);
    let mut clusters: Vec<_> = bound
        .spec
        .clusters
        .into_iter()
        .map(|target| target.name)
        .collect();
    clusters.retain(|cluster| {
        let works = Resource::new("work.karmada.io", "works");
        decode(&Key::new(
            works,
            Some(&names::execution_namespace(cluster)),
            &work_name,
        ))
        .is_some_and(|work| work["spec"]["workload"]["manifests"][0]["data"] == template["data"])
    });
    Some(clusters)
}
