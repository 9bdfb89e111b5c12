//! Follows the definitions: gives them their names, serves their kinds, and ends them with their objects.
//!
//! One pass looks at all definitions as they are and does what is missing, so that the first pass after a start, one
//! after a change and one after a failure are the same.

use std::{
    collections::{HashMap, HashSet},
    sync::Arc,
    time::Duration,
};

use evenkeel_runtime::{Controller, ReconcileResult, Runtime, WorkQueue};
use evenkeel_store::{Key, Resource, Scope};
use serde_json::Value;
use tokio_util::{
    sync::{CancellationToken, DropGuard},
    task::TaskTracker,
};

use super::{FINALIZER, GROUP, KIND, PLURAL, is_true, items, names, serve, text};
use crate::{
    auth::{MASTERS, UserInfo},
    clock,
    kind::Kind,
    loopback::Client,
    object::{encode, meta},
    server::Server,
    status::Failure,
};

/// Who owns what this writes: the name that the recorded definitions have it under.
const MANAGER: &str = "kube-apiserver";
/// How often definitions are looked at again that wait for something.
const AGAIN: Duration = Duration::from_millis(250);

/// What is served of a definition.
struct Served {
    resource: Resource,
    /// What it was made of.
    state: String,
    /// Ends the watches of its kinds.
    _replaced: DropGuard,
}

/// The definitions of a server.
pub struct Definitions {
    client: Client,
    kind: Arc<Kind>,
    /// By name of the definition.
    served: HashMap<String, Served>,
}

/// Reconciles all CRDs under one key, because their names can conflict with each other.
struct CrdController(tokio::sync::Mutex<Definitions>);

impl Controller for CrdController {
    type Key = ();
    const NAME: &'static str = "crd";
    const CONCURRENCY: usize = 1;

    async fn start(self: &Arc<Self>, runtime: &Runtime) -> WorkQueue<()> {
        let queue = WorkQueue::default();
        queue.add(());
        let changes = queue.clone();
        runtime
            .watch(scope().resource, move |_| changes.add(()))
            .await;
        queue
    }

    async fn reconcile(&self, (): ()) -> ReconcileResult {
        if self.0.lock().await.pass().await {
            ReconcileResult::RequeueAfter(AGAIN)
        } else {
            ReconcileResult::Done
        }
    }
}

impl Definitions {
    /// Serves what was established before; nothing is written yet. `None`: the server does not have the kind.
    pub fn load(server: &Arc<Server>) -> Option<Self> {
        let kind = server.registry().table().find_kind(GROUP, KIND)?.clone();
        let user = UserInfo {
            name: "system:apiserver".to_owned(),
            groups: vec![MASTERS.to_owned()],
            ..UserInfo::default()
        };
        let client = Client::new(Arc::clone(server), Arc::new(user)).as_manager(MANAGER);
        let mut definitions = Self {
            client,
            kind,
            served: HashMap::new(),
        };
        for definition in definitions.all() {
            definitions.serve(&definition);
        }
        Some(definitions)
    }

    /// Follows the definitions until `stop`.
    pub async fn run(self, stop: CancellationToken) {
        let runtime = self
            .client
            .server()
            .runtime(TaskTracker::new(), stop.child_token());
        runtime.spawn(CrdController(self.into()));
        runtime.join().await;
    }

    /// The definitions, the oldest first.
    fn all(&self) -> Vec<Value> {
        let (listing, _) = self.client.server().store().list_and_watch(&scope());
        let mut definitions = listing
            .objects
            .iter()
            .map(|object| encode::decode(object, &self.kind))
            .collect::<Vec<_>>();
        definitions.sort_by_cached_key(|definition| {
            (
                meta::text(definition, "creationTimestamp").to_owned(),
                meta::name(definition).to_owned(),
            )
        });
        definitions
    }

    /// Does what is missing; whether something waits.
    async fn pass(&mut self) -> bool {
        let mut definitions = self.all();
        let mut waits = false;
        for place in 0..definitions.len() {
            let outcome = if meta::is_terminating(&definitions[place]) {
                self.end(&definitions[place]).await
            } else {
                self.settle(&mut definitions, place).await.map(|()| true)
            };
            match outcome {
                Ok(done) => waits |= !done,
                Err(failure) => {
                    // Somebody else was first, or the store is busy: it is looked at again.
                    tracing::debug!(
                        definition = meta::name(&definitions[place]),
                        error = failure.message,
                        "a definition"
                    );
                    waits = true;
                }
            }
        }
        let there = definitions
            .iter()
            .map(meta::name)
            .collect::<HashSet<&str>>();
        let gone = self
            .served
            .keys()
            .filter(|name| !there.contains(name.as_str()))
            .cloned()
            .collect::<Vec<_>>();
        for name in gone {
            if let Some(served) = self.served.remove(&name) {
                let registry = self.client.server().registry();
                registry.replace_custom(&served.resource, []);
            }
        }
        waits
    }

