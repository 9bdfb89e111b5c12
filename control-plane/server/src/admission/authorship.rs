//! A policy grants nothing that its author lacks.
//!
//! The control plane acts on a policy with its own permissions, and the agent with an administrator's. So the user who writes a
//! policy's spec must be allowed to update every kind that it selects, and to read the Secrets that it can send.

use std::{collections::BTreeSet, sync::Arc};

use evenkeel_api::{
    auth::{Admission, Attributes, UserInfo},
    kind::{KindScope, Registry, Storage, Table},
    status::StatusError,
};
use evenkeel_control_plane_common::permission::{Authorizers, Permission, guess_plural};
use evenkeel_interpreter::builtin::may_have_dependencies;
use evenkeel_placement::claim::WILDCARD;
use evenkeel_render::{
    overrides::{KINDS_ANNOTATION, qualified_kind},
    template::{group_of, is_template_kind},
};
use serde_json::{Value, json};

use super::{
    interpreter::CUSTOMIZATIONS,
    json::{items, text},
};

const RBAC: &str = "rbac.authorization.k8s.io";
/// The paths at which an overrider can turn a manifest into another object.
const IDENTITY_PATHS: [&str; 6] = [
    "",
    "/apiVersion",
    "/kind",
    "/metadata",
    "/metadata/name",
    "/metadata/namespace",
];

/// Checks the author of a propagation policy, an override policy, a FederatedResourceQuota or a customization.
pub(crate) struct PolicyAuthorship {
    pub authorizers: Authorizers,
    pub registry: Arc<Registry>,
}

/// The objects that one selector can match. An empty namespace or name stands for all.
struct Selected<'a> {
    group: &'a str,
    kind: &'a str,
    plural: &'a str,
    namespace: &'a str,
    name: &'a str,
}

/// Returns the overriders of one type in all rules of a policy's spec.
fn overriders<'a>(spec: &'a Value, field: &'a str) -> impl Iterator<Item = &'a Value> {
    let rules = items(&spec["overrideRules"])
        .map(|(_, rule)| rule)
        .chain([spec]);
    rules.flat_map(move |rule| items(&rule["overriders"][field]).map(|(_, overrider)| overrider))
}

/// Returns the paths at which the overriders of a policy's spec write what its author chooses.
fn overridden_paths(spec: &Value) -> impl Iterator<Item = &str> {
    let predicates = overriders(spec, "imageOverrider").map(|overrider| &overrider["predicate"]);
    overriders(spec, "plaintext")
        .chain(predicates.filter(|predicate| !predicate.is_null()))
        .map(|overrider| &overrider["path"])
        .chain(overriders(spec, "fieldOverrider").map(|overrider| &overrider["fieldPath"]))
        .map(text)
}

impl<'a> Selected<'a> {
    /// Returns the permissions that the author of a policy with this spec needs for the objects.
    fn permissions(&self, spec: &Value) -> Vec<Permission<'a>> {
        let on = |verb, group, resource, name| Permission {
            verb,
            group,
            resource,
            namespace: self.namespace,
            name,
        };
        let mut needed = vec![on("update", self.group, self.plural, self.name)];
        if (self.group, self.kind) == ("", "Secret") {
            needed.push(on("get", "", "secrets", self.name));
        }
        if spec["propagateDeps"] == true
            && may_have_dependencies(
                &json!({"apiVersion": format!("{}/v1", self.group), "kind": self.kind}),
            )
        {
            needed.push(on("get", "", "secrets", ""));
        }
        // An override of rules or of a role reference would bypass RBAC's escalation check.
        if self.group == RBAC && overridden_paths(spec).next().is_some() {
            needed.push(if self.kind.ends_with("Binding") {
                on("bind", RBAC, "clusterroles", "")
            } else {
                on("escalate", RBAC, self.plural, self.name)
            });
        }
        needed
    }
}

