//! A policy's `matchConstraints`, and a binding's `matchResources`.

use evenkeel_shared::selector::LabelSelector;
use serde::Deserialize;
use serde_json::Value;

use super::{Objects, Request};

#[derive(Default, Deserialize)]
#[serde(default, rename_all = "camelCase")]
struct Rule {
    operations: Vec<String>,
    api_groups: Vec<String>,
    api_versions: Vec<String>,
    resources: Vec<String>,
    resource_names: Vec<String>,
    scope: String,
}

fn includes(listed: &[String], value: &str) -> bool {
    listed.iter().any(|item| item == "*" || item == value)
}

impl Rule {
    fn names(&self, group: &str, resource: &str, subresource: &str) -> bool {
        let fits = |pattern: &String| {
            let (whole, part) = pattern.split_once('/').unwrap_or((pattern, ""));
            ["*", resource].contains(&whole) && ["*", subresource].contains(&part)
        };
        includes(&self.api_groups, group) && self.resources.iter().any(fits)
    }

    /// Returns whether the rule matches a request in everything but its version.
    fn matches_resource(&self, request: &Request<'_>) -> bool {
        let is_in_scope = match self.scope.as_str() {
            "Cluster" => request.namespace.is_empty(),
            "Namespaced" => !request.namespace.is_empty(),
            _ => true,
        };
        let has_name = self.resource_names.is_empty()
            || self.resource_names.iter().any(|name| name == request.name);
        self.names(request.group, request.resource, request.subresource)
            && includes(&self.operations, request.operation)
            && is_in_scope
            && has_name
    }
}

/// The requests that a policy or a binding applies to. The default is all.
#[derive(Default)]
pub(super) struct Matcher {
    rules: Vec<Rule>,
    excluded: Vec<Rule>,
    is_exact: bool,
    namespaces: Option<LabelSelector>,
    objects: Option<LabelSelector>,
}

/// Reads a label selector. `None` selects everything.
pub(super) fn selector(json: &Value) -> Option<LabelSelector> {
    let selector = LabelSelector::of(&Deserialize::deserialize(json).ok()?).ok()?;
    if selector.is_empty() {
        return None;
    }
    Some(selector)
}

pub(super) fn selects(selector: &LabelSelector, object: &Value) -> bool {
    !object.is_null() && selector.matches(|key| object["metadata"]["labels"][key].as_str())
}

impl Matcher {
    pub(super) fn read(json: &Value) -> Self {
        let rules = |field: &str| Vec::deserialize(&json[field]).unwrap_or_default();
        Self {
            rules: rules("resourceRules"),
            excluded: rules("excludeResourceRules"),
            is_exact: json["matchPolicy"] == "Exact",
            namespaces: selector(&json["namespaceSelector"]),
            objects: selector(&json["objectSelector"]),
        }
    }

    pub(super) fn names_resource(&self, group: &str, resource: &str) -> bool {
        self.rules
            .iter()
            .any(|rule| rule.names(group, resource, ""))
    }

    /// Returns whether a rule matches a request. It needs none of the request's objects.
    pub(super) fn may_match(&self, request: &Request<'_>) -> bool {
        self.rules.iter().any(|rule| rule.matches_resource(request))
    }

    /// Returns the version in which the request matches, if it does. `namespace` gives the Namespace that the object is in.
    pub(super) fn matched_version<'a>(
        &'a self,
        request: &Request<'a>,
        objects: &dyn Objects,
        namespace: impl FnOnce() -> &'a Value,
    ) -> Option<&'a str> {
        if self.version_in(&self.excluded, request, objects).is_some() {
            return None;
        }
        let version = if self.rules.is_empty() {
            request.version
        } else {
            self.version_in(&self.rules, request, objects)?
        };
        if let Some(selector) = &self.objects
            && !selects(selector, request.object)
            && !selects(selector, request.old_object)
        {
            return None;
        }
        let Some(selector) = &self.namespaces else {
            return Some(version);
        };
        let is_selected = if !request.is_for_namespace() {
            // A namespace selector never exempts a cluster-scoped object.
            request.namespace.is_empty() || selects(selector, namespace())
        } else if request.object.is_null() || !request.subresource.is_empty() {
            selects(selector, request.old_object)
        } else {
            selects(selector, request.object)
        };
        is_selected.then_some(version)
    }

    fn version_in<'a>(
        &self,
        rules: &'a [Rule],
        request: &Request<'a>,
        objects: &dyn Objects,
    ) -> Option<&'a str> {
        let matching = || rules.iter().filter(|rule| rule.matches_resource(request));
        if matching().any(|rule| includes(&rule.api_versions, request.version)) {
            return Some(request.version);
        }
        if self.is_exact {
            return None;
        }
        let mut versions = matching().flat_map(|rule| &rule.api_versions);
        let is_served = |version: &&String| {
            let converted = objects.in_version(request, &Value::Null, version);
            converted.is_some()
        };
        versions.find(is_served).map(String::as_str)
    }
}
