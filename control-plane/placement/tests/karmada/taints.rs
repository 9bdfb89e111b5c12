use std::sync::Arc;

use evenkeel_placement::{candidates, fleet::ClusterView};
use evenkeel_shared::taint::{self, Eviction};
use k8s_openapi::api::core::v1::{Taint, Toleration};
use serde_json::json;

use crate::karmada::{exact, from};

#[test]
fn taint_filtering_and_eviction_match_karmada() {
    exact(
        "tolerations",
        |input| {
            let taints: Vec<Taint> = from(&input["taints"]);
            let tolerations: Vec<Toleration> = from(&input["tolerations"]);
            let cluster = ClusterView {
                name: "m".into(),
                taints: taints.clone(),
                apis: Arc::new([("v1".to_owned(), "ConfigMap".to_owned())].into()),
                ..ClusterView::default()
            };
            let current = if input["alreadyTarget"] == true {
                vec!["m".to_owned()]
            } else {
                Vec::new()
            };
            let workload = candidates::Workload {
                api_version: "v1",
                kind: "ConfigMap",
                current: &current,
                leaving: &[],
                others: None,
            };
            let mut result = match candidates::admit(workload, None, &tolerations, &cluster) {
                Ok(()) => json!({"schedulable": true}),
                Err(rejection) => json!({"schedulable": false, "reason": rejection.text()}),
            };
            let now = input["now"].as_str().and_then(|now| now.parse().ok());
            result["eviction"] =
                match taint::eviction(&taints, &tolerations, now.expect("now is a time")) {
                    Eviction::Now => json!({"action": "now"}),
                    Eviction::After(seconds) => json!({"action": "after", "seconds": seconds}),
                    Eviction::Never => json!({"action": "never"}),
                };
            result
        },
        Clone::clone,
    );
}
