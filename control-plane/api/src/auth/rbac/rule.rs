//! A single RBAC rule and how it matches a request. Matching is exactly kube-apiserver's.

use serde::{Deserialize, Deserializer, Serialize};

use crate::auth::Attributes;

/// Matches every verb, group, resource or path.
pub(crate) const ALL: &str = "*";

/// A set of verbs, and the resources or non-resource URLs that they are allowed on.
#[derive(Clone, Debug, Default, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
#[serde(rename_all = "camelCase", default)]
pub struct PolicyRule {
    /// The verbs; `*` matches all.
    #[serde(deserialize_with = "null_is_empty")]
    pub verbs: Vec<String>,
    #[serde(
        deserialize_with = "null_is_empty",
        skip_serializing_if = "Vec::is_empty"
    )]
    /// The API groups; the empty string is the core group, and `*` matches all.
    pub api_groups: Vec<String>,
    #[serde(
        deserialize_with = "null_is_empty",
        skip_serializing_if = "Vec::is_empty"
    )]
    /// The plural resources; `pods/log` is a subresource, `*/scale` is that subresource of any resource, and `*` matches all.
    pub resources: Vec<String>,
    #[serde(
        deserialize_with = "null_is_empty",
        skip_serializing_if = "Vec::is_empty"
    )]
    /// The object names; an empty list matches all.
    pub resource_names: Vec<String>,
    #[serde(
        rename = "nonResourceURLs",
        deserialize_with = "null_is_empty",
        skip_serializing_if = "Vec::is_empty"
    )]
    /// The non-resource URL paths; a trailing `*` matches any suffix.
    pub non_resource_urls: Vec<String>,
}

fn null_is_empty<'de, D: Deserializer<'de>>(from: D) -> Result<Vec<String>, D::Error> {
    Ok(Option::deserialize(from)?.unwrap_or_default())
}

fn has(list: &[String], item: &str) -> bool {
    list.iter().any(|member| member == item)
}

fn has_or_all(list: &[String], item: &str) -> bool {
    list.iter().any(|member| member == ALL || member == item)
}

impl PolicyRule {
    /// Returns whether this rule allows a request.
    pub(crate) fn allows(&self, request: &Attributes) -> bool {
        if !has_or_all(&self.verbs, &request.verb) {
            return false;
        }
        if request.resource.is_empty() {
            return self.covers_path(&request.path);
        }
        has_or_all(&self.api_groups, &request.group)
            && self
                .resources
                .iter()
                .any(|resource| resource_matches(resource, request))
            && (self.resource_names.is_empty() || has(&self.resource_names, &request.name))
    }

    fn covers_path(&self, path: &str) -> bool {
        self.non_resource_urls.iter().any(|pattern| {
            pattern == ALL
                || pattern == path
                || pattern
                    .strip_suffix('*')
                    .is_some_and(|prefix| path.starts_with(prefix.trim_end_matches('*')))
        })
    }

    /// Returns whether this rule includes `requested`, which is a single permission: one verb on one URL path, or on one
    /// resource of one group with at most one name.
    pub(super) fn covers(&self, requested: &PolicyRule) -> bool {
        let all_of = |have: &[String], want: &[String]| {
            has(have, ALL) || want.iter().all(|item| has(have, item))
        };
        all_of(&self.verbs, &requested.verbs)
            && all_of(&self.api_groups, &requested.api_groups)
            && requested.resources.iter().all(|resource| {
                has_or_all(&self.resources, resource)
                    || resource.split_once('/').is_some_and(|(_, subresource)| {
                        has(&self.resources, &format!("{ALL}/{subresource}"))
                    })
            })
            && (self.resource_names.is_empty()
                || !requested.resource_names.is_empty()
                    && requested
                        .resource_names
                        .iter()
                        .all(|name| has(&self.resource_names, name)))
            && requested
                .non_resource_urls
                .iter()
                .all(|path| self.covers_path(path))
    }

    /// Formats the rule as in kube-apiserver's errors: `{APIGroups:[""], Resources:["pods"], Verbs:["get"]}`.
    pub(super) fn describe(&self) -> String {
        let parts = [
            ("APIGroups", &self.api_groups),
            ("Resources", &self.resources),
            ("NonResourceURLs", &self.non_resource_urls),
            ("ResourceNames", &self.resource_names),
            ("Verbs", &self.verbs),
        ];
        let parts = parts
            .iter()
            .filter(|(_, items)| !items.is_empty())
            .map(|(name, items)| format!("{name}:{}", quoted(items)))
            .collect::<Vec<_>>();
        format!("{{{}}}", parts.join(", "))
    }
}

