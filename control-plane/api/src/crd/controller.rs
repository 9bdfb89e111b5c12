//! The CRD controller: accepts names, registers the kinds of established CRDs, and deletes the objects of terminating CRDs.
//!
//! Each reconcile looks at the current state of all CRDs of one API group, because their names can conflict with each other. Startup,
//! a change and a retry after a failure therefore all take the same code path.

use std::{
    collections::{HashMap, HashSet},
    sync::Arc,
    time::Duration,
};

use evenkeel_runtime::{Controller, ReconcileResult, Runtime, WorkQueue};
use evenkeel_shared::json::parse::{EACH, Path};
use evenkeel_store::{Key, ListQuery, Object, Resource, Scope};
use http::StatusCode;
use serde_json::Value;
use tokio_util::{
    sync::{CancellationToken, DropGuard},
    task::TaskTracker,
};

use super::{FINALIZER, GROUP, KIND, PLURAL, is_condition_true, items, names, serve, text};
use crate::{
    auth::{MASTERS, UserInfo},
    clock,
    kind::Kind,
    loopback::Client,
    object::{encode, meta},
    server::Server,
    status::StatusError,
};

/// The field manager of this controller's writes. It is the name that kube-apiserver uses for the same writes.
const FIELD_MANAGER: &str = "kube-apiserver";
/// The requeue delay while a CRD is still terminating or failed to reconcile.
const REQUEUE_DELAY: Duration = Duration::from_millis(250);

/// The schemas are nearly all of a CRD, and take many times their size once they are parsed. The controller leaves them as text.
const SCHEMAS: Path = &["spec", "versions", EACH, "schema", "openAPIV3Schema"];

/// A CRD whose kinds are in the registry.
struct ServedCrd {
    resource: Resource,
    /// The UID, generation, deletion state and accepted names of the CRD from which the kinds were built.
    fingerprint: String,
    /// Closes the watches on the kinds when it is dropped.
    _replaced: DropGuard,
}

/// The CRDs that a server serves, and the controller that keeps them registered.
pub struct CrdRegistrar {
    client: Client,
    kind: Arc<Kind>,
    /// The served CRDs by name.
    served: HashMap<String, ServedCrd>,
    /// The errors of the last reconcile, by the name of the CRD. An error that lasts is logged once.
    failures: HashMap<String, String>,
}

struct CrdController(tokio::sync::Mutex<CrdRegistrar>);

impl Controller for CrdController {
    /// An API group.
    type Key = String;
    const NAME: &'static str = "crd";
    const CONCURRENCY: usize = 1;

    async fn start(self: &Arc<Self>, runtime: &Runtime) -> WorkQueue<String> {
        let queue = WorkQueue::default();
        // One of them may have been deleted since it was loaded.
        for name in self.0.lock().await.served.keys() {
            queue.add(group_of(name).to_owned());
        }
        let changes = queue.clone();
        runtime
            .watch(scope().resource, move |event| {
                changes.add(group_of(event.object.key.name()).to_owned());
            })
            .await;
        queue
    }

    async fn reconcile(&self, group: String) -> ReconcileResult {
        if self.0.lock().await.reconcile_group(&group).await {
            ReconcileResult::RequeueAfter(REQUEUE_DELAY)
        } else {
            ReconcileResult::Done
        }
    }
}

impl CrdRegistrar {
    /// Registers the kinds of all established CRDs, without any write. Returns `None` if the server does not serve CRDs.
    pub fn load(server: &Arc<Server>) -> Option<Self> {
        let kind = server.registry().table().find_kind(GROUP, KIND)?.clone();
        let user = UserInfo {
            name: "system:apiserver".to_owned(),
            groups: vec![MASTERS.to_owned()],
            ..UserInfo::default()
        };
        let client = Client::new(Arc::clone(server), Arc::new(user)).as_manager(FIELD_MANAGER);
        let mut definitions = Self {
            client,
            kind,
            served: HashMap::new(),
            failures: HashMap::new(),
        };
        for definition in definitions.list_crds(&|_| true) {
            definitions.register_kinds(&definition);
        }
        Some(definitions)
    }

