//! Gathers what earlier releases kept in many annotations into the planner's one record on each binding, Work and rollout.

use evenkeel_planner::memory::{
    ANNOTATION, VERSION, binding::BindingMemory, rollout::RolloutMemory, work::WorkMemory,
};
use evenkeel_shared::rollout::GROUP;
use evenkeel_store::Resource;
use serde::de::DeserializeOwned;
use serde_json::{Value, json};

use crate::{
    MigrationError,
    objects::{Objects, annotation, items, take},
};

/// How an annotation's text becomes a field of the record.
#[derive(Clone, Copy)]
enum Form {
    Text,
    Json,
    /// The annotation is there or not.
    Flag,
    /// Items, separated by commas.
    List,
    /// `NAME=NUMBER`, separated by commas.
    Numbers,
}

/// An annotation, its field in the record, and its form.
type Part = (&'static str, &'static str, Form);

const BINDING_PARTS: [Part; 10] = [
    ("placement.evenkeel.io/affinity", "affinity", Form::Text),
    ("placement.evenkeel.io/history", "history", Form::Json),
    (
        "placement.evenkeel.io/rescheduled-at",
        "rescheduledAt",
        Form::Text,
    ),
    (
        "propagation.evenkeel.io/finished-in",
        "finishedIn",
        Form::Json,
    ),
    (
        "propagation.evenkeel.io/preserved-in",
        "preservedIn",
        Form::List,
    ),
    (
        "propagation.evenkeel.io/scaled-to-zero",
        "isScaledToZero",
        Form::Flag,
    ),
    (
        "propagation.evenkeel.io/unneeded-since",
        "unneededSince",
        Form::Text,
    ),
    (
        "quota.evenkeel.io/autoscaled",
        "autoscaledUsage",
        Form::Json,
    ),
    (GRANTED_USAGE, "grantedUsage", Form::Json),
    (
        "rollout.evenkeel.io/inherited-strategy",
        "inheritsStrategy",
        Form::Flag,
    ),
];
const WORK_PARTS: [Part; 11] = [
    (
        "placement.evenkeel.io/gives-up-since",
        "handoverSince",
        Form::Text,
    ),
    (
        "propagation.evenkeel.io/completions",
        "completions",
        Form::Json,
    ),
    (
        "propagation.evenkeel.io/former-dependencies",
        "formerDependencies",
        Form::List,
    ),
    (
        "propagation.evenkeel.io/same-pods-since",
        "samePodsSince",
        Form::Json,
    ),
    ("rollout.evenkeel.io/had-pods", "hadPods", Form::Flag),
    (
        "rollout.evenkeel.io/lacked-address",
        "lackedAddress",
        Form::Flag,
    ),
    (
        "rollout.evenkeel.io/was-degraded",
        "wasDegraded",
        Form::Text,
    ),
    (
        "rollout.evenkeel.io/was-unhealthy",
        "wasUnhealthy",
        Form::Text,
    ),
    (
        "work.evenkeel.io/earlier-contents",
        "earlierContents",
        Form::List,
    ),
    ("work.evenkeel.io/successor", "isSuccessor", Form::Flag),
    (
        "work.evenkeel.io/template-replicas",
        "templateReplicas",
        Form::Json,
    ),
];
const ROLLOUT_PARTS: [Part; 7] = [
    (
        "rollout.evenkeel.io/earlier-revisions",
        "earlierRevisions",
        Form::Numbers,
    ),
    (FAILURE, "failure", Form::Json),
    (
        "rollout.evenkeel.io/proven-revision",
        "provenRevision",
        Form::Json,
    ),
    (
        "rollout.evenkeel.io/revision-with-replicas",
        "revisionWithReplicas",
        Form::Json,
    ),
    (
        "rollout.evenkeel.io/rolled-back-contents",
        "rolledBackContents",
        Form::List,
    ),
    (
        "rollout.evenkeel.io/template-deleted-at",
        "templateDeletedAt",
        Form::Text,
    ),
    (
        "rollout.evenkeel.io/unchanged-clusters",
        "unchangedClusters",
        Form::List,
    ),
];
pub(crate) const GRANTED_USAGE: &str = "quota.evenkeel.io/usage";
pub(crate) const FAILURE: &str = "rollout.evenkeel.io/failure";

