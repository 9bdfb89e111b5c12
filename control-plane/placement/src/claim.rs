//! Which policy claims a template.

use std::{cmp::Reverse, collections::BTreeMap};

use evenkeel_shared::policy::{PreemptionBehavior, PropagationSpec, ResourceSelector};

use crate::selector;

/// A template, reduced to what selectors look at.
#[derive(Clone, Copy, Debug)]
pub struct Template<'a> {
    /// `group/version`.
    pub api_version: &'a str,
    /// The kind.
    pub kind: &'a str,
    /// Empty for a cluster-scoped one.
    pub namespace: &'a str,
    /// The name.
    pub name: &'a str,
    /// The labels.
    pub labels: &'a BTreeMap<String, String>,
}

/// A policy that could claim it.
#[derive(Clone, Copy, Debug)]
pub struct Contender<'a> {
    /// Empty for a cluster-wide policy.
    pub namespace: &'a str,
    /// The name.
    pub name: &'a str,
    /// Its spec.
    pub spec: &'a PropagationSpec,
    /// A policy that is being deleted claims nothing.
    pub terminating: bool,
}

/// Groups whose objects are never templates: what the fleet itself is made of, and what belongs to this server.
const OWN_GROUPS: &[&str] = &[
    "apps.karmada.io",
    "cluster.karmada.io",
    "work.karmada.io",
    "policy.karmada.io",
    "authentication.k8s.io",
    "authorization.k8s.io",
    "certificates.k8s.io",
    "cluster.open-cluster-management.io",
    "coordination.k8s.io",
    "events.k8s.io",
    "multicluster.x-k8s.io",
];

/// Kinds of the core group that are not templates either. Namespaces follow what is placed in them.
const OWN_CORE_KINDS: &[&str] = &["Event", "Node", "Namespace"];

/// Whether objects of a kind can be templates.
pub fn is_template_kind(group: &str, kind: &str) -> bool {
    if group.is_empty() {
        return !OWN_CORE_KINDS.contains(&kind);
    }
    !OWN_GROUPS.contains(&group) && !group.ends_with(".evenkeel.io")
}

/// How closely a policy names a template; what is named closer wins among equal priorities.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub enum Closeness {
    /// Everything of the kind.
    All,
    /// By labels.
    Labels,
    /// By name.
    Name,
}

fn group(api_version: &str) -> &str {
    api_version.split_once('/').unwrap_or_default().0
}

/// How closely one selector names a template. With a name given, its label selector is not looked at. The version of its
/// `apiVersion` is not looked at either, because all versions of a kind serve the same objects.
pub fn selects(selector: &ResourceSelector, template: Template<'_>) -> Option<Closeness> {
    if group(&selector.api_version) != group(template.api_version)
        || selector.kind != template.kind
        || (!selector.namespace.is_empty() && selector.namespace != template.namespace)
    {
        return None;
    }
    if !selector.name.is_empty() {
        return (selector.name == template.name).then_some(Closeness::Name);
    }
    match &selector.label_selector {
        None => Some(Closeness::All),
        Some(labels) => selector::matches(labels, template.labels).then_some(Closeness::Labels),
    }
}

/// How closely a policy names a template: by the closest of its selectors.
pub fn closeness(spec: &PropagationSpec, template: Template<'_>) -> Option<Closeness> {
    spec.resource_selectors
        .iter()
        .filter_map(|selector| selects(selector, template))
        .max()
}

/// The policy that claims a template, among those of its namespace and the cluster-wide ones:
///
/// 1. those of the namespace before the cluster-wide ones;
/// 2. the higher explicit priority;
/// 3. what names it closer;
/// 4. the smaller name.
pub fn claim<'a>(
    template: Template<'_>,
    policies: impl IntoIterator<Item = Contender<'a>>,
) -> Option<Contender<'a>> {
    policies
        .into_iter()
        .filter(|policy| !policy.terminating)
        .filter(|policy| policy.namespace.is_empty() || policy.namespace == template.namespace)
        .filter_map(|policy| Some((closeness(policy.spec, template)?, policy)))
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

/// The policy that claims a template which `holder` (namespace and name) claims already. That one keeps it for as long as
/// it names it, whatever else comes, unless a policy with `preemption: Always` names it too that
///
/// 1. is of the template's namespace, while the holder is cluster-wide; or
/// 2. is of the holder's kind and has a higher explicit priority.
///
/// Among several of these it is as in [`claim`].
pub fn reclaim<'a>(
    template: Template<'_>,
    policies: impl IntoIterator<Item = Contender<'a>>,
    holder: (&str, &str),
) -> Option<Contender<'a>> {
    let policies: Vec<_> = policies.into_iter().collect();
    let is_holder = |policy: &Contender<'_>| (policy.namespace, policy.name) == holder;
    let held = claim(template, policies.iter().copied().filter(is_holder));
    let Some(held) = held else {
        return claim(template, policies);
    };
    let priority = |policy: &Contender<'_>| policy.spec.priority.unwrap_or_default();
    let may_take = |policy: &Contender<'_>| {
        let is_wide = policy.namespace.is_empty();
        policy.spec.preemption == Some(PreemptionBehavior::Always)
            && if is_wide == held.namespace.is_empty() {
                priority(policy) > priority(&held)
            } else {
                !is_wide
            }
    };
    let contenders = policies
        .iter()
        .copied()
        .filter(|policy| is_holder(policy) || may_take(policy));
    claim(template, contenders)
}

#[cfg(test)]
mod tests {
    use super::*;

    type Row<'a> = (&'a str, (&'a str, &'a str), (&'a str, i32, bool), &'a str);

    #[test]
    fn a_policy_keeps_what_it_claims_unless_one_that_may_takes_it() {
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
        // Beside a holder of priority 5 in "shop" and one in no namespace, both named "old": what a policy "new" gets.
        let table: [Row<'_>; 8] = [
            ("lower", ("shop", "old"), ("shop", 4, true), "old"),
            ("equal", ("shop", "old"), ("shop", 5, true), "old"),
            ("higher, never", ("shop", "old"), ("shop", 9, false), "old"),
            ("higher, always", ("shop", "old"), ("shop", 6, true), "new"),
            (
                "wide over the namespace's",
                ("shop", "old"),
                ("", 9, true),
                "old",
            ),
            ("wide over wide", ("", "old"), ("", 6, true), "new"),
            (
                "the namespace's over wide",
                ("", "old"),
                ("shop", 0, true),
                "new",
            ),
            ("never over wide", ("", "old"), ("shop", 9, false), "old"),
        ];
        for (name, holder, (namespace, priority, always), expected) in table {
            let old = selecting("web", 5, false);
            let new = selecting("web", priority, always);
            let contender = |namespace, name, spec| Contender {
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
            // One that does not name it any more holds nothing.
            let gone = selecting("other", 9, true);
            let policies = [
                contender(holder.0, holder.1, &gone),
                contender(namespace, "new", &new),
            ];
            let chosen = reclaim(template, policies, holder).map(|policy| policy.name);
            assert_eq!(chosen, Some("new"), "{name}: the holder names it no more");
        }
    }
}
