//! Keeps the annotations on the Cluster that describe this agent: its version, what it serves, and its roles in the member.

use std::time::Duration;

use evenkeel_member::{
    client::{ApiClient, RequestError},
    status::watchers::ClusterState,
};
use evenkeel_shared::{
    cluster::Cluster,
    gates::inquiry,
    identity::{AGENT_ROLES_ANNOTATION, AGENT_VERSION_ANNOTATION, DEFAULT_ROLES, NARROWED_ROLES},
    names::AGENT_NAMESPACE,
    proxy::{DISABLED, ENABLED, SUPPORT_ANNOTATION},
};
use serde_json::{Map, Value, json};
use tokio::sync::watch;

use crate::register::CLUSTERS_PATH;

const RULES_REVIEWS: &str = "/apis/authorization.k8s.io/v1/selfsubjectrulesreviews";
/// The verbs that the default manifest grants on all resources.
const DELIVERY_VERBS: [&str; 10] = [
    "get",
    "list",
    "watch",
    "create",
    "update",
    "patch",
    "delete",
    "deletecollection",
    "escalate",
    "bind",
];

/// Returns an annotation of a Cluster, or the empty string.
pub(crate) fn annotation<'a>(cluster: &'a Cluster, key: &str) -> &'a str {
    cluster
        .metadata
        .annotations
        .as_ref()
        .and_then(|all| all.get(key))
        .map_or("", String::as_str)
}

/// Returns whether the rules of a SelfSubjectRulesReview cover all that the default manifest grants.
fn has_default_roles(rules: &[Value], serves_proxy: bool) -> bool {
    let allows = |verb: &str, group: &str, resource: &str| {
        rules.iter().any(|rule| {
            let has = |field: &str, wanted: &str| {
                rule[field]
                    .as_array()
                    .is_some_and(|all| all.iter().any(|one| one == "*" || one == wanted))
            };
            has("verbs", verb)
                && has("apiGroups", group)
                && has("resources", resource)
                && rule["resourceNames"][0].is_null()
        })
    };
    let may_impersonate = ["users", "groups", "serviceaccounts"]
        .iter()
        .all(|who| allows("impersonate", "", who));
    DELIVERY_VERBS.iter().all(|verb| allows(verb, "*", "*")) && (may_impersonate || !serves_proxy)
}

async fn roles(member: &ApiClient, serves_proxy: bool) -> Result<&'static str, RequestError> {
    let review = json!({"apiVersion": "authorization.k8s.io/v1", "kind": "SelfSubjectRulesReview", "spec": {"namespace": AGENT_NAMESPACE}});
    let review: Value = member.create(RULES_REVIEWS, &review).await?;
    let rules = review["status"]["resourceRules"]
        .as_array()
        .map_or(&[][..], Vec::as_slice);
    Ok(if has_default_roles(rules, serves_proxy) {
        DEFAULT_ROLES
    } else {
        NARROWED_ROLES
    })
}

/// Checks the annotations in each period, until the task is aborted.
pub(crate) async fn run(
    control: ApiClient,
    member: ApiClient,
    state: watch::Receiver<ClusterState>,
    serves_proxy: bool,
    period: Duration,
) {
    let path = format!("{CLUSTERS_PATH}/{}", state.borrow().cluster.name());
    loop {
        let mut wanted = vec![
            (AGENT_VERSION_ANNOTATION, env!("CARGO_PKG_VERSION")),
            (inquiry::SUPPORT_ANNOTATION, ENABLED),
            (
                SUPPORT_ANNOTATION,
                if serves_proxy { ENABLED } else { DISABLED },
            ),
        ];
        match roles(&member, serves_proxy).await {
            Ok(roles) => wanted.push((AGENT_ROLES_ANNOTATION, roles)),
            // The health probe reports a member that does not answer.
            Err(error) => {
                tracing::debug!(%error, "failed to review the agent's permissions in the member");
            }
        }
        wanted.retain(|(key, value)| annotation(&state.borrow().cluster, key) != *value);
        if !wanted.is_empty() {
            let changed: Map<_, _> = wanted
                .into_iter()
                .map(|(key, value)| (key.to_owned(), value.into()))
                .collect();
            let patch = json!({"metadata": {"annotations": changed}});
            if let Err(error) = control.update(&path, &patch).await {
                tracing::warn!(%error, "failed to annotate the Cluster, retrying");
            }
        }
        tokio::time::sleep(period).await;
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn any_missing_permission_is_a_narrowing() {
        let deliver =
            |verbs: &[&str]| json!({"apiGroups": ["*"], "resources": ["*"], "verbs": verbs});
        let proxy = |names: &[&str]| json!({"apiGroups": [""], "resources": ["users", "groups", "serviceaccounts"], "verbs": ["impersonate"], "resourceNames": names});
        let table = [
            (vec![deliver(&["*"])], true, true),
            (vec![deliver(&DELIVERY_VERBS), proxy(&[])], true, true),
            (vec![deliver(&DELIVERY_VERBS)], false, true),
            (vec![deliver(&DELIVERY_VERBS), proxy(&["ann"])], true, false),
            (vec![deliver(&DELIVERY_VERBS[..9]), proxy(&[])], true, false),
        ];
        for (rules, serves_proxy, expected) in table {
            assert_eq!(
                has_default_roles(&rules, serves_proxy),
                expected,
                "{rules:?}"
            );
        }
    }
}
