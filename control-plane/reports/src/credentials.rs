//! Reports the credentials of the control plane that a member has got without being named, and that have to be rotated.

use evenkeel_control_plane_common::credentials;
use evenkeel_planner::objects::binding;
use evenkeel_shared::{binding::ResourceBinding, names};
use evenkeel_store::{Key, ListQuery, Resource, Scope, Store};
use serde_json::Value;

use crate::{
    Reader,
    status::{Problem, Severity},
};

pub(super) fn problems(reader: &Reader<'_>, namespace: &str) -> Vec<Problem> {
    let store = &reader.reports.census.store;
    let mut secrets = credentials::remembered(store);
    let of_clouds = store.list(
        &Scope::all(credentials::secrets()),
        &ListQuery::default(),
        &credentials::has_cloud_keys,
    );
    secrets.extend(
        of_clouds
            .iter()
            .flat_map(|listing| &listing.objects)
            .map(|secret| secret.key.clone()),
    );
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
                evenkeel_render::text::join_truncated(clusters)
            ),
            next_step: "Rotate it; the new value stays in the control plane. If the members need it, name it in a policy".to_owned(),
            ..Problem::default()
        });
    }
    problems
}

/// Returns the clusters whose Works have only present values of a Secret that no policy claims and no workload needs.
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
        .is_some_and(|work| {
            let delivered = work["spec"]["workload"]["manifests"][0]["data"].as_object();
            delivered.is_some_and(|data| {
                data.iter()
                    .all(|(key, value)| template["data"][key] == *value)
            })
        })
    });
    Some(clusters)
}
