//! Computes a Work's conditions and manifest statuses from the results of a reconcile.

use std::collections::BTreeMap;

use evenkeel_shared::{
    condition,
    delivery::{DRIFT_REPAIRED, IN_SYNC},
    rollout::DIGEST_ANNOTATION,
    well_known::{
        APPLIED, DEGRADED, DISPATCHING, INTERPRETED, REASON_APPLIED_FAILED,
        REASON_APPLIED_SUCCESSFUL, REASON_DISPATCHING, REASON_SCRIPT_FAILED,
        REASON_SUSPEND_DISPATCHING, RELEASED,
    },
    work::{Health, ManifestStatus, ObservedContent, ResourceIdentifier, Work, WorkStatus},
};
use jiff::Timestamp;
use k8s_openapi::apimachinery::pkg::apis::meta::v1::Condition;
use serde_json::{Map, Value, json};

use super::diagnosis::Cause;
use crate::deliver::object::{interpreter::Rules, manifest::ObjectKey};

/// The maximum length of a condition message, in bytes.
const MAX_MESSAGE_BYTES: usize = 4096;

/// The outcome of applying one manifest.
#[derive(Clone, Debug, PartialEq)]
pub(crate) enum ApplyOutcome {
    /// The manifest is applied, and the object has this status and health.
    Applied {
        status: Option<Value>,
        health: Health,
    },
    /// The manifest is applied, and a script failed on the object. Without a `status`, the last reported one is kept.
    Uninterpreted { why: String, status: Option<Value> },
    /// The manifest was not applied, for this reason.
    Failed(String),
    /// The manifest was not applied, and `status` describes the object of an earlier manifest.
    Rejected {
        why: String,
        status: Option<Value>,
        observed: Option<Box<ObservedContent>>,
    },
    /// An API server was unavailable, so the object's current state is unknown.
    Unavailable(String),
}

impl ApplyOutcome {
    /// Returns why the manifest is not applied.
    pub(crate) fn failure(&self) -> Option<&str> {
        match self {
            Self::Applied { .. } | Self::Uninterpreted { .. } => None,
            Self::Failed(why) | Self::Rejected { why, .. } | Self::Unavailable(why) => Some(why),
        }
    }
}

/// One manifest's position in its Work, and its outcome.
#[derive(Clone, Debug, PartialEq)]
pub(crate) struct ManifestResult {
    pub ordinal: usize,
    /// The object's key, or `None` if the manifest lacks an apiVersion, a kind or a name.
    pub key: Option<ObjectKey>,
    pub plural: String,
    pub outcome: ApplyOutcome,
    /// The version of the object, if the manifest is applied.
    pub applied: Option<ObservedContent>,
}

impl ManifestResult {
    /// Returns the version of the object in the member. The `last` report stands until the object is seen again.
    fn observed(&self, work: &Work, last: Option<&ObservedContent>) -> Option<ObservedContent> {
        if let Some(applied) = &self.applied {
            let digest = work
                .metadata
                .annotations
                .as_ref()
                .and_then(|all| all.get(DIGEST_ANNOTATION));
            return Some(ObservedContent {
                revision_digest: digest.cloned().unwrap_or_default(),
                ..applied.clone()
            });
        }
        match &self.outcome {
            ApplyOutcome::Rejected {
                observed: Some(seen),
                ..
            } => Some(seen_again(seen, last)),
            _ => last.cloned(),
        }
    }
}

/// Returns the report on an object that has been read and not applied, and so still has the revision of the `last` report.
pub(crate) fn seen_again(
    seen: &ObservedContent,
    last: Option<&ObservedContent>,
) -> ObservedContent {
    ObservedContent {
        revision_digest: last.map_or_default(|last| last.revision_digest.clone()),
        ..seen.clone()
    }
}

/// The result of diagnosing pods that are not running.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(crate) enum PodDiagnosis {
    /// All pods are running, or the member reports no cause.
    NoCause,
    /// No diagnosis ran, so the last cause remains valid.
    Skipped,
    /// The pods of this object are not running.
    Stalled(ObjectKey, Cause),
}

