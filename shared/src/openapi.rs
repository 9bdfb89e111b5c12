//! OpenAPI v3 schemas of the API types, generated from the types and their doc comments. `kubectl explain` shows those
//! comments.

use std::collections::BTreeMap;

use k8s_openapi::{
    api::core::v1::{
        NodeSelector, NodeSelectorRequirement, Taint, Toleration, TopologySpreadConstraint,
    },
    apimachinery::pkg::{
        apis::meta::v1::{Condition, LabelSelector, Time},
        util::intstr::IntOrString,
    },
};
use serde_json::{Map, Value, json};

use crate::quantity::Quantity;

/// A type that has an OpenAPI schema.
pub trait Shape {
    /// Returns the schema, in the form of a CRD's structural schema.
    fn shape() -> Value;
}

macro_rules! shapes {
    ($($type:ty => $shape:tt),* $(,)?) => { $(
        impl Shape for $type {
            fn shape() -> Value {
                json!($shape)
            }
        }
    )* };
}

shapes! {
    String => {"type": "string"},
    bool => {"type": "boolean"},
    // A kind without a status.
    () => {"type": "object"},
    f64 => {"type": "number", "format": "double"},
    i32 => {"type": "integer", "format": "int32"},
    i64 => {"type": "integer", "format": "int64"},
    u64 => {"type": "integer", "format": "int64", "minimum": 0},
    Time => {"type": "string", "format": "date-time"},
    Quantity => {"x-kubernetes-int-or-string": true},
    IntOrString => {"x-kubernetes-int-or-string": true},
    // Arbitrary JSON.
    Value => {"x-kubernetes-preserve-unknown-fields": true},
    LabelSelector => {"type": "object", "x-kubernetes-map-type": "atomic", "properties": {
        "matchLabels": {"type": "object", "additionalProperties": {"type": "string"},
            "description": "Labels that an object must have, with exactly these values."},
        "matchExpressions": {"type": "array", "x-kubernetes-list-type": "atomic",
            "description": "Label requirements that an object must all meet.",
            "items": {"type": "object", "required": ["key", "operator"], "properties": {
                "key": {"type": "string", "description": "The label key that the requirement applies to."},
                "operator": {"type": "string", "description": "In, NotIn, Exists or DoesNotExist."},
                "values": {"type": "array", "x-kubernetes-list-type": "atomic", "items": {"type": "string"},
                    "description": "The values for In and NotIn. Must be empty for Exists and DoesNotExist."}}}}}},
    NodeSelectorRequirement => {"type": "object", "required": ["key", "operator"], "properties": {
        "key": {"type": "string", "description": "The label or field that the requirement applies to."},
        "operator": {"type": "string", "description": "In, NotIn, Exists, DoesNotExist, Gt or Lt."},
        "values": {"type": "array", "x-kubernetes-list-type": "atomic", "items": {"type": "string"},
            "description": "The values that the operator compares with."}}},
    Toleration => {"type": "object", "properties": {
        "key": {"type": "string", "description": "The taint key to tolerate. An empty key with Exists tolerates all keys."},
        "operator": {"type": "string", "description": "Equal (default) or Exists, which matches any value."},
        "value": {"type": "string", "description": "The taint value to tolerate if the operator is Equal."},
        "effect": {"type": "string", "description": "The taint effect to tolerate. If empty, all effects are tolerated."},
        "tolerationSeconds": {"type": "integer", "format": "int64",
            "description": "How many seconds a NoExecute taint is tolerated before eviction. If unset, it is tolerated forever."}}},
    TopologySpreadConstraint => {"type": "object", "required": ["maxSkew", "topologyKey", "whenUnsatisfiable"], "properties": {
        "maxSkew": {"type": "integer", "format": "int32", "description": "The maximum difference in pod count between domains."},
        "minDomains": {"type": "integer", "format": "int32", "description": "The minimum number of domains. With fewer, the global minimum is 0."},
        "topologyKey": {"type": "string", "description": "The key of the node label whose values are the topology domains."},
        "whenUnsatisfiable": {"type": "string", "description": "DoNotSchedule enforces the constraint; ScheduleAnyway only prefers it."},
        "labelSelector": {"type": "object", "x-kubernetes-map-type": "atomic", "x-kubernetes-preserve-unknown-fields": true,
            "description": "Selects the pods that are counted in each domain."},
        "matchLabelKeys": {"type": "array", "x-kubernetes-list-type": "atomic", "items": {"type": "string"},
            "description": "Pod label keys whose values further restrict the pods that are counted."},
        "nodeAffinityPolicy": {"type": "string", "description": "Whether node affinity limits the domains: Honor or Ignore."},
        "nodeTaintsPolicy": {"type": "string", "description": "Whether node taints limit the domains: Honor or Ignore."}}},
    Taint => {"type": "object", "required": ["effect", "key"], "properties": {
        "key": {"type": "string", "description": "The key of the taint."},
        "value": {"type": "string", "description": "The value of the taint."},
        "effect": {"type": "string", "description": "The effect of the taint, such as NoSchedule or NoExecute."},
        "timeAdded": {"type": "string", "format": "date-time", "description": "The time when the taint was added."}}},
    Condition => {"type": "object",
        "required": ["lastTransitionTime", "message", "reason", "status", "type"], "properties": {
        "type": {"type": "string", "description": "The type of the condition, in CamelCase."},
        "status": {"type": "string", "description": "True, False or Unknown.", "enum": ["True", "False", "Unknown"]},
        "observedGeneration": {"type": "integer", "format": "int64",
            "description": "The metadata.generation that the condition is based on."},
        "lastTransitionTime": {"type": "string", "format": "date-time",
            "description": "The time when the status last changed."},
        "reason": {"type": "string", "description": "The CamelCase reason for the condition's status."},
        "message": {"type": "string", "description": "A human-readable explanation of the condition's status."}}},
}

