//! The namespace controller: deletes the content of a terminating namespace, and then finalizes the namespace.

use std::{
    collections::{BTreeMap, BTreeSet},
    sync::Arc,
    time::Duration,
};

use evenkeel_runtime::{Controller, ReconcileResult, Runtime, WorkQueue};
use evenkeel_store::{Event, EventKind, Key, Scope};
use http::StatusCode;
use serde_json::{Value, json};

use crate::{
    clock,
    kind::{Kind, KindScope, Storage},
    loopback::Client,
    object::{encode, meta},
    request::query::WriteOptions,
    server::verb::{
        update,
        update::{Candidate, UpdateSource, WriteTarget},
        write,
    },
    status::StatusError,
};

/// The entry of `spec.finalizers` that this controller removes when the namespace is empty.
const FINALIZER: &str = "kubernetes";

/// How often a namespace is checked while its content waits for finalizers.
const RECHECK_INTERVAL: Duration = Duration::from_secs(1);

/// The namespace controller.
pub(super) struct NamespaceController(pub Client);

impl Controller for NamespaceController {
    type Key = Key;
    const NAME: &'static str = "namespace";
    const CONCURRENCY: usize = 1;
    const CANCEL_ON_STOP: bool = true;

    async fn start(self: &Arc<Self>, runtime: &Runtime) -> WorkQueue<Key> {
        let queue = WorkQueue::default();
        if let Some(resource) = self.0.server().namespaces().cloned() {
            let queue = queue.clone();
            let enqueue = move |event: &Event| {
                if event.kind != EventKind::Deleted && write::is_terminating(&event.object) {
                    queue.add(event.object.key.clone());
                }
            };
            runtime.watch(resource, enqueue).await;
        }
        queue
    }

    async fn reconcile(&self, key: Key) -> ReconcileResult {
        let table = self.0.server().registry().table();
        let Some(kind) = table.find_resource(&key.resource) else {
            return ReconcileResult::Done;
        };
        match terminate(&self.0, kind, key.name()).await {
            Ok(true) => return ReconcileResult::Done,
            Ok(false) => {}
            Err(error) if error.code == StatusCode::NOT_FOUND => return ReconcileResult::Done,
            Err(error) => tracing::warn!(
                error = error.message,
                "failed to delete the content of a namespace"
            ),
        }
        ReconcileResult::RequeueAfter(RECHECK_INTERVAL)
    }
}

/// The content that remains in a terminating namespace.
#[derive(Default)]
struct RemainingContent {
    /// Object counts by `plural.group`.
    objects: BTreeMap<String, usize>,
    /// Object counts by finalizer.
    finalizers: BTreeMap<String, usize>,
    /// The error messages of failed deletions.
    failures: BTreeSet<String>,
}

/// A terminating namespace, identified by UID: at any time a client may finalize it and create another with the same name.
struct TerminatingNamespace<'a> {
    kind: &'a Arc<Kind>,
    name: &'a str,
    uid: String,
}

impl TerminatingNamespace<'_> {
    /// Fails with code 404 unless `namespace` has the same UID and is terminating.
    fn check_identity(&self, namespace: &Value) -> Result<(), StatusError> {
        if meta::uid(namespace) == self.uid && meta::is_terminating(namespace) {
            return Ok(());
        }
        Err(StatusError::not_found(
            self.kind.group,
            self.kind.plural,
            self.name,
        ))
    }
}

/// Returns the stored namespace with this name, or null if there is none.
fn get_namespace(client: &Client, kind: &Kind, name: &str) -> Value {
    let key = Key::new(kind.resource(), None, name);
    let object = client.server().store().get(&key);
    object.map_or(Value::Null, |object| encode::decode(&object, kind))
}

/// Deletes the namespace's content, and finalizes the namespace if it is then empty. Returns whether it was finalized.
async fn terminate(client: &Client, kind: &Arc<Kind>, name: &str) -> Result<bool, StatusError> {
    let uid = meta::uid(&get_namespace(client, kind, name)).to_owned();
    let terminating = TerminatingNamespace { kind, name, uid };
    let remains = delete_content(client, &terminating).await?;
    if remains.objects.is_empty() {
        let request = client.request(kind, "update", None, name, Some("finalize"));
        update::change(
            client.server(),
            &request,
            &WriteOptions::default(),
            WriteTarget::Custom,
            UpdateSource::Patch,
            |old| {
                terminating.check_identity(old)?;
                Ok(Candidate::new(without_finalizer(old)))
            },
        )
        .await?;
        return Ok(true);
    }
    update_conditions(client, &terminating, &remains).await?;
    Ok(false)
}

fn without_finalizer(namespace: &Value) -> Value {
    let mut namespace = namespace.clone();
    if let Some(finalizers) = namespace
        .pointer_mut("/spec/finalizers")
        .and_then(Value::as_array_mut)
    {
        finalizers.retain(|finalizer| finalizer != FINALIZER);
    }
    if namespace.pointer("/spec/finalizers") == Some(&json!([]))
        && let Some(spec) = namespace["spec"].as_object_mut()
    {
        spec.remove("finalizers");
    }
    namespace
}

