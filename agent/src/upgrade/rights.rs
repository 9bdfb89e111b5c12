//! Finds the rights that this release needs and lacks. An upgrade changes only the image, so the roles are those of an earlier release.

use evenkeel_member::client::{ApiClient, RequestError};
use serde::Deserialize;
use serde_json::{Value, json};

const MANIFEST: &str = include_str!("../../../deploy/agent.yaml");
/// The role that every agent needs whole. An administrator may narrow the others.
const ROLE: &str = "evenkeel-agent-observe";
const ACCESS_REVIEWS: &str = "/apis/authorization.k8s.io/v1/selfsubjectaccessreviews";

#[derive(Deserialize)]
struct Role {
    rules: Vec<Rule>,
}

#[derive(Default, Deserialize)]
#[serde(default, rename_all = "camelCase")]
struct Rule {
    api_groups: Vec<String>,
    resources: Vec<String>,
    resource_names: Vec<String>,
    #[serde(rename = "nonResourceURLs")]
    paths: Vec<String>,
    verbs: Vec<String>,
}

/// Returns each right of the role in words, and as the spec of a review.
fn required() -> Vec<(String, Value)> {
    let head = format!("kind: ClusterRole\nmetadata:\n  name: {ROLE}\n");
    let document = MANIFEST
        .split("\n---\n")
        .find(|document| document.contains(&head));
    let role: Role =
        serde_saphyr::from_str(document.unwrap_or_default()).expect("the manifest has the role");
    let mut rights = Vec::new();
    for rule in &role.rules {
        for verb in &rule.verbs {
            for path in &rule.paths {
                let attributes = json!({"verb": verb, "path": path});
                rights.push((
                    format!("{verb} {path}"),
                    json!({"nonResourceAttributes": attributes}),
                ));
            }
            for group in &rule.api_groups {
                for resource in &rule.resources {
                    let attributes = json!({"verb": verb, "group": group, "resource": resource, "name": rule.resource_names.first()});
                    let words = format!("{verb} {resource}.{group}")
                        .trim_end_matches('.')
                        .to_owned();
                    rights.push((words, json!({"resourceAttributes": attributes})));
                }
            }
        }
    }
    rights
}

pub(super) async fn is_allowed(member: &ApiClient, spec: Value) -> Result<bool, RequestError> {
    let review = json!({"apiVersion": "authorization.k8s.io/v1", "kind": "SelfSubjectAccessReview", "spec": spec});
    let review: Value = member.create(ACCESS_REVIEWS, &review).await?;
    Ok(review["status"]["allowed"] == true)
}

/// Returns what this release waits for, or `None` if it has all its rights.
pub(super) async fn lack(member: &ApiClient) -> Result<Option<String>, RequestError> {
    let mut missing = Vec::new();
    for (words, spec) in required() {
        if !is_allowed(member, spec).await? {
            missing.push(words);
        }
    }
    if missing.is_empty() {
        return Ok(None);
    }
    Ok(Some(format!(
        "the new release needs more rights in the member: {}. Add them to the ClusterRole {ROLE}",
        missing.join(", ")
    )))
}

#[cfg(test)]
mod tests {
    #[test]
    fn the_rights_are_read_from_the_manifest() {
        let rights = Vec::from_iter(super::required().into_iter().map(|(words, _)| words));
        for expected in [
            "get /readyz",
            "watch pods",
            "list poddisruptionbudgets.policy",
        ] {
            assert!(rights.iter().any(|right| right == expected), "{rights:?}");
        }
    }
}
