use std::{collections::BTreeMap, time::Duration};

use evenkeel_shared::health::{
    debounce::{Debounce, Decision, Published, Thresholds},
    probe::Observation,
};
use serde_json::Value;

use super::cases;

fn observation(healthy: bool) -> Observation {
    if healthy {
        Observation::Healthy
    } else {
        Observation::Unreachable("x".to_owned())
    }
}

fn published(condition: &Value) -> Option<Published> {
    match condition["status"].as_str()? {
        "True" => Some(Published::True),
        "False" => Some(Published::False),
        _ => Some(Published::Unknown),
    }
}

/// Replays a test vector. `restart` builds the state after a start from the published status and its age.
fn play(
    case: &Value,
    restart: impl Fn(Option<Published>, Duration, Duration) -> Debounce,
) -> Vec<(String, String)> {
    let input = &case["input"];
    let seconds = |name: &str| Duration::from_secs(input[name].as_u64().unwrap());
    let thresholds = Thresholds {
        success: seconds("successThresholdSeconds"),
        failure: seconds("failureThresholdSeconds"),
    };
    let mut current = input.get("current").cloned().unwrap_or_default();
    let mut since = Duration::ZERO;
    let mut debounce = restart(published(&current), Duration::ZERO, Duration::ZERO);
    let mut found = Vec::new();
    for step in input["steps"].as_array().unwrap() {
        let now = Duration::from_secs(step["at"].as_u64().unwrap());
        match step["action"].as_str().unwrap() {
            "probe" => {
                let healthy = step["status"] == "True";
                let decision =
                    debounce.observe(&observation(healthy), published(&current), thresholds, now);
                if decision == Decision::Publish {
                    if current["status"] != step["status"] {
                        since = now;
                    }
                    current = step.clone();
                }
                let text = |name: &str| current[name].as_str().unwrap_or_default().to_owned();
                found.push((text("status"), text("reason")));
            }
            "setCurrent" => {
                if current["status"] != step["status"] {
                    since = now;
                }
                current = step.clone();
            }
            "clearCurrent" => current = Value::Null,
            "restart" => debounce = restart(published(&current), now.saturating_sub(since), now),
            other => panic!("{other}"),
        }
    }
    found
}

fn expected(case: &Value) -> Vec<(String, String)> {
    let text = |step: &Value, name: &str| step[name].as_str().unwrap_or_default().to_owned();
    case["expect"]["published"]
        .as_array()
        .unwrap()
        .iter()
        .map(|step| (text(step, "status"), text(step, "reason")))
        .collect()
}

#[test]
fn debouncing_matches_karmada() {
    for case in &cases("debounce") {
        let found = play(case, |_, _, _| Debounce::default());
        assert_eq!(found, expected(case), "{}", case["id"]);
    }
}

/// The restart rule differs from Karmada only if the first probe after a start contradicts the published condition, which
/// Karmada publishes immediately.
#[test]
fn the_restart_rule_changes_only_what_follows_a_restart() {
    let mut counts = BTreeMap::new();
    for case in cases("debounce") {
        let same = play(&case, Debounce::resume) == expected(&case);
        let restarts = case["input"]["steps"]
            .as_array()
            .unwrap()
            .iter()
            .any(|step| step["action"] == "restart")
            || case["input"].get("current").is_some();
        if !same {
            assert!(restarts, "{} differs without a restart", case["id"]);
        }
        *counts.entry((restarts, same)).or_insert(0) += 1;
    }
    assert_eq!(counts.get(&(false, false)), None);
    assert!(counts.contains_key(&(false, true)), "{counts:?}");
    assert!(counts.contains_key(&(true, false)), "{counts:?}");
}