/// Formats a list as Go's `%q` does: `["a" "b"]`.
pub(super) fn quoted(items: &[String]) -> String {
    let items = items
        .iter()
        .map(|item| format!("{item:?}"))
        .collect::<Vec<_>>();
    format!("[{}]", items.join(" "))
}

fn resource_matches(pattern: &str, request: &Attributes) -> bool {
    if pattern == ALL {
        return true;
    }
    if request.subresource.is_empty() {
        return pattern == request.resource;
    }
    // kube-apiserver does not treat `pods/*` as a wildcard, so it is not one here.
    pattern
        .split_once('/')
        .is_some_and(|(resource, subresource)| {
            subresource == request.subresource && (resource == ALL || resource == request.resource)
        })
}

#[cfg(test)]
mod tests {
    use super::*;

    fn list(items: &[&str]) -> Vec<String> {
        items.iter().map(|&item| item.to_owned()).collect()
    }

    fn rule(verbs: &[&str], groups: &[&str], resources: &[&str], names: &[&str]) -> PolicyRule {
        PolicyRule {
            verbs: list(verbs),
            api_groups: list(groups),
            resources: list(resources),
            resource_names: list(names),
            non_resource_urls: Vec::new(),
        }
    }

    #[test]
    fn resources() {
        let wide = rule(&["*"], &["*"], &["*"], &[]);
        let named = rule(&["get", "update"], &["apps"], &["deployments"], &["a", "b"]);
        let scale = rule(&["get"], &["*"], &["*/scale", "pods/log"], &[]);
        let star = rule(&["get"], &[""], &["pods/*"], &[]);
        let core = rule(&["get"], &[""], &["pods"], &[]);
        for (rule, verb, group, resource, name, expected) in [
            (&wide, "escalate", "x", "ys/z", "", true),
            (&named, "get", "apps", "deployments", "a", true),
            (&named, "get", "apps", "deployments", "c", false),
            (&named, "get", "apps", "deployments", "", false),
            (&named, "list", "apps", "deployments", "a", false),
            (&named, "get", "", "deployments", "a", false),
            (&named, "get", "apps", "deployments/status", "a", false),
            (&scale, "get", "apps", "deployments/scale", "a", true),
            (&scale, "get", "apps", "deployments", "a", false),
            (&scale, "get", "", "pods/log", "a", true),
            (&scale, "get", "", "pods", "a", false),
            (&scale, "get", "", "pods/exec", "a", false),
            (&star, "get", "", "pods/log", "a", false),
            (&core, "get", "", "pods", "a", true),
            (&core, "get", "", "pods/log", "a", false),
        ] {
            let (resource, subresource) = resource.split_once('/').unwrap_or((resource, ""));
            let request = Attributes {
                verb: verb.into(),
                group: group.into(),
                resource: resource.into(),
                subresource: subresource.into(),
                name: name.into(),
                ..Attributes::default()
            };
            assert_eq!(rule.allows(&request), expected, "{rule:?} {request:?}");
        }
    }

    #[test]
    fn paths() {
        let rule = |urls: &[&str]| PolicyRule {
            verbs: list(&["get"]),
            non_resource_urls: list(urls),
            ..PolicyRule::default()
        };
        for (urls, verb, path, expected) in [
            (&["/healthz"][..], "get", "/healthz", true),
            (&["/healthz"], "get", "/healthz/ping", false),
            (&["/healthz"], "post", "/healthz", false),
            (&["/healthz/*"], "get", "/healthz/ping", true),
            (&["/healthz/*"], "get", "/healthz", false),
            (&["/api*"], "get", "/apis/apps", true),
            (&["*"], "get", "/anything", true),
            (&[], "get", "/anything", false),
        ] {
            let request = Attributes {
                verb: verb.into(),
                path: path.into(),
                ..Attributes::default()
            };
            assert_eq!(rule(urls).allows(&request), expected, "{urls:?} {path}");
        }
        let everything = super::PolicyRule {
            verbs: list(&["*"]),
            api_groups: list(&["*"]),
            resources: list(&["*"]),
            ..PolicyRule::default()
        };
        let request = Attributes {
            verb: "get".into(),
            path: "/metrics".into(),
            ..Attributes::default()
        };
        assert!(
            !everything.allows(&request),
            "a resource wildcard must not match URLs"
        );
    }

    #[test]
    fn null_lists_are_empty_and_unknown_fields_are_ignored() {
        let rule: PolicyRule = serde_json::from_str(
            r#"{"verbs":["get"],"resources":null,"nonResourceURLs":["/x"],"x":1}"#,
        )
        .unwrap();
        assert_eq!(rule.non_resource_urls, ["/x"]);
        assert!(rule.resources.is_empty());
    }
}
