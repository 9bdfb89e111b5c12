//! Checks a propagation or override policy against the fleet when it is written.

use std::sync::Arc;

use evenkeel_api::{
    auth::{Admission, Attributes, UserInfo},
    kind::{KindScope, Registry},
    status::StatusError,
};
use evenkeel_control_plane_common::cache::{fleet, rollouts};
use evenkeel_placement::claim::{WILDCARD, is_wildcard, selects_kind};
use evenkeel_planner::objects::skipped::{self, SkippedNamespaces};
use evenkeel_shared::{field::FieldError, policy::ResourceSelector};
use evenkeel_store::{Key, Store};
use serde_json::Value;

use super::json::items;

/// The paths that a namespaced OverridePolicy may not write. The planner checks the result too, which covers their parents.
const IDENTITY_PATHS: [&str; 3] = ["/kind", "/metadata/name", "/metadata/namespace"];
/// The maximum number of warnings in one response.
const MAX_WARNINGS: usize = 20;

/// Warns of cluster names that do not exist, of selectors that can match nothing, and of skipped namespaces. These are not
/// errors, because a cluster may join and a CRD may be installed later.
pub(crate) struct PolicyChecks {
    pub store: Store,
    pub registry: Arc<Registry>,
    pub skipped: SkippedNamespaces,
}

impl Admission for PolicyChecks {
    fn admit(
        &self,
        _: &UserInfo,
        attributes: &Attributes,
        old: Option<&Value>,
        new: Option<&mut Value>,
    ) -> Result<(), StatusError> {
        let is_override =
            attributes.group == "policy.karmada.io" && attributes.resource == "overridepolicies";
        // A stored policy can still be labelled and deleted.
        let new = new.filter(|new| is_override && old.is_none_or(|old| old["spec"] != new["spec"]));
        let Some(policy) = new else { return Ok(()) };
        let spec = &policy["spec"];
        let rules = items(&spec["overrideRules"])
            .map(|(i, rule)| (format!("spec.overrideRules[{i}]"), rule));
        let mut errors = Vec::new();
        for (path, rule) in rules.chain([("spec".to_owned(), spec)]) {
            for (i, overrider) in items(&rule["overriders"]["plaintext"]) {
                if IDENTITY_PATHS.iter().any(|path| overrider["path"] == *path) {
                    errors.push(FieldError::forbidden(
                        format!("{path}.overriders.plaintext[{i}].path"),
                        "an OverridePolicy may not change the kind, namespace or name of an object",
                    ));
                }
            }
        }
        if errors.is_empty() {
            return Ok(());
        }
        Err(StatusError::invalid(
            &attributes.group,
            "OverridePolicy",
            &attributes.name,
            &errors,
        ))
    }

    fn warnings(&self, attributes: &Attributes, policy: &Value) -> Vec<String> {
        let resource = &attributes.resource;
        let is_policy =
            resource.ends_with("propagationpolicies") || resource.ends_with("overridepolicies");
        let mut warnings = Vec::new();
        if attributes.group != "policy.karmada.io"
            || !is_policy
            || !policy["metadata"]["deletionTimestamp"].is_null()
        {
            return warnings;
        }
        let namespace = attributes.namespace.as_str();
        if self.skipped.contains(namespace) {
            warnings.push(format!(
                "metadata.namespace: {}",
                skipped::explanation(namespace)
            ));
        }
        for (i, selector) in items(&policy["spec"]["resourceSelectors"]) {
            let problem = self.selector_problem(selector, namespace);
            warnings
                .extend(problem.map(|problem| format!("spec.resourceSelectors[{i}]: {problem}")));
        }
        if let Some(name) = policy["spec"]["rolloutStrategyName"]
            .as_str()
            .filter(|name| !name.is_empty())
            && self
                .store
                .get(&Key::new(rollouts::strategies(), None, name))
                .is_none()
        {
            warnings.push(format!("spec.rolloutStrategyName: no RolloutStrategy is named {name:?}, so changes wait until there is one"));
        }
        self.warn_of_unknown_clusters(&policy["spec"], "spec", &mut warnings);
        warnings.truncate(MAX_WARNINGS);
        warnings
    }
}

