//! Aggregates the statuses of a template's member objects into the template's status.

use std::collections::BTreeSet;

use evenkeel_shared::{
    binding::AggregatedStatusItem, condition::whole_second, moves::DESIRED_REPLICAS_FIELD,
    work::Health,
};
use jiff::Timestamp;
use serde_json::{Map, Value, json};

use crate::{
    Interpreter,
    builtin::{self, aggregate, aggregate::sanitize::sanitize},
    conventions,
    script::{self, Operation, ScriptError},
};

/// What a cluster that is not Ready can no longer vouch for.
const DROPPED_WHEN_STALE: [&str; 5] = [
    "readyReplicas",
    "availableReplicas",
    "numberReady",
    "numberAvailable",
    "conditions",
];

/// The state of a template in one cluster.
#[derive(Clone, Debug, Default)]
pub struct Report {
    pub item: AggregatedStatusItem,
    /// Whether the cluster is not Ready, so that the item is its last report.
    pub is_stale: bool,
    /// Whether a staged rollout keeps the cluster at an earlier revision.
    pub is_behind: bool,
    /// The replicas in the cluster's manifest.
    pub desired_replicas: Option<i64>,
}

/// How the reports of a template relate to each other.
#[derive(Clone, Debug, Default)]
pub struct Aggregation {
    /// Whether the clusters together run more replicas than the template has.
    pub is_duplicated: bool,
    /// The template's replicas, if the counters are to show how far the clusters are from their own numbers of replicas.
    pub worst_of: Option<i64>,
    /// Whether a quota or a staged rollout keeps the template's latest change from being complete.
    pub is_held: bool,
    /// Whether the latest revision has yet to pass a stage of its rollout.
    pub is_rolling_out: bool,
    /// Whether no cluster has the object, not even one that it is leaving.
    pub has_no_copy: bool,
    /// Why the staged rollout of the latest revision failed.
    pub rollout_failure: Option<String>,
}

impl Interpreter {
    /// Returns the new status of a template, or `None` if it is up to date or the kind has none to aggregate. Null removes it.
    pub fn aggregate_status(
        &self,
        template: &Value,
        mut reports: Vec<Report>,
        how: &Aggregation,
    ) -> Result<Option<Value>, ScriptError> {
        // Without a subresource, only a report shows that the kind has a status.
        let has_status =
            self.has_status || reports.iter().any(|report| report.item.status.is_some());
        let has_script = has_status && self.has_script(Operation::AggregateStatus);
        let has_rule = aggregate::has_rule(template);
        let is_job = reports.iter().any(|report| report.item.job_phase.is_some());
        if !has_script && !has_rule && (is_job || self.is_job(template)) {
            let items: Vec<_> = reports.into_iter().map(|report| report.item).collect();
            let status = self.job_status(template, &items);
            return Ok(Some(status).filter(|status| *status != template["status"]));
        }
        for report in &mut reports {
            if has_script {
                // A script expects a status that is whole or absent.
                report.item.status.take_if(|_| report.is_stale);
            } else {
                prepare(report, has_rule, how);
            }
        }
        let counters = self.counters(&reports);
        if let Some(replicas) = how.worst_of {
            keep_worst(&mut reports, &counters, replicas, how.is_duplicated);
        }
        let items: Vec<_> = reports.into_iter().map(|report| report.item).collect();
        let status = if has_script {
            self.scripted_status(template, &items)?
        } else if has_rule {
            let mut status = aggregate::status_with_conditions(template, &items, self.now);
            if let Some((status, message)) = status.as_mut().zip(how.rollout_failure.as_ref()) {
                aggregate::rollout::mark_failed(status, template, message, self.now);
            }
            if how.has_no_copy
                && let Some(status) = &mut status
            {
                aggregate::rollout::mark_without_copy(status, template, self.now);
            }
            status
        } else if has_status && builtin::follows_conventions(template) {
            conventions::status::aggregate(template, &items, &counters, how.is_held)
        } else {
            None
        };
        Ok(status.and_then(|status| {
            let is_changed = if has_rule {
                aggregate::differs(template, &status)
            } else {
                template["status"].as_object() != Some(&status)
            };
            is_changed.then_some(Value::Object(status))
        }))
    }

