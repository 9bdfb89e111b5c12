//! Durable write load: measures throughput, latency and the number of writes per fsync.

use evenkeel_tests::{
    fleet::metrics,
    harness::ControlPlane,
    targets::{LoadError, MissedTargets},
};
use http::Method;
use serde_json::json;

use crate::crowd::{self, Request};

pub const CONFIG_MAPS: &str = "/api/v1/namespaces/default/configmaps";

#[derive(clap::Args)]
pub struct Flags {
    #[command(flatten)]
    crowd: crowd::Flags,
    /// Bytes of data in each object.
    #[arg(long, default_value_t = 512)]
    size: usize,
}

/// Builds a request that creates a ConfigMap with `size` bytes of data.
pub fn request(name: &str, size: usize) -> Request {
    let map = json!({"metadata": {"name": name}, "data": {"x": "x".repeat(size)}});
    Request {
        method: Method::POST,
        path: CONFIG_MAPS.into(),
        content_type: "application/json",
        body: map.to_string().into(),
    }
}

pub async fn run(
    control_plane: &mut ControlPlane,
    flags: &Flags,
) -> Result<MissedTargets, LoadError> {
    let (clients, size) = (flags.crowd.clients, flags.size);
    let before = control_plane.metric(metrics::FSYNCS).await;
    let next = move |client, number| Some(request(&format!("w{client}-{number}"), size));
    let outcome = crowd::run(control_plane, flags.crowd, next).await?;
    let fsyncs = control_plane.metric(metrics::FSYNCS).await - before;
    let per_fsync = outcome.latencies.count as f64 / fsyncs.max(1.0);
    println!("creates by {clients} clients: {outcome}");
    println!("  {fsyncs:.0} fsyncs, {per_fsync:.1} creates per fsync");
    // With several concurrent writers, group commit must put more than two creates into one fsync.
    let is_unbatched = clients.get() >= 8 && per_fsync <= 2.0;
    Ok(MissedTargets::from_iter(is_unbatched.then(|| {
        "group commit is ineffective: at most 2 creates per fsync".into()
    })))
}
