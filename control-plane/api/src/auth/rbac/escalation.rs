//! The privilege escalation check: finds the permissions in a role or binding that its author does not hold.

use std::collections::{BTreeSet, HashMap};

use super::rule::{PolicyRule, quoted};
use crate::auth::UserInfo;

/// The limit on the single permissions that the requested rules may expand to. No realistic role has more.
const MAX_RIGHTS: usize = 100_000;

/// Checks that `held` covers all of `requested`. The error lists the missing permissions in kube-apiserver's words.
pub(crate) fn check(
    user: &UserInfo,
    held: &[PolicyRule],
    requested: &[PolicyRule],
) -> Result<(), String> {
    let total: usize = requested
        .iter()
        .map(count_permissions)
        .fold(0, usize::saturating_add);
    if total > MAX_RIGHTS {
        return Err(format!(
            "the rules expand to {total} permissions, but the privilege escalation check is limited to {MAX_RIGHTS}"
        ));
    }
    let mut missing = Vec::new();
    for rule in requested {
        for_each_permission(rule, &mut |permission| {
            if !held.iter().any(|rule| rule.covers(&permission)) {
                missing.push(permission);
            }
        });
    }
    if missing.is_empty() {
        return Ok(());
    }
    let lines: BTreeSet<_> = compact(missing).iter().map(PolicyRule::describe).collect();
    Err(format!(
        "user {:?} (groups={}) is attempting to grant RBAC permissions not currently held:\n{}",
        user.name,
        quoted(&user.groups),
        lines.into_iter().collect::<Vec<_>>().join("\n")
    ))
}

fn count_permissions(rule: &PolicyRule) -> usize {
    let resources = rule
        .verbs
        .len()
        .saturating_mul(rule.api_groups.len())
        .saturating_mul(rule.resources.len())
        .saturating_mul(rule.resource_names.len().max(1));
    resources.saturating_add(
        rule.verbs
            .len()
            .saturating_mul(rule.non_resource_urls.len()),
    )
}

fn for_each_permission(rule: &PolicyRule, each: &mut impl FnMut(PolicyRule)) {
    let one = |item: &String| vec![item.clone()];
    for group in &rule.api_groups {
        for resource in &rule.resources {
            for verb in &rule.verbs {
                let permission = PolicyRule {
                    verbs: one(verb),
                    api_groups: one(group),
                    resources: one(resource),
                    ..PolicyRule::default()
                };
                if rule.resource_names.is_empty() {
                    each(permission);
                } else {
                    for name in &rule.resource_names {
                        each(PolicyRule {
                            resource_names: one(name),
                            ..permission.clone()
                        });
                    }
                }
            }
        }
    }
    for path in &rule.non_resource_urls {
        for verb in &rule.verbs {
            each(PolicyRule {
                verbs: one(verb),
                non_resource_urls: one(path),
                ..PolicyRule::default()
            });
        }
    }
}

/// Merges the verbs for the same group, resource and name into one rule.
fn compact(permissions: Vec<PolicyRule>) -> Vec<PolicyRule> {
    let mut rules: Vec<PolicyRule> = Vec::new();
    let mut positions: HashMap<_, usize> = HashMap::new();
    for permission in permissions {
        if permission.resources.is_empty() {
            rules.push(permission);
            continue;
        }
        let key = (
            permission.api_groups.clone(),
            permission.resources.clone(),
            permission.resource_names.clone(),
        );
        if let Some(&position) = positions.get(&key) {
            let verbs: &mut Vec<String> = &mut rules[position].verbs;
            if !verbs.contains(&permission.verbs[0]) {
                verbs.extend(permission.verbs);
            }
        } else {
            positions.insert(key, rules.len());
            rules.push(permission);
        }
    }
    rules
}

#[cfg(test)]
mod tests {
    use super::*;

    fn rule(verbs: &[&str], groups: &[&str], resources: &[&str], names: &[&str]) -> PolicyRule {
        let list = |items: &[&str]| items.iter().map(|&item| item.to_owned()).collect();
        PolicyRule {
            verbs: list(verbs),
            api_groups: list(groups),
            resources: list(resources),
            resource_names: list(names),
            non_resource_urls: Vec::new(),
        }
    }

