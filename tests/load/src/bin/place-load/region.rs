//! The loss of a region with a tenth of the clusters, beside the first placement of the same workloads.

use std::time::Duration;

use evenkeel_tests::{
    harness::{ControlPlane, eventually},
    targets::record_figure,
};
use tokio::time::Instant;

use crate::{LoadError, MissedTargets, objects, scale};

/// The target for the time of the failover, as a multiple of that of the first placement.
const TARGET: f64 = 2.0;
/// The default time between two evictions, for every ten Ready clusters.
const PAUSE_SECONDS: f64 = 2.0;

#[derive(clap::Args)]
pub struct RegionFlags {
    #[command(flatten)]
    fleet: scale::Flags,
    /// Keep the default pace of evictions. Otherwise they are a millisecond apart.
    #[arg(long)]
    paced: bool,
}

/// Returns the number of bindings that have replicas in the lost region.
async fn count_affected(control_plane: &ControlPlane) -> Result<usize, LoadError> {
    let list = control_plane.object(&objects::bindings()).await?;
    let is_affected = |binding: &&serde_json::Value| {
        let clusters = binding["spec"]["clusters"].as_array().into_iter().flatten();
        (clusters.filter_map(|target| target["name"].as_str())).any(|name| name.ends_with('0'))
    };
    let bindings = list["items"].as_array().into_iter().flatten();
    Ok(bindings.filter(is_affected).count())
}

pub async fn run(flags: &RegionFlags) -> Result<MissedTargets, LoadError> {
    let mut extra = vec!["--failover", "--failover-toleration=1s"];
    extra.extend((!flags.paced).then_some("--failover-interval=1ms"));
    let (control_plane, agents) = scale::prepare(&flags.fleet, &extra).await?;
    let started = Instant::now();
    scale::place_workloads(&control_plane, &flags.fleet).await?;
    let first = (scale::last_growth(&control_plane).await - started).as_secs_f64();
    let affected = count_affected(&control_plane).await?;

    agents.stop_first_region();
    eventually("a cluster is lost", Duration::from_mins(2), async || {
        let unknown = control_plane.try_metric(r#"evenkeel_clusters{ready="Unknown"}"#);
        (unknown.await? > 0.0).then_some(()).ok_or(String::new())
    })
    .await;
    let lost = Instant::now();
    let failover = loop {
        let written = scale::last_growth(&control_plane).await;
        // Listing all bindings is a load of its own, so the queue of evictions comes first.
        let waiting = control_plane.try_metric("evenkeel_failover_waiting").await;
        if waiting.is_ok_and(|count| count < 1.0) && count_affected(&control_plane).await? == 0 {
            break (written - lost).as_secs_f64();
        }
        if lost.elapsed() > scale::STAGE_TIMEOUT {
            return Err("some workloads stay in the lost region".into());
        }
    };
    println!(
        "first placement {first:.1} s; {affected} workloads are placed anew {failover:.1} s after the first cluster turns Unknown"
    );
    record_figure("first_seconds", first);
    record_figure("affected", affected as f64);
    record_figure("failover_seconds", failover);
    if flags.paced {
        let ready_clusters = 0.9 * flags.fleet.clusters as f64;
        let pauses = affected as f64 * PAUSE_SECONDS / (ready_clusters / 10.0);
        record_figure("beyond_pauses_seconds", failover - pauses);
    }
    let is_missed = !flags.paced && failover > TARGET * first;
    Ok(Vec::from_iter(is_missed.then(|| {
        format!("the failover takes more than {TARGET} times as long as the first placement")
    })))
}
