//! The schemas of the types on the wire, in OpenAPI v3: made of the types themselves and of what is written about their
//! fields.

use std::collections::BTreeMap;

use k8s_openapi::{
    api::core::v1::{
        NodeSelector, NodeSelectorRequirement, Taint, Toleration, TopologySpreadConstraint,
    },
    apimachinery::pkg::apis::meta::v1::{Condition, LabelSelector, Time},
};
use serde_json::{Map, Value, json};

use crate::quantity::Quantity;

/// A type with a schema.
pub trait Shape {
    /// The schema, as a structural schema of a CustomResourceDefinition would have it.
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
    i32 => {"type": "integer", "format": "int32"},
    i64 => {"type": "integer", "format": "int64"},
    u64 => {"type": "integer", "format": "int64", "minimum": 0},
    Time => {"type": "string", "format": "date-time"},
    Quantity => {"x-kubernetes-int-or-string": true},
    // Whatever an object of any kind has there.
    Value => {"x-kubernetes-preserve-unknown-fields": true},
    LabelSelector => {"type": "object", "x-kubernetes-map-type": "atomic", "properties": {
        "matchLabels": {"type": "object", "additionalProperties": {"type": "string"},
            "description": "Labels with their values, all of which must be there."},
        "matchExpressions": {"type": "array", "x-kubernetes-list-type": "atomic",
            "description": "Requirements, all of which must be met.",
            "items": {"type": "object", "required": ["key", "operator"], "properties": {
                "key": {"type": "string", "description": "The label."},
                "operator": {"type": "string", "description": "In, NotIn, Exists or DoesNotExist."},
                "values": {"type": "array", "x-kubernetes-list-type": "atomic", "items": {"type": "string"},
                    "description": "For In and NotIn."}}}}}},
    NodeSelectorRequirement => {"type": "object", "required": ["key", "operator"], "properties": {
        "key": {"type": "string", "description": "What is compared."},
        "operator": {"type": "string", "description": "In, NotIn, Exists, DoesNotExist, Gt or Lt."},
        "values": {"type": "array", "x-kubernetes-list-type": "atomic", "items": {"type": "string"},
            "description": "What it is compared with."}}},
    Toleration => {"type": "object", "properties": {
        "key": {"type": "string", "description": "The taint's key; empty with Exists: all."},
        "operator": {"type": "string", "description": "Equal or Exists."},
        "value": {"type": "string", "description": "The taint's value, with Equal."},
        "effect": {"type": "string", "description": "The taint's effect; empty: all."},
        "tolerationSeconds": {"type": "integer", "format": "int64",
            "description": "How long a NoExecute taint is tolerated; absent: for good."}}},
    TopologySpreadConstraint => {"type": "object", "required": ["maxSkew", "topologyKey", "whenUnsatisfiable"], "properties": {
        "maxSkew": {"type": "integer", "format": "int32", "description": "How uneven the spread may be."},
        "minDomains": {"type": "integer", "format": "int32", "description": "How many domains there are to be."},
        "topologyKey": {"type": "string", "description": "The label that makes domains."},
        "whenUnsatisfiable": {"type": "string", "description": "DoNotSchedule or ScheduleAnyway."},
        "labelSelector": {"type": "object", "x-kubernetes-map-type": "atomic", "x-kubernetes-preserve-unknown-fields": true,
            "description": "What is counted."},
        "matchLabelKeys": {"type": "array", "x-kubernetes-list-type": "atomic", "items": {"type": "string"},
            "description": "Labels whose values narrow down what is counted."},
        "nodeAffinityPolicy": {"type": "string", "description": "Honor or Ignore."},
        "nodeTaintsPolicy": {"type": "string", "description": "Honor or Ignore."}}},
    Taint => {"type": "object", "required": ["effect", "key"], "properties": {
        "key": {"type": "string", "description": "Its key."},
        "value": {"type": "string", "description": "Its value."},
        "effect": {"type": "string", "description": "NoSchedule, PreferNoSchedule or NoExecute."},
        "timeAdded": {"type": "string", "format": "date-time", "description": "Since when, with NoExecute."}}},
    Condition => {"type": "object",
        "required": ["lastTransitionTime", "message", "reason", "status", "type"], "properties": {
        "type": {"type": "string", "description": "What it is about."},
        "status": {"type": "string", "description": "True, False or Unknown.", "enum": ["True", "False", "Unknown"]},
        "observedGeneration": {"type": "integer", "format": "int64",
            "description": "The generation of the object that was looked at."},
        "lastTransitionTime": {"type": "string", "format": "date-time",
            "description": "When the status last changed."},
        "reason": {"type": "string", "description": "Why, in one word."},
        "message": {"type": "string", "description": "Why, for people."}}},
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

/// A struct of these fields: name, schema, description.
pub(crate) fn structure(description: &str, fields: Vec<(String, Value, String)>) -> Value {
    let properties = fields
        .into_iter()
        .map(|(name, shape, description)| (name, described(shape, &description)))
        .collect::<Map<_, _>>();
    described(
        json!({"type": "object", "properties": properties}),
        description,
    )
}

/// A schema with the words for this place.
pub(crate) fn described(mut shape: Value, description: &str) -> Value {
    let description = description.trim();
    if !description.is_empty() {
        shape["description"] = description.into();
    }
    shape
}

/// The name of a field on the wire: in camel case, unless it is renamed.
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

/// What is written above an item, as one text.
macro_rules! docs {
    () => { "" };
    (#[doc = $line:literal] $($rest:tt)*) => { concat!($line, crate::openapi::docs!($($rest)*)) };
    (#[$($other:tt)*] $($rest:tt)*) => { crate::openapi::docs!($($rest)*) };
}
pub(crate) use docs;

/// The name that a field is renamed to, if it is.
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
            json!({"type": "string", "enum": ["Push", "Pull"], "description": "Required."})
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
