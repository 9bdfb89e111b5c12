//! Detaches the PersistentVolumeClaims that a workload owns, so that the member's garbage collector leaves them when the workload moves.

use std::collections::{BTreeSet, HashMap, HashSet};

use evenkeel_interpreter::builtin;
use serde_json::{Value, json};

use super::rest::RestMapping;
use crate::{
    client::{ApiClient, RequestError},
    deliver::object::manifest::ObjectKey,
    status::apis::DiscoveredApis,
    watcher::escape,
};

const CLAIMS: &str = "persistentvolumeclaims";
const NAMESPACES: &str = "namespaces";
const WHEN_DELETED: &str = "/spec/persistentVolumeClaimRetentionPolicy/whenDeleted";
/// The most objects between a claim and the custom resource that it belongs to.
const MAX_DEPTH: usize = 4;

/// The claims that would be deleted with an object.
#[derive(Default)]
pub(crate) struct OwnedClaims {
    /// The claims, and the Namespaces and volumes that would take data with them.
    claims: Vec<Owned>,
    /// The paths of the StatefulSets that would make themselves the owners again.
    stateful_sets: BTreeSet<String>,
    /// Whether the StatefulSet controller has yet to see the object's latest spec.
    is_unobserved: bool,
    /// A pod that only the deletion of one of those Namespaces would end.
    pub surviving_pod: Option<String>,
}

struct Owned {
    object: Value,
    plural: &'static str,
    /// The uids of the owners through which it belongs to the object.
    uids: Vec<Value>,
}

fn owners(object: &Value) -> impl Iterator<Item = &Value> {
    let references = object["metadata"]["ownerReferences"].as_array();
    references.into_iter().flatten()
}

fn name(object: &Value) -> &str {
    object["metadata"]["name"].as_str().unwrap_or_default()
}

fn namespace(object: &Value) -> &str {
    object["metadata"]["namespace"].as_str().unwrap_or_default()
}

/// Returns whether the controller of a StatefulSet may still make it the owner of its claims.
fn may_adopt_claims(set: &Value) -> bool {
    let observed = set["status"]["observedGeneration"].as_i64();
    set["spec"]["volumeClaimTemplates"][0].is_object()
        && (deletes_claims(set)
            || observed.is_some_and(|observed| set["metadata"]["generation"] != observed))
}

fn deletes_claims(object: &Value) -> bool {
    object
        .pointer(WHEN_DELETED)
        .is_some_and(|policy| policy == "Delete")
}

/// Lists objects. An agent whose role does not allow that finds none.
pub(crate) async fn list(member: &ApiClient, path: &str) -> Result<Vec<Value>, RequestError> {
    match member.get::<Value>(path).await {
        Ok(mut list) => Ok(list["items"].as_array_mut().map_or_default(std::mem::take)),
        Err(failure) if matches!(failure.code(), Some(403 | 404)) => Ok(Vec::new()),
        Err(failure) => Err(failure),
    }
}

fn collection(plural: &str, namespace: &str) -> String {
    match namespace {
        "" => format!("/api/v1/{plural}"),
        _ => format!("/api/v1/namespaces/{}/{plural}", escape(namespace)),
    }
}

/// Lists the claims of a namespace, or of all.
pub(crate) async fn list_claims(
    member: &ApiClient,
    namespace: &str,
) -> Result<Vec<Value>, RequestError> {
    list(member, &collection(CLAIMS, namespace)).await
}

/// Lists the claims of a namespace. Without one, it lists all claims, the Namespaces that hold some, and the volumes.
async fn list_data(
    member: &ApiClient,
    scope: &str,
) -> Result<Vec<(&'static str, Value)>, RequestError> {
    let claims = list_claims(member, scope).await?;
    let mut found = Vec::new();
    if scope.is_empty() {
        let occupied: BTreeSet<_> = claims.iter().map(namespace).collect();
        for plural in [NAMESPACES, "persistentvolumes"] {
            let mut objects = list(member, &collection(plural, "")).await?;
            objects.retain(|object| plural != NAMESPACES || occupied.contains(name(object)));
            found.extend(objects.into_iter().map(|object| (plural, object)));
        }
    }
    found.extend(claims.into_iter().map(|object| (CLAIMS, object)));
    Ok(found)
}