    /// Names, conditions and kinds of a definition that stays.
    async fn settle(&mut self, definitions: &mut [Value], place: usize) -> Result<(), Failure> {
        let definition = &definitions[place];
        let taken = self.taken(definitions, place);
        let now = clock::seconds(clock::now());
        let status = names::status(definition, &taken, &now);
        if status != definition["status"] {
            let mut next = definition.clone();
            next["status"] = status;
            definitions[place] = self.client.update_status(&self.kind, None, next).await?;
        }
        self.serve(&definitions[place]);
        Ok(())
    }

    /// The names in the group of a definition that are not its own: those of other definitions, and of kinds that need
    /// none.
    fn taken(&self, definitions: &[Value], place: usize) -> names::Taken {
        let group = text(&definitions[place], "/spec/group");
        let mut taken = names::Taken::default();
        for (other, definition) in definitions.iter().enumerate() {
            if other != place && text(definition, "/spec/group") == group {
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

    /// Puts the kinds of a definition into the registry, when they are not there as they are to be.
    fn serve(&mut self, definition: &Value) {
        if !is_true(definition, "Established") {
            return;
        }
        let name = meta::name(definition);
        let accepted = &definition["status"]["acceptedNames"];
        let state = format!(
            "{} {} {} {accepted}",
            meta::uid(definition),
            definition["metadata"]["generation"],
            meta::is_terminating(definition),
        );
        if self
            .served
            .get(name)
            .is_some_and(|served| served.state == state)
        {
            return;
        }
        let replaced = CancellationToken::new();
        let Some(kinds) = serve::kinds(definition, &replaced) else {
            tracing::warn!(definition = name, "there is no room for its names");
            return;
        };
        let resource = Resource::new(text(definition, "/spec/group"), text(accepted, "/plural"));
        let registry = self.client.server().registry();
        registry.replace_custom(&resource, kinds);
        let served = Served {
            resource,
            state,
            _replaced: replaced.drop_guard(),
        };
        self.served.insert(name.to_owned(), served);
    }

    /// One step of a definition's end: its objects are deleted, and when none is left it goes itself. Whether it is done.
    async fn end(&mut self, definition: &Value) -> Result<bool, Failure> {
        self.serve(definition);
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
            && !self.empty(definition, &kind).await?
        {
            self.report_deletion(definition).await?;
            return Ok(false);
        }
        let mut next = definition.clone();
        let kept = meta::finalizers(definition)
            .into_iter()
            .filter(|finalizer| *finalizer != FINALIZER)
            .map(Value::from)
            .collect();
        meta::set_finalizers(&mut next, kept);
        self.client.update(&self.kind, None, next).await?;
        Ok(true)
    }

    /// Deletes the objects of a kind; whether none is left.
    async fn empty(&self, definition: &Value, kind: &Arc<Kind>) -> Result<bool, Failure> {
        let store = self.client.server().store();
        let scope = Scope::all(kind.resource());
        let objects = store.list_and_watch(&scope).0.objects;
        // Since the pass began another process may have ended the definition, and these may be a namesake's objects.
        let name = meta::name(definition);
        let stored = store.get(&Key::new(self.kind.resource(), None, name));
        let stored = stored.map(|stored| encode::decode(&stored, &self.kind));
        if stored.as_ref().map(meta::uid) != Some(meta::uid(definition)) {
            return Err(Failure::not_found(GROUP, PLURAL, name));
        }
        for object in objects {
            match self.client.delete_listed(kind, &object).await {
                Err(failure) if failure.code != http::StatusCode::NOT_FOUND => return Err(failure),
                _ => {}
            }
        }
        Ok(store.list_and_watch(&scope).0.objects.is_empty())
    }

    async fn report_deletion(&self, definition: &Value) -> Result<(), Failure> {
        let mut conditions = items(definition, "/status/conditions").to_vec();
        let message = "CustomResource deletion is in progress".to_owned();
        names::set(
            &mut conditions,
            "Terminating",
            ("True", "InstanceDeletionInProgress", message),
            &clock::seconds(clock::now()),
        );
        if conditions == items(definition, "/status/conditions") {
            return Ok(());
        }
        let mut next = definition.clone();
        next["status"]["conditions"] = conditions.into();
        self.client.update_status(&self.kind, None, next).await?;
        Ok(())
    }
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
    async fn a_definition_that_has_ended_meanwhile_deletes_nothing() {
        let thing = Kind {
            scope: KindScope::Cluster,
            ..Kind::new("example.org", "v1", "Thing", "things", "thing")
        };
        let registry = Arc::new(Registry::new([thing, crate::crd::kind(None)]));
        let kind = Arc::clone(&registry.table().kinds[0]);
        let store = Store::in_memory(StoreOptions::without_attributes());
        let server = Server::builder(store, registry).build();
        let definitions = Definitions::load(&server).expect("the kind");
        let client = &definitions.client;
        let object = json!({"metadata": {"name": "new"}});
        client.add(&kind, None, object).await.expect("an object");
        let ended = json!({"metadata": {"name": "things.example.org", "uid": "old"}});
        assert!(definitions.empty(&ended, &kind).await.is_err());
        assert!(client.get(&kind, None, "new").await.is_ok());
    }
}
