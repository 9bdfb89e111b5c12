//! `batch/v1`: Job and CronJob, as resource templates.

mod cron;
mod job;

use std::sync::Arc;

use evenkeel_api::{
    kind::{Column, FieldMapping, Kind, RequestContext, Strategy},
    status::StatusError,
};
use evenkeel_shared::field::FieldError;
use jiff::Timestamp;
use serde_json::{Map, Value, json};

use self::job::{NAME_LABELS, UID_LABELS};
use super::{
    apps::{containers, images, selector, validation},
    pod_spec,
};
use crate::{
    builtin,
    column::{CONTAINERS, IMAGES, age, shown, wide},
    field_errors::{FieldErrors, FieldPath},
    json,
    json::{as_str, at, child, drop_empty, fill, is_true, items, number, text},
    print, status,
};

pub(crate) fn kinds() -> Vec<Kind> {
    vec![
        Kind {
            short_names: &["cj"],
            categories: &["all"],
            columns: cron_job_columns(),
            subresources: vec![status()],
            strategy: Arc::new(CronJob),
            generation: true,
            unconditional_update: true,
            ..builtin("batch", "v1", "CronJob", "cronjobs", "cronjob")
        },
        Kind {
            categories: &["all"],
            columns: job_columns(),
            subresources: vec![status()],
            selectable_fields: &["status.successful"],
            field_places: &[FieldMapping {
                field: "status.successful",
                path: "status.succeeded",
                absent: "0",
            }],
            strategy: Arc::new(Job),
            generation: true,
            unconditional_update: true,
            rechecked: true,
            ..builtin("batch", "v1", "Job", "jobs", "job")
        },
    ]
}

fn job_columns() -> Vec<Column> {
    vec![
        shown("Status", "string", "Status of the job.", |object, _| {
            job_status(object).into()
        }),
        shown(
            "Completions",
            "string",
            "The number of pods which reached phase Succeeded. The value increases monotonically for a given spec. However, it may decrease in reaction to scale down of elastic indexed jobs.",
            |object, _| completions(object).into(),
        ),
        shown(
            "Duration",
            "string",
            "Time required to complete the job.",
            job_duration,
        ),
        age(),
        wide("Containers", "string", CONTAINERS, containers),
        wide("Images", "string", IMAGES, images),
        wide(
            "Selector",
            "string",
            "A label query over pods that should match the pod count. Normally, the system sets this field for you. More info: https://kubernetes.io/docs/concepts/overview/working-with-objects/labels/#label-selectors",
            selector,
        ),
    ]
}

fn job_status(object: &Value) -> &'static str {
    let conditions = ["Complete", "Failed"];
    if let Some(done) = conditions.into_iter().find(|done| is_true(object, done)) {
        return done;
    }
    if !at(object, "/metadata/deletionTimestamp").is_null() {
        return "Terminating";
    }
    [
        ("Suspended", "Suspended"),
        ("FailureTarget", "FailureTarget"),
        ("SuccessCriteriaMet", "SuccessCriteriaMet"),
    ]
    .into_iter()
    .find(|(condition, _)| is_true(object, condition))
    .map_or("Running", |(_, shown)| shown)
}

fn completions(object: &Value) -> String {
    let done = number(object, "/status/succeeded");
    match at(object, "/spec/completions").as_i64() {
        Some(desired) => format!("{done}/{desired}"),
        None => match number(object, "/spec/parallelism") {
            parallel if parallel > 1 => format!("{done}/1 of {parallel}"),
            _ => format!("{done}/1"),
        },
    }
}

fn job_duration(object: &Value, now: Timestamp) -> Value {
    let Some(start) = print::timestamp(object, "/status/startTime") else {
        return "".into();
    };
    let end = print::timestamp(object, "/status/completionTime").unwrap_or(now);
    print::duration(end.as_second() - start.as_second()).into()
}