/// Deletes all objects in a namespace, and counts those that remain.
async fn delete_content(
    client: &Client,
    terminating: &TerminatingNamespace<'_>,
) -> Result<RemainingContent, StatusError> {
    let mut remains = RemainingContent::default();
    let table = client.server().registry().table();
    let mut seen = Vec::new();
    // Custom resources go first. The server's own kinds may say what the deletion of an object entails, as a binding does.
    let (custom, built_in): (Vec<_>, Vec<_>) = table.kinds.iter().partition(|kind| kind.custom);
    for kind in custom.into_iter().chain(built_in) {
        let resource = kind.resource();
        if kind.scope != KindScope::Namespaced
            || !matches!(kind.storage, Storage::Stored)
            || seen.contains(&resource)
        {
            continue;
        }
        let scope = Scope::namespace(resource.clone(), terminating.name);
        seen.push(resource);
        let objects = client.server().store().list_and_watch(&scope).0.objects;
        if !objects.is_empty() {
            // Checked after the list, so that no listed object can belong to a recreated namespace.
            terminating.check_identity(&get_namespace(
                client,
                terminating.kind,
                terminating.name,
            ))?;
        }
        for object in objects {
            if !write::is_terminating(&object) {
                match client.delete_listed(kind, &object).await {
                    // One failure does not stop the deletion of the other objects.
                    Err(failure) if failure.code != StatusCode::NOT_FOUND => {
                        remains.failures.insert(failure.message);
                    }
                    _ => {}
                }
            }
            if let Some(object) = client.server().store().get(&object.key) {
                let name = if kind.group.is_empty() {
                    format!("{}.", kind.plural)
                } else {
                    format!("{}.{}", kind.plural, kind.group)
                };
                *remains.objects.entry(name).or_default() += 1;
                for finalizer in meta::finalizers(&encode::decode(&object, kind)) {
                    *remains.finalizers.entry(finalizer.to_owned()).or_default() += 1;
                }
            }
        }
    }
    Ok(remains)
}

/// Reports the remaining content in the namespace's status, with the same conditions as kube-controller-manager.
async fn update_conditions(
    client: &Client,
    terminating: &TerminatingNamespace<'_>,
    remains: &RemainingContent,
) -> Result<(), StatusError> {
    let objects = remains
        .objects
        .iter()
        .map(|(resource, count)| format!("{resource} has {count} resource instances"))
        .collect::<Vec<_>>()
        .join(", ");
    let finalizers = remains
        .finalizers
        .iter()
        .map(|(finalizer, count)| format!("{finalizer} in {count} resource instances"))
        .collect::<Vec<_>>()
        .join(", ");
    let desired = [
        (
            "NamespaceDeletionDiscoveryFailure",
            false,
            "ResourcesDiscovered",
            "All resources successfully discovered".to_owned(),
        ),
        (
            "NamespaceDeletionGroupVersionParsingFailure",
            false,
            "ParsedGroupVersions",
            "All legacy kube types successfully parsed".to_owned(),
        ),
        if remains.failures.is_empty() {
            (
                "NamespaceDeletionContentFailure",
                false,
                "ContentDeleted",
                "All content successfully deleted, may be waiting on finalization".to_owned(),
            )
        } else {
            let failures = remains.failures.iter().map(String::as_str);
            (
                "NamespaceDeletionContentFailure",
                true,
                "ContentDeletionFailed",
                format!(
                    "Failed to delete all resource types, {} remaining: {}",
                    remains.failures.len(),
                    failures.collect::<Vec<_>>().join(", ")
                ),
            )
        },
        (
            "NamespaceContentRemaining",
            true,
            "SomeResourcesRemain",
            format!("Some resources are remaining: {objects}"),
        ),
        if finalizers.is_empty() {
            (
                "NamespaceFinalizersRemaining",
                false,
                "ContentHasNoFinalizers",
                "All content-preserving finalizers finished".to_owned(),
            )
        } else {
            (
                "NamespaceFinalizersRemaining",
                true,
                "SomeFinalizersRemain",
                format!("Some content in the namespace has finalizers remaining: {finalizers}"),
            )
        },
    ];
    let now = clock::format_rfc3339(clock::now());
    let request = client.request(
        terminating.kind,
        "update",
        None,
        terminating.name,
        Some("status"),
    );
    update::change(
        client.server(),
        &request,
        &WriteOptions::default(),
        WriteTarget::Status,
        UpdateSource::Patch,
        |old| {
            terminating.check_identity(old)?;
            let mut namespace = old.clone();
            let conditions = desired
                .iter()
                .map(|(type_, status, reason, message)| {
                    condition(old, type_, *status, reason, message, &now)
                })
                .collect::<Vec<_>>();
            if !namespace["status"].is_object() {
                namespace["status"] = json!({});
            }
            namespace["status"]["conditions"] = conditions.into();
            Ok(Candidate::new(namespace))
        },
    )
    .await?;
    Ok(())
}

/// Builds a condition, keeping the existing `lastTransitionTime` if the status is unchanged.
fn condition(
    namespace: &Value,
    type_: &str,
    status: bool,
    reason: &str,
    message: &str,
    now: &str,
) -> Value {
    let status = if status { "True" } else { "False" };
    let transition_time = namespace
        .pointer("/status/conditions")
        .and_then(Value::as_array)
        .into_iter()
        .flatten()
        .find(|condition| condition["type"] == type_ && condition["status"] == status)
        .map_or_else(
            || json!(now),
            |condition| condition["lastTransitionTime"].clone(),
        );
    json!({
        "type": type_,
        "status": status,
        "lastTransitionTime": transition_time,
        "reason": reason,
        "message": message,
    })
}
