//! The record of the last apply, in an annotation of the member object. With it a restart applies only what differs.

use evenkeel_interpreter::{Written, builtin::batch_job, drift::fields::has_all};
use evenkeel_shared::{
    delivery::APPLIED_ANNOTATION,
    moves::SCALED_ANNOTATION,
    well_known::{APPLIED, PLACED_BY_ANNOTATION, TEMPLATE_GENERATION_ANNOTATION},
    work::Work,
};
use serde::{Deserialize, Serialize};
use serde_json::{Value, json};
use sha2::{Digest as _, Sha256};

use super::{interpreter::Rules, lost_field::LostField, managed_fields, versions::work_version};

#[derive(Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(default, rename_all = "camelCase")]
pub(crate) struct LastApply {
    /// The UID of the Cluster, which tells control planes apart.
    pub cluster: String,
    /// The digest of the manifest and of its interpreter's rules.
    manifest: String,
    /// The revision of the first Work that had this manifest. A restored control plane lacks the revisions after its backup.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub revision: Option<u64>,
    /// The digest of a Job's pod template.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub pods: Option<String>,
    /// The `imagePullSecrets` of a ServiceAccount's manifest.
    #[serde(skip_serializing_if = "Vec::is_empty")]
    pull_secrets: Vec<Value>,
    /// What the manifest of a custom resource sets within its lists.
    #[serde(skip_serializing_if = "Option::is_none")]
    written: Option<Written>,
    #[serde(flatten)]
    orders: Orders,
}

/// The fields that a scaler or a queue may control. A change of one in the manifest is applied once, and then it is theirs again.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(default)]
struct Orders {
    #[serde(skip_serializing_if = "Option::is_none")]
    replicas: Option<i64>,
    /// The Work's [`SCALED_ANNOTATION`].
    #[serde(skip_serializing_if = "Option::is_none")]
    scaled: Option<String>,
    #[serde(skip_serializing_if = "Option::is_none")]
    suspend: Option<bool>,
    /// The digest of a workload's manifest without its count, and without the values of its annotations.
    #[serde(skip_serializing_if = "Option::is_none")]
    unscaled: Option<String>,
}

fn digest_without_count(manifest: &Value) -> Option<String> {
    if manifest["apiVersion"] != "apps/v1" {
        return None;
    }
    let mut spec = manifest["spec"].as_object()?.clone();
    spec.remove("replicas");
    let metadata = &manifest["metadata"];
    let annotations = metadata["annotations"]
        .as_object()
        .map(|all| Vec::from_iter(all.keys()));
    Some(digest(&(
        spec,
        annotations,
        &metadata["labels"],
        &metadata["finalizers"],
    )))
}

/// Returns a digest that stays the same in every release.
fn digest(value: &impl Serialize) -> String {
    let hash = Sha256::digest(serde_json::to_vec(value).unwrap_or_default());
    format!(
        "{:016x}",
        hash[..8]
            .iter()
            .fold(0, |all, byte| all << 8 | u64::from(*byte))
    )
}

fn pull_secrets(object: &Value) -> &[Value] {
    let is_account = object["apiVersion"] == "v1" && object["kind"] == "ServiceAccount";
    if !is_account {
        return &[];
    }
    object["imagePullSecrets"]
        .as_array()
        .map_or(&[], Vec::as_slice)
}

impl LastApply {
    /// Returns the record for an apply to the `live` object.
    pub(crate) fn new(cluster: &str, work: &Work, manifest: &Value, live: Option<&Value>) -> Self {
        let rules = Rules::of(work);
        let own = digest(&(manifest, rules.text()));
        let earlier = live
            .and_then(Self::of)
            .filter(|last| last.manifest == own && last.cluster == cluster);
        let orders = Orders {
            replicas: manifest["spec"]["replicas"].as_i64(),
            scaled: work
                .metadata
                .annotations
                .as_ref()
                .and_then(|all| all.get(SCALED_ANNOTATION))
                .cloned(),
            suspend: manifest["spec"]["suspend"].as_bool(),
            unscaled: digest_without_count(manifest),
        };
        Self {
            // The same manifest orders nothing anew, and an upgrade of the agent must not rewrite the record.
            orders: earlier.as_ref().map_or(orders, |last| last.orders.clone()),
            written: match &earlier {
                Some(last) => last.written.clone(),
                None => rules.written(manifest),
            },
            cluster: cluster.to_owned(),
            manifest: own,
            revision: earlier.map_or(Some(work_version(work)), |last| last.revision),
            pods: batch_job::is_one(manifest).then(|| digest(&manifest["spec"]["template"])),
            pull_secrets: pull_secrets(manifest).to_vec(),
        }
    }

    /// Returns what the last apply has set within the lists of an object. A record without that still tells if the manifest is the same.
    pub(crate) fn written_to(live: &Value, manifest: &Value, rules: &Rules) -> Option<Written> {
        let last = Self::of(live)?;
        if last.written.is_none() && last.manifest == digest(&(manifest, rules.text())) {
            return Some(rules.written(manifest).unwrap_or_default());
        }
        last.written
    }

