//! Serves each binding as PlacementDecisions, which tell external deployment tools the clusters that a workload is scheduled to.

use std::sync::Arc;

use evenkeel_api::kind::{ChangeTracker, VirtualResource};
use evenkeel_shared::{binding::ResourceBinding, well_known};
use evenkeel_store::{Object, Resource};
use serde_json::{Value, json};
use sha2::{Digest as _, Sha256};

use super::{Inventories, MANAGER};

/// The maximum number of clusters in one PlacementDecision. A binding with more is split across several.
const CLUSTERS_PER_DECISION: usize = 100;
/// The maximum length of a label value.
const MAX_LABEL_LEN: usize = 63;

/// The API in which a PlacementDecision is served.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum DecisionApi {
    /// `multicluster.x-k8s.io`, which lists references to ClusterProfiles.
    ClusterInventory,
    /// `cluster.open-cluster-management.io`, which lists cluster names in the status.
    OpenClusterManagement,
}

/// Derives PlacementDecisions from bindings.
pub(crate) struct Decisions {
    pub bindings: Resource,
    pub inventories: Arc<Inventories>,
    pub api: DecisionApi,
}

/// Converts a name to a label value. A name that is too long is truncated and gets a hash suffix.
fn label_value(name: &str) -> String {
    if name.len() <= MAX_LABEL_LEN {
        return name.to_owned();
    }
    let hash = Sha256::digest(name);
    let hash = hex::encode(&hash[..5]);
    let prefix: String = name.chars().take(MAX_LABEL_LEN - 1 - hash.len()).collect();
    format!("{prefix}-{hash}")
}

impl Decisions {
    fn slice(&self, binding: &ResourceBinding, index: usize, clusters: &[&str]) -> Value {
        let name = binding.name();
        let key = label_value(name);
        let reason = "chosen by placement";
        let owner = json!([{
            "apiVersion": ResourceBinding::API_VERSION, "kind": ResourceBinding::KIND,
            "name": name, "uid": binding.metadata.uid, "controller": true,
        }]);
        let mut metadata = json!({
            "name": format!("{name}-{index}"),
            "creationTimestamp": binding.metadata.creation_timestamp,
            "ownerReferences": owner,
        });
        match self.api {
            DecisionApi::ClusterInventory => {
                metadata["labels"] = json!({
                    "multicluster.x-k8s.io/decision-key": key,
                    "multicluster.x-k8s.io/decision-index": index.to_string(),
                    "multicluster.x-k8s.io/placement-key": key,
                });
                let profile_namespace = self.inventories.nearest(binding.namespace());
                let decision = |cluster: &&str| {
                    let mut profile = json!({"name": cluster});
                    if let Some(namespace) = &profile_namespace {
                        profile["namespace"] = namespace.as_ref().into();
                    }
                    json!({"clusterProfileRef": profile, "reason": reason})
                };
                let decisions: Vec<Value> = clusters.iter().map(decision).collect();
                json!({"metadata": metadata, "decisions": decisions, "schedulerName": MANAGER})
            }
            DecisionApi::OpenClusterManagement => {
                metadata["labels"] = json!({
                    "cluster.open-cluster-management.io/placement": key,
                    "cluster.open-cluster-management.io/decision-group-index": "0",
                    "cluster.open-cluster-management.io/decision-group-name": "",
                });
                let decision = |cluster: &&str| json!({"clusterName": cluster, "reason": reason});
                let decisions: Vec<Value> = clusters.iter().map(decision).collect();
                json!({"metadata": metadata, "status": {"decisions": decisions}})
            }
        }
    }
}

impl VirtualResource for Decisions {
    fn source(&self) -> Resource {
        self.bindings.clone()
    }