    /// Watches and reconciles the CRDs until `stop` is cancelled.
    pub async fn run(self, stop: CancellationToken) {
        let runtime = self
            .client
            .server()
            .runtime(TaskTracker::new(), stop.child_token());
        runtime.spawn(CrdController(self.into()));
        runtime.join().await;
    }

    /// Lists some CRDs, oldest first, with their [`SCHEMAS`] as text.
    fn list_crds(&self, filter: &dyn Fn(&Object) -> bool) -> Vec<Value> {
        let store = self.client.server().store();
        let listing = store.list(&scope(), &ListQuery::default(), filter);
        let mut definitions = listing
            .iter()
            .flat_map(|listing| &listing.objects)
            .map(|object| encode::decode_sparse(object, &self.kind, &[SCHEMAS]))
            .collect::<Vec<_>>();
        definitions.sort_by_cached_key(|definition| {
            (
                meta::text(definition, "creationTimestamp").to_owned(),
                meta::name(definition).to_owned(),
            )
        });
        definitions
    }

    /// Reconciles every CRD of an API group, unregisters the deleted ones, and returns whether to requeue.
    async fn reconcile_group(&mut self, group: &str) -> bool {
        let mut definitions = self.list_crds(&|object| group_of(object.key.name()) == group);
        let mut requeue = false;
        let logged: HashMap<_, _> = self
            .failures
            .extract_if(|name, _| group_of(name) == group)
            .collect();
        for index in 0..definitions.len() {
            let outcome = if meta::is_terminating(&definitions[index]) {
                self.finalize_crd(&definitions[index]).await
            } else {
                self.reconcile_crd(&mut definitions, index)
                    .await
                    .map(|()| true)
            };
            match outcome {
                Ok(done) => requeue |= !done,
                Err(failure)
                    if [StatusCode::CONFLICT, StatusCode::NOT_FOUND].contains(&failure.code) =>
                {
                    requeue = true;
                }
                Err(failure) => {
                    let (definition, error) = (meta::name(&definitions[index]), failure.message);
                    if logged.get(definition) != Some(&error) {
                        tracing::warn!(definition, error, "failed to reconcile CRD, requeueing");
                    }
                    self.failures.insert(definition.to_owned(), error);
                    requeue = true;
                }
            }
        }
        let existing = definitions
            .iter()
            .map(meta::name)
            .collect::<HashSet<&str>>();
        let registry = self.client.server().registry();
        for (_, deleted) in self
            .served
            .extract_if(|name, _| group_of(name) == group && !existing.contains(name.as_str()))
        {
            registry.replace_custom(&deleted.resource, []);
        }
        requeue
    }

    /// Updates the accepted names and the conditions of a CRD that is not terminating, and registers its kinds.
    async fn reconcile_crd(
        &mut self,
        definitions: &mut [Value],
        index: usize,
    ) -> Result<(), StatusError> {
        let definition = &definitions[index];
        let taken = self.names_in_use(definitions, index);
        let now = clock::format_rfc3339(clock::now());
        let status = names::status(definition, &taken, &now);
        if status != definition["status"] {
            let mut next = with_parsed_schemas(definition)?;
            next["status"] = status;
            let mut updated = self.client.update_status(&self.kind, None, next).await?;
            definitions[index]["status"] = updated["status"].take();
        }
        self.register_kinds(&definitions[index]);
        Ok(())
    }

    /// Returns the names that other CRDs and compiled-in kinds use in the API group of the CRD at `index`.
    fn names_in_use(&self, definitions: &[Value], index: usize) -> names::NamesInUse {
        let group = text(&definitions[index], "/spec/group");
        let mut taken = names::NamesInUse::default();
        for (other, definition) in definitions.iter().enumerate() {
            if other != index {
                taken.add(definition);
            }
        }
        let table = self.client.server().registry().table();
        for kind in table
            .kinds
            .iter()
            .filter(|kind| !kind.custom && kind.group == group)
        {
            taken.resources.extend(
                [kind.plural, kind.singular]
                    .iter()
                    .chain(kind.short_names)
                    .map(|name| (*name).to_owned()),
            );
            taken
                .kinds
                .extend([kind.kind.to_owned(), kind.list_kind().into_owned()]);
        }
        taken
    }

