//! Serves each binding as PlacementDecisions, which tell external deployment tools the clusters that a workload is scheduled to.

use std::sync::Arc;

use evenkeel_api::kind::{Derivation, Surroundings};
use evenkeel_shared::{binding::ResourceBinding, well_known};
use evenkeel_store::{Object, Resource};
use serde_json::{Value, json};
use sha2::{Digest as _, Sha256};

use super::{Inventories, MANAGER};

/// The maximum number of clusters in one PlacementDecision. A binding with more is split across several.
const SLICE: usize = 100;
/// The maximum length of a label value.
const LONGEST_LABEL: usize = 63;

/// The API in which a PlacementDecision is served.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Form {
    /// `multicluster.x-k8s.io`, which lists references to ClusterProfiles.
    ClusterInventory,
    /// `cluster.open-cluster-management.io`, which lists cluster names in the status.
    OpenClusterManagement,
}

/// Derives PlacementDecisions from bindings.
pub struct Decisions {
    pub bindings: Resource,
    pub inventories: Arc<Inventories>,
    pub form: Form,
}

/// Converts a name to a label value. A name that is too long is truncated and gets a hash suffix.
fn label(name: &str) -> String {
    if name.len() <= LONGEST_LABEL {
        return name.to_owned();
    }
    let hash = Sha256::digest(name);
    let hash = hash[..5]
        .iter()
        .fold(String::new(), |text, byte| format!("{text}{byte:02x}"));
    let kept: String = name.chars().take(LONGEST_LABEL - 1 - hash.len()).collect();
    format!("{kept}-{hash}")
}

impl Decisions {
    fn slice(&self, binding: &ResourceBinding, index: usize, clusters: &[&str]) -> Value {
        let name = binding.name();
        let key = label(name);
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
        match self.form {
            Form::ClusterInventory => {
                metadata["labels"] = json!({
                    "multicluster.x-k8s.io/decision-key": key,
                    "multicluster.x-k8s.io/decision-index": index.to_string(),
                    "multicluster.x-k8s.io/placement-key": key,
                });
                let place = self.inventories.nearest(binding.namespace());
                let decision = |cluster: &&str| {
                    let mut profile = json!({"name": cluster});
                    if let Some(namespace) = &place {
                        profile["namespace"] = namespace.as_ref().into();
                    }
                    json!({"clusterProfileRef": profile, "reason": reason})
                };
                let decisions: Vec<Value> = clusters.iter().map(decision).collect();
                json!({"metadata": metadata, "decisions": decisions, "schedulerName": MANAGER})
            }
            Form::OpenClusterManagement => {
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

impl Derivation for Decisions {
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
        let is_claimed = annotations.is_some_and(|notes| {
            [
                well_known::POLICY_NAME_ANNOTATION,
                well_known::CLUSTER_POLICY_NAME_ANNOTATION,
            ]
            .iter()
            .any(|note| notes.contains_key(*note))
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
        let slices = clusters.chunks(SLICE).enumerate();
        slices
            .map(|(index, clusters)| self.slice(&binding, index, clusters))
            .collect()
    }

    /// The set of inventory namespaces determines the namespace in each ClusterProfile reference.
    fn surroundings(&self) -> Option<&Surroundings> {
        (self.form == Form::ClusterInventory).then_some(&self.inventories.changes)
    }
}

#[cfg(test)]
mod tests {
    use evenkeel_api::object::encode;
    use evenkeel_store::{Key, Revision};

    use super::*;

    fn decisions(form: Form, clusters: usize, claimed: bool) -> Vec<Value> {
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
        let made = Decisions {
            bindings: resource,
            inventories,
            form,
        };
        let found = made.derive(&object);
        for decision in &found {
            let name = decision["metadata"]["name"].as_str().unwrap();
            assert_eq!(made.source_name(name), "web-deployment");
        }
        found
    }

    #[test]
    fn a_placement_is_cut_into_slices_that_name_profiles() {
        let slices = decisions(Form::ClusterInventory, 250, true);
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
    fn nothing_chosen_is_a_decision_and_nothing_claimed_is_none() {
        let none = decisions(Form::OpenClusterManagement, 0, true);
        assert_eq!(none[0]["status"]["decisions"], json!([]));
        let one = decisions(Form::OpenClusterManagement, 1, true);
        assert_eq!(one[0]["status"]["decisions"][0]["clusterName"], "m0");
        assert!(decisions(Form::ClusterInventory, 2, false).is_empty());
    }

    #[test]
    fn long_names_are_cut_to_labels_that_differ() {
        assert_eq!(label("web-deployment"), "web-deployment");
        let [a, b] = ["a", "b"].map(|end| label(&format!("{}{end}", "x".repeat(80))));
        assert_eq!((a.len(), b.len()), (LONGEST_LABEL, LONGEST_LABEL));
        assert_ne!(a, b);
    }
}
