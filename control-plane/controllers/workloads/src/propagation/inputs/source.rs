//! Answers the planner's questions about other templates from the store and the indexes.

use std::{collections::BTreeSet, sync::Arc};

use evenkeel_api::{
    authorship,
    kind::{Kind, KindScope},
    object::encode::{self, without_managed_fields},
    status::StatusError,
};
use evenkeel_interpreter::Interpreter;
use evenkeel_placement::{fleet::ClusterView, selector};
use evenkeel_planner::{
    input::rollouts::Rollout,
    memory::{ByCluster, TrackedBinding, TrackedWork},
    objects::{
        exclusions,
        hooks::{KeptHooks, ReleaseId},
        policies::Policy,
    },
    relations::{
        ReadError, Source,
        index::Index,
        source::{Rendering, TemplateKind},
    },
};
use evenkeel_render::{content::Content, template::TemplateInfo};
use evenkeel_shared::{
    autoscaling::{self, FederatedHPA},
    delivery::Authorship,
    names,
    record::{self, WorkRecord, WorkRecordSpec},
    rollout::StagedRollout,
};
use evenkeel_store::{Key, ListQuery, Object, Resource, Scope};
use jiff::Timestamp;
use k8s_openapi::apimachinery::pkg::apis::meta::v1::{LabelSelector, ObjectMeta};
use memchr::memmem;
use serde_json::Value;

use super::{Inputs, decode, keys::BindingKeys, rollouts::id_of};

fn unreadable(failure: StatusError) -> ReadError {
    ReadError(failure.message)
}

fn describe(kind: &Kind) -> TemplateKind {
    TemplateKind {
        api_version: kind.api_version(),
        kind: kind.kind,
        resource: kind.resource(),
        is_namespaced: kind.scope == KindScope::Namespaced,
    }
}

impl Inputs {
    pub(crate) fn list(
        &self,
        scope: &Scope,
        is_wanted: &(dyn Fn(&Object) -> bool + Sync),
    ) -> Vec<Arc<Object>> {
        // A list at the current revision cannot fail as expired.
        let listing = self.store.list(scope, &ListQuery::default(), &is_wanted);
        listing.map_or_default(|listing| listing.objects)
    }

    fn located(&self, key: &Key) -> Result<Option<BindingKeys>, ReadError> {
        let located = self.kind_of(key).map(|kind| self.binding_keys(&kind, key));
        located.transpose().map_err(unreadable)
    }

    fn stored_work(&self, key: &Key, cluster: &str) -> Option<Arc<Object>> {
        let name = self.work_name_in(key, cluster)?;
        self.store.get(&self.work_key(cluster, &name))
    }
}

impl Source for Inputs {
    fn index(&self) -> &Index {
        &self.relations
    }

    fn is_simulated(&self) -> bool {
        self.assumed.is_some()
    }

    fn cluster(&self, name: &str) -> Option<Arc<ClusterView>> {
        Some(Arc::clone(&self.fleet.get(name)?.view))
    }

    fn clusters(&self) -> Vec<Arc<ClusterView>> {
        self.fleet.views().0.to_vec()
    }

    fn declares_status_field(&self, key: &Key, field: &str) -> bool {
        let kind = self.kind_of(key);
        kind.is_some_and(|kind| kind.merge_schema().declares(&["status", field]))
    }

    fn field_managers(&self, key: &Key) -> Vec<String> {
        let stored = self.store.get(key);
        let metadata = stored.and_then(|object| encode::metadata::<ObjectMeta>(&object.json));
        let entries = metadata.and_then(|metadata| metadata.managed_fields);
        entries
            .into_iter()
            .flatten()
            .filter_map(|entry| entry.manager)
            .collect()
    }

    fn kept_hooks(&self, release: &ReleaseId) -> Option<Arc<KeptHooks>> {
        self.kept_hooks.get(&self.store, release)
    }

    fn template_kind(&self, key: &Key) -> Option<TemplateKind> {
        self.kind_of(key).map(|kind| describe(&kind))
    }

    fn served_kind(&self, group: &str, kind: &str) -> Option<TemplateKind> {
        self.registry
            .table()
            .find_kind(group, kind)
            .map(|kind| describe(kind))
    }

    fn is_stored(&self, key: &Key) -> bool {
        self.store.get(key).is_some()
    }

    fn template(&self, key: &Key) -> Result<Option<Value>, ReadError> {
        self.read_template(key).map_err(unreadable)
    }

