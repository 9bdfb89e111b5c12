//! MetricProvider (`rollout.evenkeel.io/v1alpha1`), the checks of a stage, and their measurements.

use std::collections::BTreeMap;

use k8s_openapi::apimachinery::pkg::apis::meta::v1::Time;

use crate::{
    cluster::LocalSecretReference,
    wire::{object, wire, words},
};

/// The default of a check's `interval`.
pub const DEFAULT_INTERVAL: &str = "1m";

/// What a provider has answered to a query.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Sample {
    /// The number, as the provider has written it.
    pub value: String,
    /// The time that it gives for the number, in seconds since 1970.
    pub time: Option<i64>,
}

object! {
    /// MetricProvider names a Prometheus-compatible API, which the checks of a RolloutStrategy query.
    MetricProvider, "metricproviders" in "rollout.evenkeel.io" / "v1alpha1", ClusterResourceScope, MetricProviderSpec
}

words! {
    /// What a measurement says.
    pub enum MeasurementResult {
        /// The value is within the check's bounds.
        Passed = "Passed",
        /// The value is outside them.
        Failed = "Failed",
        /// The provider has given no number.
        NoData = "NoData",
    }
}

wire! {
    /// Where the API is. Exactly one of `url` and `service` is set.
    pub struct MetricProviderSpec {
        /// The URL below which the control plane finds `/api/v1/query`.
        pub url: String,
        /// The Secret for `url`, with the key `token`, or `username` and `password`. Its `ca.crt` replaces the system's CAs.
        /// For a cloud's managed Prometheus it is a cloud credential, as for a HostedCluster.
        pub secret_ref: Option<LocalSecretReference>,
        /// Further headers for `url`, such as `X-Scope-OrgID`.
        pub headers: BTreeMap<String, String>,
        /// A Service that each member has. The agent of the measured cluster reaches it through its API server.
        pub service: Option<MemberService>,
    }

    /// A Service in a member.
    pub struct MemberService {
        /// The namespace of the Service. Required.
        pub namespace: String,
        /// The name of the Service. Required.
        pub name: String,
        /// The number of the Service's port. Required.
        pub port: i32,
        /// `http` (default) or `https`.
        pub scheme: String,
        /// The path below which `/api/v1/query` is, such as `/prometheus`.
        pub path: String,
    }

    /// A query, and the bounds of its value.
    pub struct MetricCheck {
        /// The name of the check. Required.
        pub name: String,
        /// The name of the MetricProvider. Required.
        pub provider: String,
        /// A PromQL query that gives one number. Its strings may have `${workload.name}`, `${workload.namespace}`, the
        /// `${cluster.…}` variables of overrides, and after `=~` the lists `${stage.clusters}` and `${stable.clusters}`. Required.
        pub query: String,
        /// The lowest value that passes. At least one of `min` and `max` is required.
        pub min: Option<f64>,
        /// The highest value that passes.
        pub max: Option<f64>,
        /// The time before the first measurement, and between two. Defaults to `1m`.
        pub interval: String,
        /// The failed measurements that are tolerated in one cluster. Defaults to 0.
        pub failure_limit: i32,
    }

    /// The measurements of one check in one cluster.
    pub struct CheckStatus {
        /// The name of the check.
        pub name: String,
        /// The name of the cluster.
        pub cluster: String,
        /// The revision that is measured. It is 0 in a FleetUpgrade.
        pub revision: i64,
        /// A digest of the check's provider, query and bounds. An edit of those starts the count again.
        pub digest: String,
        /// The lowest value that passes.
        pub min: Option<f64>,
        /// The highest value that passes.
        pub max: Option<f64>,
        /// The number of failed measurements, including those that are no longer listed.
        pub failures: i32,
        /// Why the last measurement has not passed.
        pub message: String,
        /// The last measurements, oldest first.
        pub measurements: Vec<Measurement>,
    }

    /// One answer to a query.
    pub struct Measurement {
        /// When the provider answered.
        pub time: Option<Time>,
        /// The number, which may be `inf`. It is unset without data.
        pub value: String,
        /// What the number says.
        pub result: Option<MeasurementResult>,
    }
}
