//! Finds what a workload runs without. Pods that lack an optional ConfigMap, or the NetworkPolicy that is meant for them, are Ready all
//! the same. An object that they require needs no rule here, because they do not start without it.

use std::collections::BTreeSet;

use evenkeel_interpreter::Interpreter;
use evenkeel_render::template::TemplateInfo;
use evenkeel_shared::{
    key::{Key, Resource},
    well_known,
};
use serde_json::Value;

use super::{
    ReadError, Subject, Watched, additions, followers::is_follower, index::presence::Scope,
};
use crate::{
    input::{Lacking, Snapshot},
    memory::TrackedBinding,
    objects::binding,
};

/// Returns the templates that select a workload or that it names as optional, for each of its clusters that does not have them.
pub(super) fn find(
    subject: Subject<'_>,
    snapshot: &Snapshot<'_>,
    watched: &mut Watched,
) -> Result<Vec<Lacking>, ReadError> {
    let mut lacking = Vec::new();
    let Some((template, own)) = snapshot.template.zip(snapshot.binding.as_ref()) else {
        return Ok(lacking);
    };
    if !binding::runs_pods(&own.spec) || snapshot.has_finished() {
        return Ok(lacking);
    }
    let selecting = subject
        .source
        .index()
        .selectors
        .selecting(subject.namespace(), template);
    let optional = optional_references(subject.namespace(), template);
    watched.awaited.extend(optional.iter().cloned());
    for key in selecting.iter().chain(&optional) {
        let used = subject.source.binding_of(key)?;
        for target in &own.spec.clusters {
            let cluster = &target.name;
            let Some(manifest) = snapshot
                .works
                .get(cluster)
                .and_then(|work| work.spec.workload.manifests.first())
            else {
                continue;
            };
            if is_applied(used.as_ref(), cluster)
                || additions::is_kept_from(subject, snapshot, key, cluster)
            {
                continue;
            }
            // An override or a rollout may give the cluster other references.
            if optional.contains(key)
                && !optional_references(subject.namespace(), manifest).contains(key)
            {
                continue;
            }
            let is_propagated = optional.contains(key) && snapshot.propagates_dependencies();
            let is_on_its_way = match presence(subject, key, used.as_ref(), own, cluster)? {
                Presence::Present | Presence::Deleted => continue,
                Presence::Rejected => false,
                Presence::Unplaced => is_propagated,
                Presence::OnItsWay => true,
            };
            watched.awaited.insert(key.clone());
            lacking.push(Lacking {
                cluster: cluster.clone(),
                object: subject.title(key),
                is_on_its_way,
                is_hook: false,
            });
        }
    }
    Ok(lacking)
}

/// Returns whether a binding's status says that a cluster has its object. That saves reading a Work for each cluster.
fn is_applied(binding: Option<&TrackedBinding>, cluster: &str) -> bool {
    let Some(status) = binding.and_then(|binding| binding.status.as_ref()) else {
        return false;
    };
    let items = &status.aggregated_status;
    let found = items.binary_search_by(|item| item.cluster_name.as_str().cmp(cluster));
    found.is_ok_and(|index| items[index].applied)
}

enum Presence {
    Present,
    /// There is no such template, so the member may have its own object.
    Deleted,
    OnItsWay,
    Rejected,
    Unplaced,
}

fn presence(
    subject: Subject<'_>,
    key: &Key,
    used: Option<&TrackedBinding>,
    workload: &TrackedBinding,
    cluster: &str,
) -> Result<Presence, ReadError> {
    if let Some(work) = subject.source.work(key, cluster) {
        let has_object = work
            .status
            .as_ref()
            .is_some_and(|status| !status.manifest_statuses.is_empty());
        let applied = work.current_condition(well_known::APPLIED);
        return Ok(match applied {
            _ if has_object => Presence::Present,
            Some(applied) if applied.status == "True" => Presence::Present,
            Some(_) => Presence::Rejected,
            None => Presence::OnItsWay,
        });
    }
    let Some(template) = subject.source.template(key)? else {
        return Ok(Presence::Deleted);
    };
    let info = TemplateInfo::of(&template);
    if info.terminating {
        return Ok(Presence::Deleted);
    }
    let is_due = match used {
        Some(used) => {
            let follows = is_follower(used)
                && Scope::of(used).has_policy()
                && Scope::of(used) == Scope::of(workload);
            follows || binding::targets(&used.spec).contains(cluster)
        }
        None => subject
            .claim_of(&template, &info, None)
            .is_ok_and(|claim| claim.policy().is_some()),
    };
    Ok(if is_due {
        Presence::OnItsWay
    } else {
        Presence::Unplaced
    })
}

/// Returns the ConfigMaps and the Secrets that an object's pods name with `optional: true`.
pub(super) fn optional_references(namespace: &str, object: &Value) -> BTreeSet<Key> {
    let mut keys = BTreeSet::new();
    let mut unread: Vec<&Value> = Interpreter::pod_templates(object)
        .into_iter()
        .map(|pod| &pod["spec"])
        .collect();
    while let Some(value) = unread.pop() {
        unread.extend(value.as_array().into_iter().flatten());
        for (field, inner) in value.as_object().into_iter().flatten() {
            let plural = match field.as_str() {
                "configMap" | "configMapRef" | "configMapKeyRef" => "configmaps",
                "secret" | "secretRef" | "secretKeyRef" => "secrets",
                _ => {
                    unread.push(inner);
                    continue;
                }
            };
            if inner["optional"] == true
                && let Some(name) = inner["name"].as_str().or(inner["secretName"].as_str())
            {
                keys.insert(Key::new(Resource::new("", plural), Some(namespace), name));
            }
        }
    }
    keys
}
