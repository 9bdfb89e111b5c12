use evenkeel_placement::claim::{self, CandidatePolicy, ImplicitPriority, Template};
use evenkeel_shared::policy::{ClusterPropagationPolicy, PropagationPolicy};
use serde_json::{Map, Value, json};

use crate::karmada::{exact, from};

#[test]
fn policy_claims_match_karmada() {
    exact(
        "policy-match",
        |input| {
            let list = |field: &str| input[field].as_array().cloned().unwrap_or_default();
            let namespaced = list("propagationPolicies")
                .into_iter()
                .map(|policy| from(&policy))
                .collect::<Vec<PropagationPolicy>>();
            let wide = list("clusterPropagationPolicies")
                .into_iter()
                .map(|policy| from(&policy))
                .collect::<Vec<ClusterPropagationPolicy>>();
            let contenders = namespaced
                .iter()
                .map(|policy| CandidatePolicy {
                    namespace: policy.namespace(),
                    name: policy.name(),
                    spec: &policy.spec,
                    terminating: policy.metadata.deletion_timestamp.is_some(),
                })
                .chain(wide.iter().map(|policy| CandidatePolicy {
                    namespace: "",
                    name: policy.name(),
                    spec: &policy.spec,
                    terminating: policy.metadata.deletion_timestamp.is_some(),
                }))
                .collect::<Vec<_>>();
            let object = &input["object"];
            let text = |pointer: &str| {
                object
                    .pointer(pointer)
                    .and_then(Value::as_str)
                    .unwrap_or_default()
            };
            let labels =
                serde_json::from_value(object["metadata"]["labels"].clone()).unwrap_or_default();
            let template = Template {
                api_version: text("/apiVersion"),
                kind: text("/kind"),
                namespace: text("/metadata/namespace"),
                name: text("/metadata/name"),
                labels: &labels,
            };
            let closeness = contenders
                .iter()
                .map(|policy| {
                    let name = if policy.namespace.is_empty() {
                        policy.name.to_owned()
                    } else {
                        format!("{}/{}", policy.namespace, policy.name)
                    };
                    let selectors = policy.spec.resource_selectors.iter();
                    let priorities =
                        selectors.filter_map(|selector| claim::selects(selector, template));
                    let number = match priorities.max() {
                        None => 0,
                        Some(ImplicitPriority::All) => 1,
                        Some(ImplicitPriority::Labels) => 2,
                        Some(ImplicitPriority::Name) => 3,
                    };
                    (name, json!(number))
                })
                .collect::<Map<_, _>>();
            let policy = claim::claim(template, contenders.iter().copied()).map(|policy| {
                if policy.namespace.is_empty() {
                    json!({"kind": "ClusterPropagationPolicy", "name": policy.name})
                } else {
                    json!({"kind": "PropagationPolicy", "name": policy.name,
                        "namespace": policy.namespace})
                }
            });
            json!({"implicitPriority": closeness, "policy": policy})
        },
        Clone::clone,
    );
}
