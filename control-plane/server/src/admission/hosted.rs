//! Previews the cloud operations that a HostedCluster would cause. Warns of a deletion that takes the cloud's cluster with it, and of a
//! confirmation or a choice that has no effect.

use evenkeel_api::{
    auth::{Admission, Attributes, UserInfo},
    status::StatusError,
};
use evenkeel_control_plane_clusters::hosted::{install::is_paired, workloads::describe_displaced};
use evenkeel_control_plane_common::{
    cache::fleet,
    clock,
    permission::{Authorizers, Permission},
};
use evenkeel_hosted::reconcile::{deletion_id, deletion_warning, preview, shrinking_pools};
use evenkeel_shared::{
    binding::ResourceBinding,
    hosted::{
        Difference, Provider,
        intent::{CONFIRM, ConflictChoice, RESOLVE},
    },
};
use evenkeel_store::{Key, Store};
use serde::Deserialize as _;
use serde_json::Value;

use super::{
    json::{items, text},
    upgraded_versions::is_hosted_cluster,
};

/// Returns a warning for each choice that matches no conflict.
fn idle_choices(object: &Value) -> impl Iterator<Item = String> {
    let differences = ["conflicts", "drift"]
        .map(|field| Vec::<Difference>::deserialize(&object["status"][field]).unwrap_or_default())
        .concat();
    let choices = ConflictChoice::open_of(object)
        .unwrap_or_default()
        .into_iter();
    choices
        .filter(move |choice| !differences.iter().any(|difference| choice.is_about(difference)))
        .map(|choice| format!("metadata.annotations[{RESOLVE}]: no conflict at {:?} has these values, so the choice has no effect", choice.path))
}

/// Returns a warning if a cluster is retained while the cloud is deleting it, or one of its pools.
fn late_retention(object: &Value) -> Option<String> {
    let operation = &object["status"]["operation"];
    let is_sent = ["deleteCluster", "deletePool"].contains(&text(&operation["request"]["type"]))
        && ["", "Succeeded"].contains(&text(&operation["outcome"]));
    (is_sent && object["status"]["drainTime"].is_string() && object["spec"]["deletionPolicy"] == "Retain")
        .then(|| "spec.deletionPolicy: the deletion has begun in the cloud, and Retain does not bring back what has been sent".to_owned())
}

/// Answers a dry run of a HostedCluster with its plan.
pub(crate) struct HostedPreview {
    pub store: Store,
    pub authorizers: Authorizers,
    /// Whether the deletion of a cloud's cluster waits for a confirmation.
    pub confirms_deletion: bool,
}

impl Admission for HostedPreview {
    fn admit(
        &self,
        _: &UserInfo,
        _: &Attributes,
        _: Option<&Value>,
        _: Option<&mut Value>,
    ) -> Result<(), StatusError> {
        Ok(())
    }

    fn warnings(&self, attributes: &Attributes, object: &Value) -> Vec<String> {
        if !is_hosted_cluster(attributes) {
            return Vec::new();
        }
        let is_held =
            |id: &str| items(&object["status"]["heldOperations"]).any(|(_, held)| held["id"] == id);
        let named = text(&object["metadata"]["annotations"][CONFIRM])
            .split(',')
            .map(str::trim);
        let unknown =
            named.filter(|id| !id.is_empty() && !is_held(id) && *id != deletion_id(object));
        unknown.map(|id| format!("metadata.annotations[{CONFIRM}]: no operation that awaits confirmation has the ID {id:?}, so it has no effect")).chain(idle_choices(object)).chain(late_retention(object)).collect()
    }

    fn deletion_warnings(&self, attributes: &Attributes, object: &Value) -> Vec<String> {
        let warning =
            is_hosted_cluster(attributes).then(|| deletion_warning(object, self.confirms_deletion));
        let Some(warning) = warning.flatten() else {
            return Vec::new();
        };
        let name = text(&object["metadata"]["name"]);
        let cluster = self.store.get(&Key::new(fleet::resource(), None, name));
        let cluster = cluster.and_then(|cluster| serde_json::from_slice(&cluster.json).ok());
        let paired = cluster.filter(|cluster| is_paired(object, cluster));
        let removal =
            paired.map(|_| format!("the Cluster {name} is drained first, and removed afterwards"));
        [warning].into_iter().chain(removal).collect()
    }

    fn dry_run_warnings(
        &self,
        user: &UserInfo,
        attributes: &Attributes,
        object: &Value,
    ) -> Vec<String> {
        let Some((provider, _)) =
            Provider::of(&object["spec"]).filter(|_| is_hosted_cluster(attributes))
        else {
            return Vec::new();
        };
        let is_visible = |binding: &ResourceBinding| {
            let permission = Permission {
                verb: "get",
                group: "work.karmada.io",
                resource: "resourcebindings",
                namespace: binding.namespace(),
                name: binding.name(),
            };
            permission.is_granted(&self.authorizers, user)
        };
        let (cluster, pools) = (
            (text(&object["metadata"]["name"]), provider),
            shrinking_pools(object, clock::now()),
        );
        let mut warnings = preview(object, clock::now());
        let displaced = describe_displaced(&self.store, cluster, &pools, is_visible);
        warnings.extend(displaced.map(|clause| format!("Workloads: {clause}")));
        warnings
    }
}
