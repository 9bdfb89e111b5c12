//! Policy matching: decides which propagation policy claims a resource template, including preemption.

use std::{cmp::Reverse, collections::BTreeMap};

use evenkeel_shared::{
    policy::{PreemptionBehavior, PropagationSpec, ResourceSelector},
    well_known,
};

use crate::selector;

/// A resource template, reduced to the fields that resource selectors read.
#[derive(Clone, Copy, Debug)]
pub struct Template<'a> {
    /// The template's `apiVersion`.
    pub api_version: &'a str,
    /// The template's kind.
    pub kind: &'a str,
    /// The template's namespace; empty if it is cluster-scoped.
    pub namespace: &'a str,
    /// The template's name.
    pub name: &'a str,
    /// The template's labels.
    pub labels: &'a BTreeMap<String, String>,
}

/// A PropagationPolicy or ClusterPropagationPolicy that may claim a template.
#[derive(Clone, Copy, Debug)]
pub struct CandidatePolicy<'a> {
    /// The policy's namespace; empty for a ClusterPropagationPolicy.
    pub namespace: &'a str,
    /// The policy's name.
    pub name: &'a str,
    /// The policy's spec.
    pub spec: &'a PropagationSpec,
    /// Whether the policy is being deleted, in which case it claims nothing.
    pub terminating: bool,
}

/// API groups that are never propagated, because their objects describe the fleet or belong to the control plane.
const CONTROL_PLANE_GROUPS: &[&str] = &[
    "apps.karmada.io",
    "autoscaling.karmada.io",
    "cluster.karmada.io",
    "work.karmada.io",
    "policy.karmada.io",
    "authentication.k8s.io",
    "authorization.k8s.io",
    "certificates.k8s.io",
    "cluster.open-cluster-management.io",
    "coordination.k8s.io",
    "events.k8s.io",
];

/// The kinds of `multicluster.x-k8s.io` that describe the fleet. Its ServiceExport and ServiceImport are ordinary templates.
const INVENTORY_KINDS: &[&str] = &["ClusterProfile", "PlacementDecision"];

/// In a selector's `apiVersion` or `kind`: any value.
pub const WILDCARD: &str = "*";

/// Core kinds that are never resource templates. A namespace is propagated automatically with the objects in it.
const CONTROL_PLANE_CORE_KINDS: &[&str] = &["Event", "Node", "Namespace"];

/// Returns whether objects of a kind can be resource templates.
pub fn is_template_kind(group: &str, kind: &str) -> bool {
    if group.is_empty() {
        return !CONTROL_PLANE_CORE_KINDS.contains(&kind);
    }
    if group == "multicluster.x-k8s.io" {
        return !INVENTORY_KINDS.contains(&kind);
    }
    if (group, kind) == ("certificates.k8s.io", "ClusterTrustBundle") {
        return true;
    }
    !CONTROL_PLANE_GROUPS.contains(&group) && !group.ends_with(".evenkeel.io")
}

/// Returns whether a selector has a wildcard.
pub fn is_wildcard(selector: &ResourceSelector) -> bool {
    selector.api_version == WILDCARD || selector.kind == WILDCARD
}

/// Returns whether a selector's `apiVersion` and `kind` match a kind, in any of its versions.
pub fn selects_kind(selector: &ResourceSelector, kind_group: &str, kind: &str) -> bool {
    let is_match = (selector.api_version == WILDCARD || group(&selector.api_version) == kind_group)
        && (selector.kind == WILDCARD || selector.kind == kind);
    is_match
        && (!is_wildcard(selector)
            || (is_template_kind(kind_group, kind) && kind_group != "config.karmada.io"))
}

/// Returns whether an object serves the control plane or its clients, so that no wildcard selects it: Helm's release records,
/// the default RBAC objects, and the CA that each cluster publishes in every namespace.
fn belongs_to_control_plane(template: Template<'_>) -> bool {
    let has_label =
        |key: &str, value: &str| template.labels.get(key).is_some_and(|found| found == value);
    match (group(template.api_version), template.kind, template.name) {
        ("", "ConfigMap", "kube-root-ca.crt") => true,
        ("", "Secret" | "ConfigMap", name) if name.starts_with("sh.helm.release.") => true,
        _ => {
            has_label("kubernetes.io/bootstrapping", "rbac-defaults")
                || has_label(well_known::SYSTEM_LABEL, "true")
        }
    }
}

/// How specifically a policy selects a template. The most specific policy wins among equal explicit priorities.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub enum ImplicitPriority {
    /// The policy selects all objects of the kind.
    All,
    /// The policy selects the template by labels.
    Labels,
    /// The policy selects the template by name.
    Name,
}

fn group(api_version: &str) -> &str {
    api_version.split_once('/').unwrap_or_default().0
}

/// Returns the implicit priority with which a selector matches a template, if it does. The label selector is ignored if a
/// name is set. The version in `apiVersion` is always ignored, because all versions of a kind serve the same objects.
pub fn selects(selector: &ResourceSelector, template: Template<'_>) -> Option<ImplicitPriority> {
    if !selects_kind(selector, group(template.api_version), template.kind)
        || (is_wildcard(selector) && belongs_to_control_plane(template))
        || (!selector.namespace.is_empty() && selector.namespace != template.namespace)
    {
        return None;
    }
    if !selector.name.is_empty() {
        return (selector.name == template.name).then_some(ImplicitPriority::Name);
    }
    match &selector.label_selector {
        None => Some(ImplicitPriority::All),
        Some(labels) => {
            selector::matches(labels, template.labels).then_some(ImplicitPriority::Labels)
        }
    }
}

