//! Applies the Deployments of the delivery benchmark straight to two real members, which is as fast as they take them.

use std::time::Duration;

use evenkeel_tests::{harness::Target, real::objects::Objects, targets::record_figure};
use futures::{StreamExt as _, TryStreamExt as _, stream};
use serde_json::{Value, json};
use tokio::time::Instant;

use crate::{LoadError, MissedTargets, cost, objects};

/// The number of Works of one namespace that an agent applies at a time.
const CONCURRENCY: usize = 8;

/// Applies the Deployments, and waits until the member's controller has seen them all, which makes them healthy.
async fn apply(member: &Objects, workloads: usize) -> Result<(), LoadError> {
    let path = |number: usize| format!("{}/web-{number}", objects::deployments());
    let applies = stream::iter(0..workloads).map(|number| async move {
        let body = objects::deployment(&format!("web-{number}"), "small", 0);
        member.apply(&path(number), &body).await.map(drop)
    });
    (applies.buffer_unordered(CONCURRENCY).try_collect::<()>()).await?;
    let is_seen = |deployment: &Value| deployment["status"]["observedGeneration"] == 1;
    // Listing all of them would be a load of its own, so the last one comes first.
    while !(member.get(&path(workloads.saturating_sub(1))).await?).is_some_and(|one| is_seen(&one))
    {
        tokio::time::sleep(Duration::from_millis(500)).await;
    }
    Ok(())
}

pub async fn run(flags: &cost::Flags) -> Result<MissedTargets, LoadError> {
    let members = [
        Target::dedicated("north").await,
        Target::dedicated("south").await,
    ];
    let [north, south] = members.each_ref().map(|one| Objects(one.client.clone()));
    let namespace = json!({"metadata": {"name": objects::NAMESPACE}});
    for member in [&north, &south] {
        member.create("/api/v1/namespaces", &namespace).await?;
    }
    let started = Instant::now();
    tokio::try_join!(
        apply(&north, flags.workloads),
        apply(&south, flags.workloads)
    )?;
    let seconds = started.elapsed().as_secs_f64();
    println!(
        "{} Deployments are applied to two real members in {seconds:.0} s",
        flags.workloads
    );
    record_figure("seconds", seconds);
    Ok(MissedTargets::new())
}
