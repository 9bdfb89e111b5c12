//! Judges the state of each HostedCluster.

use std::collections::BTreeMap;

use evenkeel_shared::{
    condition,
    pause::{Pause, Stops},
    verdict::{self, Severity, Verdict},
};
use evenkeel_store::{Object, Resource};
use jiff::Timestamp;
use k8s_openapi::apimachinery::pkg::apis::meta::v1::{Condition, ObjectMeta};
use serde::Deserialize;
use serde_json::Value;

use crate::{Reader, quoted, status::Problem};

/// How long a hosted cluster may differ from its spec without an operation that runs.
const UNSYNCED_SECONDS: i64 = 600;
/// The reasons of the Synced condition that pass by themselves. Every other one needs a person.
const PASSING_REASONS: [&str; 7] = [
    "Progressing",
    "Creating",
    "Draining",
    "Deleting",
    "CloudBusy",
    "Drift",
    "Retrying",
];

pub(crate) fn resource() -> Resource {
    Resource::new("hosted.evenkeel.io", "hostedclusters")
}

/// The parts of a HostedCluster that decide its state.
#[derive(Default, Deserialize)]
#[serde(default)]
pub(crate) struct HostedFacts {
    metadata: ObjectMeta,
    status: StatusFacts,
}

#[derive(Default, Deserialize)]
#[serde(default, rename_all = "camelCase")]
struct StatusFacts {
    observed_generation: Option<i64>,
    phase: String,
    conditions: Vec<Condition>,
    conflicts: Vec<Value>,
    held_operations: Vec<Value>,
}

/// Joins the paths of the conflicts or the held operations that are not confirmed.
fn open_paths(items: &[Value]) -> String {
    let open = items.iter().filter(|item| item["confirmed"] != true);
    let paths: Vec<_> = open.filter_map(|item| item["path"].as_str()).collect();
    paths.join(", ")
}

impl HostedFacts {
    fn of(object: &Object) -> Self {
        let mut facts: Self = serde_json::from_slice(&object.json).unwrap_or_default();
        facts.metadata.managed_fields = None;
        facts.metadata.name = Some(object.key.name().to_owned());
        facts
    }

    pub(crate) fn name(&self) -> &str {
        self.metadata.name.as_deref().unwrap_or_default()
    }

    fn condition(&self, type_: &str) -> Option<&Condition> {
        condition::find(&self.status.conditions, type_)
    }

    pub(crate) fn verdict(&self, stops: Stops, now: Timestamp) -> Verdict {
        let unsynced = self
            .condition("Synced")
            .filter(|synced| synced.status != "True");
        let since = unsynced.map(|synced| synced.last_transition_time.0);
        if let Some(fault) = self.fault(unsynced) {
            return fault.since(since);
        }
        // The cloud is not read during a stop, so nothing says that it is still in sync.
        if !stops.is_empty() {
            return Verdict::of_pause(&Pause::Stop(stops), self.name());
        }
        let message = unsynced.map_or_default(|synced| synced.message.clone());
        let is_updating = self
            .condition("Updating")
            .is_some_and(|updating| updating.status == "True");
        let has_lasted =
            since.is_some_and(|since| now.as_second() - since.as_second() >= UNSYNCED_SECONDS);
        let is_current = self.condition("Synced").is_some()
            && self.status.observed_generation == self.metadata.generation;
        let verdict = if has_lasted && !is_updating {
            Verdict::new(Severity::Warning, "NotSynced", message).next_step(self.describe_command())
        } else if self.metadata.deletion_timestamp.is_some() {
            Verdict::new(Severity::Notice, "Deleting", message)
        } else if unsynced.is_some() || !is_current {
            Verdict::new(Severity::Notice, "Progressing", message)
        } else {
            Verdict::new(Severity::Good, "InSync", "")
        };
        verdict.since(since)
    }