fn cron_job_columns() -> Vec<Column> {
    vec![
        shown(
            "Schedule",
            "string",
            "The schedule in Cron format, see https://en.wikipedia.org/wiki/Cron.",
            |object, _| text(object, "/spec/schedule").into(),
        ),
        shown(
            "Timezone",
            "string",
            "The time zone name for the given schedule, see https://en.wikipedia.org/wiki/List_of_tz_database_time_zones. If not specified, this will default to the time zone of the kube-controller-manager process. The set of valid time zone names and the time zone offset is loaded from the system-wide time zone database by the API server during CronJob validation and the controller manager during execution. If no system-wide time zone database can be found a bundled version of the database is used instead. If the time zone name becomes invalid during the lifetime of a CronJob or due to a change in host configuration, the controller will stop creating new new Jobs and will create a system event with the reason UnknownTimeZone. More information can be found in https://kubernetes.io/docs/concepts/workloads/controllers/cron-jobs/#time-zones",
            |object, _| print::scalar(object, "/spec/timeZone", print::NONE).into(),
        ),
        shown(
            "Suspend",
            "boolean",
            "This flag tells the controller to suspend subsequent executions, it does not apply to already started executions.  Defaults to false.",
            |object, _| match at(object, "/spec/suspend") {
                Value::Bool(true) => "True".into(),
                Value::Bool(false) => "False".into(),
                _ => "<unset>".into(),
            },
        ),
        shown(
            "Active",
            "integer",
            "A list of pointers to currently running jobs.",
            |object, _| items(object, "/status/active").len().into(),
        ),
        shown(
            "Last Schedule",
            "string",
            "Information when was the last time the job was successfully scheduled.",
            |object, now| match print::timestamp(object, "/status/lastScheduleTime") {
                Some(_) => print::since(object, "/status/lastScheduleTime", now).into(),
                None => print::NONE.into(),
            },
        ),
        age(),
        wide("Containers", "string", CONTAINERS, |object, now| {
            containers(at(object, "/spec/jobTemplate"), now)
        }),
        wide("Images", "string", IMAGES, |object, now| {
            images(at(object, "/spec/jobTemplate"), now)
        }),
        wide(
            "Selector",
            "string",
            "A label query over pods that should match the pod count. Normally, the system sets this field for you. More info: https://kubernetes.io/docs/concepts/overview/working-with-objects/labels/#label-selectors",
            |object, now| selector(at(object, "/spec/jobTemplate"), now),
        ),
    ]
}

struct Job;

impl Strategy for Job {
    fn orphans_by_default(&self) -> Option<&'static str> {
        Some(
            "child pods are preserved by default when jobs are deleted; set propagationPolicy=Background to remove them or set propagationPolicy=Orphan to suppress this warning",
        )
    }

    fn default(&self, object: &mut Value) {
        drop_empty(object);
        let labels = at(object, "/spec/template/metadata/labels").clone();
        if labels.as_object().is_some_and(|labels| !labels.is_empty())
            && let Some(metadata) = child(object, "metadata")
            && metadata["labels"].as_object().is_none_or(Map::is_empty)
        {
            metadata["labels"] = labels;
        }
        let Some(spec) = child(object, "spec") else {
            return;
        };
        if spec["completions"].is_null() && spec["parallelism"].is_null() {
            fill(spec, "completions", 1);
        }
        fill(spec, "parallelism", 1);
        let is_per_index = !spec["backoffLimitPerIndex"].is_null();
        fill(
            spec,
            "backoffLimit",
            if is_per_index { i32::MAX } else { 6 },
        );
        if let Some(policy) = spec.get_mut("podFailurePolicy") {
            for rule in json::each_mut(policy, "rules") {
                for condition in json::each_mut(rule, "onPodConditions") {
                    fill(condition, "status", "True");
                }
            }
        }
        fill(spec, "manualSelector", false);
        fill(spec, "completionMode", "NonIndexed");
        fill(spec, "suspend", false);
        let replacement = if spec["podFailurePolicy"].is_null() {
            "TerminatingOrFailed"
        } else {
            "Failed"
        };
        fill(spec, "podReplacementPolicy", replacement);
        pod_spec::template(spec);
    }

    fn prepare_create(&self, ctx: &RequestContext, object: &mut Value) -> Result<(), StatusError> {
        if at(object, "/spec/manualSelector") != true {
            generate_selector(object, ctx.labelled);
        }
        fill(object, "status", json!({}));
        Ok(())
    }

    fn check(&self, new: &Value, old: Option<&Value>, errors: &mut Vec<FieldError>) {
        let mut faults = FieldErrors::default();
        job::job(new, &mut faults);
        if let Some(old) = old {
            // kube-apiserver reports every error twice on update.
            job::job(new, &mut faults);
            job::validate_update(new, old, &mut faults);
        }
        errors.extend(faults.into_vec());
    }

    fn check_part(&self, part: &str, new: &Value, old: &Value, errors: &mut Vec<FieldError>) {
        // A write to the status subresource cannot change the spec.
        if part != "status" {
            self.check(new, Some(old), errors);
        }
    }

    fn check_reported(&self, new: &Value, old: &Value, errors: &mut Vec<FieldError>) {
        let mut faults = FieldErrors::default();
        job::status::change(new, old, &mut faults);
        errors.extend(faults.into_vec());
    }

    fn warnings(&self, new: &Value, old: Option<&Value>) -> Vec<String> {
        let template = &new["spec"]["template"];
        validation::warnings(new, old, template, FieldPath::Root("spec.template"), true)
    }
}

