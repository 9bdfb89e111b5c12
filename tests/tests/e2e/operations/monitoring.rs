//! The files of deploy/monitoring, with a real Prometheus.

use std::{fs, process::Command};

use base64::{Engine as _, prelude::BASE64_STANDARD};
use evenkeel_tests::harness::{Folder, eventually, free_port, process::Process, programs};
use serde_json::Value;

use super::{assert_has, printed};
use crate::e2e::{
    delivery::fixture::{ApiServer, Fleet, SETTLE_TIMEOUT},
    introspection::repository,
};

fn shipped(name: &str) -> String {
    fs::read_to_string(repository().join("deploy/monitoring").join(name)).unwrap()
}

/// Waits until a query has a result, and returns its labels.
async fn query(port: u16, expression: &str) -> String {
    eventually(expression, SETTLE_TIMEOUT, async || {
        let url = format!("http://127.0.0.1:{port}");
        let output = tokio::process::Command::new("promtool")
            .args(["query", "instant", &url, expression])
            .output()
            .await
            .unwrap();
        printed(&output).and_then(|result| {
            if result.contains("=>") && !result.contains("NaN") {
                Ok(result)
            } else {
                Err(result)
            }
        })
    })
    .await
}

#[test]
fn the_rules_pass_their_tests_and_name_metrics_that_exist() {
    programs::require("promtool");
    let tested = Command::new("promtool")
        .args(["test", "rules", "alerts.test.yml"])
        .current_dir(repository().join("deploy/monitoring"))
        .output();
    printed(&tested.unwrap()).unwrap();
    let (rules, reference) = (
        shipped("alerts.yml"),
        fs::read_to_string(repository().join("docs/reference/metrics.md")).unwrap(),
    );
    for name in rules
        .split(|letter: char| !letter.is_ascii_lowercase() && letter != '_')
        .filter(|word| word.starts_with("evenkeel_"))
    {
        assert_has(&reference, &[&format!("`{name}`")]);
    }
    for alert in rules
        .lines()
        .filter_map(|line| line.trim().strip_prefix("- alert: "))
    {
        assert_has(
            &shipped("alerts.test.yml"),
            &[&format!("alertname: {alert}\n")],
        );
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn prometheus_scrapes_alerts_and_answers_the_dashboard() {
    programs::require("prometheus");
    let (mut fleet, folder, port) = (Fleet::start(1).await, Folder::new(), free_port());
    let system = ApiServer::for_control_plane(&fleet.control_plane, "kube-system").await;
    system.apply(&shipped("rbac.yaml")).await;
    let secret = system
        .wait_until("v1/secrets/prometheus-token", "it has a token", |secret| {
            secret["data"]["token"].is_string()
        })
        .await;
    for name in ["token", "ca.crt"] {
        fs::write(
            folder.path().join(name),
            BASE64_STANDARD
                .decode(secret["data"][name].as_str().unwrap())
                .unwrap(),
        )
        .unwrap();
    }
    folder.write(
        "alerts.yml",
        &shipped("alerts.yml").replace("for: 1m", "for: 1s"),
    );
    folder.write(
        "prometheus.yml",
        &shipped("prometheus.yml").replace("15s", "1s").replace(
            "fleet.example.com:6443",
            &fleet.control_plane.address.to_string(),
        ),
    );
    let mut command = Command::new("prometheus");
    command
        .args([
            "--config.file=prometheus.yml",
            "--storage.tsdb.path=data",
            &format!("--web.listen-address=127.0.0.1:{port}"),
        ])
        .current_dir(folder.path());
    let _prometheus =
        Process::start("prometheus", &mut command, &folder.path().join("log")).unwrap();
    query(port, "evenkeel_cluster_ready{cluster_name='m1'} == 1").await;

    let kubectl = fleet.control_plane.kubectl();
    for text in [
        kubectl.ok(&["get", "--raw", "/metrics"]).await,
        fleet.agents[0].health("/metrics").await.unwrap().1,
    ] {
        let file = fs::File::open(folder.write("metrics", &text)).unwrap();
        printed(
            &Command::new("promtool")
                .args(["check", "metrics"])
                .stdin(file)
                .output()
                .unwrap(),
        )
        .unwrap();
    }

    fleet.agents[0].kill();
    let firing = query(port, "ALERTS{alertstate='firing'}").await;
    assert!(
        firing.contains("\"EvenkeelClusterNotReady\"")
            && firing.contains("\"m1\"")
            && firing.matches("=>").count() == 1,
        "{firing}"
    );
    let dashboard: Value = serde_json::from_str(&shipped("dashboard.json")).unwrap();
    for target in dashboard["panels"]
        .as_array()
        .unwrap()
        .iter()
        .flat_map(|panel| panel["targets"].as_array().unwrap())
    {
        let expression = target["expr"]
            .as_str()
            .unwrap()
            .replace("$__rate_interval", "2m")
            .replace("$__range", "6h");
        query(port, &format!("({expression}) >= 0")).await;
    }

    fleet
        .control_plane
        .restart_with("--per-cluster-metrics=false")
        .await;
    query(
        port,
        "ALERTS{alertstate='firing', alertname='EvenkeelClustersNotReady'}",
    )
    .await;
}