/// A write that has reverted edits in the member.
#[derive(Clone, Debug)]
pub(crate) struct Repair {
    time: Timestamp,
    message: String,
}

impl Repair {
    /// Returns `None` without `edits`.
    pub(crate) fn new(key: &ObjectKey, edits: &[String]) -> Option<Box<Self>> {
        let describe = || Self {
            time: crate::clock::now(),
            message: format!(
                "{key}: the agent has reverted {}",
                crate::deliver::object::lost_field::join(edits)
            ),
        };
        if edits.is_empty() {
            return None;
        }

        Some(Box::new(describe()))
    }
}

/// Names the latest of some repairs in a condition, from which the control plane records an event.
pub(crate) fn set_repair<'a>(
    status: &mut WorkStatus,
    work: &Work,
    repairs: impl Iterator<Item = &'a Repair>,
) {
    if let Some(Repair { time, message }) =
        repairs.max_by_key(|repair| (repair.time, &repair.message))
    {
        let repaired = Condition {
            observed_generation: None,
            ..observed(work, DRIFT_REPAIRED, "True", "Reverted", message, *time)
        };
        match status
            .conditions
            .iter_mut()
            .find(|condition| condition.type_ == DRIFT_REPAIRED)
        {
            Some(earlier) => *earlier = repaired,
            None => status.conditions.push(repaired),
        }
    }
}

/// Returns a condition that describes the current generation of a Work.
fn observed(
    work: &Work,
    type_: &str,
    status: &str,
    reason: &str,
    message: &str,
    now: Timestamp,
) -> Condition {
    let mut message = message.to_owned();
    if message.len() > MAX_MESSAGE_BYTES {
        message.truncate(message.floor_char_boundary(MAX_MESSAGE_BYTES - 4));
        message.push_str(" ...");
    }
    Condition {
        observed_generation: work.metadata.generation,
        ..condition::new(type_, status, reason, &message, now)
    }
}

/// Sets `InSync=False` with the reason and the message of a lasting difference, or removes that condition.
pub(crate) fn set_difference(
    status: &mut WorkStatus,
    work: &Work,
    difference: Option<(&str, &str)>,
    now: Timestamp,
) {
    match difference {
        Some((reason, message)) => {
            condition::set(
                &mut status.conditions,
                observed(work, IN_SYNC, "False", reason, message, now),
            );
        }
        None => status
            .conditions
            .retain(|condition| condition.type_ != IN_SYNC),
    }
}

/// Reports what the member has of a Work that awaits a confirmation.
pub(crate) fn set_comparison(
    status: &mut WorkStatus,
    work: &Work,
    comparison: &evenkeel_shared::pause::Comparison,
    now: Timestamp,
) {
    let type_ = evenkeel_shared::pause::COMPARED;
    let mut compared = observed(work, type_, "True", comparison.as_str(), "", now);
    // The same report must not be written again only for its time.
    let earlier = work
        .status
        .as_ref()
        .and_then(|known| condition::find(&known.conditions, type_));
    if let Some(earlier) = earlier {
        compared.last_transition_time = earlier.last_transition_time.clone();
    }
    condition::set(&mut status.conditions, compared);
}

/// Returns the status of a suspended Work. If its manifests are `unchanged` since the last apply, that result remains valid.
pub(crate) fn suspended(work: &Work, unchanged: bool, now: Timestamp) -> WorkStatus {
    let mut status = work.status.clone().unwrap_or_default();
    if unchanged {
        for condition in &mut status.conditions {
            if [APPLIED, DEGRADED, INTERPRETED].contains(&condition.type_.as_str()) {
                condition.observed_generation = work.metadata.generation;
            }
        }
    }
    let dispatching = observed(
        work,
        DISPATCHING,
        "False",
        REASON_SUSPEND_DISPATCHING,
        "Work dispatching is in a suspended state.",
        now,
    );
    condition::set(&mut status.conditions, dispatching);
    status
}

