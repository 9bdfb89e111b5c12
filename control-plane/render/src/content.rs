//! The content of one object in a revision, from which its Works can be rendered at any later time.

use std::{collections::BTreeMap, sync::Arc};

use evenkeel_interpreter::Interpreter;
use evenkeel_placement::fleet::ClusterView;
use evenkeel_shared::{
    binding::ObjectReference,
    overrides::OverrideSpec,
    rollout::{DIGEST_ANNOTATION, OverrideSnapshot, RolloutSnapshot, RolloutSnapshotSpec},
    work::Work,
};
use serde_json::{Value, json};
use sha2::{Digest, Sha256};

use crate::{
    overrides::{Policy, render_inputs::RenderInputs},
    text::full_name,
    work,
};

/// A template and its override policies, as they were at one time.
#[derive(Clone, Debug, Default, PartialEq)]
pub struct Content {
    /// The template after [`work::prune`].
    pub object: Value,
    pub inputs: RenderInputs,
    pub overrides: Vec<Arc<Policy>>,
    pub generation: i64,
    /// Equal digests give equal manifests, apart from the replicas and `suspend`. It is stored, so changing it starts a revision of
    /// every template.
    pub digest: String,
    /// The resourceVersion of the RolloutSnapshot, by which older content is recognized.
    pub stored_at: u64,
}

impl Content {
    /// Returns the present content of a template.
    pub fn of(
        template: &Value,
        inputs: &RenderInputs,
        interpreter: &Interpreter,
        overrides: &[Arc<Policy>],
    ) -> Self {
        let mut object = template.clone();
        work::prune(&mut object);
        let mut unscaled = object.clone();
        let mut unscaled_inputs = inputs.clone();
        if interpreter
            .replicas(&object)
            .is_ok_and(|replicas| replicas.is_some())
        {
            // If the script fails, the template's error says so, and no revision starts.
            interpreter.revise_replicas(&mut unscaled, 1).ok();
            unscaled_inputs.scale_like(&RenderInputs::default());
        }
        crate::suspension::leave_out(&mut unscaled, &mut unscaled_inputs.authorship);
        Self {
            object,
            inputs: inputs.clone(),
            overrides: overrides.to_vec(),
            generation: template["metadata"]["generation"]
                .as_i64()
                .unwrap_or_default(),
            digest: digest(unscaled, &unscaled_inputs, overrides),
            stored_at: 0,
        }
    }

    /// Returns whether two contents differ at most in which values count as defaults. `kubectl rollout undo` writes former defaults.
    pub fn is_like(&self, other: &Self, interpreter: &Interpreter) -> bool {
        let digest = |content: &Self| {
            let mut inputs = content.inputs.clone();
            inputs.authorship.defaults.clear();
            Self::of(&content.object, &inputs, interpreter, &content.overrides).digest
        };
        digest(self) == digest(other)
    }

    /// Reads a stored RolloutSnapshot.
    pub fn from_snapshot(RolloutSnapshot { metadata, spec }: RolloutSnapshot) -> Self {
        let policy = |copy: OverrideSnapshot| Policy {
            namespace: copy.namespace,
            name: copy.name,
            decode_error: (!copy.error.is_empty()).then_some(copy.error),
            spec: copy.spec,
            limited_to: None,
        };
        Self {
            object: spec.object,
            inputs: spec
                .render_inputs
                .and_then(|inputs| serde_json::from_value(inputs).ok())
                .unwrap_or_default(),
            overrides: spec
                .overrides
                .into_iter()
                .map(policy)
                .map(Arc::new)
                .collect(),
            generation: spec.generation,
            digest: spec.digest,
            stored_at: metadata
                .resource_version
                .and_then(|version| version.parse().ok())
                .unwrap_or_default(),
        }
    }

    /// Returns the RolloutSnapshot that stores this content for the rollout of `owner`.
    pub fn to_snapshot(&self, name: &str, owner: &ObjectReference) -> RolloutSnapshot {
        let spec = RolloutSnapshotSpec {
            owner: owner.clone(),
            object: self.object.clone(),
            render_inputs: Some(json!(self.inputs)),
            generation: self.generation,
            overrides: self
                .overrides
                .iter()
                .map(|policy| copy_of(policy))
                .collect(),
            digest: self.digest.clone(),
        };
        RolloutSnapshot::new(name, spec)
    }

    /// Returns the object after the overrides for a cluster, or `None` if they fail.
    pub fn overridden(&self, cluster: &ClusterView) -> Option<Value> {
        self.inputs
            .overridden(&self.object, &self.overrides, cluster)
    }

    /// Returns whether a Work was rendered from this content.
    pub fn is_in(&self, work: &Work) -> bool {
        digest_in(work) == Some(&self.digest)
    }
}

/// Hashes a content. Works carry the result, so another layout of the hashed JSON would start a revision of every template.
fn digest(mut object: Value, inputs: &RenderInputs, overrides: &[Arc<Policy>]) -> String {
    let mut copies = Vec::new();
    let mut options = BTreeMap::new();
    for policy in overrides {
        let mut copy = copy_of(policy);
        let mut switches = BTreeMap::new();
        if std::mem::take(&mut copy.spec.substitute) {
            switches.insert("substitute", true);
        }
        if std::mem::take(&mut copy.spec.all_images) {
            switches.insert("allImages", true);
        }
        if !switches.is_empty() {
            options.insert(full_name(&policy.namespace, &policy.name), switches);
        }
        copies.push(copy);
    }
    if *inputs != RenderInputs::default() || !options.is_empty() {
        object["metadata"]["renderInputs"] =
            json!({"authorship": inputs.authorship, "options": options, "values": inputs.values});
    }
    // Pruning leaves an empty map or none, depending on whether the template has its claim marks yet.
    if let Some(Value::Object(metadata)) = object.get_mut("metadata") {
        metadata.retain(|_, value| *value != json!({}));
    }
    hex::encode(&Sha256::digest(json!([object, copies]).to_string())[..16])
}

/// Returns the digest of the content from which a rollout rendered a Work.
pub fn digest_in(work: &Work) -> Option<&String> {
    work.metadata.annotations.as_ref()?.get(DIGEST_ANNOTATION)
}

/// Copies a policy without its selectors, which have no effect on an object that they have selected.
fn copy_of(policy: &Policy) -> OverrideSnapshot {
    OverrideSnapshot {
        namespace: policy.namespace.clone(),
        name: policy.name.clone(),
        spec: OverrideSpec {
            resource_selectors: Vec::new(),
            ..policy.spec.clone()
        },
        error: policy.decode_error.clone().unwrap_or_default(),
    }
}
