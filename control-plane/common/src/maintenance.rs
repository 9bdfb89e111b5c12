//! Drains a Cluster on behalf of a controller, and takes back only the taints that the controller has added.

use evenkeel_shared::{
    upgrade::TAINTS_ANNOTATION,
    well_known::{NO_EXECUTE, NO_SCHEDULE, TAINT_DRAIN, TAINT_UNSCHEDULABLE},
};
use serde_json::{Value, json};

/// On a Cluster: the keys of the taints that the deletion of its HostedCluster has added.
pub const HOSTED_TAINTS: &str = "hosted.evenkeel.io/added-taints";

/// Returns whether a controller has added a taint to the Cluster in `json`, and would add it again.
pub fn is_added(json: &[u8], key: &str) -> bool {
    let cluster: Value = serde_json::from_slice(json).unwrap_or_default();
    [HOSTED_TAINTS, TAINTS_ANNOTATION]
        .into_iter()
        .filter_map(|name| cluster["metadata"]["annotations"][name].as_str())
        .any(|keys| keys.split(',').any(|added| added == key))
}

/// Who drains.
pub struct Drainer {
    /// The annotation with the keys of the added taints, separated by commas.
    pub annotation: &'static str,
    /// The value of the drain taint.
    pub value: Option<&'static str>,
}

fn taints_of(cluster: &Value) -> Vec<Value> {
    cluster["spec"]["taints"]
        .as_array()
        .cloned()
        .unwrap_or_default()
}

impl Drainer {
    /// Returns the keys of the added taints, if the drain has begun.
    pub fn added<'a>(&self, cluster: &'a Value) -> Option<Vec<&'a str>> {
        let keys = cluster["metadata"]["annotations"][self.annotation].as_str()?;
        Some(keys.split(',').filter(|key| !key.is_empty()).collect())
    }

    fn patch(&self, cluster: &Value, added: Option<&[&str]>, taints: &[Value]) -> Value {
        let annotations = json!({self.annotation: added.map(|keys| keys.join(","))});
        json!({"metadata": {"resourceVersion": cluster["metadata"]["resourceVersion"], "annotations": annotations}, "spec": {"taints": taints}})
    }

    /// Returns a merge patch that adds the taints which a Cluster lacks, unless it is drained already.
    pub fn drain(&self, cluster: &Value) -> Option<Value> {
        let (before, mut taints) = (self.added(cluster), taints_of(cluster));
        let (mut added, count) = (before.clone().unwrap_or_default(), taints.len());
        for (key, effect, value) in [
            (TAINT_UNSCHEDULABLE, NO_SCHEDULE, None),
            (TAINT_DRAIN, NO_EXECUTE, self.value),
        ] {
            if taints.iter().all(|taint| taint["key"] != key) {
                taints.push(value.map_or_else(
                    || json!({"key": key, "effect": effect}),
                    |value| json!({"key": key, "effect": effect, "value": value}),
                ));
                added.retain(|known| *known != key);
                added.push(key);
            }
        }
        (before.is_none() || taints.len() > count)
            .then(|| self.patch(cluster, Some(&added), &taints))
    }

    /// Returns a merge patch that ends the drain, if it has begun. A Cluster that is being deleted stays drained.
    pub fn release(&self, cluster: &Value) -> Option<Value> {
        let added =
            (self.added(cluster)).filter(|_| cluster["metadata"]["deletionTimestamp"].is_null())?;
        let mut taints = taints_of(cluster);
        taints.retain(|taint| added.iter().all(|key| taint["key"] != *key));
        Some(self.patch(cluster, None, &taints))
    }
}
