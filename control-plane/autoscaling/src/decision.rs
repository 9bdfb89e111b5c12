//! Decides the replicas of a FederatedHPA's workload. The result is its next status.

use std::collections::BTreeSet;

use evenkeel_shared::{
    autoscaling::{AutoscalerSpec, AutoscalerStatus, FederatedHPA, ScalingDecision},
    condition,
};
use jiff::Timestamp;
use k8s_openapi::apimachinery::pkg::apis::meta::v1::{Condition, Time};

use crate::{
    behavior,
    clauses::{self, Clauses},
    metric::{self, Metric},
    proposal::Calculator,
    workload::{ClusterShare, Pin, Workload},
};

pub const ABLE_TO_SCALE: &str = "AbleToScale";
pub const SCALING_ACTIVE: &str = "ScalingActive";
pub(crate) const SCALING_LIMITED: &str = "ScalingLimited";
/// Whether every cluster that has replicas reports every metric.
pub const METRICS_COMPLETE: &str = "MetricsComplete";
/// Whether a HorizontalPodAutoscaler in a member scales the same workload.
pub(crate) const MEMBER_AUTOSCALER: &str = "MemberAutoscaler";

/// The reason of `AbleToScale` while the template rejects the decided replicas.
pub const FAILED_UPDATE: &str = "FailedUpdateScale";

const CAN_BE_CHANGED: &str = "The replicas can be changed.";
/// By which fraction a metric has to change for the status to be written for that alone.
const NOTABLE_CHANGE: f64 = 0.05;

/// What keeps a number of replicas from being placed.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Obstacle {
    /// The reason of the binding's Scheduled condition.
    pub reason: String,
    pub message: String,
}

/// The next status while it is being decided.
struct Draft<'a> {
    spec: &'a AutoscalerSpec,
    status: AutoscalerStatus,
    now: Timestamp,
}

/// The replicas that the metrics or the bounds ask for.
struct Recommended {
    replicas: i32,
    cause: String,
    /// Whether a silent cluster keeps it from being lower, or takes the growth that the others need.
    is_held: bool,
}

/// Returns whether a condition reports something that may need attention.
pub fn is_problem(condition: &Condition) -> bool {
    let is_true = condition.status == "True";
    match (condition.type_.as_str(), condition.reason.as_str()) {
        (_, "ScalingDisabled" | "TooFewReplicas" | "ScaleUpLimit" | "ScaleDownLimit")
        | (SCALING_LIMITED, "ClusterSilent") => false,
        (SCALING_LIMITED | MEMBER_AUTOSCALER, _) => is_true,
        _ => !is_true,
    }
}

/// Returns the status of an autoscaler that cannot work, because the condition `type_` is False.
pub fn failed(
    autoscaler: &FederatedHPA,
    (type_, reason): (&str, &str),
    message: &str,
    now: Timestamp,
) -> AutoscalerStatus {
    let mut draft = Draft::new(autoscaler, now);
    draft.stop((type_, reason), message);
    // The windows start anew once it works again.
    draft.status.recommendations.clear();
    draft.status
}

/// Returns the next status. The workload is to be scaled if its `desiredReplicas` differ from its `currentReplicas`. `obstacle` says
/// what would keep a number of replicas from being placed.
///
/// 1. A workload without replicas is left alone. One outside the bounds goes to the nearer bound.
/// 2. Otherwise the metric that asks for the most replicas decides. While a metric or a cluster is missing, it asks for no fewer than
///    there are.
///    It asks for no fewer than the members' own autoscalers run, and gets those at once.
/// 3. The stabilization windows, the policies and the bounds apply.
/// 4. The workload grows by as many of the replicas as can be placed.
pub fn decide(
    autoscaler: &FederatedHPA,
    workload: &Workload<'_>,
    obstacle: impl FnMut(i32) -> Option<Obstacle>,
    now: Timestamp,
) -> AutoscalerStatus {
    let (mut draft, current) = (Draft::new(autoscaler, now), workload.replicas);
    let status = &mut draft.status;
    (status.current_replicas, status.desired_replicas) = (current, current);
    let mut is_blocked = false;
    if let Some((wanted, cause)) = draft.wanted(workload) {
        let desired = draft.placeable(wanted, obstacle);
        is_blocked = desired == current && wanted > current;
        draft.scale_to(desired, cause);
    }
    let mut status = draft.status;
    let Some(before) = &autoscaler.status else {
        return status;
    };
    if is_blocked {
        keep_while_blocked(before, &mut status);
    }
    // A later step may have set a condition back to what it was.
    for condition in &mut status.conditions {
        let earlier = condition::find(&before.conditions, &condition.type_);
        if let Some(earlier) = earlier.filter(|earlier| earlier.status == condition.status) {
            condition.last_transition_time = earlier.last_transition_time.clone();
        }
    }
    if !has_notable_change(&autoscaler.spec, before, &status) {
        let measured =
            std::mem::replace(&mut status.current_metrics, before.current_metrics.clone());
        if status != *before {
            status.current_metrics = measured;
        }
    }
    status
}