    fn stored_template(&self, key: &Key) -> Result<Option<Value>, ReadError> {
        let template = self
            .store
            .get(key)
            .map(|object| decode(&without_managed_fields(&object.json)));
        template.transpose().map_err(unreadable)
    }

    fn labelled(
        &self,
        resource: &Resource,
        namespace: Option<&str>,
        labels: &LabelSelector,
    ) -> Vec<Key> {
        let scope = match namespace {
            Some(namespace) => Scope::namespace(resource.clone(), namespace),
            None => Scope::all(resource.clone()),
        };
        let selected = self.list(&scope, &|object| {
            let own = object.attributes.labels.iter();
            selector::matches(
                labels,
                &own.map(|(key, value)| (key.to_string(), value.to_string()))
                    .collect(),
            )
        });
        selected.iter().map(|object| object.key.clone()).collect()
    }

    fn edit_times(&self, template: &Value) -> Vec<Timestamp> {
        let journal = authorship::journal_of(&self.store, template);
        journal
            .iter()
            .filter(|entry| entry.is_edit())
            .map(|entry| entry.time)
            .collect()
    }

    fn interpreter_of(&self, key: &Key, template: &Value) -> Option<Interpreter> {
        let (_, interpreter) = self.interpreter(&self.kind_of(key)?, template);
        Some(interpreter)
    }

    fn rendering_of(&self, template: &Value) -> Rendering {
        self.rendering(template, Authorship::default())
    }

    fn content(&self, key: &Key) -> Result<Option<Content>, ReadError> {
        let Some((template, rendering)) = self.read_for_rendering(key).map_err(unreadable)? else {
            return Ok(None);
        };
        let interpreter = self.interpreter_of(key, &template).unwrap_or_default();
        Ok(Some(Content::of(
            &template,
            &rendering.inputs,
            &interpreter,
            &rendering.overrides,
        )))
    }

    fn policies_for(&self, template: &TemplateInfo) -> Vec<Arc<Policy>> {
        let policies = self.policies.in_namespace(&template.namespace);
        let is_restricted = || !self.restrictions_of(&template.namespace).0.is_empty();
        exclusions::narrow(
            policies,
            template,
            self.is_credential(template),
            is_restricted,
        )
    }

    fn binding_of(&self, key: &Key) -> Result<Option<TrackedBinding>, ReadError> {
        let Some(kind) = self.kind_of(key) else {
            return Ok(None);
        };
        let (_, binding) = self.locate(&kind, key).map_err(unreadable)?;
        Ok(binding)
    }

    fn binding_name(&self, key: &Key) -> Result<String, ReadError> {
        Ok(self
            .located(key)?
            .map_or_default(|keys| keys.binding.name().to_owned()))
    }

    fn template_of_binding(&self, namespace: &str, name: &str) -> Option<Key> {
        let key = if namespace.is_empty() {
            Key::new(self.kinds.cluster_bindings.resource(), None, name)
        } else {
            Key::new(self.kinds.bindings.resource(), Some(namespace), name)
        };
        self.index
            .template_of(&*self.store.get(&key)?, &self.registry.table())
    }

    fn bindings_mentioning(&self, namespace: &str, text: &str) -> Vec<TrackedBinding> {
        let scope = Scope::namespace(self.kinds.bindings.resource(), namespace);
        let found = self.list(&scope, &|binding| {
            memmem::find(&binding.json, text.as_bytes()).is_some()
        });
        found
            .iter()
            .filter_map(|binding| decode(&binding.json).ok())
            .collect()
    }

    fn bound_templates(&self, kind: &TemplateKind, namespace: &str) -> Vec<Key> {
        // Both forms of a binding's name have the kind.
        let in_name = kind.kind.to_lowercase();
        let scope = Scope::namespace(self.kinds.bindings.resource(), namespace);
        let table = self.registry.table();
        self.list(&scope, &|binding| binding.key.name().contains(&in_name))
            .iter()
            .filter_map(|binding| self.index.template_of(binding, &table))
            .filter(|template| template.resource == kind.resource)
            .collect()
    }

    fn has_work(&self, key: &Key, cluster: &str) -> bool {
        self.work_name_in(key, cluster).is_some()
    }

    fn work(&self, key: &Key, cluster: &str) -> Option<TrackedWork> {
        decode(&without_managed_fields(
            &self.stored_work(key, cluster)?.json,
        ))
        .ok()
    }