/// Generates the selector and pod labels from the Job's UID and name. Unless the request gave the Job labels of its own
/// (`labelled`), the Job gets these labels too.
fn generate_selector(object: &mut Value, labelled: bool) {
    let uid = text(object, "/metadata/uid").to_owned();
    let name = text(object, "/metadata/name").to_owned();
    if uid.is_empty() {
        return;
    }
    let add_labels = |holder: &mut Value| {
        if let Some(labels) = child(holder, "labels") {
            for label in UID_LABELS {
                fill(labels, label, uid.as_str());
            }
            for label in NAME_LABELS {
                fill(labels, label, name.as_str());
            }
        }
    };
    if !labelled && let Some(metadata) = child(object, "metadata") {
        add_labels(metadata);
    }
    let Some(spec) = child(object, "spec") else {
        return;
    };
    if let Some(metadata) = child(spec, "template").and_then(|template| child(template, "metadata"))
    {
        add_labels(metadata);
    }
    if let Some(labels) =
        child(spec, "selector").and_then(|selector| child(selector, "matchLabels"))
    {
        fill(labels, UID_LABELS[0], uid.as_str());
    }
}

struct CronJob;

/// Leaves 11 of the 63 characters for the suffix of the Job names.
const MAX_NAME_LEN: usize = 52;

impl Strategy for CronJob {
    fn default(&self, object: &mut Value) {
        drop_empty(object);
        let Some(spec) = child(object, "spec") else {
            return;
        };
        fill(spec, "concurrencyPolicy", "Allow");
        fill(spec, "suspend", false);
        fill(spec, "successfulJobsHistoryLimit", 3);
        fill(spec, "failedJobsHistoryLimit", 1);
        if let Some(job) = child(spec, "jobTemplate") {
            fill(job, "metadata", json!({}));
            if let Some(spec) = child(job, "spec") {
                pod_spec::template(spec);
            }
        }
    }

    fn prepare_create(&self, _: &RequestContext, object: &mut Value) -> Result<(), StatusError> {
        fill(object, "status", json!({}));
        Ok(())
    }

    fn check(&self, new: &Value, old: Option<&Value>, errors: &mut Vec<FieldError>) {
        let (spec, at, mut faults) = (
            &new["spec"],
            FieldPath::Root("spec"),
            FieldErrors::default(),
        );
        let (schedule, field_path) = (as_str(&spec["schedule"]), at.field("schedule"));
        if schedule.is_empty() {
            faults.required(field_path, "");
        } else {
            if let Err(wrong) = cron::check(schedule) {
                faults.invalid(field_path, schedule, &wrong);
            }
            let had_zone = old.is_some_and(|old| text(old, "/spec/schedule").contains("TZ"));
            let why = match (had_zone, spec["timeZone"].is_null()) {
                (false, _) => "cannot use TZ or CRON_TZ in schedule, use timeZone field instead",
                (true, false) => "cannot use both timeZone field and TZ or CRON_TZ in schedule",
                (true, true) => "",
            };
            if schedule.contains("TZ") && !why.is_empty() {
                faults.invalid(field_path, schedule, why);
            }
        }
        cron::time_zone(&spec["timeZone"], at.field("timeZone"), &mut faults);
        let policies = ["Allow", "Forbid", "Replace"];
        let policy = &spec["concurrencyPolicy"];
        faults.required_one_of(at.field("concurrencyPolicy"), policy, &policies);
        let counts = [
            "startingDeadlineSeconds",
            "successfulJobsHistoryLimit",
            "failedJobsHistoryLimit",
        ];
        faults.none_negative(spec, at, &counts);
        job::template(&spec["jobTemplate"], at.field("jobTemplate"), &mut faults);
        let name = as_str(&new["metadata"]["name"]);
        if old.is_none() && name.len() > MAX_NAME_LEN {
            let why = format!("must be no more than {MAX_NAME_LEN} characters");
            faults.invalid(FieldPath::Root("metadata.name"), name, &why);
        }
        errors.extend(faults.into_vec());
    }

    fn warnings(&self, new: &Value, old: Option<&Value>) -> Vec<String> {
        let template = &new["spec"]["jobTemplate"]["spec"]["template"];
        let at = FieldPath::Root("spec.jobTemplate.spec.template");
        validation::warnings(new, old, template, at, true)
    }
}