/// Returns the status of a Work without manifests. Its earlier objects stay in the member and still belong to it.
pub(crate) fn empty(work: &Work, now: Timestamp) -> WorkStatus {
    let mut status = work.status.clone().unwrap_or_default();
    let message = "the Work has no manifests; objects that it applied earlier are kept until the Work is deleted";
    let applied = observed(work, APPLIED, "False", REASON_APPLIED_FAILED, message, now);
    condition::set(&mut status.conditions, applied);
    status
}

/// Returns the final status of a Work that left objects in the member. The control plane records it as an event.
pub(crate) fn released(work: &Work, reason: &str, message: &str, now: Timestamp) -> WorkStatus {
    let mut status = work.status.clone().unwrap_or_default();
    let released = observed(work, RELEASED, "True", reason, message, now);
    condition::set(&mut status.conditions, released);
    status
}

/// Returns the status of a Work after its manifests were applied. While the member is unavailable, the last result is kept, but
/// only for the generation that it was reported for.
pub(crate) fn after_apply(
    work: &Work,
    results: &[ManifestResult],
    pods: &PodDiagnosis,
    now: Timestamp,
) -> WorkStatus {
    let mut status = work.status.clone().unwrap_or_default();

    let message = "Work is being dispatched to member clusters.";
    condition::set(
        &mut status.conditions,
        observed(work, DISPATCHING, "True", REASON_DISPATCHING, message, now),
    );
    let is_current = condition::find(&status.conditions, APPLIED)
        .is_some_and(|applied| applied.observed_generation == work.metadata.generation);
    if let Some(applied) = applied(work, results, is_current, now) {
        condition::set(&mut status.conditions, applied);
    }
    match pods {
        PodDiagnosis::Stalled(key, cause) => {
            let message = format!("{key}: {}", cause.message);
            let degraded = observed(work, DEGRADED, "True", &cause.reason, &message, now);
            condition::set(&mut status.conditions, degraded);
        }
        PodDiagnosis::Skipped if work.current_condition(DEGRADED).is_some() => {}
        PodDiagnosis::Skipped | PodDiagnosis::NoCause => {
            status
                .conditions
                .retain(|condition| condition.type_ != DEGRADED);
        }
    }
    let script_error = results.iter().find_map(|result| match &result.outcome {
        ApplyOutcome::Uninterpreted { why, .. } => Some(why),
        _ => None,
    });
    match script_error {
        Some(why) => {
            condition::set(
                &mut status.conditions,
                observed(work, INTERPRETED, "False", REASON_SCRIPT_FAILED, why, now),
            );
        }
        None => status
            .conditions
            .retain(|condition| condition.type_ != INTERPRETED),
    }
    let degraded =
        condition::find(&status.conditions, DEGRADED).map(|condition| condition.message.clone());
    let mut before: BTreeMap<_, _> = std::mem::take(&mut status.manifest_statuses)
        .into_iter()
        .map(|manifest| (identity(&manifest.identifier), manifest))
        .collect();
    status.manifest_statuses = results
        .iter()
        .filter_map(|result| {
            let key = result.key.as_ref()?;
            let identifier = identifier(result, key);
            let last = before.remove(&identity(&identifier));
            let observed =
                result.observed(work, last.as_ref().and_then(|last| last.observed.as_ref()));
            let is_degraded = |message: &String| message.starts_with(&format!("{key}: "));
            let (status, health) = match &result.outcome {
                ApplyOutcome::Applied { status, .. }
                    if degraded.as_ref().is_some_and(is_degraded) =>
                {
                    (status.clone(), Some(Health::Unhealthy))
                }
                ApplyOutcome::Applied { status, health } => (status.clone(), Some(health.clone())),
                ApplyOutcome::Uninterpreted { status, .. } => (
                    status.clone().or_else(|| last?.status),
                    Some(Health::Unknown),
                ),
                ApplyOutcome::Rejected { status, .. } => (status.clone(), Some(Health::Unknown)),
                ApplyOutcome::Unavailable(_) if is_current => {
                    last.map(|last| (last.status, last.health))?
                }
                ApplyOutcome::Unavailable(_) => (last?.status, Some(Health::Unknown)),
                // The status of a finished job is the record that it ran.
                ApplyOutcome::Failed(_) => {
                    let manifest = work.spec.workload.manifests.get(result.ordinal)?;
                    let status = last?
                        .status
                        .filter(|status| Rules::of(work).has_ended(manifest, Some(status)));
                    (Some(status?), Some(Health::Unknown))
                }
            };
            Some(ManifestStatus {
                identifier,
                status,
                health,
                observed,
            })
        })
        .collect();
    status
}

