//! The cost of many soaking rollouts with a metric check each, and what they do to heartbeats.

use std::{
    sync::{
        Arc,
        atomic::{AtomicU32, Ordering},
    },
    time::Duration,
};

use evenkeel_tests::{
    fleet::gauge::Gauge,
    harness::{ControlPlane, free_port},
    targets::record_figure,
};
use serde_json::json;
use tokio::{
    io::{AsyncBufReadExt as _, AsyncWriteExt as _, BufReader},
    net::{TcpListener, TcpStream},
    time::{Instant, sleep},
};

use crate::{LoadError, MissedTargets, latency::median, objects, scale};

const API: &str = "/apis/rollout.evenkeel.io/v1alpha1";
const LEASE: &str = "/apis/coordination.k8s.io/v1/namespaces/karmada-cluster/leases/load-0001";
const INTERVAL: Duration = Duration::from_secs(10);
/// A renewal that takes longer counts as delayed. It is a tenth of the time between two.
const DELAYED: Duration = Duration::from_secs(1);

/// Answers each query of one connection with 0.
async fn answer(connection: TcpStream, queries: Arc<AtomicU32>) -> std::io::Result<()> {
    let body = json!({"status": "success", "data": {"resultType": "scalar", "result": [0, "0"]}})
        .to_string();
    let response = format!(
        "HTTP/1.1 200 OK\r\nContent-Length: {}\r\n\r\n{body}",
        body.len()
    );
    let mut lines = BufReader::new(connection).lines();
    while let Some(line) = lines.next_line().await? {
        if line.is_empty() {
            queries.fetch_add(1, Ordering::Relaxed);
            lines.get_mut().write_all(response.as_bytes()).await?;
        }
    }
    Ok(())
}

/// Renews a lease ten times a second, and records the figures of that time. Returns the longest renewal.
async fn measure(
    control_plane: &ControlPlane,
    pid: u32,
    prefix: &str,
    length: Duration,
) -> Result<Duration, LoadError> {
    let mut agent = control_plane.agent_endpoint("load-0001").connect().await?;
    let (gauge, end, mut renewals) = (Gauge::start(pid), Instant::now() + length, Vec::new());
    while Instant::now() < end {
        sleep(Duration::from_millis(100)).await;
        let renewal =
            json!({"spec": {"renewTime": format!("{:.6}", evenkeel_tests::clock::now())}});
        let started = Instant::now();
        let renewed = agent.patch(LEASE, &renewal).await?;
        renewals.push(started.elapsed());
        if !renewed.code.is_success() {
            return Err(renewed.text().into());
        }
    }
    let (usage, longest) = (
        gauge.read(),
        renewals.iter().copied().max().unwrap_or_default(),
    );
    for (name, value) in [
        ("cores", usage.cores),
        ("renewal_ms", median(renewals)),
        ("longest_renewal_ms", longest.as_secs_f64() * 1e3),
    ] {
        println!("{prefix} checks: {name} {value:.3}");
        record_figure(&format!("{prefix}_checks_{name}"), value);
    }
    Ok(longest)
}

pub async fn run(flags: &scale::Flags) -> Result<MissedTargets, LoadError> {
    let (port, queries) = (free_port(), Arc::new(AtomicU32::new(0)));
    let (listener, counter) = (
        TcpListener::bind(("127.0.0.1", port)).await?,
        Arc::clone(&queries),
    );
    tokio::spawn(async move {
        while let Ok((connection, _)) = listener.accept().await {
            tokio::spawn(answer(connection, Arc::clone(&counter)));
        }
    });
    let (mut control_plane, _agents) = scale::prepare(flags, &[]).await?;
    let (pid, mut admin) = (
        control_plane.process().pid(),
        control_plane.admin_endpoint().connect().await?,
    );
    let mut stage =
        json!({"name": "all", "labelSelector": {}, "maxConcurrency": "100%", "soak": "1h"});
    for (kind, plural, spec) in [
        (
            "MetricProvider",
            "metricproviders",
            json!({"url": format!("http://127.0.0.1:{port}")}),
        ),
        (
            "RolloutStrategy",
            "rolloutstrategies",
            json!({"stageFirstRevision": true, "stages": [stage]}),
        ),
    ] {
        let body = json!({"apiVersion": "rollout.evenkeel.io/v1alpha1", "kind": kind, "metadata": {"name": "load"}, "spec": spec});
        objects::create(&mut admin, &format!("{API}/{plural}"), &body).await?;
    }
    // The health reports of a cluster count once it has been Ready for 45 s.
    sleep(Duration::from_secs(45)).await;
    scale::place_staged(&control_plane, flags, Some("load")).await?;
    scale::wait_until_idle(&control_plane).await;
    measure(&control_plane, pid, "without", flags.rest).await?;

    stage["checks"] = json!([{"name": "errors", "provider": "load", "query": r#"errors{app="${workload.name}"}"#, "max": 1, "interval": format!("{}s", INTERVAL.as_secs())}]);
    let mut admin = control_plane.admin_endpoint().connect().await?;
    admin
        .patch(
            &format!("{API}/rolloutstrategies/load"),
            &json!({"spec": {"stages": [stage]}}),
        )
        .await?;
    let longest = measure(&control_plane, pid, "with", flags.rest).await?;
    let rate = f64::from(queries.load(Ordering::Relaxed)) / flags.rest.as_secs_f64();
    println!("{rate:.0} queries a second");
    record_figure("queries_per_second", rate);
    let due = flags.workloads as f64 / INTERVAL.as_secs_f64();
    let missed = [
        (longest > DELAYED).then(|| format!("a lease renewal took {longest:?}")),
        (rate < 0.8 * due).then(|| format!("{rate:.0} of {due:.0} queries a second were sent")),
    ];
    Ok(missed.into_iter().flatten().collect())
}