/// Returns whether a policy in `namespace`, which is empty for a cluster-wide one, can act on a kind.
fn is_selectable(group: &str, kind: &str, scope: KindScope, namespace: &str) -> bool {
    let is_propagated = is_template_kind(group, kind) || (group, kind) == ("", "Namespace");
    is_propagated && (namespace.is_empty() || scope == KindScope::Namespaced)
}

fn is_wildcard(selector: &Value) -> bool {
    selector["apiVersion"] == WILDCARD || selector["kind"] == WILDCARD
}

impl PolicyAuthorship {
    fn check_selectors(
        &self,
        user: &UserInfo,
        table: &Table,
        namespace: &str,
        spec: &Value,
    ) -> Result<(), String> {
        for (i, selector) in items(&spec["resourceSelectors"]) {
            let (group, kind) = (
                group_of(text(&selector["apiVersion"])),
                text(&selector["kind"]),
            );
            let served = table.find_kind(group, kind);
            let scope = served.map_or(KindScope::Namespaced, |served| served.scope);
            if kind.is_empty()
                || is_wildcard(selector)
                || !is_selectable(group, kind, scope, namespace)
            {
                continue;
            }
            let plural =
                served.map_or_else(|| guess_plural(kind), |served| served.plural.to_owned());
            let namespace = match (namespace, scope) {
                ("", KindScope::Namespaced) => text(&selector["namespace"]),
                _ => namespace,
            };
            let selected = Selected {
                group,
                kind,
                plural: &plural,
                namespace,
                name: text(&selector["name"]),
            };
            let hint = if served.is_some() {
                ""
            } else {
                " (this kind is not served)"
            };
            for permission in selected.permissions(spec) {
                permission.require(&self.authorizers, user).map_err(|why| {
                    format!("spec.resourceSelectors[{i}] selects {kind}{hint}, and {why}")
                })?;
            }
        }
        Ok(())
    }

    /// Returns the kinds to which wildcards, or an override policy without selectors, are limited, or `None` if its author may write all.
    fn permitted_kinds(
        &self,
        user: &UserInfo,
        table: &Table,
        namespace: &str,
        spec: &Value,
    ) -> Option<String> {
        let everything = Permission {
            verb: "*",
            group: "*",
            resource: "*",
            namespace,
            name: "",
        };
        if everything.is_granted(&self.authorizers, user) {
            return None;
        }
        let stored = table
            .kinds
            .iter()
            .filter(|kind| matches!(kind.storage, Storage::Stored));
        let permitted = stored.filter(|kind| {
            let selected = Selected {
                group: kind.group,
                kind: kind.kind,
                plural: kind.plural,
                namespace,
                name: "",
            };
            let is_granted =
                |permission: &Permission<'_>| permission.is_granted(&self.authorizers, user);
            is_selectable(kind.group, kind.kind, kind.scope, namespace)
                && selected.permissions(spec).iter().all(is_granted)
        });
        let names: BTreeSet<_> = permitted
            .map(|kind| qualified_kind(kind.group, kind.kind))
            .collect();
        Some(Vec::from_iter(names).join(","))
    }

    /// Checks the author of a ResourceInterpreterCustomization, whose scripts read and rewrite every object of its target kind.
    fn check_customization(&self, user: &UserInfo, spec: &Value) -> Result<(), String> {
        let (group, kind) = (
            group_of(text(&spec["target"]["apiVersion"])),
            text(&spec["target"]["kind"]),
        );
        let table = self.registry.table();
        let plural = table
            .find_kind(group, kind)
            .map_or_else(|| guess_plural(kind), |served| served.plural.to_owned());
        let selected = Selected {
            group,
            kind,
            plural: &plural,
            namespace: "",
            name: "",
        };
        let mut needed =
            selected.permissions(&json!({"overriders": {"plaintext": [{"path": ""}]}}));
        if !spec["customizations"]["dependencyInterpretation"].is_null() {
            needed.push(Permission::read_secret("", ""));
        }
        needed
            .iter()
            .try_for_each(|permission| permission.require(&self.authorizers, user))
            .map_err(|why| format!("spec.target is {kind}, and {why}"))
    }