    fn scripted_status(
        &self,
        template: &Value,
        items: &[AggregatedStatusItem],
    ) -> Result<Option<Map<String, Value>>, ScriptError> {
        let items = if items.is_empty() {
            Value::Null
        } else {
            json!(items)
        };
        let decode =
            |results: Vec<Value>| script::result(&results, 0, "the object").map(Value::Object);
        let Some(mut object) = self
            .run(Operation::AggregateStatus, &[template, &items], decode)
            .next()
            .transpose()?
        else {
            return Ok(None);
        };
        let mut status = object["status"].take();
        keep_timestamps(&mut status, &template["status"], whole_second(self.now));
        Ok(status.as_object_mut().map(std::mem::take))
    }

    /// Returns the JSON pointers of the replica counters in the reported statuses.
    fn counters(&self, reports: &[Report]) -> BTreeSet<String> {
        let statuses = || {
            reports
                .iter()
                .filter_map(|report| report.item.status.as_ref())
        };
        let fields = statuses().filter_map(Value::as_object).flat_map(Map::keys);
        let named = fields
            .filter(|field| *field == "replicas" || field.ends_with("Replicas"))
            .map(|field| format!("/{field}"));
        let scaled = self
            .scale
            .as_ref()
            .and_then(|scale| scale.status_replicas.strip_prefix("/status"));
        let mut counters: BTreeSet<_> = named.chain(scaled.map(str::to_owned)).collect();
        counters.retain(|pointer| {
            statuses().any(|status| status.pointer(pointer).is_some_and(Value::is_i64))
        });
        counters
    }
}

/// Prepares a report for the built-in rules and the conventions.
///
/// - For a built-in rule, values that cannot be true are removed.
/// - A stale report contributes no ready or available replicas, and no condition but that it is not available.
/// - For a duplicated workload, the sum reaches the template's replicas long before the last cluster is done, which
///   `kubectl rollout status` would take for success. Its new generation therefore counts as observed only once every member
///   object is healthy or has exceeded its progress deadline.
/// - A staged rollout counts as observed once it has passed its last stage, and a cluster that it has not reached has no updated pods.
fn prepare(
    Report {
        item,
        is_stale,
        is_behind,
        ..
    }: &mut Report,
    has_rule: bool,
    how: &Aggregation,
) {
    if let Some(status) = item.status.as_mut().filter(|_| has_rule) {
        sanitize(status);
    }
    let is_settled = item.applied && item.health == Some(Health::Healthy);
    let is_in_progress =
        item.health != Some(Health::Healthy) && !aggregate::rollout::is_stuck(item);
    let Some(Value::Object(status)) = &mut item.status else {
        return;
    };
    // Kubernetes omits a counter that is zero, so a workload that its scaler has stopped would seem to lack all its replicas.
    if is_settled
        && has_rule
        && how.worst_of.is_some()
        && status.contains_key(DESIRED_REPLICAS_FIELD)
    {
        for counter in [
            "replicas",
            "readyReplicas",
            "availableReplicas",
            "updatedReplicas",
        ] {
            status.entry(counter).or_insert(0.into());
        }
    }
    if (how.is_duplicated && is_in_progress) || how.is_rolling_out || *is_behind {
        status.remove("resourceTemplateGeneration");
    }
    if *is_behind {
        status.retain(|field, _| {
            !["updatedReplicas", "updatedNumberScheduled"].contains(&field.as_str())
        });
    }
    if *is_stale {
        let mut conditions = status
            .get("conditions")
            .and_then(Value::as_array)
            .into_iter()
            .flatten();
        let had_availability = has_rule && conditions.any(|one| one["type"] == "Available");
        status.retain(|field, _| !DROPPED_WHEN_STALE.contains(&field.as_str()));
        // Without any such condition, a Deployment would keep the one that it has.
        if had_availability {
            let unavailable = serde_json::json!([{"type": "Available", "status": "False"}]);
            status.insert("conditions".to_owned(), unavailable);
        }
    }
}

