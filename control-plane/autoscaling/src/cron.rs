//! The executions of a CronFederatedHPA. The time of each rule's next execution is in the status, so a time that passes while no control
//! plane runs is made up for.

use evenkeel_shared::{
    autoscaling::cron::{
        CronFederatedHPA, CronRule, CronSpec, CronStatus, Execution, ExecutionHistory,
    },
    condition,
    field::FieldError,
    time_zone,
};
use jiff::{Timestamp, tz::TimeZone};
use k8s_openapi::apimachinery::pkg::apis::meta::v1::Time;

use crate::schedule::Schedule;

pub const DEFAULT_HISTORY_LIMIT: i32 = 3;
const MAX_HISTORY_LIMIT: i32 = 32;
const MAX_NAME_BYTES: usize = 32;
const MAX_SCHEDULE_BYTES: usize = 1024;
const MAX_RULES: usize = 100;

/// What the due rules set, together.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct Change {
    pub replicas: Option<i32>,
    pub min_replicas: Option<i32>,
    pub max_replicas: Option<i32>,
}

fn schedule_of(rule: &CronRule) -> Option<Schedule> {
    let zone = (rule.time_zone.as_deref()).map_or(Some(TimeZone::UTC), time_zone::named)?;
    Schedule::parse(&rule.schedule, zone).ok()
}

fn observed_schedule(rule: &CronRule) -> String {
    let zone = rule.time_zone.as_deref().unwrap_or("UTC");
    format!("{} ({zone})", rule.schedule)
}

fn history_of<'a>(cron: &'a CronFederatedHPA, rule: &CronRule) -> Option<&'a ExecutionHistory> {
    let mut histories = cron.status.as_ref()?.execution_histories.iter();
    histories.find(|history| history.rule_name == rule.name)
}

/// Returns the latest time of a rule that has passed without an execution. An edit of its schedule drops such a time.
fn due_since(cron: &CronFederatedHPA, rule: &CronRule, now: Timestamp) -> Option<Timestamp> {
    let history = history_of(cron, rule).filter(|one| {
        one.observed_schedule == observed_schedule(rule) && rule.suspend != Some(true)
    })?;
    let next = history.next_execution_time.as_ref()?.0;
    if next > now {
        return None;
    }
    let latest = schedule_of(rule)?.latest_until(now);
    Some(latest.map_or(next, |latest| latest.max(next)))
}

/// Returns the rules that are due, in the order of their times, and what they set. Where they disagree the last one counts, so missed
/// times cause one change.
pub fn due(cron: &CronFederatedHPA, now: Timestamp) -> Option<(Vec<&str>, Change)> {
    let rules = cron.spec.rules.iter();
    let mut rules: Vec<_> = rules
        .filter_map(|rule| Some((due_since(cron, rule, now)?, rule)))
        .collect();
    rules.sort_by_key(|(time, _)| *time);
    let change = rules
        .iter()
        .fold(Change::default(), |all, (_, rule)| Change {
            replicas: rule.target_replicas.or(all.replicas),
            min_replicas: rule.target_min_replicas.or(all.min_replicas),
            max_replicas: rule.target_max_replicas.or(all.max_replicas),
        });
    let names: Vec<_> = rules.iter().map(|(_, rule)| rule.name.as_str()).collect();
    (!names.is_empty()).then_some((names, change))
}

/// Returns the status after the rules that are [`due`] were executed, or have met a `failure`.
pub fn next_status(cron: &CronFederatedHPA, failure: Option<&str>, now: Timestamp) -> CronStatus {
    let history = |rule: &CronRule| {
        let mut history = history_of(cron, rule).cloned().unwrap_or_default();
        if let Some(scheduled) = due_since(cron, rule, now) {
            let mut execution = Execution {
                schedule_time: Some(Time(scheduled)),
                execution_time: Some(Time(condition::whole_second(now))),
                ..Execution::default()
            };
            if let Some(failure) = failure {
                failure.clone_into(&mut execution.message);
                history.failed_executions.insert(0, execution);
            } else {
                execution.applied_replicas = rule.target_replicas;
                execution.applied_min_replicas = rule.target_min_replicas;
                execution.applied_max_replicas = rule.target_max_replicas;
                history.successful_executions.insert(0, execution);
            }
        }
        let kept = |limit: Option<i32>| {
            usize::try_from(limit.unwrap_or(DEFAULT_HISTORY_LIMIT)).unwrap_or(0)
        };
        (history.successful_executions).truncate(kept(rule.successful_history_limit));
        (history.failed_executions).truncate(kept(rule.failed_history_limit));
        let schedule = schedule_of(rule).filter(|_| rule.suspend != Some(true));
        ExecutionHistory {
            rule_name: rule.name.clone(),
            observed_schedule: observed_schedule(rule),
            next_execution_time: schedule.and_then(|one| one.next_after(now)).map(Time),
            ..history
        }
    };
    CronStatus {
        execution_histories: cron.spec.rules.iter().map(history).collect(),
    }
}

/// Returns a rule's latest execution if it has failed.
pub fn latest_failure(history: &ExecutionHistory) -> Option<&Execution> {
    let succeeded = history.successful_executions.first();
    let succeeded = succeeded.and_then(|one| one.execution_time.as_ref());
    (history.failed_executions.first()).filter(|one| one.execution_time.as_ref() > succeeded)
}

