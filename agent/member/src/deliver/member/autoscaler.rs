//! Finds the HorizontalPodAutoscaler that scales a workload in the member, and detects when it is deleted or retargeted.

use std::collections::HashMap;

use serde::Deserialize;
use tokio::sync::mpsc;

use crate::{
    client::{ApiClient, RequestError},
    deliver::object::manifest::ObjectKey,
    watcher::{Event, Sink, WatchTarget, escape},
};

/// The fields of a HorizontalPodAutoscaler that retention needs.
#[derive(Clone, Debug, Default, Deserialize)]
#[serde(default)]
pub(crate) struct Autoscaler {
    metadata: Metadata,
    spec: Spec,
    status: Status,
}

#[derive(Clone, Debug, Default, PartialEq, Eq, Hash, Deserialize)]
#[serde(default)]
struct Metadata {
    namespace: String,
    name: String,
    #[serde(rename = "ownerReferences")]
    owners: Vec<Owner>,
}

#[derive(Clone, Debug, Default, PartialEq, Eq, Hash, Deserialize)]
#[serde(default)]
struct Owner {
    kind: String,
}

#[derive(Clone, Debug, Default, Deserialize)]
#[serde(default, rename_all = "camelCase")]
struct Spec {
    scale_target_ref: ScaleTarget,
    min_replicas: Option<i64>,
    max_replicas: i64,
}

#[derive(Clone, Debug, Default, PartialEq, Eq, Deserialize)]
#[serde(default, rename_all = "camelCase")]
struct ScaleTarget {
    api_version: String,
    kind: String,
    name: String,
}

#[derive(Clone, Debug, Default, Deserialize)]
#[serde(default)]
struct Status {
    conditions: Option<Vec<Condition>>,
}

#[derive(Clone, Debug, Default, Deserialize)]
#[serde(default)]
struct Condition {
    r#type: String,
    status: String,
}

impl Autoscaler {
    fn targets(&self, key: &ObjectKey) -> bool {
        let target = &self.spec.scale_target_ref;
        let group = target.api_version.split_once('/').unwrap_or_default().0;
        group == key.group_version().0 && target.kind == key.kind && target.name == key.name
    }

    /// Returns the replica count that the agent sets in spite of this autoscaler, or `None` if the autoscaler decides.
    ///
    /// 1. An autoscaler does not scale a workload up that the agent has stopped, so the template decides that.
    /// 2. An autoscaler without metrics only enforces its bounds. The template may then raise the count within them. It never
    ///    lowers the count, because a short outage of the metrics would shrink a busy workload.
    /// 3. A move raises the count to `raise_to` within the bounds, because the load arrives only after the old copy is gone.
    pub(crate) fn replica_override(
        &self,
        template: i64,
        live: i64,
        raise_to: i64,
        was_autoscaled: bool,
    ) -> Option<i64> {
        // Kubernetes records no manager for a count of zero, so only the autoscaler can show who has set it.
        let is_kedas = self
            .metadata
            .owners
            .iter()
            .any(|owner| owner.kind == "ScaledObject");
        let scales_to_zero = self.spec.min_replicas == Some(0) || is_kedas;
        if live == 0 && !was_autoscaled && !scales_to_zero {
            return Some(template);
        }
        let mut conditions = self.status.conditions.iter().flatten();
        let lacks_metrics = conditions
            .any(|condition| condition.r#type == "ScalingActive" && condition.status == "False");
        // KEDA stops a workload, and its autoscaler then reports that it is not active.
        let floor = if lacks_metrics && live > 0 {
            template
        } else {
            0
        };
        let raised = floor.max(raise_to).min(self.spec.max_replicas);
        (raised > live).then_some(raised)
    }
}

/// Returns the autoscaler that targets a workload.
pub(crate) async fn find(
    member: &ApiClient,
    key: &ObjectKey,
) -> Result<Option<Autoscaler>, RequestError> {
    #[derive(Deserialize)]
    struct List {
        items: Option<Vec<Autoscaler>>,
    }
    let namespace = escape(&key.namespace);
    let path = format!("/apis/autoscaling/v2/namespaces/{namespace}/horizontalpodautoscalers");
    let list: List = member.get(&path).await?;
    let mut autoscalers = list.items.into_iter().flatten();
    Ok(autoscalers.find(|autoscaler| autoscaler.targets(key)))
}

/// Returns the watch target for all HorizontalPodAutoscalers of the member.
pub(crate) fn target() -> WatchTarget {
    WatchTarget {
        path: "/apis/autoscaling/v2/horizontalpodautoscalers".to_owned(),
        selector: String::new(),
    }
}

/// Sends the namespace in which an autoscaler was deleted or retargeted, and `None` (all namespaces) after a list.
pub(crate) struct AutoscalerSink {
    targets: HashMap<Metadata, ScaleTarget>,
    changes: mpsc::Sender<Option<String>>,
}

impl AutoscalerSink {
    pub(crate) fn new(changes: mpsc::Sender<Option<String>>) -> Self {
        Self {
            targets: HashMap::new(),
            changes,
        }
    }
}

impl Sink<Autoscaler> for AutoscalerSink {
    const RELISTS_AFTER_INTERRUPTION: bool = true;

    async fn take(&mut self, event: Event<Autoscaler>) {
        let namespace = match event {
            Event::Restart => return self.targets.clear(),
            Event::Synced => None,
            Event::Listed(one) | Event::Changed(one) => {
                let target = one.spec.scale_target_ref;
                let before = self.targets.insert(one.metadata.clone(), target.clone());
                if before.is_none_or(|before| before == target) {
                    return;
                }
                Some(one.metadata.namespace)
            }
            Event::Deleted(one) => {
                self.targets.remove(&one.metadata);
                Some(one.metadata.namespace)
            }
        };
        // The receiver is dropped only at shutdown.
        let _ = self.changes.send(namespace).await;
    }

    fn trouble(&mut self, failure: &RequestError) {
        tracing::debug!(error = %failure, "failed to watch HorizontalPodAutoscalers");
    }
}

#[cfg(test)]
mod tests {
    use serde_json::json;

    use super::*;

    #[test]
    fn the_template_decides_where_the_autoscaler_cannot_act() {
        for (name, active, template, live, raise_to, expected) in [
            ("the autoscaler is active", "True", 9, 3, 0, None),
            ("a scaler has started it", "True", 0, 3, 0, None),
            ("the workload was stopped", "False", 2, 0, 0, Some(2)),
            ("no metrics, fewer in the template", "False", 1, 3, 0, None),
            (
                "no metrics, more in the template",
                "False",
                9,
                3,
                0,
                Some(5),
            ),
            ("a move adds replicas", "True", 2, 3, 4, Some(4)),
            ("a move exceeds the bounds", "True", 2, 3, 9, Some(5)),
        ] {
            let autoscaler: Autoscaler = serde_json::from_value(json!({"spec": {"maxReplicas": 5},
                "status": {"conditions": [{"type": "ScalingActive", "status": active}]}}))
            .unwrap();
            assert_eq!(
                autoscaler.replica_override(template, live, raise_to, live > 0),
                expected,
                "{name}"
            );
        }
    }
}