/// Returns the policy that claims a template. Matching policies are ranked by these rules, in order:
///
/// 1. a policy in the template's namespace beats a cluster-wide one;
/// 2. the higher explicit priority wins;
/// 3. a selector that names the kind beats a wildcard;
/// 4. the higher implicit priority wins;
/// 5. the name that sorts first wins.
pub fn claim<'a>(
    template: Template<'_>,
    policies: impl IntoIterator<Item = CandidatePolicy<'a>>,
) -> Option<CandidatePolicy<'a>> {
    policies
        .into_iter()
        .filter(|policy| !policy.terminating)
        .filter(|policy| policy.namespace.is_empty() || policy.namespace == template.namespace)
        .filter_map(|policy| {
            let selectors = policy.spec.resource_selectors.iter();
            let ranks = selectors.filter_map(|selector| {
                Some((!is_wildcard(selector), selects(selector, template)?))
            });
            Some((ranks.max()?, policy))
        })
        .max_by_key(|(closeness, policy)| {
            (
                !policy.namespace.is_empty(),
                policy.spec.priority.unwrap_or_default(),
                *closeness,
                Reverse(policy.name),
            )
        })
        .map(|(_, policy)| policy)
}

/// Returns the policy for a template that `holder` (namespace and name) already claims. The holder keeps the template as
/// long as it selects it, unless another matching policy has `preemption: Always` and either
///
/// 1. is in the template's namespace while the holder is cluster-wide, or
/// 2. is of the same kind as the holder and has a higher explicit priority.
///
/// Several preempting policies are ranked as in [`claim`].
pub fn reclaim<'a>(
    template: Template<'_>,
    policies: impl IntoIterator<Item = CandidatePolicy<'a>>,
    holder: (&str, &str),
) -> Option<CandidatePolicy<'a>> {
    let policies: Vec<_> = policies.into_iter().collect();
    let is_holder = |policy: &CandidatePolicy<'_>| (policy.namespace, policy.name) == holder;
    let current = claim(template, policies.iter().copied().filter(is_holder));
    let Some(current) = current else {
        return claim(template, policies);
    };
    let priority = |policy: &CandidatePolicy<'_>| policy.spec.priority.unwrap_or_default();
    let may_preempt = |policy: &CandidatePolicy<'_>| {
        let is_cluster_wide = policy.namespace.is_empty();
        policy.spec.preemption == Some(PreemptionBehavior::Always)
            && if is_cluster_wide == current.namespace.is_empty() {
                priority(policy) > priority(&current)
            } else {
                !is_cluster_wide
            }
    };
    let contenders = policies
        .iter()
        .copied()
        .filter(|policy| is_holder(policy) || may_preempt(policy));
    claim(template, contenders)
}

#[cfg(test)]
mod tests {
    use super::*;

    type Row<'a> = (&'a str, (&'a str, &'a str), (&'a str, i32, bool), &'a str);

    #[test]
    fn a_policy_keeps_its_claim_unless_preempted() {
        let labels = BTreeMap::new();
        let template = Template {
            api_version: "apps/v1",
            kind: "Deployment",
            namespace: "shop",
            name: "web",
            labels: &labels,
        };
        let selecting = |name: &str, priority, always: bool| PropagationSpec {
            resource_selectors: vec![ResourceSelector {
                api_version: "apps/v1".into(),
                kind: "Deployment".into(),
                name: name.into(),
                ..ResourceSelector::default()
            }],
            priority: Some(priority),
            preemption: always.then_some(PreemptionBehavior::Always),
            ..PropagationSpec::default()
        };
        // Columns: case, the holder "old" (priority 5), the policy "new" (namespace, priority, preempts), the winner.
        let table: [Row<'_>; 8] = [
            ("lower", ("shop", "old"), ("shop", 4, true), "old"),
            ("equal", ("shop", "old"), ("shop", 5, true), "old"),
            ("higher, never", ("shop", "old"), ("shop", 9, false), "old"),
            ("higher, always", ("shop", "old"), ("shop", 6, true), "new"),
            (
                "cluster-wide against namespaced",
                ("shop", "old"),
                ("", 9, true),
                "old",
            ),
            (
                "cluster-wide against cluster-wide",
                ("", "old"),
                ("", 6, true),
                "new",
            ),
            (
                "namespaced against cluster-wide",
                ("", "old"),
                ("shop", 0, true),
                "new",
            ),
            (
                "no preemption against cluster-wide",
                ("", "old"),
                ("shop", 9, false),
                "old",
            ),
        ];
        for (name, holder, (namespace, priority, always), expected) in table {
            let old = selecting("web", 5, false);
            let new = selecting("web", priority, always);
            let contender = |namespace, name, spec| CandidatePolicy {
                namespace,
                name,
                spec,
                terminating: false,
            };
            let policies = [
                contender(holder.0, holder.1, &old),
                contender(namespace, "new", &new),
            ];
            let chosen = reclaim(template, policies, holder).map(|policy| policy.name);
            assert_eq!(chosen, Some(expected), "{name}");
            // A holder that stops selecting the template loses its claim.
            let gone = selecting("other", 9, true);
            let policies = [
                contender(holder.0, holder.1, &gone),
                contender(namespace, "new", &new),
            ];
            let chosen = reclaim(template, policies, holder).map(|policy| policy.name);
            assert_eq!(
                chosen,
                Some("new"),
                "{name}: the holder stopped selecting the template"
            );
        }
    }
}
