//! Where the requests for a workload go, and which GlobalEndpoints and DNSZones need attention.

use std::collections::BTreeMap;

use evenkeel_api::object::encode::without_managed_fields;
use evenkeel_control_plane_common::clock;
use evenkeel_control_plane_workloads::{
    propagation::templates_behind,
    traffic::{endpoints, zones},
};
use evenkeel_shared::{
    condition,
    traffic::{DNSZone, GlobalEndpoint, PUBLISHED, Target},
    well_known::READY,
};
use evenkeel_store::{ListQuery, Scope, Store};
use evenkeel_traffic::report::problem;
use prometheus_client::{
    collector::Collector,
    encoding::{DescriptorEncoder, EncodeMetric as _},
    metrics::{MetricType, gauge::ConstGauge},
};
use serde::{Deserialize, Serialize};

use super::{
    Reader, quoted,
    status::{Problem, Severity},
    workload::Workload,
};

/// A GlobalEndpoint that leads to a template.
#[derive(Clone, Debug, Default, Serialize, Deserialize)]
#[serde(default, rename_all = "camelCase")]
pub struct TrafficReport {
    pub name: String,
    pub hostname: String,
    pub targets: Vec<Target>,
    /// What needs attention, or else what the name servers have.
    pub message: String,
    pub is_problem: bool,
}

/// Returns the GlobalEndpoints of a namespace, or of all.
fn list(store: &Store, namespace: &str) -> Vec<GlobalEndpoint> {
    let scope = match namespace {
        "" => Scope::all(endpoints()),
        namespace => Scope::namespace(endpoints(), namespace),
    };
    let listing = store.list(&scope, &ListQuery::default(), &|_| true);
    let objects = listing.iter().flat_map(|listing| &listing.objects);
    objects
        .filter_map(|one| serde_json::from_slice(&without_managed_fields(&one.json)).ok())
        .collect()
}

impl Reader<'_> {
    fn endpoints(
        &self,
        namespace: &str,
        select: impl Fn(&GlobalEndpoint) -> bool,
    ) -> Vec<GlobalEndpoint> {
        let mut all = list(&self.reports.census.store, namespace);
        all.retain(|one| select(one) && self.may("get", &endpoints(), one.namespace(), one.name()));
        all
    }
}

impl Workload<'_> {
    pub(super) fn traffic(&self) -> Vec<TrafficReport> {
        let leading = (self.key.namespace()).map(|namespace| {
            self.reader
                .endpoints(namespace, |one| templates_behind(one).contains(&self.key))
        });
        let reports = leading.into_iter().flatten().map(|endpoint| {
            let (problem, name) = (problem(&endpoint, clock::now()), endpoint.name().to_owned());
            let status = endpoint.status.unwrap_or_default();
            let published =
                condition::find(&status.conditions, PUBLISHED).map(|one| one.message.clone());
            TrafficReport {
                name,
                hostname: endpoint.spec.hostname,
                targets: status.targets,
                is_problem: problem.is_some(),
                message: problem
                    .map(|one| one.message)
                    .or(published)
                    .unwrap_or_default(),
            }
        });
        reports.collect()
    }
}

pub(super) fn problems(reader: &Reader<'_>, namespace: &str) -> Vec<Problem> {
    let problems = reader
        .endpoints(namespace, |_| true)
        .into_iter()
        .filter_map(|endpoint| {
            let (found, namespace, name) = (
                problem(&endpoint, clock::now())?,
                endpoint.namespace(),
                endpoint.name(),
            );
            Some(Problem {
                severity: if found.is_partial {
                    Severity::Warning
                } else {
                    Severity::Critical
                },
                kind: GlobalEndpoint::KIND.to_owned(),
                namespace: namespace.to_owned(),
                name: name.to_owned(),
                state: found.reason,
                message: found.message,
                since: found.since,
                next_step: format!(
                    "kubectl describe globalendpoint {} -n {}",
                    quoted(name),
                    quoted(namespace)
                ),
                ..Problem::default()
            })
        });
    problems.chain(zone_problems(reader)).collect()
}

fn zone_problems(reader: &Reader<'_>) -> Vec<Problem> {
    const MAX_NAMED: usize = 5;
    let listing =
        reader
            .reports
            .census
            .store
            .list(&Scope::all(zones()), &ListQuery::default(), &|_| true);
    let mut problems = Vec::new();
    for object in listing.map_or_default(|listing| listing.objects) {
        let name = object.key.name();
        let status = serde_json::from_slice::<DNSZone>(&object.json)
            .ok()
            .and_then(|zone| zone.status);
        let Some(status) = status.filter(|_| reader.may("get", &zones(), "", name)) else {
            continue;
        };
        let about_zone = Problem {
            severity: Severity::Warning,
            kind: DNSZone::KIND.to_owned(),
            name: name.to_owned(),
            next_step: format!("kubectl describe dnszone {}", quoted(name)),
            ..Problem::default()
        };
        if let Some(ready) =
            condition::find(&status.conditions, READY).filter(|ready| ready.status == "False")
        {
            problems.push(Problem {
                state: ready.reason.clone(),
                message: ready.message.clone(),
                since: Some(ready.last_transition_time.0),
                ..about_zone
            });
        } else if !status.leftovers.is_empty() {
            let names: Vec<_> = status
                .leftovers
                .iter()
                .take(MAX_NAMED)
                .map(|leftover| leftover.hostname.as_str())
                .collect();
            let more = if status.leftovers.len() > MAX_NAMED {
                " and others"
            } else {
                ""
            };
            problems.push(Problem {
                state: "Leftovers".to_owned(),
                message: format!(
                    "The records of {}{more} have no GlobalEndpoint, and may lead to addresses that were given up. Delete them, or create the GlobalEndpoint again.",
                    names.join(", ")
                ),
                ..about_zone
            });
        }
    }
    problems
}

/// The gauge `evenkeel_global_endpoints`.
pub struct Gauges(pub Store);

impl std::fmt::Debug for Gauges {
    fn fmt(&self, formatter: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        formatter.write_str("Gauges")
    }
}

impl Collector for Gauges {
    fn encode(&self, mut encoder: DescriptorEncoder<'_>) -> std::fmt::Result {
        let all = evenkeel_runtime::off_worker_thread(|| list(&self.0, ""));
        // The series exists without a GlobalEndpoint too.
        let mut counts = BTreeMap::from([(("", "Healthy".to_owned()), 0_i64)]);
        for one in &all {
            let state = problem(one, clock::now())
                .map_or_else(|| "Healthy".to_owned(), |found| found.reason);
            *counts.entry((one.namespace(), state)).or_default() += 1;
        }
        let help = "GlobalEndpoints by namespace and state, which is Healthy or the reason of what needs attention";
        let mut family = encoder.encode_descriptor(
            "evenkeel_global_endpoints",
            help,
            None,
            MetricType::Gauge,
        )?;
        for ((namespace, state), count) in counts {
            ConstGauge::new(count).encode(
                family.encode_family(&[("workload_namespace", namespace), ("state", &state)])?,
            )?;
        }
        Ok(())
    }
}