    /// Returns whether this apply brings a count that a user has changed, or a stop. A move's share is no such order.
    pub(crate) fn orders_replicas(&self, live: &Value) -> bool {
        let Some(replicas) = self.orders.replicas else {
            return false;
        };
        match Self::of(live) {
            Some(last) if last.orders.replicas == Some(replicas) => false,
            Some(last) => replicas == 0 || last.orders.scaled != self.orders.scaled,
            None => replicas == 0,
        }
    }

    /// Returns whether this apply changes no more of a workload's spec than its count.
    pub(crate) fn only_scales(&self, live: &Value) -> bool {
        self.orders.unscaled.is_some()
            && Self::of(live).is_some_and(|last| {
                last.orders.unscaled == self.orders.unscaled
                    && last.orders.replicas != self.orders.replicas
            })
    }

    /// Returns whether this apply changes the manifest's `suspend`.
    pub(crate) fn orders_suspension(&self, live: &Value) -> bool {
        Self::of(live).is_some_and(|last| last.orders.suspend != self.orders.suspend)
    }

    /// Returns this record as one that vouches for no manifest.
    pub(crate) fn voided(self) -> Self {
        Self {
            manifest: String::new(),
            ..self
        }
    }

    /// Returns whether this is the record of a manifest.
    pub(crate) fn is_of(&self, work: &Work, manifest: &Value) -> bool {
        self.manifest == digest(&(manifest, Rules::of(work).text()))
    }

    /// Returns whether the last apply to an object was that of a manifest.
    pub(crate) fn was_applied(work: &Work, manifest: &Value, live: &Value) -> bool {
        Self::of(live).is_some_and(|record| record.is_of(work, manifest))
    }

    /// Reads the record of an object. One that an older agent has applied has none.
    pub(crate) fn of(live: &Value) -> Option<Self> {
        serde_json::from_str(live["metadata"]["annotations"][APPLIED_ANNOTATION].as_str()?).ok()
    }

    pub(crate) fn annotate(&self, sent: &mut Value) {
        sent["metadata"]["annotations"][APPLIED_ANNOTATION] = json!(self).to_string().into();
    }

    /// Returns whether `sent` was applied to the live object, and no other manager has changed it since. For an object without a
    /// record, the status of the Work that `vouches` for it decides.
    pub(crate) fn holds(&self, sent: &Value, live: &Value, vouches: Option<&Work>) -> bool {
        let has_same = |key: &str| {
            sent["metadata"]["annotations"][key] == live["metadata"]["annotations"][key]
        };
        let was_applied = match Self::of(live) {
            Some(record) => record == *self,
            None => vouches.is_some_and(|work| {
                let applied = work
                    .current_condition(APPLIED)
                    .filter(|condition| condition.status == "True");
                // Without a generation, a webhook's change looks like an earlier manifest in a restored member.
                applied.is_some_and(|condition| {
                    condition.observed_generation.or(Some(1)) == work.metadata.generation
                }) && has_same(TEMPLATE_GENERATION_ANNOTATION)
                    && (live["metadata"]["generation"].is_number() || has_all(sent, live))
                    // Once the member has changed the list, only a record tells its entries from the manifest's.
                    && (self.pull_secrets.is_empty() || managed_fields::owns(live, "/f:imagePullSecrets"))
            }),
        };
        was_applied
            && has_same(PLACED_BY_ANNOTATION)
            // Retention decides on the replicas and on their claims anew, whatever the manifest.
            && has_all(&sent["spec"]["replicas"], &live["spec"]["replicas"])
            && super::workload::when_scaled(sent).is_none_or(|policy| super::workload::when_scaled(live) == Some(policy))
            && LostField::find(sent, live).is_none()
    }
}

/// Keeps the pull secrets that the member has added to a ServiceAccount. An apply replaces the whole list.
pub(crate) fn retain_pull_secrets(sent: &mut Value, live: &Value) {
    let earlier = match LastApply::of(live) {
        Some(record) => record.pull_secrets,
        None if managed_fields::owns(live, "/f:imagePullSecrets") => return,
        None => Vec::new(),
    };
    let own = pull_secrets(sent);
    let mut all = pull_secrets(live).to_vec();
    if own.is_empty() && earlier.is_empty() && !managed_fields::owns(live, "/f:imagePullSecrets") {
        return;
    }
    all.retain(|secret| own.contains(secret) || !earlier.contains(secret));
    all.extend(
        own.iter()
            .filter(|secret| !pull_secrets(live).contains(secret))
            .cloned(),
    );
    if !all.is_empty() {
        sent["imagePullSecrets"] = all.into();
        sent["metadata"]["resourceVersion"] = live["metadata"]["resourceVersion"].clone();
    }
}
