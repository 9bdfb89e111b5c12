//! The cost of many FederatedHPAs whose metrics are steady.

use std::time::Duration;

use evenkeel_shared::autoscaling::report::PATH;
use evenkeel_tests::{
    fleet::gauge::Gauge, harness::eventually, targets::record_figure, wire::Endpoint,
};
use futures::{StreamExt as _, TryStreamExt as _, stream};
use serde_json::{Value, json};
use tokio::task::JoinSet;

use crate::{LoadError, MissedTargets, objects, scale};

/// The default of `--horizontal-pod-autoscaler-sync-period`.
const PERIOD: Duration = Duration::from_secs(15);
const WRITERS: usize = 16;

/// Answers one cluster's queries as an agent would whose two pods of each workload are at their target.
async fn report(endpoint: Endpoint, phase: Duration) -> Result<(), LoadError> {
    tokio::time::sleep(phase).await;
    let mut connection = endpoint.connect().await?;
    let (mut samples, mut ticks) = (Vec::new(), tokio::time::interval(PERIOD));
    loop {
        ticks.tick().await;
        let body = json!({"apiVersion": "autoscaling.evenkeel.io/v1alpha1", "kind": "MetricsReport", "spec": {"samples": samples}});
        // An overloaded control plane may not answer in time.
        let Ok(response) = connection.post(PATH, &body).await else {
            connection = endpoint.connect().await?;
            continue;
        };
        let sample = |query: &Value| {
            let none = json!({"count": 0, "requests": 0});
            let sums = json!({"value": 160, "measured": {"count": 2, "requests": 200}, "unready": none, "missing": none});
            json!({"id": query["id"], "pods": 2, "readyPods": 2, "metrics": [sums]})
        };
        let response = response.json()?;
        let queries = response["status"]["queries"]
            .as_array()
            .into_iter()
            .flatten();
        samples = queries.map(sample).collect();
    }
}

async fn create(endpoint: &Endpoint, count: usize) -> Result<(), LoadError> {
    let path = format!(
        "/apis/autoscaling.karmada.io/v1alpha1/namespaces/{}/federatedhpas",
        objects::NAMESPACE
    );
    let write = async |writer: usize| {
        let mut connection = endpoint.connect().await?;
        for name in (writer..count)
            .step_by(WRITERS)
            .map(|number| format!("web-{number}"))
        {
            let body = json!({"apiVersion": "autoscaling.karmada.io/v1alpha1", "kind": "FederatedHPA", "metadata": {"name": name},
                "spec": {"scaleTargetRef": {"apiVersion": "apps/v1", "kind": "Deployment", "name": name}, "maxReplicas": 1000}});
            objects::create(&mut connection, &path, &body).await?;
        }
        Ok::<_, LoadError>(())
    };
    stream::iter(0..WRITERS)
        .map(write)
        .buffer_unordered(WRITERS)
        .try_collect()
        .await
}

pub async fn run(flags: &scale::Flags) -> Result<MissedTargets, LoadError> {
    let (mut control_plane, _agents) = scale::prepare(flags, &[]).await?;
    scale::place_workloads(&control_plane, flags).await?;
    scale::wait_until_idle(&control_plane).await;
    let pid = control_plane.process().pid();
    let measure = async || {
        let revision = async || {
            let list = control_plane.object("/api/v1/namespaces?limit=1").await?;
            let version = list["metadata"]["resourceVersion"]
                .as_str()
                .unwrap_or_default();
            Ok::<f64, LoadError>(version.parse()?)
        };
        let (before, gauge) = (revision().await?, Gauge::start(pid));
        tokio::time::sleep(flags.rest).await;
        Ok::<_, LoadError>((gauge.read(), revision().await? - before))
    };
    let (without, _) = measure().await?;

    let mut reporters = JoinSet::new();
    for index in 0..flags.clusters {
        let phase = PERIOD.mul_f64(index as f64 / flags.clusters as f64);
        let reporting = report(control_plane.agent_endpoint(&scale::name(index)), phase);
        reporters.spawn(async move { reporting.await.map_err(|error| error.to_string()) });
    }
    create(&control_plane.admin_endpoint(), flags.workloads).await?;
    let at_target = async || {
        let sum = async |name| control_plane.try_metric(name).await;
        let impaired = sum("evenkeel_autoscaler_impaired").await?;
        let ratios = sum("evenkeel_autoscaler_metric_ratio").await?;
        let holds = impaired < 0.5 && (ratios - flags.workloads as f64).abs() < 0.5;
        holds.then_some(()).ok_or(format!(
            "{ratios} are at their target, and {impaired} impaired"
        ))
    };
    eventually(
        "every autoscaler has its metric",
        scale::STAGE_TIMEOUT,
        async || {
            tokio::time::sleep(PERIOD).await;
            at_target().await
        },
    )
    .await;
    let (with, writes) = measure().await?;
    at_target().await?;
    if let Some(ended) = reporters.try_join_next() {
        return Err(format!("an agent has stopped reporting: {ended:?}").into());
    }
    println!(
        "without autoscalers: {without}\nwith {} autoscalers: {with}, and {writes} writes",
        flags.workloads
    );
    record_figure("autoscaler_cores", with.cores - without.cores);
    record_figure(
        "autoscaler_megabytes",
        with.resident_megabytes - without.resident_megabytes,
    );
    record_figure("autoscaler_writes", writes);
    Ok(Vec::from_iter(
        (writes > 0.0).then(|| format!("steady metrics caused {writes} writes")),
    ))
}
