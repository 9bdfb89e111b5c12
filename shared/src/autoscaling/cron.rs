//! CronFederatedHPA (`autoscaling.karmada.io/v1alpha1`).

use k8s_openapi::apimachinery::pkg::apis::meta::v1::Time;

use super::{FederatedHPA, GROUP, ObjectReference};
use crate::wire::{object, wire};

object! {
    /// CronFederatedHPA sets the replicas of a resource template, or the bounds of a FederatedHPA, at scheduled times.
    CronFederatedHPA, "cronfederatedhpas" in "autoscaling.karmada.io" / "v1alpha1", NamespaceResourceScope,
    CronSpec, CronStatus
}

wire! {
    /// What is scaled, and when.
    pub struct CronSpec {
        /// The resource template or the FederatedHPA. Required.
        pub scale_target_ref: ObjectReference,
        /// The scheduled changes. At least one is required.
        pub rules: Vec<CronRule>,
    }

    /// A scheduled change.
    pub struct CronRule {
        /// The unique name of the rule, with at most 32 characters. Renaming a rule drops its history.
        pub name: String,
        /// A cron schedule with five fields, such as `0 8 * * 1-5`. Required.
        pub schedule: String,
        /// The IANA time zone of the schedule, such as `Europe/Paris`. Defaults to UTC.
        pub time_zone: Option<String>,
        /// Whether the rule is not executed. The times that pass meanwhile are not made up for.
        pub suspend: Option<bool>,
        /// The replicas to give a resource template.
        pub target_replicas: Option<i32>,
        /// The `minReplicas` to give a FederatedHPA.
        pub target_min_replicas: Option<i32>,
        /// The `maxReplicas` to give a FederatedHPA.
        pub target_max_replicas: Option<i32>,
        /// How many successful executions the status lists, from 1 to 32. Defaults to 3.
        pub successful_history_limit: Option<i32>,
        /// How many failed executions the status lists, from 0 to 32. Defaults to 3.
        pub failed_history_limit: Option<i32>,
    }

    /// The past and the next executions.
    pub struct CronStatus {
        /// The history of each rule.
        pub execution_histories: Vec<ExecutionHistory>,
    }

    /// The executions of one rule.
    pub struct ExecutionHistory {
        /// The name of the rule.
        pub rule_name: String,
        /// When the rule is next executed. A suspended rule has no such time.
        pub next_execution_time: Option<Time>,
        /// The schedule and the time zone that `nextExecutionTime` was computed from.
        pub observed_schedule: String,
        /// The successful executions, newest first.
        pub successful_executions: Vec<Execution>,
        /// The failed executions, newest first.
        pub failed_executions: Vec<Execution>,
    }

    /// One execution of a rule.
    pub struct Execution {
        /// When the execution was due.
        pub schedule_time: Option<Time>,
        /// When the execution took place.
        pub execution_time: Option<Time>,
        /// The replicas that the rule gave the resource template.
        pub applied_replicas: Option<i32>,
        /// The `minReplicas` that the rule gave the FederatedHPA.
        pub applied_min_replicas: Option<i32>,
        /// The `maxReplicas` that the rule gave the FederatedHPA.
        pub applied_max_replicas: Option<i32>,
        /// Why the execution failed.
        pub message: String,
    }
}

impl CronSpec {
    /// Returns whether the target is a FederatedHPA.
    pub fn targets_autoscaler(&self) -> bool {
        self.scale_target_ref.group() == GROUP && self.scale_target_ref.kind == FederatedHPA::KIND
    }
}