/// Leaves the status as it is while the same cause keeps the workload from growing, however the figures behind that waver.
fn keep_while_blocked(before: &AutoscalerStatus, status: &mut AutoscalerStatus) {
    let wants_more = |status: &AutoscalerStatus| {
        (status.recommendations.last())
            .is_some_and(|latest| latest.replicas > status.current_replicas)
    };
    if before.current_replicas != status.current_replicas
        || !wants_more(before)
        || !wants_more(status)
    {
        return;
    }
    let limited = status
        .conditions
        .iter_mut()
        .find(|one| one.type_ == SCALING_LIMITED);
    if let Some((limited, earlier)) =
        limited.zip(condition::find(&before.conditions, SCALING_LIMITED))
        && limited.reason == earlier.reason
    {
        limited.clone_from(earlier);
        status.recommendations.clone_from(&before.recommendations);
    }
}

/// Returns a decided status as it is if the replicas could not be changed.
pub fn not_scaled(
    autoscaler: &FederatedHPA,
    decided: AutoscalerStatus,
    error: &str,
    now: Timestamp,
) -> AutoscalerStatus {
    let mut draft = Draft::new(autoscaler, now);
    let why = format!(
        "Failed to change the replicas to {}: {error}",
        decided.desired_replicas
    );
    draft.set(ABLE_TO_SCALE, false, FAILED_UPDATE, &why);
    let before = draft.status;
    let is_notable = has_notable_change(&autoscaler.spec, &before, &decided);
    let mut conditions = decided.conditions;
    conditions.retain(|one| one.type_ != ABLE_TO_SCALE);
    conditions.extend(condition::find(&before.conditions, ABLE_TO_SCALE).cloned());
    AutoscalerStatus {
        current_replicas: decided.current_replicas,
        desired_replicas: decided.current_replicas,
        recommendations: decided.recommendations,
        current_metrics: if is_notable {
            decided.current_metrics
        } else {
            before.current_metrics.clone()
        },
        conditions,
        ..before
    }
}

fn has_notable_change(
    spec: &AutoscalerSpec,
    before: &AutoscalerStatus,
    after: &AutoscalerStatus,
) -> bool {
    let ratios = |status| {
        let values = metric::with_values(spec, Some(status));
        values.map(|(metric, current)| metric.ratio(current?))
    };
    ratios(before).zip(ratios(after)).any(|pair| match pair {
        (Some(before), Some(after)) => (after - before).abs() > NOTABLE_CHANGE * before.max(1.0),
        (before, after) => before.is_some() != after.is_some(),
    })
}

fn join(clauses: &BTreeSet<String>) -> String {
    clauses::first(clauses.iter().cloned(), "; ")
}

impl<'a> Draft<'a> {
    fn new(autoscaler: &'a FederatedHPA, now: Timestamp) -> Self {
        let mut status = autoscaler.status.clone().unwrap_or_default();
        status.observed_generation = autoscaler.metadata.generation;
        status.desired_replicas = status.current_replicas;
        Self {
            spec: &autoscaler.spec,
            status,
            now: condition::whole_second(now),
        }
    }

    fn set(&mut self, type_: &str, holds: bool, reason: &str, message: &str) {
        let status = if holds { "True" } else { "False" };
        let next = condition::new(type_, status, reason, message, self.now);
        condition::set(&mut self.status.conditions, next);
    }

    /// Sets the one condition that says why nothing is decided, and removes what is no longer known.
    fn stop(&mut self, (type_, reason): (&str, &str), message: &str) {
        self.status.conditions.retain(|one| one.type_ == type_);
        self.status.current_metrics.clear();
        self.set(type_, false, reason, message);
    }

