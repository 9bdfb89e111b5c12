//! Measures the workloads that have a FederatedHPA, and reports sums over their pods.
//!
//! - [`sample`]: reads the member's pods and metrics APIs
//! - `pods`: sorts pods into the classes of Kubernetes' autoscaler

mod pods;
pub mod sample;

use std::{collections::BTreeMap, time::Duration};

use evenkeel_shared::autoscaling::report::{
    MetricsReport, PATH, REQUEST_ANNOTATION, Samples, WorkloadQuery, WorkloadSample,
};
use futures::{FutureExt as _, StreamExt as _, stream};
use rand::seq::SliceRandom as _;
use tokio::{sync::watch, time::Instant};

use self::sample::Sampler;
use crate::{client::ApiClient, status::watchers::ClusterState};

/// The time between two reports, until the control plane has named its own.
const DEFAULT_PERIOD: Duration = Duration::from_secs(15);
const MIN_PERIOD: Duration = Duration::from_millis(100);
/// The least time that a round of measurements may take. Otherwise it has two thirds of the period.
const MIN_ROUND: Duration = Duration::from_secs(6);
/// The member's own autoscalers are listed once in this many periods.
const PERIODS_PER_AUTOSCALER_LIST: u32 = 4;
/// How many namespaces are measured at a time, and how many workloads in each. One team's slow metrics then take one slot.
const CONCURRENCY: (usize, usize) = (8, 4);

/// Reports for as long as the Cluster asks for it, until the task is aborted.
pub(crate) async fn run(
    control: ApiClient,
    member: ApiClient,
    mut cluster: watch::Receiver<ClusterState>,
) {
    let (mut queries, mut period) = (Vec::<WorkloadQuery>::new(), DEFAULT_PERIOD);
    let (mut sampler, mut listed) = (Sampler::new(&member), None::<Instant>);
    loop {
        let asked = cluster.wait_for(|state| {
            let annotations = state.cluster.metadata.annotations.as_ref();
            annotations.is_some_and(|all| all.contains_key(REQUEST_ANNOTATION))
        });
        let Ok(name) = asked.await.map(|state| state.cluster.name().to_owned()) else {
            return std::future::pending().await;
        };
        let (started, mut due) = (Instant::now(), queries.clone());
        // A new query is answered at once, and then with the others.
        loop {
            let is_old = |at: Instant| at.elapsed() >= period * PERIODS_PER_AUTOSCALER_LIST;
            if !due.is_empty() && listed.is_none_or(is_old) {
                sampler.discover().await;
                listed = Some(Instant::now());
            }
            let samples = measure(&sampler, &due, (period * 2 / 3).max(MIN_ROUND)).await;
            let report = MetricsReport::new(&name, Samples { samples });
            let next = match control.create::<_, MetricsReport>(PATH, &report).await {
                Ok(response) => response.status.unwrap_or_default(),
                Err(error) => {
                    tracing::warn!(%error, "failed to report the metrics of autoscaled workloads");
                    // The member is not asked for samples that nobody takes.
                    queries.clear();
                    break;
                }
            };
            period = Duration::from_millis(next.period_milliseconds).max(MIN_PERIOD);
            due.clone_from(&next.queries);
            due.retain(|query| queries.iter().all(|known| known.id != query.id));
            queries = next.queries;
            if due.is_empty() || started.elapsed() >= period {
                break;
            }
        }
        tokio::time::sleep_until(started + period).await;
    }
}

/// Answers all queries within a time limit.
async fn measure(
    sampler: &Sampler,
    queries: &[WorkloadQuery],
    limit: Duration,
) -> Vec<WorkloadSample> {
    let deadline = Instant::now() + limit;
    let mut by_namespace = BTreeMap::<_, Vec<_>>::new();
    for query in queries {
        let sample = async move {
            let sampled = tokio::time::timeout_at(deadline, sampler.sample_with_pods(query)).await;
            let (sample, pods) = sampled.unwrap_or_else(|_| {
                let sample = WorkloadSample {
                    id: query.id.clone(),
                    error: "the member's metrics APIs are too slow for all its autoscalers"
                        .to_owned(),
                    ..WorkloadSample::default()
                };
                (sample, Vec::new())
            });
            (
                format!("{} {}", query.target.kind, query.target.name),
                sample,
                pods,
            )
        };
        (by_namespace.entry(&query.namespace).or_default()).push(sample);
    }
    let mut namespaces = Vec::new();
    for samples in by_namespace.into_values() {
        let samples = stream::iter(samples).buffer_unordered(CONCURRENCY.1);
        namespaces.push(samples.collect().map(without_overlaps));
    }
    // If not all fit into a round, it is not always the same ones that miss it.
    namespaces.shuffle(&mut rand::rng());
    let all = stream::iter(namespaces).buffer_unordered(CONCURRENCY.0);
    all.concat().await
}

/// Takes the workloads of one namespace with their samples and pods, and returns the samples. Those
/// that share a pod get an error, because each workload would be scaled for both.
fn without_overlaps(measured: Vec<(String, WorkloadSample, Vec<String>)>) -> Vec<WorkloadSample> {
    let (mut samples, mut owners) = (Vec::<WorkloadSample>::new(), BTreeMap::new());
    let error = |other: &str| {
        format!("the selector of {other}, which has an autoscaler too, selects some of them")
    };
    for (index, (target, sample, pods)) in measured.into_iter().enumerate() {
        samples.push(sample);
        for pod in pods {
            if let Some((earlier, other)) = owners.insert(pod, (index, target.clone())) {
                (samples[earlier].error, samples[index].error) = (error(&target), error(&other));
            }
        }
    }
    samples
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn workloads_that_share_a_pod_name_each_other() {
        let targets = ["web", "db", "canary"].map(String::from);
        let measured = targets
            .into_iter()
            .zip(["a b", "c", "b"])
            .map(|(target, pods)| {
                let pods = pods.split(' ').map(String::from).collect();
                (target, WorkloadSample::default(), pods)
            });
        let samples = without_overlaps(measured.collect());
        assert!(samples[0].error.contains("canary"));
        assert_eq!(samples[1].error, "");
        assert!(samples[2].error.contains("web"));
    }
}
