//! Clusters behind thin links, and agents that upgrade themselves.

mod compression;
mod link;
mod stored_works;
mod upgrade;

use base64::{Engine as _, prelude::BASE64_STANDARD};
use evenkeel_tests::harness::{Agent, Shape, ThinLink};
use serde_json::{Value, json};

use super::{
    JOINS,
    delivery::fixture::{Fleet, binding},
};

const DOWN: Shape = Shape {
    kilobits_per_second: None,
    round_trip: std::time::Duration::ZERO,
    is_down: true,
};

/// Starts a fleet whose one agent dials through a link, with a policy for ConfigMaps and Secrets.
async fn shop() -> (Fleet, ThinLink) {
    let mut fleet = Fleet::start(1).await;
    let link = ThinLink::to(fleet.control_plane.address).await;
    fleet.agents.clear();
    let agent = Agent::join_through(&link, &fleet.control_plane, &fleet.members[0]);
    agent.wait_for_readyz(200, JOINS).await;
    fleet.agents.push(agent);
    fleet
        .apply_policy("v1/ConfigMap v1/Secret", "m1", "", "")
        .await;
    (fleet, link)
}

/// Returns text that gzip reduces to this many bytes, and no further.
fn noise(bytes: u64) -> String {
    BASE64_STANDARD.encode(Vec::from_iter((0..bytes).map(|_| rand::random::<u8>())))
}

fn config_map(name: &str, text: &str) -> Value {
    json!({"apiVersion": "v1", "kind": "ConfigMap", "metadata": {"name": name}, "data": {"text": text}})
}

async fn deliver(fleet: &Fleet, name: &str, text: &str) {
    fleet
        .hub
        .create("v1/configmaps", &config_map(name, text))
        .await;
    let address = binding(&format!("{name}-configmap"));
    fleet
        .hub
        .wait_for_condition(&address, "FullyApplied", "True")
        .await;
}