    /// Returns the replicas that the workload should have and the cause of that, or `None` if it is left alone.
    fn wanted(&mut self, workload: &Workload<'_>) -> Option<(i32, String)> {
        let (current, most) = (workload.replicas, self.spec.max_replicas.max(1));
        let least = self.spec.min_replicas.unwrap_or(1).clamp(1, most);
        if current == 0 {
            let why = "The workload has no replicas, so it is not scaled.";
            self.stop((SCALING_ACTIVE, "ScalingDisabled"), why);
            self.status.recommendations.clear();
            return None;
        }
        if current > most {
            return Some((most, format!("maxReplicas is {most}")));
        }
        if current < least {
            return Some((least, format!("minReplicas is {least}")));
        }
        if workload.clusters.is_empty() {
            let why = "The workload is placed in no cluster.";
            self.stop((ABLE_TO_SCALE, "FailedGetTargetClusters"), why);
            self.status.recommendations.clear();
            return None;
        }
        self.note_member_autoscalers(workload);
        let recommended = self.recommend(workload);
        let floor = workload.takeover_size().unwrap_or(0).min(most);
        if floor > current {
            return Some((
                floor,
                "the members' own autoscalers run that many".to_owned(),
            ));
        }
        let pins = join(
            &workload
                .clusters
                .iter()
                .filter_map(ClusterShare::describe_pin)
                .collect(),
        );
        if (workload.clusters.iter()).all(|cluster| workload.is_pinned(cluster)) {
            self.set(ABLE_TO_SCALE, true, "SucceededGetScale", CAN_BE_CHANGED);
            let why = format!("No cluster follows the template's replicas, because {pins}.");
            self.set(SCALING_LIMITED, true, "ReplicasPinned", &why);
            self.status.recommendations.clear();
            return None;
        }
        let asked = recommended
            .as_ref()
            .map_or(current, |one| one.replicas.max(floor));
        // How far beyond a bound the metrics are changes nothing, and would only be written again and again.
        let asked = asked.clamp(least - 1, most.saturating_add(1));
        let mut stable = behavior::stabilize(self.spec, &mut self.status, asked, self.now);
        let Some(recommended) = recommended else {
            self.set(ABLE_TO_SCALE, true, "SucceededGetScale", CAN_BE_CHANGED);
            (self.status.conditions).retain(|one| one.type_ != SCALING_LIMITED);
            return None;
        };
        let (reason, why) = match stable.cmp(&asked) {
            std::cmp::Ordering::Equal => ("ReadyForNewScale", "No window delays a change."),
            std::cmp::Ordering::Less => (
                "ScaleUpStabilized",
                "The metrics have recently asked for fewer replicas than now.",
            ),
            std::cmp::Ordering::Greater => (
                "ScaleDownStabilized",
                "The metrics have recently asked for more replicas than now.",
            ),
        };
        self.set(ABLE_TO_SCALE, true, reason, why);
        let (slowest, fastest) = behavior::rate_limits(self.spec, &self.status, self.now);
        let limit = if stable > most.min(fastest) {
            stable = most.min(fastest);
            Some(if fastest < most {
                ("ScaleUpLimit", "The rate of scaling up is limited.".into())
            } else {
                let why = format!("The metrics ask for more than the maxReplicas of {most}.");
                ("TooManyReplicas", why)
            })
        } else if stable < least.max(slowest) {
            stable = least.max(slowest);
            Some(if slowest > least {
                (
                    "ScaleDownLimit",
                    "The rate of scaling down is limited.".into(),
                )
            } else {
                let why = format!("The metrics ask for fewer than the minReplicas of {least}.");
                ("TooFewReplicas", why)
            })
        } else {
            let incomplete = condition::find(&self.status.conditions, METRICS_COMPLETE);
            (incomplete.filter(|_| recommended.is_held))
                .map(|incomplete| ("ClusterSilent", incomplete.message.clone()))
        };
        // A user has chosen the other pins, so they are only named.
        let is_rejected =
            (workload.clusters.iter()).any(|cluster| cluster.pin == Some(Pin::Rejection));
        let others = if pins.is_empty() {
            String::new()
        } else {
            format!(" A share is not followed, because {pins}.")
        };
        let (is_limited, reason, why) = match limit {
            Some((reason, why)) => (true, reason, why),
            None if is_rejected => (
                true,
                "ReplicasPinned",
                "Not all replicas can run.".to_owned(),
            ),
            None => (
                false,
                "DesiredWithinRange",
                "No limit blocks a change.".to_owned(),
            ),
        };
        self.set(SCALING_LIMITED, is_limited, reason, &(why + &others));
        Some((stable, recommended.cause))
    }

    fn note_member_autoscalers(&mut self, workload: &Workload<'_>) {
        let found = workload.clusters.iter().filter_map(|cluster| {
            let name = &cluster.sample.ok()?.member_autoscaler;
            (!name.is_empty()).then(|| format!("{name} in {}", cluster.name))
        });
        let found: BTreeSet<_> = found.collect();
        if found.is_empty() {
            (self.status.conditions).retain(|one| one.type_ != MEMBER_AUTOSCALER);
        } else {
            let why = format!(
                "A HorizontalPodAutoscaler scales the same workload, so its member ignores the replicas that it is given: {}. Delete one of the two autoscalers.",
                join(&found)
            );
            self.set(MEMBER_AUTOSCALER, true, "MemberAutoscalerFound", &why);
        }
    }