    /// Returns the state that lasts until a person acts, if there is one.
    fn fault(&self, unsynced: Option<&Condition>) -> Option<Verdict> {
        let describe = self.describe_command();
        let decide = format!("Decide on its page of the web UI, or see {describe}");
        let held = open_paths(&self.status.held_operations);
        if let Some(credentials) = self
            .condition("CredentialsValid")
            .filter(|valid| valid.status == "False")
        {
            return Some(
                Verdict::new(
                    Severity::Critical,
                    "CredentialsInvalid",
                    &credentials.message,
                )
                .next_step(describe),
            );
        }
        if !self.status.conflicts.is_empty() {
            let message = format!(
                "The spec and the cloud were both edited: {}.",
                open_paths(&self.status.conflicts)
            );
            return Some(Verdict::new(Severity::Warning, "Conflict", message).next_step(decide));
        }
        if !held.is_empty() {
            let message = format!("These changes wait for a confirmation: {held}.");
            return Some(
                Verdict::new(Severity::Warning, "OperationHeld", message).next_step(decide),
            );
        }
        let synced = unsynced?;
        if self.status.phase == "Failed" {
            return Some(
                Verdict::new(Severity::Critical, "Failed", &synced.message).next_step(describe),
            );
        }
        // A confirmation that has just been given leaves the reason until the next reconcile.
        if PASSING_REASONS.contains(&synced.reason.as_str())
            || (synced.reason == "Held" && !self.status.held_operations.is_empty())
        {
            return None;
        }
        Some(Verdict::new(Severity::Warning, "NotSynced", &synced.message).next_step(describe))
    }

    fn describe_command(&self) -> String {
        format!("kubectl describe hostedcluster {}", quoted(self.name()))
    }
}

/// Returns the states of the HostedClusters that a user may read: of one, or of all if `only` is empty.
pub(crate) fn verdicts(
    reader: &Reader<'_>,
    only: &str,
    now: Timestamp,
) -> BTreeMap<String, Verdict> {
    let reports = reader.reports;
    let may_list = reader.may("list", &resource(), "", "");
    let mut verdicts = BTreeMap::new();
    for hosted in reports
        .hosted
        .all(&reports.census.store, resource(), HostedFacts::of)
    {
        let name = hosted.name();
        if (only.is_empty() || name == only)
            && (may_list || reader.may("get", &resource(), "", name))
        {
            let stops = reports.clusters.stops_of_hosted(name);
            verdicts.insert(name.to_owned(), hosted.verdict(stops, now));
        }
    }
    verdicts
}

pub(crate) fn problems(reader: &Reader<'_>, now: Timestamp) -> Vec<Problem> {
    let mut problems = Vec::new();
    for (name, verdict) in verdicts(reader, "", now) {
        // The stop is a problem of its own.
        if verdict.severity.needs_attention() && verdict.state != verdict::PAUSED {
            problems.push(Problem::of("HostedCluster", &name, verdict));
        }
    }
    problems
}

#[cfg(test)]
mod tests {
    use serde_json::json;

    use super::*;

    #[test]
    fn only_a_reason_that_passes_by_itself_needs_no_attention() {
        let table = [
            ("True", "InStep", 0, None, "InSync"),
            ("True", "InStep", 0, Some("a drill"), "Paused"),
            ("False", "Drift", 0, None, "Progressing"),
            ("False", "Drift", 600, None, "NotSynced"),
            ("False", "Drift", 600, Some("a drill"), "Paused"),
            ("False", "Unhealthy", 0, None, "NotSynced"),
            ("False", "Unhealthy", 0, Some("a drill"), "NotSynced"),
            ("False", "Exists", 0, None, "NotSynced"),
            ("Unknown", "ReasonOfALaterRelease", 0, None, "NotSynced"),
        ];
        for (status, reason, seconds, stop, expected) in table {
            let synced = condition::new("Synced", status, reason, "", Timestamp::UNIX_EPOCH);
            let facts =
                HostedFacts::deserialize(json!({"status": {"conditions": [synced]}})).unwrap();
            let verdict = facts.verdict(
                stop.map_or_default(Stops::parse),
                Timestamp::from_second(seconds).unwrap(),
            );
            assert_eq!(
                verdict.state, expected,
                "{reason} after {seconds} s, {stop:?}"
            );
        }
    }
}