    fn paths(verbs: &[&str], urls: &[&str]) -> PolicyRule {
        PolicyRule {
            non_resource_urls: urls.iter().map(|&url| url.to_owned()).collect(),
            ..rule(verbs, &[], &[], &[])
        }
    }

    #[test]
    fn held_rules_must_cover_requested_rules() {
        let cases = [
            (
                vec![rule(&["*"], &["*"], &["*"], &[])],
                vec![rule(
                    &["get", "x"],
                    &["", "a"],
                    &["pods", "pods/log"],
                    &["n"],
                )],
                true,
            ),
            (
                vec![rule(&["get"], &[""], &["pods"], &[])],
                vec![rule(&["get"], &[""], &["pods"], &["n"])],
                true,
            ),
            (
                vec![rule(&["get"], &[""], &["pods"], &["n"])],
                vec![rule(&["get"], &[""], &["pods"], &[])],
                false,
            ),
            (
                vec![rule(&["get"], &[""], &["pods"], &["n", "m"])],
                vec![rule(&["get"], &[""], &["pods"], &["n"])],
                true,
            ),
            (
                vec![
                    rule(&["get"], &[""], &["pods"], &[]),
                    rule(&["list"], &[""], &["pods"], &[]),
                ],
                vec![rule(&["get", "list"], &[""], &["pods"], &[])],
                true,
            ),
            (
                vec![rule(&["get"], &[""], &["pods"], &[])],
                vec![rule(&["*"], &[""], &["pods"], &[])],
                false,
            ),
            (
                vec![rule(&["get"], &["*"], &["*/scale"], &[])],
                vec![rule(&["get"], &["apps"], &["deployments/scale"], &[])],
                true,
            ),
            (
                vec![rule(&["get"], &["*"], &["*/scale"], &[])],
                vec![rule(&["get"], &["apps"], &["deployments"], &[])],
                false,
            ),
            (
                vec![paths(&["get"], &["/api/*"])],
                vec![paths(&["get"], &["/api/v1", "/api/*"])],
                true,
            ),
            (
                vec![paths(&["get"], &["/api/*"])],
                vec![paths(&["get"], &["/ap*"])],
                false,
            ),
            (
                vec![rule(&["*"], &["*"], &["*"], &[])],
                vec![paths(&["get"], &["/x"])],
                false,
            ),
            (vec![], vec![], true),
        ];
        for (held, requested, expected) in cases {
            let outcome = check(&UserInfo::default(), &held, &requested);
            assert_eq!(
                outcome.is_ok(),
                expected,
                "{held:?} {requested:?} {outcome:?}"
            );
        }
    }

    #[test]
    fn the_error_lists_the_missing_permissions() {
        let user = UserInfo {
            name: "dave".into(),
            groups: vec!["devs".into(), "system:authenticated".into()],
            ..UserInfo::default()
        };
        let held = [rule(&["list"], &[""], &["secrets"], &[])];
        let requested = [
            rule(&["get", "list", "watch"], &[""], &["secrets"], &[]),
            rule(&["get"], &["apps"], &["deployments"], &["a"]),
            paths(&["get"], &["/metrics"]),
        ];
        assert_eq!(
            check(&user, &held, &requested).unwrap_err(),
            "user \"dave\" (groups=[\"devs\" \"system:authenticated\"]) is attempting to grant RBAC permissions not currently held:\n\
             {APIGroups:[\"\"], Resources:[\"secrets\"], Verbs:[\"get\" \"watch\"]}\n\
             {APIGroups:[\"apps\"], Resources:[\"deployments\"], ResourceNames:[\"a\"], Verbs:[\"get\"]}\n\
             {NonResourceURLs:[\"/metrics\"], Verbs:[\"get\"]}"
        );
    }

    #[test]
    fn a_role_with_too_many_permissions_is_rejected_before_expansion() {
        let many: Vec<String> = (0..1000).map(|n| n.to_string()).collect();
        let huge = PolicyRule {
            verbs: many.clone(),
            api_groups: many.clone(),
            resources: many.clone(),
            resource_names: many,
            non_resource_urls: Vec::new(),
        };
        let error = check(&UserInfo::default(), &[], &vec![huge; 3]).unwrap_err();
        assert!(
            error.starts_with("the rules expand to 3000000000000 permissions"),
            "{error}"
        );
    }
}