impl PolicyChecks {
    /// Returns what is wrong with a selector of a policy in `namespace`, which is empty for a cluster-wide policy.
    fn selector_problem(&self, selector: &Value, namespace: &str) -> Option<String> {
        let text = |field: &str| selector[field].as_str().unwrap_or_default();
        let (api_version, name) = (text("apiVersion"), text("kind"));
        let (group, version) = api_version.split_once('/').unwrap_or(("", api_version));
        let table = self.registry.table();
        let decoded = ResourceSelector {
            api_version: api_version.to_owned(),
            kind: name.to_owned(),
            ..ResourceSelector::default()
        };
        if is_wildcard(&decoded) {
            let is_unbounded = namespace.is_empty()
                && ["namespace", "name", "labelSelector"]
                    .iter()
                    .all(|field| selector[field].is_null());
            return if !table
                .kinds
                .iter()
                .any(|kind| selects_kind(&decoded, kind.group, kind.kind))
            {
                Some(format!(
                    "selects nothing: no served kind matches apiVersion {api_version:?} and kind {name:?}"
                ))
            } else if is_unbounded && name == WILDCARD && group.is_empty() {
                Some("selects the objects of all namespaces, with their Secrets; set a namespace or a labelSelector to narrow it".to_owned())
            } else {
                None
            };
        }
        let Some(kind) = table.find_kind(group, name) else {
            let similar = table.kinds.iter().find(|kind| {
                kind.kind.eq_ignore_ascii_case(name) || kind.plural.eq_ignore_ascii_case(name)
            });
            let hint = similar.map_or_else(
                || "a custom kind needs its CRD in the control plane".to_owned(),
                |kind| {
                    format!(
                        "did you mean apiVersion {:?} and kind {:?}?",
                        kind.api_version(),
                        kind.kind
                    )
                },
            );
            return Some(format!(
                "selects nothing: the kind {name:?} is not served in {api_version:?}; {hint}"
            ));
        };
        let selected = text("namespace");
        // Charts select their own Namespace, which follows its content in any case.
        let is_cluster_scoped =
            kind.scope != KindScope::Namespaced && (group, name) != ("", "Namespace");
        if is_cluster_scoped && !namespace.is_empty() {
            Some(format!(
                "selects nothing: {name} is cluster-scoped, and needs a cluster-wide policy"
            ))
        } else if is_cluster_scoped && !selected.is_empty() {
            Some(format!(
                "selects nothing: {name} is cluster-scoped, and the selector names a namespace"
            ))
        } else if namespace.is_empty() && self.skipped.contains(selected) {
            Some(format!(
                "selects nothing: {}",
                skipped::explanation(selected)
            ))
        } else if table.find(group, version, kind.plural).is_none() {
            Some(format!(
                "{api_version:?} is not served; the selector matches {name} in {:?}",
                kind.api_version()
            ))
        } else {
            None
        }
    }

    /// Adds a warning for each cluster name nested in `value` that matches no Cluster.
    fn warn_of_unknown_clusters(&self, value: &Value, path: &str, warnings: &mut Vec<String>) {
        for (i, item) in items(value) {
            self.warn_of_unknown_clusters(item, &format!("{path}[{i}]"), warnings);
        }
        for (field, child) in value.as_object().into_iter().flatten() {
            match field.as_str() {
                _ if warnings.len() >= MAX_WARNINGS => return,
                "overriders" | "resourceSelectors" | "labelSelector" => {}
                "clusterNames" | "exclude" => {
                    let names = items(child).filter_map(|(i, name)| Some((i, name.as_str()?)));
                    let is_unknown = |name: &str| {
                        self.store
                            .get(&Key::new(fleet::resource(), None, name))
                            .is_none()
                    };
                    let unknown = names
                        .filter(|(_, name)| is_unknown(name))
                        .take(MAX_WARNINGS);
                    warnings.extend(unknown.map(|(i, name)| {
                        format!("{path}.{field}[{i}]: no cluster is named {name:?}")
                    }));
                }
                _ => self.warn_of_unknown_clusters(child, &format!("{path}.{field}"), warnings),
            }
        }
    }
}
