//! Reports the delivered objects that no Work names and, after a restore of the control plane, those that are newer than their Works.
//!
//! A scan lists the metadata of the managed objects of every kind. So it runs only when Works may have been lost or objects may have
//! returned: after a complete list of Works that is the first or lacks a cached one, after a restore, and after an outage of the member.
//! The kinds of leftovers are listed again while there are any.

use std::{
    collections::{BTreeMap, BTreeSet},
    time::Duration,
};

use evenkeel_interpreter::drift::fields::has_all;
use evenkeel_shared::{
    holdings::{CONFIG_MAP, Holdings, KEY, Leftover},
    names::execution_namespace,
    pause::backup_revision,
    well_known::{RELEASED_FROM_ANNOTATION, TEMPLATE_UID_ANNOTATION},
    work::Work,
};
use serde_json::{Value, json};

use super::entries::ControllerState;
use crate::{
    client::{ApiClient, RequestError},
    deliver::{
        member::rest::{self, RestMapping, with_effective_namespace},
        object::{
            last_apply::LastApply,
            manifest::{ObjectKey, with_tracking_metadata},
            ownership::{is_delivered, owning_work},
            tombstone,
            workload::runs_pods,
        },
    },
    status::apis::DiscoveredApis,
    watcher::escape,
};

/// The time until leftovers are looked at again, and until a failed scan is repeated.
pub(crate) const RECHECK_PERIOD: Duration = Duration::from_secs(15);
const PAGE_SIZE: usize = 500;
/// The resources that nobody delivers, and of which a member has many.
const SKIPPED: [&str; 3] = ["events", "componentstatuses", "nodes"];

/// A delivered object in the member.
pub(crate) struct Found {
    object: Leftover,
    record: Option<LastApply>,
}

/// Returns one mapping for each served kind.
pub(crate) fn all_kinds(catalogue: &DiscoveredApis) -> Vec<RestMapping> {
    let mut kinds = BTreeMap::new();
    for version in catalogue.enablements() {
        for resource in version.resources {
            let key = ObjectKey {
                api_version: version.group_version.clone(),
                kind: resource.kind,
                namespace: String::new(),
                name: String::new(),
            };
            if !SKIPPED.contains(&resource.name.as_str()) {
                let kind = (key.group_version().0.to_owned(), key.kind.clone());
                kinds
                    .entry(kind)
                    .or_insert(RestMapping::find(catalogue, &key));
            }
        }
    }
    kinds.into_values().flatten().collect()
}

/// Lists the objects of some kinds that were delivered for a cluster. A kind that the member does not let the agent list is left out.
///
/// # Errors
/// Fails if the member does not answer for one of Kubernetes' own kinds. An extension that is down must not keep a restore waiting.
pub(crate) async fn scan(
    member: ApiClient,
    cluster: String,
    kinds: Vec<RestMapping>,
) -> Result<Vec<Found>, RequestError> {
    let namespace = execution_namespace(&cluster);
    let mut found = Vec::new();
    for kind in kinds {
        let target = kind.target();
        let mut next = String::new();
        let is_own = !kind.api_version.contains('.');
        loop {
            let path = format!(
                "{}?{}&limit={PAGE_SIZE}&continue={}",
                target.path,
                target.selector,
                escape(&next)
            );
            let page = match member.list_metadata(&path).await {
                Ok(page) => page,
                Err(failure) if (failure.is_passing() && is_own) || !next.is_empty() => {
                    return Err(failure);
                }
                Err(_) => break,
            };
            let items = page["items"].as_array().into_iter().flatten();
            found.extend(items.filter_map(|object| Found::of(&kind, object, &namespace)));
            page["metadata"]["continue"]
                .as_str()
                .unwrap_or_default()
                .clone_into(&mut next);
            if next.is_empty() {
                break;
            }
        }
    }
    Ok(found)
}

/// The object that a Work of a restored store names.
pub(crate) struct Named {
    work: String,
    key: ObjectKey,
    mapping: RestMapping,
    /// The manifest without its metadata.
    content: Value,
}

/// Returns the objects of all Works, other than Namespaces.
pub(crate) fn named(state: &ControllerState, catalogue: &DiscoveredApis) -> Vec<Named> {
    let works = state
        .entries
        .iter()
        .filter(|(_, entry)| entry.work.rank != 0);
    let manifests = works.flat_map(|(name, _)| {
        let work = state.store.work(name).unwrap_or_default();
        std::iter::repeat(name).zip(work.spec.workload.manifests)
    });
    manifests
        .filter_map(|(work, mut content)| {
            let key = with_effective_namespace(catalogue, ObjectKey::of(&content).ok()?);
            content["metadata"].take();
            Some(Named {
                work: work.clone(),
                mapping: RestMapping::find(catalogue, &key)?,
                key,
                content,
            })
        })
        .collect()
}

/// Adds the released objects that differ from their Works, as newer than any backup. A scan does not find them, and a Work would adopt them.
pub(crate) async fn add_released(
    member: &ApiClient,
    named: Vec<Named>,
    found: &mut Vec<Found>,
) -> Result<(), RequestError> {
    let present: BTreeSet<_> = found
        .iter()
        .map(|found| found.object.work.clone())
        .collect();
    for other in named
        .into_iter()
        .filter(|named| !present.contains(&named.work))
    {
        let live = match rest::read(member, &other.mapping, &other.key).await {
            Err(failure) if failure.is_passing() && !other.key.api_version.contains('.') => {
                return Err(failure);
            }
            read => read.ok().flatten().unwrap_or_default(),
        };
        if live["metadata"]["annotations"][RELEASED_FROM_ANNOTATION].is_string()
            && !has_all(&other.content, &live)
        {
            let object = Leftover {
                work: other.work,
                revision: u64::MAX,
                ..Leftover::default()
            };
            found.push(Found {
                object,
                record: None,
            });
        }
    }
    Ok(())
}

