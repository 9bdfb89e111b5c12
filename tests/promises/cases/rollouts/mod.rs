//! Staged rollouts to a canary `m1` and a production cluster `m2`.

mod additions;
mod checks;
mod configuration;
mod dependencies;
mod evidence;
mod gates;
mod neighbours;
mod services;
mod stages;

use crate::fleet::*;

async fn stage(fleet: &Fleet, strategy: &str) {
    fleet.hub.label(M1, "ring", "canary").await;
    fleet.hub.apply(strategy).await;
}

async fn wait_for_rollout(fleet: &Fleet) {
    fleet.hub.wait_for_pods("web").await;
    fleet
        .hub
        .wait_for_value(ROLLOUT, "/status/phase", "Succeeded")
        .await;
}