/// Follows owner references upwards. It lists each kind of owner once, in one namespace or in all.
struct Ancestors<'a> {
    member: &'a ApiClient,
    catalogue: &'a DiscoveredApis,
    namespace: &'a str,
    /// The owners by their uids.
    by_kind: HashMap<RestMapping, HashMap<Value, Value>>,
}

impl Ancestors<'_> {
    /// Returns the object that an owner reference names, with its path. A pod does not count, because its claims are ephemeral.
    async fn read(&mut self, owner: &Value) -> Result<Option<(Value, String)>, RequestError> {
        let text = |field: &str| owner[field].as_str().unwrap_or_default().to_owned();
        let mut key = ObjectKey {
            api_version: text("apiVersion"),
            kind: text("kind"),
            namespace: self.namespace.to_owned(),
            name: text("name"),
        };
        if key.kind == "Pod" {
            return Ok(None);
        }
        let Some(mapping) = RestMapping::locate(self.catalogue, &key).ok().flatten() else {
            return Ok(None);
        };
        if !self.by_kind.contains_key(&mapping) {
            let objects = list(self.member, &mapping.collection(self.namespace)).await?;
            let by_uid = objects
                .into_iter()
                .map(|object| (object["metadata"]["uid"].clone(), object));
            self.by_kind.insert(mapping.clone(), by_uid.collect());
        }
        let found = self.by_kind[&mapping].get(&owner["uid"]);
        Ok(found.map(|object| {
            namespace(object).clone_into(&mut key.namespace);
            (object.clone(), mapping.path(&key))
        }))
    }

    /// Returns a pod of a namespace that has not ended, and does not belong to the object `uid`.
    async fn unowned_pod(
        &mut self,
        namespace: &str,
        uid: &Value,
    ) -> Result<Option<String>, RequestError> {
        for pod in list(self.member, &collection("pods", namespace)).await? {
            let mut is_harmless = matches!(
                pod["status"]["phase"].as_str(),
                Some("Succeeded" | "Failed")
            );
            for owner in owners(&pod) {
                is_harmless = is_harmless || self.up_to(owner, uid).await?.is_some();
            }
            if !is_harmless {
                return Ok(Some(format!("{namespace}/{}", name(&pod))));
            }
        }
        Ok(None)
    }

    /// Returns the objects between an owner reference and the object `uid`, or `None` if the reference does not lead there.
    async fn up_to(
        &mut self,
        owner: &Value,
        uid: &Value,
    ) -> Result<Option<Vec<(Value, String)>>, RequestError> {
        let mut unread = vec![(owner.clone(), Vec::new())];
        while let Some((owner, mut between)) = unread.pop() {
            if owner["uid"] == *uid {
                return Ok(Some(between));
            }
            if between.len() < MAX_DEPTH
                && let Some((object, path)) = self.read(&owner).await?
            {
                between.push((object.clone(), path));
                unread.extend(owners(&object).map(|next| (next.clone(), between.clone())));
            }
        }
        Ok(None)
    }
}

/// Returns the uids of the objects that own a claim of a namespace, also through others. A StatefulSet with claim templates stands for its
/// claims, which name no owner by default.
pub(crate) async fn owners_of_data(
    member: &ApiClient,
    catalogue: &DiscoveredApis,
    namespace: &str,
) -> Result<HashSet<String>, RequestError> {
    let mut holders = list_claims(member, namespace).await?;
    if holders.is_empty() {
        return Ok(HashSet::new());
    }
    let sets = list(
        member,
        &format!(
            "/apis/apps/v1/namespaces/{}/statefulsets",
            escape(namespace)
        ),
    )
    .await?;
    holders.extend(
        sets.into_iter()
            .filter(|set| set["spec"]["volumeClaimTemplates"][0].is_object()),
    );
    let mut ancestors = Ancestors {
        member,
        catalogue,
        namespace,
        by_kind: HashMap::new(),
    };
    let mut unread: Vec<Value> = holders.iter().flat_map(owners).cloned().collect();
    let mut uids = HashSet::new();
    while let Some(owner) = unread.pop() {
        let uid = owner["uid"].as_str().unwrap_or_default();
        if uids.insert(uid.to_owned())
            && let Some((object, _)) = ancestors.read(&owner).await?
        {
            unread.extend(owners(&object).cloned());
        }
    }
    Ok(uids)
}