impl Found {
    fn of(kind: &RestMapping, object: &Value, namespace: &str) -> Option<Self> {
        if !is_delivered(object) {
            return None;
        }
        let work = owning_work(object, namespace)?;
        let metadata = &object["metadata"];
        let record = LastApply::of(object);
        let text = |value: &Value| value.as_str().unwrap_or_default().to_owned();
        Some(Self {
            object: Leftover {
                api_version: kind.api_version.clone(),
                kind: kind.kind.clone(),
                namespace: text(&metadata["namespace"]),
                name: text(&metadata["name"]),
                work: work.to_owned(),
                template: text(&metadata["annotations"][TEMPLATE_UID_ANNOTATION]),
                revision: record
                    .as_ref()
                    .and_then(|record| record.revision)
                    .unwrap_or_else(|| tombstone::revision(object)),
            },
            record,
        })
    }

    /// Returns the revision of the object's manifest, if the Cluster with this UID has delivered it.
    pub(crate) fn revision_from(&self, cluster_uid: &str) -> Option<u64> {
        let record = self.record.as_ref()?;
        (record.cluster == cluster_uid).then_some(self.object.revision)
    }

    /// Returns whether the object has a manifest from after the `backup`. That counts even if it has returned to the one in `work`,
    /// because the restored store would repeat the steps in between.
    fn is_newer(&self, work: &Work, backup: u64) -> bool {
        if let Some(revision) = self.record.as_ref().and_then(|record| record.revision) {
            return revision > backup;
        }
        let mut manifests = work.spec.workload.manifests.iter();
        let is_same = work.metadata.deletion_timestamp.is_none()
            && self.record.as_ref().is_some_and(|record| {
                manifests
                    .any(|manifest| record.is_of(work, &with_tracking_metadata(manifest, work)))
            });
        // An earlier release has recorded no revision. If the Work had been applied, another manifest came later.
        let is_undated = self.record.is_some();
        !is_same && (self.object.revision > backup || (is_undated && work.is_applied()))
    }
}

/// Compares what a scan has found with the Works. `known` names the Works at its start, whose objects may have been deleted since.
/// An `earlier` leftover is still one while the Work that deletes it lasts.
pub(crate) fn compare(
    found: &[Found],
    state: &ControllerState,
    known: &BTreeSet<String>,
    earlier: &[Leftover],
    restored: Option<&str>,
) -> Holdings {
    let mut holdings = Holdings::default();
    let earlier: BTreeSet<_> = earlier.iter().collect();
    for object in found {
        let name = &object.object.work;
        let entry = state.entries.get(&object.object.work);
        let is_left = if earlier.contains(&object.object) {
            let is_suspended = || {
                state
                    .store
                    .work(name)
                    .is_some_and(|work| work.spec.suspend_dispatching)
            };
            entry.is_none_or(|entry| entry.work.is_terminating || is_suspended())
        } else {
            entry.is_none() && !state.backlog.contains(name) && !known.contains(name)
        };
        // A Namespace is never deleted, and the next Work shares it.
        if is_left && object.object.kind != "Namespace" {
            holdings.leftovers.push(object.object.clone());
        }
        if let Some(restored) = restored
            && let Some(work) = state.store.work(name)
            && object.is_newer(&work, backup_revision(restored))
        {
            holdings.newer.push(name.clone());
        }
    }
    holdings.leftovers.sort_by_cached_key(|leftover| {
        let manifest = json!({"apiVersion": leftover.api_version, "kind": leftover.kind});
        (!runs_pods(&manifest), leftover.clone())
    });
    if let Some(restored) = restored {
        let present: BTreeSet<_> = found.iter().map(|found| &found.object.work).collect();
        let missing = state.entries.iter().filter(|(name, entry)| {
            entry.work.rank != 0 && !entry.work.is_terminating && !present.contains(name)
        });
        holdings.missing = missing.map(|(name, _)| name.clone()).collect();
        holdings.missing.sort();
        restored.clone_into(&mut holdings.restored);
    }
    holdings
}

/// Stores a report, unless it is stored already, or is empty and would be the first.
pub(crate) async fn publish(
    control: ApiClient,
    cluster: String,
    holdings: Holdings,
) -> Result<(), RequestError> {
    let collection = format!(
        "/api/v1/namespaces/{}/configmaps",
        execution_namespace(&cluster)
    );
    let path = format!("{collection}/{CONFIG_MAP}");
    let is_empty = holdings == Holdings::default();
    let text = holdings.encode();
    let report = json!({"apiVersion": "v1", "kind": "ConfigMap", "metadata": {"name": CONFIG_MAP}, "data": {KEY: text}});
    match control.find::<Value>(&path).await {
        Ok(None) if is_empty => Ok(()),
        Ok(None) => control
            .create::<_, Value>(&collection, &report)
            .await
            .map(drop),
        Ok(Some(stored)) if stored["data"] == report["data"] => Ok(()),
        Ok(Some(_)) => control.merge::<_, Value>(&path, &report).await.map(drop),
        Err(failure) => Err(failure),
    }
}