impl Shape for NodeSelector {
    fn shape() -> Value {
        let requirements = Vec::<NodeSelectorRequirement>::shape();
        let terms = json!({"type": "array", "items": {"type": "object", "properties": {
            "matchExpressions": requirements, "matchFields": requirements}}});
        json!({"type": "object", "required": ["nodeSelectorTerms"], "properties": {"nodeSelectorTerms": terms}})
    }
}

impl<T: Shape> Shape for Option<T> {
    fn shape() -> Value {
        T::shape()
    }
}

impl<T: Shape> Shape for Vec<T> {
    fn shape() -> Value {
        json!({"type": "array", "items": T::shape()})
    }
}

impl<T: Shape> Shape for BTreeMap<String, T> {
    fn shape() -> Value {
        json!({"type": "object", "additionalProperties": T::shape()})
    }
}

/// Returns the schema of an object. Each field is a name, a schema and a description.
pub(crate) fn structure(description: &str, fields: Vec<(String, Value, String)>) -> Value {
    let properties = fields
        .into_iter()
        .map(|(name, shape, description)| (name, with_description(shape, &description)))
        .collect::<Map<_, _>>();
    with_description(
        json!({"type": "object", "properties": properties}),
        description,
    )
}

/// Sets the description of a schema, unless the description is empty.
pub(crate) fn with_description(mut shape: Value, description: &str) -> Value {
    let description = description.trim();
    if !description.is_empty() {
        shape["description"] = description.into();
    }
    shape
}

/// Returns the JSON name of a field: its serde rename, or else its name in camel case.
pub(crate) fn field_name(name: &str, renamed: Option<&str>) -> String {
    if let Some(renamed) = renamed {
        return renamed.to_owned();
    }
    let mut parts = name.trim_end_matches('_').split('_');
    let mut camel = parts.next().unwrap_or_default().to_owned();
    for part in parts {
        let mut letters = part.chars();
        camel.extend(letters.next().map(|first| first.to_ascii_uppercase()));
        camel.push_str(letters.as_str());
    }
    camel
}

/// Concatenates the doc comments in a list of attributes.
macro_rules! docs {
    () => { "" };
    (#[doc = $line:literal] $($rest:tt)*) => { concat!($line, crate::openapi::docs!($($rest)*)) };
    (#[$($other:tt)*] $($rest:tt)*) => { crate::openapi::docs!($($rest)*) };
}
pub(crate) use docs;

/// Extracts the `serde(rename)` value from a list of attributes.
macro_rules! renamed {
    () => { None };
    (#[serde(rename = $name:literal)] $($rest:tt)*) => { Some($name) };
    (#[$($other:tt)*] $($rest:tt)*) => { crate::openapi::renamed!($($rest)*) };
}
pub(crate) use renamed;

#[cfg(test)]
mod tests {
    use super::*;
    use crate::{
        cluster::Cluster, overrides::OverridePolicy, policy::PropagationPolicy, work::Work,
    };

    #[test]
    fn schemas_follow_the_types() {
        let cluster = Cluster::shape();
        let spec = &cluster["properties"]["spec"]["properties"];
        assert_eq!(
            spec["syncMode"],
            json!({"type": "string", "enum": ["Push", "Pull"], "description":
                "`Pull` if an agent connects to the control plane, `Push` if the control plane connects to the cluster. Required."})
        );
        assert_eq!(spec["proxyURL"]["type"], "string");
        assert_eq!(
            spec["taints"]["items"]["required"],
            json!(["effect", "key"])
        );
        let policy = PropagationPolicy::shape();
        let placement = &policy["properties"]["spec"]["properties"]["placement"]["properties"];
        let term = &placement["clusterAffinities"]["items"]["properties"];
        for field in ["affinityName", "clusterNames", "overflowAffinities"] {
            assert!(term.get(field).is_some(), "{field}");
        }
        let manifests = &Work::shape()["properties"]["spec"]["properties"]["workload"]["properties"]
            ["manifests"]["items"];
        assert_eq!(manifests["x-kubernetes-preserve-unknown-fields"], true);
        assert!(
            OverridePolicy::shape()["properties"]
                .get("status")
                .is_none()
        );
    }

    #[test]
    fn names_are_in_camel_case() {
        let table = [
            ("api_version", None, "apiVersion"),
            ("type_", None, "type"),
            ("proxy_url", Some("proxyURL"), "proxyURL"),
            ("zone", None, "zone"),
        ];
        for (name, renamed, want) in table {
            assert_eq!(field_name(name, renamed), want);
        }
    }
}
