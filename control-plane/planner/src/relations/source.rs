//! The facts that the planner may ask for about other templates. An answer involves no rule and no clock.

use std::{collections::BTreeSet, sync::Arc};

use evenkeel_interpreter::Interpreter;
use evenkeel_placement::fleet::ClusterView;
use evenkeel_render::{
    content::Content,
    overrides::{self, render_inputs::RenderInputs},
    template::TemplateInfo,
};
use evenkeel_shared::{
    autoscaling::FederatedHPA,
    key::{Key, Resource},
    record::WorkRecordSpec,
    rollout::StagedRollout,
};
use jiff::Timestamp;
use k8s_openapi::apimachinery::pkg::apis::meta::v1::LabelSelector;
use serde_json::Value;

use super::index::Index;
use crate::{
    input::rollouts::Rollout,
    memory::{ByCluster, TrackedBinding, TrackedWork},
    objects::{
        hooks::{KeptHooks, ReleaseId},
        policies::Policy,
    },
};

/// A stored object that cannot be decoded. No plan is made from a part of the facts.
#[derive(Debug, thiserror::Error)]
#[error("{0}")]
pub struct ReadError(pub String);

/// A kind of template.
#[derive(Clone)]
pub struct TemplateKind {
    pub api_version: String,
    pub kind: &'static str,
    pub resource: Resource,
    pub is_namespaced: bool,
}

/// What turns a template into the manifests of its clusters.
#[derive(Default)]
pub struct Rendering {
    /// The override policies that select the template, in the order in which they apply.
    pub overrides: Vec<Arc<overrides::Policy>>,
    pub inputs: RenderInputs,
}

/// The store and its indexes. Every key is that of a template, which may have been deleted.
pub trait Source {
    fn index(&self) -> &Index;

    /// Returns whether some objects are a simulation's. It shows the fleet once all rollouts are over.
    fn is_simulated(&self) -> bool;

    fn cluster(&self, name: &str) -> Option<Arc<ClusterView>>;

    /// Returns all clusters, sorted by name.
    fn clusters(&self) -> Vec<Arc<ClusterView>>;

    /// Returns whether the schema of a template's kind names a field of its status.
    fn declares_status_field(&self, key: &Key, field: &str) -> bool;

    /// Returns the programs that have written a template.
    fn field_managers(&self, key: &Key) -> Vec<String>;

    fn kept_hooks(&self, release: &ReleaseId) -> Option<Arc<KeptHooks>>;

    /// Returns the kind of a template, even if it is not served any longer.
    fn template_kind(&self, key: &Key) -> Option<TemplateKind>;

    fn served_kind(&self, group: &str, kind: &str) -> Option<TemplateKind>;

    /// Returns whether the store has a template, without decoding it.
    fn is_stored(&self, key: &Key) -> bool;

    fn template(&self, key: &Key) -> Result<Option<Value>, ReadError>;

    /// Returns a template as the store has it, whatever a simulation assumes.
    fn stored_template(&self, key: &Key) -> Result<Option<Value>, ReadError>;

    /// Returns the templates of a resource that have some labels.
    fn labelled(
        &self,
        resource: &Resource,
        namespace: Option<&str>,
        labels: &LabelSelector,
    ) -> Vec<Key>;

    /// Returns when users have edited a template.
    fn edit_times(&self, template: &Value) -> Vec<Timestamp>;

    fn interpreter_of(&self, key: &Key, template: &Value) -> Option<Interpreter>;

    fn rendering_of(&self, template: &Value) -> Rendering;

    /// Returns a template as a revision would hold it.
    fn content(&self, key: &Key) -> Result<Option<Content>, ReadError>;

    /// Returns the propagation policies that may claim a template.
    fn policies_for(&self, template: &TemplateInfo) -> Vec<Arc<Policy>>;

    fn binding_of(&self, key: &Key) -> Result<Option<TrackedBinding>, ReadError>;

    /// Returns the name that a template's binding has, or would get.
    fn binding_name(&self, key: &Key) -> Result<String, ReadError>;

    /// Returns the template of a binding. The namespace of a ClusterResourceBinding is empty.
    fn template_of_binding(&self, namespace: &str, name: &str) -> Option<Key>;

    /// Returns the bindings of a namespace whose JSON contains a text.
    fn bindings_mentioning(&self, namespace: &str, text: &str) -> Vec<TrackedBinding>;

    /// Returns the templates of a resource and a namespace that have a binding.
    fn bound_templates(&self, kind: &TemplateKind, namespace: &str) -> Vec<Key>;

    fn has_work(&self, key: &Key, cluster: &str) -> bool;

    fn work(&self, key: &Key, cluster: &str) -> Option<TrackedWork>;

    /// Returns whether the JSON of a Work contains a text. That is far cheaper than decoding it.
    fn work_mentions(&self, key: &Key, cluster: &str, text: &str) -> bool;

    fn works_of(&self, key: &Key) -> Result<ByCluster<TrackedWork>, ReadError>;

    /// Returns one template of a resource for each cluster that has Works of that resource.
    fn first_with_work(&self, resource: &Resource) -> ByCluster<Key>;

    /// Returns what agents have recorded at the end of a template's Works.
    fn records(&self, key: &Key) -> ByCluster<WorkRecordSpec>;

    /// Returns the records of a cluster that have their object or claims in a namespace.
    fn records_in(&self, cluster: &str, namespace: &str) -> Vec<WorkRecordSpec>;

    /// Returns when a Namespace was created.
    fn namespace_created(&self, name: &str) -> Result<Option<Timestamp>, ReadError>;
    /// Returns a template's rollout, with the strategy that `binding` names.
    fn rollout(&self, key: &Key, binding: Option<&TrackedBinding>) -> Result<Rollout, ReadError>;

    /// Returns a template's rollout without its snapshots.
    fn stored_rollout(&self, key: &Key) -> Result<Option<Arc<StagedRollout>>, ReadError>;

    /// Returns the templates whose revisions include a template as a dependency.
    fn staged_dependents(&self, key: &Key) -> BTreeSet<Key>;

    /// Returns the dependencies that a template's revisions include.
    fn staged_dependencies(&self, key: &Key) -> BTreeSet<Key>;

    fn autoscalers(&self, namespace: &str) -> Vec<FederatedHPA>;
}