    /// Reads all metrics. Returns `None` if they do not suffice for a recommendation.
    fn recommend(&mut self, workload: &Workload<'_>) -> Option<Recommended> {
        let (spec, current) = (self.spec, workload.replicas);
        let Some(metrics) = Metric::all(spec).filter(|all| !all.is_empty()) else {
            let why = "spec.metrics is not valid. Apply the FederatedHPA again to see why.";
            self.stop((SCALING_ACTIVE, "InvalidMetricSourceType"), why);
            return None;
        };
        let (mut silent, mut bounded) = (Clauses::default(), Clauses::default());
        let (mut highest, mut failure) = (None::<(i32, String)>, None);
        let mut lacks_relief = false;
        self.status.current_metrics.clear();
        for (index, metric) in metrics.iter().enumerate() {
            let reading = workload.read(index, metric, spec.max_replicas);
            let calculator = Calculator {
                workload,
                metric,
                reading: &reading,
                behavior: spec.behavior.as_ref(),
            };
            let proposal = if metric.is_of_pods() && !workload.has_selector {
                let why = "the workload has neither spec.selector nor a selector in its scale subresource";
                Err(("InvalidSelector".to_owned(), why.to_owned()))
            } else {
                (calculator.propose())
                    .map_err(|why| (format!("FailedGet{}Metric", metric.type_), why))
            };
            match &proposal {
                Ok((replicas, value)) if highest.as_ref().is_none_or(|most| most.0 < *replicas) => {
                    highest = Some((*replicas, metric.describe(Some(value))));
                }
                Ok(_) => {}
                Err(error) => failure = failure.or_else(|| Some(error.clone())),
            }
            let value = proposal.ok().map(|(_, value)| value);
            lacks_relief |= !reading.is_relieved
                && value.as_ref().and_then(|value| metric.ratio(value)) > Some(1.0);
            self.status.current_metrics.push(metric.status(value));
            silent.extend(reading.silent);
            bounded.extend(reading.bounded);
        }
        self.note_completeness(&silent, &bounded);
        let is_enough = highest.as_ref().is_some_and(|most| most.0 >= current);
        if let Some((reason, why)) = failure.as_ref().filter(|_| !is_enough) {
            let why = format!("A metric has no value, so the replicas stay: {why}.");
            self.set(SCALING_ACTIVE, false, reason, &why);
            return None;
        }
        let why = match failure {
            None => "The replicas follow the metrics.".to_owned(),
            Some((_, why)) => {
                format!("A metric has no value, so the others can only scale up: {why}.")
            }
        };
        self.set(SCALING_ACTIVE, true, "ValidMetricFound", &why);
        let (replicas, cause) = highest?;
        Some(Recommended {
            replicas: if silent.is_empty() {
                replicas
            } else {
                replicas.max(current)
            },
            cause,
            is_held: !silent.is_empty() && (replicas < current || lacks_relief),
        })
    }

    fn note_completeness(&mut self, silent: &Clauses, bounded: &Clauses) {
        if let Some(silent) = silent.text() {
            let why = format!("The workload is not scaled down while {silent}.");
            self.set(METRICS_COMPLETE, false, "ClusterSilent", &why);
        } else if let Some(bounded) = bounded.text() {
            self.set(
                METRICS_COMPLETE,
                true,
                "ValueBounded",
                &format!("A value is bounded: {bounded}."),
            );
        } else {
            let why = "Every cluster that has replicas reports.";
            self.set(METRICS_COMPLETE, true, "AllClustersReport", why);
        }
    }

    /// Returns the most of the `wanted` replicas that can be placed, and no fewer than there are unless fewer are wanted.
    fn placeable(&mut self, wanted: i32, mut obstacle: impl FnMut(i32) -> Option<Obstacle>) -> i32 {
        let current = self.status.current_replicas;
        let Some(mut found) = (wanted >= current).then(|| obstacle(wanted)).flatten() else {
            return wanted;
        };
        let (mut fits, mut fails) = (current, wanted);
        // A workload that has reached its limit is the usual case, so one more replica is tried first.
        let mut next = current.saturating_add(1);
        while fails - fits > 1 {
            match obstacle(next) {
                Some(nearer) => (fails, found) = (next, nearer),
                None => fits = next,
            }
            next = i32::midpoint(fits, fails);
        }
        let why = format!("{fails} replicas cannot be placed. {}", found.message);
        self.set(SCALING_LIMITED, true, &found.reason, &why);
        fits
    }

    fn scale_to(&mut self, desired: i32, cause: String) {
        let current = self.status.current_replicas;
        if desired == current {
            return;
        }
        let why =
            format!("The replicas were changed from {current} to {desired}, because {cause}.");
        self.set(ABLE_TO_SCALE, true, "SucceededRescale", &why);
        behavior::record_change(self.spec, &mut self.status, desired - current, self.now);
        self.status.desired_replicas = desired;
        self.status.last_scale_time = Some(Time(self.now));
        self.status.last_decision = Some(ScalingDecision {
            from: current,
            to: desired,
            reason: cause,
        });
    }
}