    /// Registers the kinds of an established CRD, unless the registry is already up to date.
    ///
    /// A CRD may have been established before a release compiled its kind in. It then serves nothing, and owns none of the objects.
    fn register_kinds(&mut self, definition: &Value) {
        if !is_condition_true(definition, "Established") {
            return;
        }
        let name = meta::name(definition);
        let accepted = &definition["status"]["acceptedNames"];
        let resource = Resource::new(text(definition, "/spec/group"), text(accepted, "/plural"));
        let registry = self.client.server().registry();
        if (registry.table().find_resource(&resource)).is_some_and(|kind| !kind.custom) {
            return;
        }
        let fingerprint = format!(
            "{} {} {} {accepted}",
            meta::uid(definition),
            definition["metadata"]["generation"],
            meta::is_terminating(definition),
        );
        if self
            .served
            .get(name)
            .is_some_and(|served| served.fingerprint == fingerprint)
        {
            return;
        }
        let replaced = CancellationToken::new();
        let Some(kinds) = serve::build_kinds(definition, &replaced) else {
            tracing::warn!(
                definition = name,
                "failed to serve CRD: the memory limit for CRD names is reached; restart the server to free unused names"
            );
            return;
        };
        registry.replace_custom(&resource, kinds);
        let served = ServedCrd {
            resource,
            fingerprint,
            _replaced: replaced.drop_guard(),
        };
        self.served.insert(name.to_owned(), served);
    }

    /// Deletes the objects of a terminating CRD, and removes its finalizer once none is left. Returns whether it is done.
    async fn finalize_crd(&mut self, definition: &Value) -> Result<bool, StatusError> {
        self.register_kinds(definition);
        if !meta::finalizers(definition).contains(&FINALIZER) {
            return Ok(true);
        }
        let served = self.served.get(meta::name(definition));
        let resource = served.map(|served| served.resource.clone());
        let table = self.client.server().registry().table();
        let kind = resource
            .as_ref()
            .and_then(|resource| table.find_resource(resource))
            .cloned();
        if let Some(kind) = kind
            && !self.delete_objects(definition, &kind).await?
        {
            self.report_deletion(definition).await?;
            return Ok(false);
        }
        let mut next = with_parsed_schemas(definition)?;
        let remaining = meta::finalizers(definition)
            .into_iter()
            .filter(|finalizer| *finalizer != FINALIZER)
            .map(Value::from)
            .collect();
        meta::set_finalizers(&mut next, remaining);
        self.client.update(&self.kind, None, next).await?;
        Ok(true)
    }

    /// Deletes all objects of a kind, and returns whether none is left.
    async fn delete_objects(
        &self,
        definition: &Value,
        kind: &Arc<Kind>,
    ) -> Result<bool, StatusError> {
        let store = self.client.server().store();
        let scope = Scope::all(kind.resource());
        let objects = store.list_and_watch(&scope).0.objects;
        // Another replica may have finalized the CRD meanwhile, and these objects may belong to a new CRD of the same name.
        let name = meta::name(definition);
        let stored = store.get(&Key::new(self.kind.resource(), None, name));
        let stored = stored.map(|stored| encode::decode(&stored, &self.kind));
        if stored.as_ref().map(meta::uid) != Some(meta::uid(definition)) {
            return Err(StatusError::not_found(GROUP, PLURAL, name));
        }
        for object in objects {
            match self.client.delete_listed(kind, &object).await {
                Err(error) if error.code != http::StatusCode::NOT_FOUND => return Err(error),
                _ => {}
            }
        }
        Ok(store.list_and_watch(&scope).0.objects.is_empty())
    }

    async fn report_deletion(&self, definition: &Value) -> Result<(), StatusError> {
        let mut conditions = items(definition, "/status/conditions").to_vec();
        let message = "CustomResource deletion is in progress".to_owned();
        names::set(
            &mut conditions,
            "Terminating",
            ("True", "InstanceDeletionInProgress", message),
            &clock::format_rfc3339(clock::now()),
        );
        if conditions == items(definition, "/status/conditions") {
            return Ok(());
        }
        let mut next = with_parsed_schemas(definition)?;
        next["status"]["conditions"] = conditions.into();
        self.client.update_status(&self.kind, None, next).await?;
        Ok(())
    }
}