/// Rewrites the counters so that their sums are the worst cluster's numbers, whichever rule adds them up.
///
/// A cluster may be meant to run another number than the template's `replicas`, through an override or its own autoscaler. It
/// counts by how far it is from that number. Surplus pods are worse than missing ones, because they show an unfinished rollout.
/// The clusters of a divided workload count together, and a surplus in one does not make up for a shortage in another.
fn keep_worst(
    reports: &mut [Report],
    counters: &BTreeSet<String>,
    replicas: i64,
    is_duplicated: bool,
) {
    let number =
        |report: &Report, pointer: &str| report.item.status.as_ref()?.pointer(pointer)?.as_i64();
    let targets: Vec<i64> = reports
        .iter()
        .map(|report| {
            let settled =
                number(report, "/replicas").filter(|_| report.item.health == Some(Health::Healthy));
            // Unlike `replicas`, this counter leaves out the surge of a rollout.
            let scaled_up = number(report, "/updatedReplicas").unwrap_or(0);
            settled.unwrap_or(report.desired_replicas.unwrap_or(replicas).max(scaled_up))
        })
        .collect();
    for pointer in counters {
        let reported = || {
            reports
                .iter()
                .map(|report| number(report, pointer).unwrap_or(0))
        };
        let relative = || {
            reported().zip(&targets).map(|(count, target)| {
                let shifted = replicas
                    .saturating_add(count.saturating_sub(*target))
                    .max(0);
                if count < *target {
                    shifted.min(count)
                } else {
                    shifted
                }
            })
        };
        let total = |counts: &mut dyn Iterator<Item = i64>| counts.fold(0, i64::saturating_add);
        let distances = || {
            reported()
                .zip(&targets)
                .map(|(count, target)| count.saturating_sub(*target))
        };
        let (sum, surplus, shortage) = (
            total(&mut reported()),
            total(&mut distances().filter(|distance| *distance > 0)),
            total(&mut distances().filter(|distance| *distance < 0)),
        );
        let mut worst = match pointer.as_str() {
            "/unavailableReplicas" | "/terminatingReplicas" if !is_duplicated => Some(sum),
            counter
                if !is_duplicated && (shortage == 0 || (counter == "/replicas" && surplus > 0)) =>
            {
                Some(replicas.saturating_add(surplus))
            }
            _ if !is_duplicated => Some(replicas.saturating_add(shortage).min(sum).max(0)),
            "/unavailableReplicas" | "/terminatingReplicas" => reported().max(),
            "/replicas" => relative()
                .max()
                .filter(|most| *most > replicas)
                .or(relative().min()),
            _ => relative().min(),
        };
        for counter in reports
            .iter_mut()
            .filter_map(|report| report.item.status.as_mut()?.pointer_mut(pointer))
        {
            *counter = worst.take().unwrap_or(0).into();
        }
    }
}

/// Keeps the old timestamps of each object in a status that differs only by being stamped with `now`. Scripts stamp their
/// conditions on every call, and each new status would cause the next call.
fn keep_timestamps(new: &mut Value, old: &Value, now: Timestamp) {
    match (new, old) {
        (Value::Array(new), Value::Array(old)) => {
            new.iter_mut()
                .zip(old)
                .for_each(|(new, old)| keep_timestamps(new, old, now));
        }
        (Value::Object(new), Value::Object(old)) => {
            for (field, value) in new.iter_mut() {
                keep_timestamps(value, old.get(field).unwrap_or(&Value::Null), now);
            }
            let is_stamp = |value: &Value| {
                value
                    .as_str()
                    .is_some_and(|text| text.parse().is_ok_and(|time: Timestamp| time == now))
            };
            let says_the_same = new.len() == old.len()
                && new.iter().all(|(field, value)| {
                    old.get(field)
                        .is_some_and(|old| old == value || is_stamp(value))
                });
            if says_the_same {
                new.clone_from(old);
            }
        }
        _ => {}
    }
}
