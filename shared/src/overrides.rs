//! Override policies (`policy.karmada.io/v1alpha1`): per-cluster changes to propagated resources.

use std::collections::BTreeMap;

use serde_json::Value;

use crate::{
    placement::ClusterAffinity,
    policy::ResourceSelector,
    wire::{object, wire, words},
};

object! {
    /// OverridePolicy changes resources of its own namespace per cluster before they are applied.
    OverridePolicy, "overridepolicies" in "policy.karmada.io" / "v1alpha1", NamespaceResourceScope, OverrideSpec
}

object! {
    /// ClusterOverridePolicy changes resources of any namespace per cluster. It is applied before OverridePolicies.
    ClusterOverridePolicy, "clusteroverridepolicies" in "policy.karmada.io" / "v1alpha1", ClusterResourceScope,
    OverrideSpec
}

words! {
    /// The operation that an overrider performs.
    pub enum OverriderOperator {
        /// Adds a value.
        Add = "add",
        /// Removes a value.
        Remove = "remove",
        /// Replaces a value.
        Replace = "replace",
    }

    /// A component of an image reference of the form `registry/repository:tag`.
    pub enum ImageComponent {
        /// The registry, such as `registry.example.com:5000`.
        Registry = "Registry",
        /// The repository, such as `team/app`.
        Repository = "Repository",
        /// The tag or digest, such as `v1` or `@sha256:…`.
        Tag = "Tag",
    }
}

wire! {
    /// The resources to override, and the rules for each cluster.
    pub struct OverrideSpec {
        /// The resource templates that the policy applies to. If empty, it applies to all.
        pub resource_selectors: Vec<ResourceSelector>,
        /// The override rules. They are applied in order, each in the clusters that it selects.
        pub override_rules: Vec<RuleWithCluster>,
        /// Deprecated: use `overrideRules`. The clusters that `overriders` applies to.
        pub target_cluster: Option<ClusterAffinity>,
        /// Deprecated: use `overrideRules`. The overriders for the clusters in `targetCluster`.
        pub overriders: Overriders,
        /// Whether the values of overriders may hold `${cluster.name}`, `${cluster.region}`, `${cluster.provider}`,
        /// `${cluster.labels.KEY}` and `${cluster.annotations.KEY}`. `${VARIABLE:=TEXT}` has a default, and `$${` stands for `${`.
        pub substitute: bool,
        /// Whether an image overrider without a predicate also covers init containers, and the pod templates of every kind.
        pub all_images: bool,
    }

    /// A set of overriders and the clusters that they apply to.
    pub struct RuleWithCluster {
        /// The clusters that the rule applies to. If unset, it applies to all.
        pub target_cluster: Option<ClusterAffinity>,
        /// The changes to make, applied in this order: image, command, args, labels, annotations, field, plaintext.
        pub overriders: Overriders,
    }

    /// The changes to make, applied in this order: image, command, args, labels, annotations, field, plaintext.
    pub struct Overriders {
        /// JSON Patch operations on arbitrary fields.
        pub plaintext: Vec<PlaintextOverrider>,
        /// Changes to the registry, repository or tag of container images.
        pub image_overrider: Vec<ImageOverrider>,
        /// Changes to the `command` of containers.
        pub command_overrider: Vec<CommandArgsOverrider>,
        /// Changes to the `args` of containers.
        pub args_overrider: Vec<CommandArgsOverrider>,
        /// Changes to the resource's labels.
        pub labels_overrider: Vec<LabelAnnotationOverrider>,
        /// Changes to the resource's annotations.
        pub annotations_overrider: Vec<LabelAnnotationOverrider>,
        /// Changes inside string fields that hold a JSON or YAML document, such as the data of a ConfigMap.
        pub field_overrider: Vec<FieldOverrider>,
    }

    /// A JSON Patch operation.
    pub struct PlaintextOverrider {
        /// The JSON pointer to the field, such as `/spec/replicas`.
        pub path: String,
        /// The operation: `add`, `remove` or `replace`.
        pub operator: Option<OverriderOperator>,
        /// The value for `add` and `replace`.
        pub value: Option<Value>,
    }

    /// A change to one component of container images.
    pub struct ImageOverrider {
        /// Selects one image field. If unset, the container images of the built-in workload kinds are changed.
        pub predicate: Option<ImagePredicate>,
        /// The component of the image to change: `Registry`, `Repository` or `Tag`.
        pub component: Option<ImageComponent>,
        /// The operation: `add`, `remove` or `replace`.
        pub operator: Option<OverriderOperator>,
        /// The value for `add` and `replace`.
        pub value: String,
    }

    /// Selects an image field.
    pub struct ImagePredicate {
        /// The JSON pointer to the image field, such as `/spec/template/spec/containers/0/image`.
        pub path: String,
    }

    /// A change to the `command` or `args` of a container.
    pub struct CommandArgsOverrider {
        /// The name of the container.
        pub container_name: String,
        /// The operation: `add` or `remove`.
        pub operator: Option<OverriderOperator>,
        /// The items to add or remove.
        pub value: Vec<String>,
    }

    /// A change to labels or annotations.
    pub struct LabelAnnotationOverrider {
        /// The operation: `add`, `remove` or `replace`.
        pub operator: Option<OverriderOperator>,
        /// The keys and values to add, remove or replace.
        pub value: BTreeMap<String, String>,
    }

    /// A change to a document inside a string field. Set either `json` or `yaml`.
    pub struct FieldOverrider {
        /// The JSON pointer to the string field that holds the document.
        pub field_path: String,
        /// The operations to apply if the document is JSON. Cannot be set together with `yaml`.
        pub json: Vec<DocumentPatchOperation>,
        /// The operations to apply if the document is YAML. Cannot be set together with `json`.
        pub yaml: Vec<DocumentPatchOperation>,
    }

    /// An operation on an embedded JSON or YAML document.
    pub struct DocumentPatchOperation {
        /// The JSON pointer to a value inside the document.
        pub sub_path: String,
        /// The operation: `add`, `remove` or `replace`.
        pub operator: Option<OverriderOperator>,
        /// The value. It is required for `add` and `replace`, and forbidden for `remove`.
        pub value: Option<Value>,
    }
}