/// Returns the API group of a CRD, whose name is always `<plural>.<group>`.
fn group_of(name: &str) -> &str {
    name.split_once('.').unwrap_or_default().1
}

/// Returns a listed CRD in the form that an update needs.
fn with_parsed_schemas(definition: &Value) -> Result<Value, StatusError> {
    let mut whole = definition.clone();
    for version in whole["spec"]["versions"]
        .as_array_mut()
        .into_iter()
        .flatten()
    {
        if let Some(schema) = version.pointer_mut("/schema/openAPIV3Schema") {
            *schema = serde_json::from_str(text(schema, ""))
                .map_err(|error| StatusError::internal(error.to_string()))?;
        }
    }
    Ok(whole)
}

fn scope() -> Scope {
    Scope::all(Resource::new(GROUP, PLURAL))
}

#[cfg(test)]
mod tests {
    use evenkeel_store::{Store, StoreOptions};
    use serde_json::json;

    use super::*;
    use crate::kind::{KindScope, Registry};

    #[tokio::test]
    async fn a_crd_that_was_finalized_meanwhile_deletes_no_objects() {
        let thing = Kind {
            scope: KindScope::Cluster,
            ..Kind::new("example.org", "v1", "Thing", "things", "thing")
        };
        let registry = Arc::new(Registry::new([thing, crate::crd::kind(None)]));
        let kind = Arc::clone(&registry.table().kinds[0]);
        let store = Store::in_memory(StoreOptions::without_attributes());
        let server = Server::builder(store, registry).build();
        let definitions = CrdRegistrar::load(&server).expect("the CRD kind is registered");
        let client = &definitions.client;
        let object = json!({"metadata": {"name": "new"}});
        client.add(&kind, None, object).await.expect("an object");
        let finalized = json!({"metadata": {"name": "things.example.org", "uid": "old"}});
        assert!(definitions.delete_objects(&finalized, &kind).await.is_err());
        assert!(client.get(&kind, None, "new").await.is_ok());
    }

    #[tokio::test]
    async fn a_crd_whose_kind_was_compiled_in_later_serves_and_deletes_nothing() {
        let store = Store::in_memory(StoreOptions::without_attributes());
        let start = |kinds: Vec<Kind>| {
            let server = Server::builder(store.clone(), Arc::new(Registry::new(kinds))).build();
            CrdRegistrar::load(&server).expect("the CRD kind is registered")
        };
        let mut older = start(vec![crate::crd::kind(None)]);
        let manifest = json!({"metadata": {"name": "things.example.org"}, "spec": {
            "group": "example.org", "scope": "Cluster", "names": {"plural": "things", "kind": "Thing"},
            "versions": [{"name": "v1", "served": true, "storage": true, "schema": {"openAPIV3Schema": {"type": "object"}}}]}});
        let (client, crds) = (&older.client, &older.kind);
        client.add(crds, None, manifest).await.expect("a CRD");
        assert!(!older.reconcile_group("example.org").await);
        let mut stored = older.list_crds(&|_| true);

        let thing = Kind {
            scope: KindScope::Cluster,
            ..Kind::new("example.org", "v1", "Thing", "things", "thing")
        };
        let mut newer = start(vec![thing, crate::crd::kind(None)]);
        let table = newer.client.server().registry().table();
        let (kind, object) = (&table.kinds[0], json!({"metadata": {"name": "kept"}}));
        newer
            .client
            .add(kind, None, object)
            .await
            .expect("an object");
        stored[0]["metadata"]["finalizers"] = json!([FINALIZER]);
        assert!(newer.finalize_crd(&stored[0]).await.expect("an update"));
        assert!(newer.client.get(kind, None, "kept").await.is_ok());
        assert!(table.kinds.iter().all(|kind| !kind.custom));
    }
}