    fn work_mentions(&self, key: &Key, cluster: &str, text: &str) -> bool {
        self.stored_work(key, cluster)
            .is_some_and(|work| memmem::find(&work.json, text.as_bytes()).is_some())
    }

    fn works_of(&self, key: &Key) -> Result<ByCluster<TrackedWork>, ReadError> {
        let Some(keys) = self.located(key)? else {
            return Ok(ByCluster::new());
        };
        Ok(self.works(&keys).map_err(unreadable)?.own)
    }

    fn first_with_work(&self, resource: &Resource) -> ByCluster<Key> {
        let first = self.index.first_of_resource(resource);
        first
            .into_iter()
            .map(|(cluster, key)| (cluster.to_string(), key))
            .collect()
    }

    /// Reads from the store. An index could still lack the record of a Work that has just gone.
    fn records(&self, key: &Key) -> ByCluster<WorkRecordSpec> {
        let mut records = ByCluster::new();
        let Some(kind) = self.kind_of(key) else {
            return records;
        };
        let namespace = key.namespace().unwrap_or_default();
        let work_names = [
            names::work_name(kind.kind, key.name(), namespace),
            names::unique_name(kind.group, kind.kind, namespace, key.name()),
        ];
        let resource = record::resource();
        for cluster in self.fleet.names() {
            let beside_works = names::execution_namespace(&cluster);
            for name in &work_names {
                // Karmada's name for a Work is the same for kinds of different groups.
                if let Some(stored) =
                    self.store
                        .get(&Key::new(resource.clone(), Some(&beside_works), name))
                    && let Ok(record) = decode::<WorkRecord>(&stored.json)
                    && evenkeel_render::template::group_of(&record.spec.object.api_version)
                        == kind.group
                {
                    records.insert(cluster.to_string(), record.spec);
                }
            }
        }
        records
    }

    fn records_in(&self, cluster: &str, namespace: &str) -> Vec<WorkRecordSpec> {
        let scope = Scope::namespace(record::resource(), &names::execution_namespace(cluster));
        let quoted = format!("\"{namespace}\"");
        self.list(&scope, &|stored| {
            memmem::find(&stored.json, quoted.as_bytes()).is_some()
        })
        .iter()
        .filter_map(|stored| decode::<WorkRecord>(&stored.json).ok())
        .map(|record| record.spec)
        .filter(|record| {
            record.object.namespace == namespace
                || record
                    .claims
                    .iter()
                    .any(|claim| claim.namespace == namespace)
        })
        .collect()
    }

    fn namespace_created(&self, name: &str) -> Result<Option<Timestamp>, ReadError> {
        let namespace =
            self.stored_template(&Key::new(self.kinds.namespaces.resource(), None, name))?;
        Ok(namespace.and_then(|object| {
            object["metadata"]["creationTimestamp"]
                .as_str()?
                .parse()
                .ok()
        }))
    }

    fn rollout(&self, key: &Key, binding: Option<&TrackedBinding>) -> Result<Rollout, ReadError> {
        let Some(kind) = self.kind_of(key) else {
            return Ok(Rollout::default());
        };
        self.read_rollout(&id_of(&kind, key), binding)
            .map_err(unreadable)
    }

    fn stored_rollout(&self, key: &Key) -> Result<Option<Arc<StagedRollout>>, ReadError> {
        let Some(kind) = self.kind_of(key) else {
            return Ok(None);
        };
        self.neighbour_rollout(&id_of(&kind, key))
            .map_err(unreadable)
    }

    fn staged_dependents(&self, key: &Key) -> BTreeSet<Key> {
        let owners = self
            .staged_id(key)
            .map_or_default(|id| self.rollout_index.dependents_of(&id));
        self.keys_of(owners).into_iter().collect()
    }

    fn staged_dependencies(&self, key: &Key) -> BTreeSet<Key> {
        let included = self
            .staged_id(key)
            .map_or_default(|id| self.rollout_index.dependencies_of(&id));
        self.keys_of(included).into_iter().collect()
    }

    fn autoscalers(&self, namespace: &str) -> Vec<FederatedHPA> {
        let scope = Scope::namespace(
            Resource::new(autoscaling::GROUP, "federatedhpas"),
            namespace,
        );
        let all = self.list(&scope, &|_| true);
        all.iter()
            .filter_map(|autoscaler| decode(&autoscaler.json).ok())
            .collect()
    }
}