    fn source_name<'n>(&self, name: &'n str) -> &'n str {
        name.rsplit_once('-').map_or(name, |(binding, _)| binding)
    }

    /// A binding without clusters yields one empty PlacementDecision, so that consumers can see that none was chosen.
    fn derive(&self, source: &Object) -> Vec<Value> {
        let Ok(binding) = serde_json::from_slice::<ResourceBinding>(&source.json) else {
            return Vec::new();
        };
        // A binding that no policy claims, such as one that exists only for a dependency, has no decision.
        let annotations = binding.metadata.annotations.as_ref();
        let is_claimed = annotations.is_some_and(|present| {
            [
                well_known::POLICY_NAME_ANNOTATION,
                well_known::CLUSTER_POLICY_NAME_ANNOTATION,
            ]
            .iter()
            .any(|key| present.contains_key(*key))
        });
        if !is_claimed {
            return Vec::new();
        }
        let clusters: Vec<&str> = binding
            .spec
            .clusters
            .iter()
            .map(|target| target.name.as_str())
            .collect();
        if clusters.is_empty() {
            return vec![self.slice(&binding, 0, &[])];
        }
        let slices = clusters.chunks(CLUSTERS_PER_DECISION).enumerate();
        slices
            .map(|(index, clusters)| self.slice(&binding, index, clusters))
            .collect()
    }

    /// The set of inventory namespaces determines the namespace in each ClusterProfile reference.
    fn surroundings(&self) -> Option<&ChangeTracker> {
        (self.api == DecisionApi::ClusterInventory).then_some(&self.inventories.changes)
    }
}

#[cfg(test)]
mod tests {
    use evenkeel_api::object::encode;
    use evenkeel_store::{Key, Revision};

    use super::*;

    fn decisions(api: DecisionApi, clusters: usize, claimed: bool) -> Vec<Value> {
        let clusters: Vec<Value> = (0..clusters)
            .map(|n| json!({"name": format!("m{n}")}))
            .collect();
        let mut binding = json!({
            "metadata": {"name": "web-deployment", "namespace": "shop", "uid": "b-1"},
            "spec": {"clusters": clusters},
        });
        if claimed {
            binding["metadata"]["annotations"] = json!({well_known::POLICY_NAME_ANNOTATION: "p"});
        }
        let resource = Resource::new("work.karmada.io", "resourcebindings");
        let kind = evenkeel_kinds::fleet();
        let kind = kind.iter().find(|kind| kind.kind == "ResourceBinding");
        let body = encode::encode(&binding, kind.unwrap());
        let key = Key::new(resource.clone(), Some("shop"), "web-deployment");
        let object = Object::assemble(key, body, Revision(7), Revision(7));
        let inventories = Arc::new(Inventories::default());
        inventories.set("fleet", true);
        let derivation = Decisions {
            bindings: resource,
            inventories,
            api,
        };
        let found = derivation.derive(&object);
        for decision in &found {
            let name = decision["metadata"]["name"].as_str().unwrap();
            assert_eq!(derivation.source_name(name), "web-deployment");
        }
        found
    }

    #[test]
    fn large_binding_is_split_into_decisions_that_reference_profiles() {
        let slices = decisions(DecisionApi::ClusterInventory, 250, true);
        let lengths = slices
            .iter()
            .map(|one| one["decisions"].as_array().unwrap().len());
        assert!(lengths.eq([100, 100, 50]));
        let labels = &slices[2]["metadata"]["labels"];
        assert_eq!(labels["multicluster.x-k8s.io/decision-index"], "2");
        assert_eq!(
            labels["multicluster.x-k8s.io/placement-key"],
            "web-deployment"
        );
        let profile = &slices[0]["decisions"][0]["clusterProfileRef"];
        assert_eq!(*profile, json!({"name": "m0", "namespace": "fleet"}));
    }

    #[test]
    fn unscheduled_binding_has_an_empty_decision_and_unclaimed_has_none() {
        let none = decisions(DecisionApi::OpenClusterManagement, 0, true);
        assert_eq!(none[0]["status"]["decisions"], json!([]));
        let one = decisions(DecisionApi::OpenClusterManagement, 1, true);
        assert_eq!(one[0]["status"]["decisions"][0]["clusterName"], "m0");
        assert!(decisions(DecisionApi::ClusterInventory, 2, false).is_empty());
    }

    #[test]
    fn long_names_are_truncated_to_distinct_labels() {
        assert_eq!(label_value("web-deployment"), "web-deployment");
        let [a, b] = ["a", "b"].map(|end| label_value(&format!("{}{end}", "x".repeat(80))));
        assert_eq!((a.len(), b.len()), (MAX_LABEL_LEN, MAX_LABEL_LEN));
        assert_ne!(a, b);
    }
}
