//! Refuses a cycle of `dependsOn`, and warns of the policies and MetricProviders that are named and do not exist.

use std::collections::BTreeSet;

use evenkeel_api::{
    auth::{Admission, Attributes, UserInfo},
    status::StatusError,
};
use evenkeel_control_plane_common::cache::rollouts;
use evenkeel_shared::{field::FieldError, rollout};
use evenkeel_store::{Key, Resource, Store};
use serde_json::Value;

use super::json::{items, text};

const POLICY_GROUP: &str = "policy.karmada.io";

pub(crate) struct GateChecks(pub Store);

pub(super) fn is_policy(attributes: &Attributes) -> bool {
    attributes.group == POLICY_GROUP && attributes.resource.ends_with("propagationpolicies")
}

fn policy_key(namespace: Option<&str>, name: &str) -> Key {
    let plural = if namespace.is_some() {
        "propagationpolicies"
    } else {
        "clusterpropagationpolicies"
    };
    Key::new(Resource::new(POLICY_GROUP, plural), namespace, name)
}

pub(super) fn key_of(attributes: &Attributes, policy: &Value) -> Key {
    policy_key(
        Some(&*attributes.namespace).filter(|name| !name.is_empty()),
        text(&policy["metadata"]["name"]),
    )
}

impl GateChecks {
    /// Returns the policy that another means by a name. The `written` one counts as stored.
    fn resolve(&self, from: &Key, name: &str, written: &Key) -> Option<Key> {
        let candidates = [from.namespace(), None].map(|namespace| policy_key(namespace, name));
        (candidates.into_iter()).find(|key| key == written || self.0.get(key).is_some())
    }

    /// Returns the names on a way from a name in the `written` policy's `dependsOn` back to that policy.
    fn cycle(&self, written: &Key, name: &str) -> Option<Vec<String>> {
        let (mut open, mut seen) = (
            vec![(
                written.clone(),
                vec![written.name().to_owned(), name.to_owned()],
            )],
            BTreeSet::new(),
        );
        while let Some((from, way)) = open.pop() {
            let Some(next) = self.resolve(&from, way.last()?, written) else {
                continue;
            };
            if next == *written {
                return Some(way);
            }
            let stored = self.0.get(&next).filter(|_| seen.insert(next.clone()));
            let policy: Value =
                (stored.and_then(|one| serde_json::from_slice(&one.json).ok())).unwrap_or_default();
            for (_, one) in items(&policy["spec"]["dependsOn"]) {
                open.push((
                    next.clone(),
                    [&way[..], &[text(&one["name"]).to_owned()]].concat(),
                ));
            }
        }
        None
    }
}

impl Admission for GateChecks {
    fn admit(
        &self,
        _: &UserInfo,
        attributes: &Attributes,
        old: Option<&Value>,
        new: Option<&mut Value>,
    ) -> Result<(), StatusError> {
        // A stored policy can still be labelled and deleted.
        let is_changed = |new: &&mut Value| {
            old.is_none_or(|old| old["spec"]["dependsOn"] != new["spec"]["dependsOn"])
        };
        let Some(policy) = new.filter(|_| is_policy(attributes)).filter(is_changed) else {
            return Ok(());
        };
        let written = key_of(attributes, policy);
        let error = items(&policy["spec"]["dependsOn"]).find_map(|(index, one)| {
            let why = format!(
                "it closes a cycle: {}",
                self.cycle(&written, text(&one["name"]))?.join(" → ")
            );
            Some(FieldError::invalid(
                format!("spec.dependsOn[{index}].name"),
                &one["name"],
                &why,
            ))
        });
        error.map_or(Ok(()), |error| {
            Err(StatusError::invalid(
                POLICY_GROUP,
                text(&policy["kind"]),
                written.name(),
                &[error],
            ))
        })
    }

    fn warnings(&self, attributes: &Attributes, object: &Value) -> Vec<String> {
        let mut warnings = Vec::new();
        for (index, one) in items(&object["spec"]["dependsOn"]).filter(|_| is_policy(attributes)) {
            let (written, name) = (key_of(attributes, object), text(&one["name"]));
            if self.resolve(&written, name, &written).is_none() {
                warnings.push(format!("spec.dependsOn[{index}].name: no policy is named {name:?}, so the objects wait until there is one"));
            }
        }
        let is_strategy =
            attributes.group == rollout::GROUP && attributes.resource == "rolloutstrategies";
        for (stage, fields) in items(&object["spec"]["stages"]).filter(|_| is_strategy) {
            for (index, check) in items(&fields["checks"]) {
                let name = text(&check["provider"]);
                if text(&check["query"]).contains("{{") {
                    warnings.push(format!("spec.stages[{stage}].checks[{index}].query: {{{{…}}}} stays as it is; a variable is written as ${{workload.name}}"));
                }
                if self
                    .0
                    .get(&Key::new(rollouts::providers(), None, name))
                    .is_none()
                {
                    warnings.push(format!(
                        "spec.stages[{stage}].checks[{index}].provider: no MetricProvider is named {name:?}, so the stage waits until there is one"
                    ));
                }
            }
        }
        warnings
    }
}
