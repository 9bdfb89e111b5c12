//! Counts the ready endpoints of a Service, by the workloads that own their pods.

use std::collections::BTreeMap;

use evenkeel_shared::traffic::report::ReportedWorkload;
use serde_json::Value;
use tokio::sync::OnceCell;

use super::{
    RETRY_DELAY,
    objects::items,
    watches::{Object, Reader, Subject},
};
use crate::{
    client::RequestError,
    deliver::{ObjectKey, RestMapping},
    watcher::escape,
};

/// It ends a cycle of owner references.
const MAX_OWNERS: usize = 8;

/// A pod, or an object above it.
#[derive(Clone, Debug)]
pub(super) struct Ancestor {
    collection: String,
    name: String,
    uid: String,
}

/// The controller of an object, if it has one, once that has been looked up.
pub(super) type Parent = OnceCell<Option<Ancestor>>;

fn text(value: &Value) -> String {
    value.as_str().unwrap_or_default().to_owned()
}

/// `ready` alone is always true in a Service with `publishNotReadyAddresses`.
fn is_ready(endpoint: &Value) -> bool {
    let conditions = &endpoint["conditions"];
    conditions["ready"] != false && conditions["serving"] != false
}

/// Returns the workloads that have endpoints in a Service, ready or not.
pub(super) async fn count(
    reader: &mut Reader,
    service: &Object,
) -> Result<Vec<ReportedWorkload>, RequestError> {
    let slices = reader
        .list(Subject::EndpointSlices {
            namespace: service.namespace.clone(),
            service: service.name.clone(),
        })
        .await?;
    // A pod of a dual-stack Service is in two slices.
    let mut endpoints = BTreeMap::new();
    for endpoint in slices
        .values()
        .flat_map(|slice| items(&slice.body["endpoints"]))
    {
        if endpoint["conditions"]["terminating"] != true {
            let name = endpoint["targetRef"]["name"].as_str();
            endpoints.insert(name.or(endpoint["addresses"][0].as_str()), endpoint);
        }
    }
    // Without a selector, another program writes the slices, and their pods may be in another cluster.
    let has_own_pods = service.body["spec"]["selector"].is_object();
    let mut counts = BTreeMap::<String, i64>::new();
    for endpoint in endpoints.into_values() {
        let mut work = String::new();
        if has_own_pods && endpoint["targetRef"]["kind"] == "Pod" {
            match owner_of(reader, &service.namespace, &endpoint["targetRef"]).await? {
                Owner::Delivered(name) => work = name,
                Owner::OfMember => {}
                Owner::Deleted => continue,
            }
        }
        *counts.entry(work).or_default() += i64::from(is_ready(endpoint));
    }
    let workloads = counts
        .into_iter()
        .map(|(work, ready)| ReportedWorkload { work, ready });
    Ok(workloads.collect())
}

/// The topmost owner of a pod.
enum Owner {
    /// It has a Work of this name.
    Delivered(String),
    OfMember,
    /// The pod is about to go, and its cluster must not be published again for it.
    Deleted,
}

async fn owner_of(
    reader: &mut Reader,
    namespace: &str,
    pod: &Value,
) -> Result<Owner, RequestError> {
    let mut top = Ancestor {
        collection: format!("/api/v1/namespaces/{}/pods", escape(namespace)),
        name: text(&pod["name"]),
        uid: text(&pod["uid"]),
    };
    let mut parents = Vec::new();
    let mut owner = Owner::OfMember;
    while parents.len() < MAX_OWNERS {
        let parent = reader.watches.parents.get_or_insert(&top.uid, Parent::new);
        let found = parent
            .get_or_try_init(|| find_parent(reader, namespace, &top))
            .await?
            .clone();
        parents.push((top.uid.clone(), parent));
        if let Some(found) = found {
            top = found;
            continue;
        }
        let subject = Subject::Owner {
            collection: top.collection,
            name: top.name,
        };
        let object = match reader.get(subject).await {
            Ok(Some(object)) => object,
            Ok(None) => {
                // The deletion may have orphaned the pod, so its owners are looked up again.
                reader.read_again_within(RETRY_DELAY);
                return Ok(Owner::Deleted);
            }
            // The agent has not delivered what it may not read.
            Err(failure) if failure.code() == Some(403) => break,
            Err(failure) => return Err(failure),
        };
        // An orphan may have been adopted since it was looked up.
        if let Some(adopter) = controller_of(reader, namespace, &object.body)? {
            top = adopter;
            continue;
        }
        if !object.work.is_empty() {
            owner = Owner::Delivered(object.work.clone());
        }
        break;
    }
    reader.parents.extend(parents);
    Ok(owner)
}

async fn find_parent(
    reader: &Reader,
    namespace: &str,
    child: &Ancestor,
) -> Result<Option<Ancestor>, RequestError> {
    let path = format!("{}/{}", child.collection, escape(&child.name));
    match reader.watches.member.get(&path).await {
        Ok(object) => controller_of(reader, namespace, &object),
        Err(failure) if matches!(failure.code(), Some(403 | 404)) => Ok(None),
        Err(failure) => Err(failure),
    }
}

/// Returns the controller that an object names, if the member serves its kind.
fn controller_of(
    reader: &Reader,
    namespace: &str,
    object: &Value,
) -> Result<Option<Ancestor>, RequestError> {
    let Some(owner) =
        items(&object["metadata"]["ownerReferences"]).find(|owner| owner["controller"] == true)
    else {
        return Ok(None);
    };
    let key = ObjectKey {
        api_version: text(&owner["apiVersion"]),
        kind: text(&owner["kind"]),
        namespace: namespace.to_owned(),
        name: text(&owner["name"]),
    };
    let mapping = RestMapping::locate(&reader.watches.served.borrow().catalogue, &key)?;
    Ok(mapping.map(|mapping| Ancestor {
        collection: mapping.collection(namespace),
        name: key.name,
        uid: text(&owner["uid"]),
    }))
}