/// Returns a warning for each rule that an autoscaler with these bounds rejects, whichever other rules have been executed before.
pub fn unreachable_bounds(spec: &CronSpec, (min, max): (i32, i32)) -> Vec<String> {
    let rules = || spec.rules.iter().filter(|rule| rule.suspend != Some(true));
    let lowest = rules()
        .filter_map(|rule| rule.target_min_replicas)
        .fold(min, i32::min);
    let highest = rules()
        .filter_map(|rule| rule.target_max_replicas)
        .fold(max, i32::max);
    let fault = |rule: &CronRule| match (rule.target_min_replicas, rule.target_max_replicas) {
        (Some(least), None) if least > highest => Some(format!(
            "the rule {:?} will fail, because its targetMinReplicas of {least} exceeds the maxReplicas of {highest}; set targetMaxReplicas too",
            rule.name
        )),
        (None, Some(most)) if most < lowest => Some(format!(
            "the rule {:?} will fail, because its targetMaxReplicas of {most} is below the minReplicas of {lowest}; set targetMinReplicas too",
            rule.name
        )),
        _ => None,
    };
    rules().filter_map(fault).collect()
}

/// Validates the rules.
pub fn validate(spec: &CronSpec) -> Vec<FieldError> {
    if spec.rules.is_empty() {
        return vec![FieldError::required("spec.rules", "")];
    }
    if spec.rules.len() > MAX_RULES {
        return vec![FieldError::too_many(
            "spec.rules",
            spec.rules.len(),
            MAX_RULES,
        )];
    }
    let mut errors = Vec::new();
    for (index, rule) in spec.rules.iter().enumerate() {
        let path = |field: &str| format!("spec.rules[{index}].{field}");
        if rule.schedule.len() > MAX_SCHEDULE_BYTES {
            errors.push(FieldError::too_long(path("schedule"), MAX_SCHEDULE_BYTES));
            continue;
        }
        if rule.name.is_empty() {
            errors.push(FieldError::required(path("name"), ""));
        } else if rule.name.len() > MAX_NAME_BYTES {
            errors.push(FieldError::too_long(path("name"), MAX_NAME_BYTES));
        } else if spec.rules[..index].iter().any(|one| one.name == rule.name) {
            errors.push(FieldError::duplicate(
                path("name"),
                &rule.name.as_str().into(),
            ));
        }
        if let Some(zone) =
            (rule.time_zone.as_deref()).filter(|zone| time_zone::named(zone).is_none())
        {
            let why = "must be the IANA name of a time zone, such as Europe/Paris";
            errors.push(FieldError::invalid(path("timeZone"), &zone.into(), why));
        }
        let fault = match Schedule::parse(&rule.schedule, TimeZone::UTC) {
            Err(why) => Some(format!(
                "must have a minute, an hour, a day of the month, a month and a day of the week: {why}"
            )),
            Ok(schedule) => (schedule.next_after(Timestamp::UNIX_EPOCH).is_none())
                .then(|| "names a day that does not exist".to_owned()),
        };
        let schedule = rule.schedule.as_str().into();
        errors.extend(fault.map(|why| FieldError::invalid(path("schedule"), &schedule, &why)));
        validate_numbers(rule, spec.targets_autoscaler(), &path, &mut errors);
    }
    errors
}

fn validate_numbers(
    rule: &CronRule,
    targets_autoscaler: bool,
    path: &dyn Fn(&str) -> String,
    errors: &mut Vec<FieldError>,
) {
    let (min, max) = (rule.target_min_replicas, rule.target_max_replicas);
    let history = MAX_HISTORY_LIMIT;
    for (field, value, least, most) in [
        ("targetReplicas", rule.target_replicas, 0, i32::MAX),
        ("targetMinReplicas", min, 1, i32::MAX),
        ("targetMaxReplicas", max, min.unwrap_or(1).max(1), i32::MAX),
        (
            "successfulHistoryLimit",
            rule.successful_history_limit,
            1,
            history,
        ),
        ("failedHistoryLimit", rule.failed_history_limit, 0, history),
    ] {
        let why = match value {
            Some(value) if value < least => format!("must be at least {least}"),
            Some(value) if value > most => format!("must be at most {most}"),
            _ => continue,
        };
        errors.push(FieldError::invalid(path(field), &value.into(), &why));
    }
    if targets_autoscaler {
        let why = "a rule for a FederatedHPA sets targetMinReplicas, targetMaxReplicas or both";
        errors.extend(
            (min.or(max).is_none()).then(|| FieldError::required(path("targetMinReplicas"), why)),
        );
        errors.extend(
            (rule.target_replicas).map(|_| FieldError::forbidden(path("targetReplicas"), why)),
        );
    } else {
        let why = "a rule for a workload sets targetReplicas";
        errors.extend(
            (rule.target_replicas.is_none())
                .then(|| FieldError::required(path("targetReplicas"), why)),
        );
        errors.extend(min.map(|_| FieldError::forbidden(path("targetMinReplicas"), why)));
        errors.extend(max.map(|_| FieldError::forbidden(path("targetMaxReplicas"), why)));
    }
}