    /// Checks a changed spec. Returns the value of [`KINDS_ANNOTATION`].
    fn check(
        &self,
        user: &UserInfo,
        attributes: &Attributes,
        spec: &Value,
    ) -> Result<Option<String>, String> {
        let (table, namespace) = (self.registry.table(), attributes.namespace.as_str());
        self.check_selectors(user, &table, namespace, spec)?;
        let require = |field: &str, group, resource| {
            let permission = Permission {
                verb: "update",
                group,
                resource,
                namespace,
                name: "",
            };
            permission
                .require(&self.authorizers, user)
                .map_err(|why| format!("{field}, and {why}"))
        };
        if items(&spec["staticAssignments"]).next().is_some() {
            require(
                "spec.staticAssignments creates ResourceQuotas",
                "",
                "resourcequotas",
            )?;
        }
        if namespace.is_empty() && overridden_paths(spec).any(|path| IDENTITY_PATHS.contains(&path))
        {
            require(
                "an overrider can change the kind, namespace or name of an object",
                "*",
                "*",
            )?;
        }
        let selects_all = attributes.resource.ends_with("overridepolicies")
            && items(&spec["resourceSelectors"]).next().is_none();
        Ok((selects_all
            || items(&spec["resourceSelectors"]).any(|(_, selector)| is_wildcard(selector)))
        .then(|| self.permitted_kinds(user, &table, namespace, spec))
        .flatten())
    }
}

fn is_checked(attributes: &Attributes) -> bool {
    let resource = attributes.resource.as_str();
    attributes.group == "policy.karmada.io"
        && attributes.subresource.is_empty()
        && (resource.ends_with("propagationpolicies")
            || resource.ends_with("overridepolicies")
            || resource == "federatedresourcequotas")
}

impl Admission for PolicyAuthorship {
    fn admit(
        &self,
        user: &UserInfo,
        attributes: &Attributes,
        old: Option<&Value>,
        new: Option<&mut Value>,
    ) -> Result<(), StatusError> {
        let forbidden = |why: String| {
            StatusError::forbidden(
                &attributes.group,
                &attributes.resource,
                &attributes.name,
                &why,
            )
        };
        if (attributes.group.as_str(), attributes.resource.as_str()) == CUSTOMIZATIONS {
            let changed = new.filter(|new| old.is_none_or(|old| old["spec"] != new["spec"]));
            return changed.map_or(Ok(()), |new| {
                self.check_customization(user, &new["spec"])
                    .map_err(forbidden)
            });
        }
        let Some(new) = new.filter(|_| is_checked(attributes)) else {
            return Ok(());
        };
        // A policy whose spec is unchanged keeps the permissions of its author, and can still be labelled and deleted.
        let limit = match old.filter(|old| old["spec"] == new["spec"]) {
            Some(old) => old["metadata"]["annotations"][KINDS_ANNOTATION]
                .as_str()
                .map(str::to_owned),
            None => self
                .check(user, attributes, &new["spec"])
                .map_err(forbidden)?,
        };
        if let Some(kinds) = limit {
            new["metadata"]["annotations"][KINDS_ANNOTATION] = kinds.into();
        } else if let Some(Value::Object(annotations)) = new.pointer_mut("/metadata/annotations") {
            annotations.remove(KINDS_ANNOTATION);
        }
        Ok(())
    }

    fn warnings(&self, attributes: &Attributes, policy: &Value) -> Vec<String> {
        if !is_checked(attributes) || policy["metadata"]["annotations"][KINDS_ANNOTATION].is_null()
        {
            return Vec::new();
        }
        vec![format!(
            "spec.resourceSelectors: the policy applies only to the kinds that its author may write now, which the annotation {KINDS_ANNOTATION} lists"
        )]
    }
}