fn applied(
    work: &Work,
    results: &[ManifestResult],
    is_current: bool,
    now: Timestamp,
) -> Option<Condition> {
    let mut errors = Vec::new();
    let mut unavailable = false;
    for result in results {
        let why = match &result.outcome {
            ApplyOutcome::Applied { .. } | ApplyOutcome::Uninterpreted { .. } => continue,
            ApplyOutcome::Failed(why) | ApplyOutcome::Rejected { why, .. } => why,
            ApplyOutcome::Unavailable(why) => {
                unavailable = true;
                why
            }
        };
        match &result.key {
            Some(key) => errors.push(format!("{key}: {why}")),
            None => errors.push(format!("manifest {}: {why}", result.ordinal)),
        }
    }
    if errors.is_empty() {
        return Some(observed(
            work,
            APPLIED,
            "True",
            REASON_APPLIED_SUCCESSFUL,
            "Manifest has been successfully applied",
            now,
        ));
    }
    let only_unavailable = unavailable
        && results.iter().all(|result| {
            matches!(
                result.outcome,
                ApplyOutcome::Applied { .. }
                    | ApplyOutcome::Uninterpreted { .. }
                    | ApplyOutcome::Unavailable(_)
            )
        });
    if only_unavailable && is_current {
        return None;
    }
    let placed = results.len() - errors.len();
    let message = format!(
        "Failed to apply all manifests ({placed}/{}): {}",
        results.len(),
        errors.join("; ")
    );
    Some(observed(
        work,
        APPLIED,
        "False",
        REASON_APPLIED_FAILED,
        &message,
        now,
    ))
}

fn identity(identifier: &ResourceIdentifier) -> (String, String, String, String, String) {
    let ResourceIdentifier {
        group,
        version,
        kind,
        namespace,
        name,
        ..
    } = identifier.clone();
    (group, version, kind, namespace, name)
}

fn identifier(result: &ManifestResult, key: &ObjectKey) -> ResourceIdentifier {
    let (group, version) = key.group_version();
    ResourceIdentifier {
        ordinal: i32::try_from(result.ordinal).unwrap_or(i32::MAX),
        group: group.to_owned(),
        version: version.to_owned(),
        kind: key.kind.clone(),
        resource: result.plural.clone(),
        namespace: key.namespace.clone(),
        name: key.name.clone(),
    }
}

/// Returns the key of the object that an identifier names.
pub(crate) fn key_of(identifier: &ResourceIdentifier) -> ObjectKey {
    ObjectKey {
        api_version: if identifier.group.is_empty() {
            identifier.version.clone()
        } else {
            format!("{}/{}", identifier.group, identifier.version)
        },
        kind: identifier.kind.clone(),
        namespace: identifier.namespace.clone(),
        name: identifier.name.clone(),
    }
}

/// Returns the merge patch that sets a Work's status, or `None` if nothing changes. The patch is conditional on the
/// resourceVersion, because it replaces the whole list of conditions, which other controllers also write.
pub(crate) fn patch(work: &Work, desired: &WorkStatus) -> Option<Value> {
    let nothing = WorkStatus::default();
    let current = work.status.as_ref().unwrap_or(&nothing);
    let mut status = Map::new();
    if current.conditions != desired.conditions {
        status.insert("conditions".to_owned(), json!(desired.conditions));
    }
    if current.manifest_statuses != desired.manifest_statuses {
        status.insert(
            "manifestStatuses".to_owned(),
            json!(desired.manifest_statuses),
        );
    }
    if status.is_empty() {
        return None;
    }
    Some(json!({
        "metadata": { "resourceVersion": work.metadata.resource_version },
        "status": status,
    }))
}

