use evenkeel_placement::claim::{self, Closeness, Contender, Template};
use evenkeel_shared::policy::{ClusterPropagationPolicy, PropagationPolicy};
use serde_json::{Map, Value, json};

use crate::karmada::{exact, from};

#[test]
fn policies_claim_as_in_the_reference() {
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
                .map(|policy| Contender {
                    namespace: policy.namespace(),
                    name: policy.name(),
                    spec: &policy.spec,
                    terminating: policy.metadata.deletion_timestamp.is_some(),
                })
                .chain(wide.iter().map(|policy| Contender {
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
                    let number = match claim::closeness(policy.spec, template) {
                        None => 0,
                        Some(Closeness::All) => 1,
                        Some(Closeness::Labels) => 2,
                        Some(Closeness::Name) => 3,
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
