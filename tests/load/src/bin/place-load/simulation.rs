//! The cost of simulating the loss of a region, beside the first scheduling pass over the same fleet, and what it delays.

use std::time::Duration;

use evenkeel_tests::{
    harness::{ControlPlane, process::cpu_time},
    wire::Connection,
};
use serde_json::{Value, json};
use tokio::time::Instant;

use crate::{LoadError, MissedTargets, latency::median, objects, scale};

const SIMULATIONS: &str = "/apis/placement.evenkeel.io/v1alpha1/placementsimulations";
const LEASE: &str = "/apis/coordination.k8s.io/v1/namespaces/karmada-cluster/leases/load-0001";
const ROUNDS: usize = 21;

/// Simulates the loss of one of the eight regions. Returns the time and the response's body.
async fn simulate(connection: &mut Connection) -> Result<(Duration, Value), LoadError> {
    let body = json!({"apiVersion": "placement.evenkeel.io/v1alpha1", "kind": "PlacementSimulation",
        "spec": {"without": {"domains": [{"key": "region", "value": "region-0"}]}}});
    let started = Instant::now();
    let response = connection.post(SIMULATIONS, &body).await?;
    let took = started.elapsed();
    if response.code.is_success() {
        Ok((took, response.json()?))
    } else {
        Err(response.text().into())
    }
}

/// Returns the median milliseconds from creating a workload until it is scheduled, and of a lease renewal.
async fn probe(control_plane: &ControlPlane, prefix: &str) -> Result<[f64; 2], LoadError> {
    let mut admin = control_plane.admin_endpoint().connect().await?;
    let mut agent = control_plane.agent_endpoint("load-0001").connect().await?;
    let (mut placements, mut renewals) = (Vec::new(), Vec::new());
    for round in 0..ROUNDS {
        tokio::time::sleep(Duration::from_millis(150)).await;
        let mut lease = agent.get(LEASE).await?.json()?;
        lease["spec"]["renewTime"] = format!("{:.6}", evenkeel_tests::clock::now()).into();
        let started = Instant::now();
        let renewed = agent.put(LEASE, &lease).await?;
        renewals.push(started.elapsed());
        if !renewed.code.is_success() {
            return Err(renewed.text().into());
        }
        let (name, started) = (format!("{prefix}-{round}"), Instant::now());
        objects::create(
            &mut admin,
            &objects::deployments(),
            &objects::deployment(&name, "copied", 2),
        )
        .await?;
        while !admin
            .get(&format!("{}/{name}-deployment", objects::bindings()))
            .await?
            .code
            .is_success()
        {
            tokio::task::yield_now().await;
        }
        placements.push(started.elapsed());
    }
    Ok([median(placements), median(renewals)])
}

pub async fn run(flags: &scale::Flags) -> Result<MissedTargets, LoadError> {
    let (mut control_plane, _agents) = scale::prepare(flags, &["--failover"]).await?;
    let pid = control_plane.process().pid();
    let used = || cpu_time(pid).unwrap_or_default();
    let before = used();
    let first_pass = scale::place_workloads(&control_plane, flags)
        .await?
        .as_secs_f64()
        * 1e3;
    let first_pass_cpu = used().saturating_sub(before).as_secs_f64() * 1e3;
    scale::check_bindings(&control_plane, flags).await?;
    scale::wait_until_idle(&control_plane).await;
    let mut connection = control_plane.admin_endpoint().connect().await?;
    let (mut times, mut cpu_times, mut answer) = (Vec::new(), Vec::new(), Value::Null);
    for _ in 0..5 {
        let before = used();
        let (took, body) = simulate(&mut connection).await?;
        cpu_times.push(used().saturating_sub(before));
        times.push(took);
        answer = body;
    }
    let moved = answer["status"]["workloads"]
        .as_array()
        .into_iter()
        .flatten()
        .filter(|one| one["before"] != one["after"])
        .count();
    let simulation = median(times);
    println!(
        "first scheduling pass {first_pass:.0} ms; simulation {simulation:.0} ms, {:.2} of that; {moved} workloads move",
        simulation / first_pass
    );
    // The first pass has all processors, and a simulation has one.
    let simulation_cpu = median(cpu_times);
    println!(
        "  processor time: first pass {first_pass_cpu:.0} ms; simulation {simulation_cpu:.0} ms, {:.2} of that",
        simulation_cpu / first_pass_cpu
    );

    let quiet = probe(&control_plane, "quiet").await?;
    let body = json!({"apiVersion": "placement.evenkeel.io/v1alpha1", "kind": "PlacementSimulation", "spec": answer["spec"]});
    // The answers are not decoded, so that this process leaves the processors to the control plane.
    let simulating =
        tokio::spawn(async move { while connection.post(SIMULATIONS, &body).await.is_ok() {} });
    let busy = probe(&control_plane, "busy").await?;
    simulating.abort();
    for (what, quiet, busy) in [
        ("scheduling a new workload", quiet[0], busy[0]),
        ("a lease renewal", quiet[1], busy[1]),
    ] {
        println!("  {what}: {quiet:.1} ms, and {busy:.1} ms during simulations");
    }
    let is_missed = moved == 0 || simulation_cpu > first_pass_cpu;
    Ok(is_missed
        .then(|| {
            "the simulation moves nothing, or costs more than the first scheduling pass".to_owned()
        })
        .into_iter()
        .collect())
}