#[cfg(test)]
mod tests {
    use super::*;

    fn after_apply(work: &Work, results: &[ManifestResult], now: Timestamp) -> WorkStatus {
        super::after_apply(work, results, &PodDiagnosis::NoCause, now)
    }

    fn at(second: i64) -> Timestamp {
        Timestamp::from_second(second).unwrap()
    }

    fn result(name: &str, outcome: ApplyOutcome) -> ManifestResult {
        ManifestResult {
            ordinal: 0,
            key: Some(ObjectKey {
                api_version: "apps/v1".into(),
                kind: "Deployment".into(),
                namespace: "n".into(),
                name: name.into(),
            }),
            plural: "deployments".into(),
            outcome,
            applied: None,
        }
    }

    fn placed() -> ApplyOutcome {
        ApplyOutcome::Applied {
            status: Some(json!({"replicas": 2})),
            health: Health::Healthy,
        }
    }

    fn applied_of(status: &WorkStatus) -> (String, String) {
        let applied = condition::find(&status.conditions, APPLIED).unwrap();
        (applied.status.clone(), applied.message.clone())
    }

    #[test]
    fn all_manifests_applied() {
        let work = Work::default();
        let status = after_apply(&work, &[result("a", placed())], at(5));
        assert_eq!(
            applied_of(&status),
            (
                "True".into(),
                "Manifest has been successfully applied".into()
            )
        );
        let identifier = &status.manifest_statuses[0].identifier;
        assert_eq!(
            (identifier.group.as_str(), identifier.version.as_str()),
            ("apps", "v1")
        );
        assert_eq!(key_of(identifier), result("a", placed()).key.unwrap());
    }

    #[test]
    fn a_failure_names_the_object_and_the_count() {
        let results = [
            result("a", placed()),
            result("b", ApplyOutcome::Failed("quota exceeded".into())),
        ];
        let status = after_apply(&Work::default(), &results, at(5));
        assert_eq!(
            applied_of(&status),
            (
                "False".into(),
                "Failed to apply all manifests (1/2): Deployment n/b: quota exceeded".into()
            )
        );
        assert_eq!(status.manifest_statuses.len(), 1);
    }

    #[test]
    fn an_unavailable_member_keeps_the_last_status() {
        let mut work = Work::default();
        let unavailable = || {
            [result(
                "a",
                ApplyOutcome::Unavailable("connection refused".into()),
            )]
        };
        let first = after_apply(&work, &unavailable(), at(1));
        assert_eq!(applied_of(&first).0, "False");
        work.status = Some(after_apply(&work, &[result("a", placed())], at(2)));
        let later = after_apply(&work, &unavailable(), at(3));
        assert_eq!(Some(&later), work.status.as_ref());
        assert_eq!(patch(&work, &later), None);

        work.metadata.generation = Some(2);
        let edited = after_apply(&work, &unavailable(), at(4));
        assert_eq!(applied_of(&edited).0, "False");
        assert_eq!(edited.manifest_statuses[0].health, Some(Health::Unknown));
    }

    #[test]
    fn suspension_keeps_the_last_result() {
        let mut work = Work::default();
        work.status = Some(after_apply(&work, &[result("a", placed())], at(1)));
        let held = suspended(&work, true, at(2));
        let dispatching = condition::find(&held.conditions, DISPATCHING).unwrap();
        assert_eq!(dispatching.reason, "SuspendDispatching");
        assert_eq!(applied_of(&held).0, "True");
        assert_eq!(held.manifest_statuses.len(), 1);
    }

    #[test]
    fn long_messages_are_cut_between_characters() {
        let results = [result("a", ApplyOutcome::Failed("ä".repeat(5000)))];
        let message = applied_of(&after_apply(&Work::default(), &results, at(1))).1;
        assert!(message.len() <= MAX_MESSAGE_BYTES && message.ends_with(" ..."));
    }
}
