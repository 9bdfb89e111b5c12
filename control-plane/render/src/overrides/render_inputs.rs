//! What the manifests of a template depend on besides the template and the rules of its overrides.
//!
//! It is part of a rollout's content too: a change is staged, and a rollback restores it.

use std::{borrow::Cow, collections::BTreeMap, sync::Arc};

use evenkeel_placement::fleet::ClusterView;
use evenkeel_shared::delivery::{AUTHORSHIP_ANNOTATION, Authorship};
use serde::{Deserialize, Serialize};
use serde_json::Value;

use super::{AppliedOverrides, OverrideError, Policy, default_marks, variables};
use crate::overrides;

/// Karmada's agent delivers the annotation, and all annotations of an object share 256 KiB.
const MAX_ANNOTATION_BYTES: usize = 16 << 10;

#[derive(Clone, Debug, Default, PartialEq, Serialize, Deserialize)]
#[serde(default)]
pub struct RenderInputs {
    pub authorship: Authorship,
    /// The values of the variables in the override policies, by cluster and variable.
    pub(crate) values: BTreeMap<String, BTreeMap<String, Option<String>>>,
}

impl RenderInputs {
    pub fn new(authorship: Authorship) -> Self {
        Self {
            authorship,
            ..Self::default()
        }
    }

    /// Adds the values that a policy substitutes. `annotation` looks up a key in the named cluster.
    pub fn add_policy(
        &mut self,
        policy: &Policy,
        fleet: &[Arc<ClusterView>],
        annotation: impl Fn(&str, &str) -> Option<String>,
    ) {
        variables::record(self, policy, fleet, annotation);
    }

    /// Takes from `other` whether the replicas are a default. Scaling is no revision, even if it first writes them.
    pub(crate) fn scale_like(&mut self, other: &Self) {
        for pointer in ["/spec/replicas", "/spec/parallelism"] {
            self.authorship.defaults.remove(pointer);
            let default = other.authorship.defaults.get(pointer);
            self.authorship
                .defaults
                .extend(default.map(|value| (pointer.to_owned(), value.clone())));
        }
    }

    /// Returns a template as its overrides make it for a cluster, or `None` if they fail.
    pub fn overridden(
        &self,
        template: &Value,
        policies: &[Arc<Policy>],
        cluster: &ClusterView,
    ) -> Option<Value> {
        let mut manifest = template.clone();
        self.render(&mut manifest, policies.iter().map(Arc::as_ref), cluster)
            .ok()?;
        Some(manifest)
    }

    /// Applies overrides to a manifest, and annotates it with its authorship. What an override sets counts as written.
    pub fn render<'a>(
        &self,
        manifest: &mut Value,
        policies: impl IntoIterator<Item = &'a Policy>,
        cluster: &ClusterView,
    ) -> Result<AppliedOverrides, OverrideError> {
        let mut policies = policies.into_iter().peekable();
        let mut authorship = Cow::Borrowed(&self.authorship);
        let has_marks = policies.peek().is_some() && !authorship.defaults.is_empty();
        if has_marks {
            default_marks::add(manifest, &authorship.defaults);
        }
        let applied = overrides::apply(manifest, policies, cluster, self)?;
        if has_marks {
            authorship.to_mut().defaults = default_marks::take(manifest, &self.authorship.defaults);
        }
        if let Some(Value::Object(annotations)) = manifest.pointer_mut("/metadata/annotations") {
            annotations.remove(AUTHORSHIP_ANNOTATION);
        }
        if !(authorship.defaults.keys()).all(|pointer| has_field(manifest, pointer)) {
            authorship
                .to_mut()
                .defaults
                .retain(|pointer, _| has_field(manifest, pointer));
        }
        let encode =
            |authorship: &Authorship| serde_json::to_string(authorship).unwrap_or_default();
        let mut text = encode(&authorship);
        if text.len() > MAX_ANNOTATION_BYTES {
            authorship.remove_defaults(manifest);
            authorship.to_mut().defaults.clear();
            text = encode(&authorship);
        }
        if !authorship.is_empty() {
            crate::work::metadata_map(manifest, "annotations")
                .insert(AUTHORSHIP_ANNOTATION.to_owned(), text.into());
        }
        Ok(applied)
    }
}

/// Returns whether a JSON pointer leads to a value. [`Value::pointer`] would copy each segment twice.
fn has_field(object: &Value, pointer: &str) -> bool {
    if pointer.contains('~') {
        return object.pointer(pointer).is_some();
    }
    let found = pointer
        .split('/')
        .skip(1)
        .try_fold(object, |parent, name| match parent {
            Value::Array(items) => items.get(name.parse::<usize>().ok()?),
            _ => parent.get(name),
        });
    found.is_some()
}