/// This conversion comes last, because the others read the earlier annotations.
pub(crate) async fn convert(objects: &Objects<'_>) -> Result<(), MigrationError> {
    for plural in ["resourcebindings", "clusterresourcebindings"] {
        let bindings = Resource::new("work.karmada.io", plural);
        objects
            .convert_all(bindings, |binding| {
                gather::<BindingMemory>(binding, &BINDING_PARTS);
            })
            .await?;
    }
    for plural in ["stagedrollouts", "clusterstagedrollouts"] {
        let rollouts = Resource::new(GROUP, plural);
        objects
            .convert_all(rollouts, |rollout| {
                gather::<RolloutMemory>(rollout, &ROLLOUT_PARTS);
            })
            .await?;
    }
    let works = Resource::new("work.karmada.io", "works");
    objects
        .convert_all(works, |work| gather::<WorkMemory>(work, &WORK_PARTS))
        .await
}

/// Returns the record of an object, or `null`.
pub(crate) fn record_of(object: &Value) -> Value {
    serde_json::from_str(annotation(object, ANNOTATION).unwrap_or_default()).unwrap_or_default()
}

fn gather<M: DeserializeOwned>(object: &mut Value, parts: &[Part]) {
    let mut record = record_of(object);
    if record["version"] == VERSION {
        return;
    }
    take(object, "/metadata/annotations", ANNOTATION);
    if !record.is_object() {
        record = json!({});
    }
    merge_divisions(&mut record);
    for (key, field, form) in parts {
        if let Some(Value::String(text)) = take(object, "/metadata/annotations", key) {
            record[field] = parse(&text, *form);
        }
    }
    // Every release has read a malformed part as an empty one. This one would hold the workload.
    if let Value::Object(fields) = &mut record {
        fields.retain(|field, part| {
            field != "version" && M::deserialize(json!({field: part})).is_ok()
        });
    }
    if record != json!({}) {
        record["version"] = VERSION.into();
        object["metadata"]["annotations"][ANNOTATION] = record.to_string().into();
    }
}

fn parse(text: &str, form: Form) -> Value {
    match form {
        Form::Text => text.into(),
        Form::Json => serde_json::from_str(text).unwrap_or_default(),
        Form::Flag => true.into(),
        Form::List => text.split(',').collect(),
        Form::Numbers => {
            let entries = text.split(',').filter_map(|entry| entry.split_once('='));
            entries
                .map(|(name, number)| (name, parse(number, Form::Json)))
                .collect()
        }
    }
}

/// Version 1 had a division for each kind of move. That of the move which lasts longest is kept.
fn merge_divisions(record: &mut Value) {
    let of_upgrade: Value = items(&take(record, "/evacuation", "division").unwrap_or_default())
        .filter_map(|target| {
            Some((
                target["name"].as_str()?,
                target["replicas"].as_i64().unwrap_or(0),
            ))
        })
        .collect();
    let of_rebalancing = take(record, "/rebalance/moving", "from").unwrap_or_default();
    let of_eviction = take(record, "", "sharesBefore").unwrap_or_default();
    let mut divisions = [of_upgrade, of_rebalancing, of_eviction].into_iter();
    if let Some(shares) =
        divisions.find(|shares| shares.as_object().is_some_and(|all| !all.is_empty()))
    {
        record["before"]["shares"] = shares;
    }
    if let Some(placed) = take(record, "", "placedBefore") {
        record["before"]["placed"] = placed;
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn converted(annotations: &Value) -> Value {
        let mut binding = json!({"metadata": {"annotations": annotations}});
        gather::<BindingMemory>(&mut binding, &BINDING_PARTS);
        binding
    }

    #[test]
    fn the_annotations_become_one_record_and_a_second_conversion_changes_nothing() {
        let binding = converted(&json!({
            ANNOTATION: r#"{"sharesBefore":{"a":2,"b":4}}"#,
            "propagation.evenkeel.io/preserved-in": "a,b",
            "propagation.evenkeel.io/scaled-to-zero": "true",
            "team": "shop",
        }));
        assert_eq!(
            record_of(&binding),
            json!({"version": VERSION, "before": {"shares": {"a": 2, "b": 4}}, "preservedIn": ["a", "b"], "isScaledToZero": true})
        );
        let annotations = &binding["metadata"]["annotations"];
        assert_eq!(annotations.as_object().unwrap().len(), 2);
        assert_eq!(converted(annotations), binding);
    }

    #[test]
    fn a_malformed_part_is_dropped_and_the_others_stay() {
        let binding = converted(&json!({
            "placement.evenkeel.io/history": "[{",
            "placement.evenkeel.io/affinity": "primary",
        }));
        assert_eq!(
            record_of(&binding),
            json!({"version": VERSION, "affinity": "primary"})
        );
    }
}
