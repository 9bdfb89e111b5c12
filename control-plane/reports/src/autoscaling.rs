//! What the autoscalers measure and decide, and which of them need attention.

use evenkeel_autoscaling::{cron, decision, metric};
use evenkeel_control_plane_workloads::autoscaling::{autoscalers, crons, targeting};
use evenkeel_shared::autoscaling::{FederatedHPA, ObjectReference, cron::CronFederatedHPA};
use evenkeel_store::{ListQuery, Resource, Scope};
use jiff::Timestamp;
use serde::{Deserialize, Serialize, de::DeserializeOwned};

use super::{
    Reader, quoted,
    status::{Problem, Severity},
    workload::Workload,
};

/// The FederatedHPA of a workload.
#[derive(Clone, Debug, Default, Serialize, Deserialize)]
#[serde(default, rename_all = "camelCase")]
pub struct AutoscalerReport {
    pub name: String,
    pub min_replicas: i32,
    pub max_replicas: i32,
    /// Each metric beside its target.
    pub metrics: Vec<String>,
    /// The latest change of the replicas, with its cause.
    pub last_decision: String,
    pub last_scale_time: Option<Timestamp>,
    /// What keeps it from following its metrics.
    pub problems: Vec<String>,
}

impl AutoscalerReport {
    fn of(autoscaler: &FederatedHPA) -> Self {
        let (spec, status) = (&autoscaler.spec, autoscaler.status.as_ref());
        let conditions = status.into_iter().flat_map(|status| &status.conditions);
        Self {
            name: autoscaler.name().to_owned(),
            min_replicas: spec.min_replicas.unwrap_or(1),
            max_replicas: spec.max_replicas,
            metrics: metric::with_values(spec, status)
                .map(|(metric, current)| metric.describe(current))
                .collect(),
            last_decision: (status.and_then(|status| status.last_decision.as_ref()))
                .map_or_default(|one| {
                    format!("{} → {} replicas, because {}", one.from, one.to, one.reason)
                }),
            last_scale_time: status.and_then(|status| Some(status.last_scale_time.as_ref()?.0)),
            problems: distinct(
                &conditions
                    .filter(|condition| decision::is_problem(condition))
                    .collect::<Vec<_>>(),
            ),
        }
    }
}

/// Returns the message of each problem. If no cluster can read a metric, two conditions say so, and one is enough.
fn distinct(
    problems: &[&k8s_openapi::apimachinery::pkg::apis::meta::v1::Condition],
) -> Vec<String> {
    let is_inactive = problems
        .iter()
        .any(|problem| problem.type_ == decision::SCALING_ACTIVE);
    problems
        .iter()
        .filter(|problem| !(is_inactive && problem.type_ == decision::METRICS_COMPLETE))
        .map(|problem| problem.message.clone())
        .collect()
}

impl Workload<'_> {
    /// Returns the template's FederatedHPAs that the user may read.
    pub(super) fn autoscalers(&self) -> Vec<AutoscalerReport> {
        let Some(namespace) = self.key.namespace() else {
            return Vec::new();
        };
        let target = ObjectReference {
            api_version: self.kind.api_version(),
            kind: self.kind.kind.to_owned(),
            name: self.key.name().to_owned(),
        };
        let all: Vec<FederatedHPA> = targeting(
            &self.reader.reports.census.store,
            autoscalers(),
            namespace,
            &target,
        );
        let readable = all.iter().filter(|one| {
            self.reader
                .may("get", &autoscalers(), namespace, one.name())
        });
        readable.map(AutoscalerReport::of).collect()
    }
}

/// Returns the problems that `find` sees in the objects of a namespace, or of all, as far as the user may read them.
fn problems_of<T: DeserializeOwned>(
    reader: &Reader<'_>,
    (resource, kind, short_name): (Resource, &str, &str),
    namespace: &str,
    find: impl Fn(&T) -> Option<Problem>,
) -> Vec<Problem> {
    let scope = match namespace {
        "" => Scope::all(resource.clone()),
        namespace => Scope::namespace(resource.clone(), namespace),
    };
    let listing = (reader.reports.census.store).list(&scope, &ListQuery::default(), &|_| true);
    let objects = listing.iter().flat_map(|listing| &listing.objects);
    let problems = objects.filter_map(|object| {
        let (namespace, name) = (object.key.namespace()?, object.key.name());
        let json = evenkeel_api::object::encode::without_managed_fields(&object.json);
        let problem = match serde_json::from_slice(&json) {
            Ok(decoded) => find(&decoded)?,
            // An object that was stored under a CRD has not been validated.
            Err(error) => Problem {
                state: "AutoscalingImpaired".to_owned(),
                message: format!("The stored object is not valid, so it scales nothing: {error}."),
                ..Problem::default()
            },
        };
        reader
            .may("get", &resource, namespace, name)
            .then(|| Problem {
                severity: Severity::Warning,
                kind: kind.to_owned(),
                namespace: namespace.to_owned(),
                name: name.to_owned(),
                next_step: format!(
                    "kubectl describe {short_name} {} -n {}",
                    quoted(name),
                    quoted(namespace)
                ),
                ..problem
            })
    });
    problems.collect()
}

/// Returns the FederatedHPAs that do not follow their metrics, and the CronFederatedHPAs whose latest execution has failed.
pub(super) fn problems(reader: &Reader<'_>, namespace: &str) -> Vec<Problem> {
    let of_autoscaler = |autoscaler: &FederatedHPA| {
        let mut conditions = autoscaler.status.as_ref()?.conditions.iter();
        let first = conditions.find(|one| decision::is_problem(one))?;
        let report = AutoscalerReport::of(autoscaler);
        let mut sentences = report.problems;
        if !report.metrics.is_empty() {
            sentences.push(format!("Now {}", report.metrics.join(", and ")));
        }
        sentences.truncate(2);
        let sentences = sentences.iter().map(|one| one.trim_end_matches('.'));
        Some(Problem {
            state: "AutoscalingImpaired".to_owned(),
            message: sentences.collect::<Vec<_>>().join(". ") + ".",
            since: Some(first.last_transition_time.0),
            ..Problem::default()
        })
    };
    let of_cron = |object: &CronFederatedHPA| {
        let mut histories = object.status.as_ref()?.execution_histories.iter();
        let (rule, failure) =
            histories.find_map(|one| Some((&one.rule_name, cron::latest_failure(one)?)))?;
        Some(Problem {
            state: "ScheduledScalingFailed".to_owned(),
            message: format!("The rule {rule} has failed: {}", failure.message),
            since: failure.execution_time.as_ref().map(|time| time.0),
            ..Problem::default()
        })
    };
    let mut problems = problems_of(
        reader,
        (autoscalers(), FederatedHPA::KIND, "fhpa"),
        namespace,
        of_autoscaler,
    );
    problems.extend(problems_of(
        reader,
        (crons(), CronFederatedHPA::KIND, "cronfhpa"),
        namespace,
        of_cron,
    ));
    problems
}
