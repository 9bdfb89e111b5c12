//! Values that release 0.1.0 stores in annotations, status fields and state keys, in every form that it writes.

use evenkeel_control_plane_clusters::cluster_health::checkpoint;
use evenkeel_control_plane_identity::registration::removals::Removal;
use evenkeel_hosted::operation::Operation;
use evenkeel_planner::memory::moves::{RebalanceState, Timer};
use serde::{Serialize, de::DeserializeOwned};
use serde_json::{Value, json};

/// Encoding the decoded value again also catches a renamed field that would silently fall back to its default.
#[track_caller]
fn assert_round_trip<T: Serialize + DeserializeOwned>(stored: &Value) {
    let decoded = T::deserialize(stored).unwrap_or_else(|error| panic!("{stored}: {error}"));
    assert_eq!(&serde_json::to_value(decoded).unwrap(), stored);
}

#[test]
fn hosted_operations() {
    let changes = json!([
        {"path": [{"field": "tags"}, {"key": "team"}], "to": "b"},
        {"path": [{"field": "tags"}, {"key": "deleted"}]},
    ]);
    for operation in [
        json!({"type": "createCluster", "config": {"clusterName": "azure"}}),
        json!({"type": "upgrade", "version": "1.35"}),
        json!({"type": "updateCluster", "call": "tags", "changes": changes}),
        json!({"type": "createPool", "name": "blue", "config": {"count": 1}}),
        json!({"type": "updatePool", "name": "blue", "call": "poolVersion", "changes": changes}),
        json!({"type": "deletePool", "name": "blue"}),
        json!({"type": "deleteCluster"}),
    ] {
        assert_round_trip::<Operation>(&operation);
    }
}

#[test]
fn failover_timers() {
    for health in ["Healthy", "Unhealthy", "Unknown"] {
        let timer =
            json!({"health": health, "since": "2015-01-01T12:00:00Z", "unhealthySeconds": 7});
        assert_round_trip::<Timer>(&timer);
    }
}

#[test]
fn rebalance_annotation() {
    let tried = json!({"excess": [2, 1], "cells": u64::MAX, "generation": 3});
    assert_round_trip::<RebalanceState>(&json!({
        "since": "2015-01-01T12:00:00Z",
        "moving": {"begun": "2015-01-01T12:05:00Z", "to": {"alpha": 3, "beta": 1}, "tried": tried},
        "tried": tried,
    }));
}

#[test]
fn removed_clusters() {
    assert_round_trip::<Removal>(&json!({"asked": 1_420_113_600, "done": 1_420_113_605}));
}

#[test]
fn last_heartbeats() {
    assert_eq!(checkpoint::NAME, "liveness/last-heard");
    let heartbeats = checkpoint::decode(b"1420113600 alpha\n1420113605 beta\n");
    assert_eq!(heartbeats["alpha"].as_second(), 1_420_113_600);
    assert_eq!(heartbeats["beta"].as_second(), 1_420_113_605);
}