impl OwnedClaims {
    /// Finds the claims of a StatefulSet, or of a custom resource and all that it owns. `path` is that of `live`.
    pub(crate) async fn find(
        member: &ApiClient,
        catalogue: &DiscoveredApis,
        path: &str,
        live: &Value,
    ) -> Result<Self, RequestError> {
        let kind = builtin::kind(live);
        let uid = &live["metadata"]["uid"];
        let mut found = Self::default();
        if !matches!(kind, None | Some("StatefulSet")) {
            return Ok(found);
        }
        if kind.is_some() {
            found.add_stateful_set(live, path);
        }
        let mut ancestors = Ancestors {
            member,
            catalogue,
            namespace: namespace(live),
            by_kind: HashMap::new(),
        };
        for (plural, claim) in list_data(member, namespace(live)).await? {
            let mut uids = Vec::new();
            for owner in owners(&claim).filter(|owner| kind.is_none() || owner["uid"] == *uid) {
                let Some(between) = ancestors.up_to(owner, uid).await? else {
                    continue;
                };
                uids.push(owner["uid"].clone());
                if owner["kind"] == "StatefulSet"
                    && let Some((set, path)) = between.first()
                {
                    found.add_stateful_set(set, path);
                }
            }
            if plural == NAMESPACES && !uids.is_empty() && found.surviving_pod.is_none() {
                found.surviving_pod = ancestors.unowned_pod(name(&claim), uid).await?;
            }
            if !uids.is_empty() {
                found.claims.push(Owned {
                    object: claim,
                    plural,
                    uids,
                });
            }
        }
        Ok(found)
    }

    fn add_stateful_set(&mut self, set: &Value, path: &str) {
        self.is_unobserved |= may_adopt_claims(set);
        if deletes_claims(set) {
            self.stateful_sets.insert(path.to_owned());
        }
    }

    pub(crate) fn names(&self) -> Vec<String> {
        let describe = |Owned { object, plural, .. }: &Owned| match *plural {
            CLAIMS => name(object).to_owned(),
            _ => format!("of {plural}/{}", name(object)),
        };
        self.claims.iter().map(describe).collect()
    }

    /// Detaches the claims. Returns `false` if it has to be repeated once the StatefulSet controller has seen the policy `Retain`.
    pub(crate) async fn detach(
        self,
        member: &ApiClient,
        work: Option<&str>,
    ) -> Result<bool, RequestError> {
        for path in &self.stateful_sets {
            let patch = json!({"spec": {"persistentVolumeClaimRetentionPolicy": {"whenDeleted": "Retain"}}});
            member.merge::<_, Value>(path, &patch).await?;
        }
        if self.is_unobserved {
            return Ok(false);
        }
        for Owned {
            object: claim,
            plural,
            uids,
        } in &self.claims
        {
            let others: Vec<_> = owners(claim)
                .filter(|owner| !uids.contains(&owner["uid"]))
                .collect();
            let mut patch = json!({"metadata": {"resourceVersion": claim["metadata"]["resourceVersion"], "ownerReferences": others}});
            // Nothing else would tell afterwards whose claim it was.
            if let Some(work) = work {
                patch["metadata"]["annotations"]
                    [evenkeel_shared::record::DETACHED_FROM_ANNOTATION] = work.into();
            }
            let path = format!(
                "{}/{}",
                collection(plural, namespace(claim)),
                escape(name(claim))
            );
            member.merge::<_, Value>(&path, &patch).await?;
        }
        Ok(true)
    }
}
