//! The manifests and the script in `deploy/` that run several replicas of the control plane.

use std::{path::PathBuf, process::Stdio, time::Duration};

use clap::Parser as _;
use evenkeel_control_plane_cli::Cli;
use evenkeel_control_plane_server::config::Settings;
use evenkeel_tests::harness::{ControlPlane, Timings, process::program};
use serde_json::Value;
use tokio::process::Command;

/// The timeout of the script, which starts three etcd members and three replicas on a possibly busy machine.
const SCRIPT_TIMEOUT: Duration = Duration::from_mins(4);

fn deploy_file(name: &str) -> PathBuf {
    PathBuf::from(env!("CARGO_MANIFEST_DIR"))
        .join("../deploy")
        .join(name)
}

fn strings(value: &Value) -> Vec<&str> {
    let values = value.as_array().into_iter().flatten();
    values.filter_map(Value::as_str).collect()
}

#[tokio::test(flavor = "multi_thread")]
async fn the_control_plane_manifests_are_consistent() {
    let control_plane = ControlPlane::start_with(Timings::SHORT, &[]).await;
    let kubectl = control_plane.kubectl();
    let manifests = deploy_file("control-plane.yaml").display().to_string();
    kubectl
        .ok(&["apply", "--validate=strict", "-f", &manifests])
        .await;
    let get = async |kind: &str| -> Value {
        let arguments = [
            "get",
            kind,
            "evenkeel-control-plane",
            "-n",
            "evenkeel",
            "-o",
            "json",
        ];
        serde_json::from_str(&kubectl.ok(&arguments).await).expect("JSON")
    };
    let deployment = get("deployment").await;
    let template = &deployment["spec"]["template"];
    let labels = &template["metadata"]["labels"];
    for (kind, selector) in [
        ("service", "/spec/selector"),
        ("poddisruptionbudget", "/spec/selector/matchLabels"),
        ("networkpolicy", "/spec/podSelector/matchLabels"),
    ] {
        let object = get(kind).await;
        let selector = object.pointer(selector).and_then(Value::as_object);
        let selector = selector.unwrap_or_else(|| panic!("{kind} has no selector"));
        assert!(!selector.is_empty(), "{kind}");
        for (key, value) in selector {
            assert_eq!(&labels[key], value, "{kind}: {key}");
        }
    }

    // The binary accepts the container's arguments, binds the container's port, and serves the probes' paths.
    let container = &template["spec"]["containers"][0];
    let arguments = strings(&container["args"]);
    let cli = Cli::try_parse_from(["evenkeel-control-plane"].iter().chain(&arguments));
    let mut flags = cli.unwrap_or_else(|error| panic!("{error}")).serve;
    assert_eq!(container["env"][0]["name"], "EVENKEEL_DATA_DIR");
    flags.data_dir = container["env"][0]["value"].as_str().map(PathBuf::from);
    let port = flags.bind.map(|address| address.port());
    assert_eq!(
        port.map(Value::from).as_ref(),
        Some(&container["ports"][0]["containerPort"])
    );
    assert!(
        flags
            .store
            .as_deref()
            .is_some_and(|store| store.starts_with("etcds://"))
    );
    for probe in ["startupProbe", "livenessProbe", "readinessProbe"] {
        let path = container[probe]["httpGet"]["path"]
            .as_str()
            .expect("a path");
        let response = control_plane
            .anonymous()
            .once(http::Method::GET, path, None)
            .await;
        assert_eq!(response.expect("a response").text(), "ok", "{probe}");
    }
    // The etcd certificates are read at startup from the Secret's mount path.
    let missing = Settings::resolve(flags)
        .err()
        .map(|error| error.to_string());
    assert!(missing.is_some_and(|error| error.contains("/etc/evenkeel/etcd/ca.crt")));

    // The pod has no permissions in its host cluster and no privileges on its node.
    assert_eq!(template["spec"]["automountServiceAccountToken"], false);
    assert_eq!(template["spec"]["securityContext"]["runAsNonRoot"], true);
    assert_eq!(container["securityContext"]["readOnlyRootFilesystem"], true);
    assert_eq!(
        strings(&container["securityContext"]["capabilities"]["drop"]),
        ["ALL"]
    );
    let text = std::fs::read_to_string(&manifests).expect("the manifests");
    assert!(!text.contains("rbac.authorization.k8s.io"));
}

#[tokio::test(flavor = "multi_thread")]
async fn three_replicas_on_one_machine_survive_the_loss_of_the_leader() {
    evenkeel_tests::harness::programs::require("etcd");
    let programs = program("evenkeel-control-plane");
    let mut command = Command::new(deploy_file("replicas.sh"));
    command
        .arg("--once")
        .arg("--bin-dir")
        .arg(programs.parent().expect("a folder"))
        .stdin(Stdio::null())
        .kill_on_drop(true);
    let output = tokio::time::timeout(SCRIPT_TIMEOUT, command.output()).await;
    let output = output.expect("no timeout").expect("it starts");
    let text = |bytes: &[u8]| String::from_utf8_lossy(bytes).into_owned();
    assert!(
        output.status.success(),
        "{}\n{}",
        text(&output.stdout),
        text(&output.stderr)
    );
}
