//! The first kubectl commands that a new user runs against a control plane and its Clusters.

use evenkeel_tests::harness::{Agent, ControlPlane, Target, eventually};
use tokio::io::{AsyncBufReadExt, BufReader};

use crate::e2e::{ARRIVES, JOINS};

/// Splits a table into rows of cells.
fn cells(table: &str) -> Vec<Vec<&str>> {
    table
        .lines()
        .map(|line| line.split_whitespace().collect())
        .collect()
}

#[tokio::test(flavor = "multi_thread")]
async fn an_empty_control_plane_serves_basic_commands() {
    let control_plane = ControlPlane::start().await;
    let kubectl = control_plane.kubectl();
    let printed = kubectl.run(&["get", "clusters"]).await;
    assert_eq!(
        (printed.code, printed.stdout.as_str()),
        (Some(0), ""),
        "{}",
        printed.stderr
    );
    assert_eq!(printed.stderr.trim(), "No resources found");
    let namespaces = kubectl.ok(&["get", "namespaces", "-o", "name"]).await;
    for name in ["default", "kube-system", "kube-public", "karmada-cluster"] {
        assert!(
            namespaces.contains(&format!("namespace/{name}\n")),
            "{name} in {namespaces}"
        );
    }
    let info = kubectl.ok(&["cluster-info"]).await;
    assert!(
        info.contains("is running at") && info.contains(&control_plane.address.to_string()),
        "{info}"
    );
    let version = kubectl.ok(&["version"]).await;
    assert!(version.contains("Server Version: v"), "{version}");
    assert_eq!(kubectl.ok(&["get", "--raw", "/readyz"]).await, "ok");
    let verbose = kubectl.ok(&["get", "--raw", "/readyz?verbose"]).await;
    assert!(
        verbose.starts_with("[+]") && verbose.trim_end().ends_with("readyz check passed"),
        "{verbose}"
    );
}

#[tokio::test(flavor = "multi_thread")]
async fn resources_are_listed_with_their_short_names() {
    let control_plane = ControlPlane::start().await;
    let kubectl = control_plane.kubectl();
    let table = kubectl.ok(&["api-resources", "--no-headers"]).await;
    for (name, version, namespaced, kind) in [
        (
            "clusters",
            "cluster.karmada.io/v1alpha1",
            "false",
            "Cluster",
        ),
        ("works", "work.karmada.io/v1alpha1", "true", "Work"),
        (
            "resourcebindings",
            "work.karmada.io/v1alpha2",
            "true",
            "ResourceBinding",
        ),
        (
            "propagationpolicies",
            "policy.karmada.io/v1alpha1",
            "true",
            "PropagationPolicy",
        ),
        ("deployments", "apps/v1", "true", "Deployment"),
        ("leases", "coordination.k8s.io/v1", "true", "Lease"),
        (
            "certificatesigningrequests",
            "certificates.k8s.io/v1",
            "false",
            "CertificateSigningRequest",
        ),
        (
            "clusterroles",
            "rbac.authorization.k8s.io/v1",
            "false",
            "ClusterRole",
        ),
        ("secrets", "v1", "true", "Secret"),
    ] {
        let found = cells(&table).into_iter().any(|line| {
            line.first() == Some(&name) && line.ends_with(&[version, namespaced, kind])
        });
        assert!(found, "{name} in:\n{table}");
    }
    assert!(
        kubectl
            .ok(&["api-versions"])
            .await
            .lines()
            .any(|line| line == "policy.karmada.io/v1alpha1")
    );
}

#[tokio::test(flavor = "multi_thread")]
async fn clusters_are_shown_described_labelled_watched_and_deleted() {
    let control_plane = ControlPlane::start().await;
    let member = Target::start("alpha").await;
    let _agent = Agent::join(&control_plane, &member);
    control_plane.wait_for_full_status("alpha", JOINS).await;
    let kubectl = control_plane.kubectl();

    let table = kubectl.ok(&["get", "clusters"]).await;
    let lines = cells(&table);
    assert_eq!(
        lines[0],
        [
            "NAME", "VERSION", "MODE", "READY", "AGE", "STATUS", "TAINTS"
        ],
        "{table}"
    );
    assert_eq!(
        (lines[1][0], lines[1][2], lines[1][3]),
        ("alpha", "Pull", "True"),
        "{table}"
    );
    let wide = kubectl.ok(&["get", "clusters", "-o", "wide"]).await;
    for column in ["ZONES", "REGION", "PROVIDER", "API-ENDPOINT", "PROXY-URL"] {
        assert!(
            wide.lines()
                .next()
                .is_some_and(|header| header.contains(column)),
            "{column} in {wide}"
        );
    }
    assert!(wide.contains("https://"), "{wide}");

    for (format, expected) in [
        ("name", "cluster.cluster.karmada.io/alpha\n"),
        ("jsonpath={.items[0].spec.syncMode}", "Pull"),
        (
            "custom-columns=N:.metadata.name,M:.spec.syncMode",
            "N       M\nalpha   Pull\n",
        ),
    ] {
        assert_eq!(
            kubectl.ok(&["get", "clusters", "-o", format]).await,
            expected,
            "{format}"
        );
    }
    let yaml = kubectl.ok(&["get", "cluster", "alpha", "-o", "yaml"]).await;
    assert!(
        yaml.starts_with("apiVersion: cluster.karmada.io/v1alpha1\nkind: Cluster\n"),
        "{yaml}"
    );
    let json = kubectl.ok(&["get", "cluster", "alpha", "-o", "json"]).await;
    let object = serde_json::from_str::<serde_json::Value>(&json).unwrap();
    assert_eq!(object["metadata"]["name"], "alpha");

    let described = kubectl.ok(&["describe", "cluster", "alpha"]).await;
    for text in ["Name:", "Sync Mode:", "ClusterReady", "Events:"] {
        assert!(described.contains(text), "{text} in {described}");
    }

    assert_eq!(
        kubectl
            .ok(&["label", "cluster", "alpha", "tier=gold"])
            .await,
        "cluster.cluster.karmada.io/alpha labeled\n"
    );
    assert_eq!(
        kubectl
            .ok(&["annotate", "cluster", "alpha", "note=here"])
            .await,
        "cluster.cluster.karmada.io/alpha annotated\n"
    );
    assert_eq!(
        kubectl
            .ok(&["get", "clusters", "-l", "tier=gold", "-o", "name"])
            .await,
        "cluster.cluster.karmada.io/alpha\n"
    );
    assert_eq!(
        kubectl
            .ok(&["get", "clusters", "-l", "tier!=gold", "-o", "name"])
            .await,
        ""
    );
    assert_eq!(
        kubectl
            .ok(&[
                "get",
                "clusters",
                "--field-selector",
                "metadata.name=alpha",
                "-o",
                "name"
            ])
            .await,
        "cluster.cluster.karmada.io/alpha\n"
    );
    assert!(
        kubectl
            .fails(&["get", "cluster", "nobody"])
            .await
            .contains("(NotFound)")
    );

    let mut watching = kubectl
        .command(&["get", "clusters", "-w", "--no-headers"])
        .spawn()
        .unwrap();
    let mut lines = BufReader::new(watching.stdout.take().unwrap()).lines();
    let first = tokio::time::timeout(ARRIVES, lines.next_line())
        .await
        .unwrap()
        .unwrap();
    assert!(
        first
            .as_deref()
            .is_some_and(|line| line.starts_with("alpha")),
        "{first:?}"
    );
    kubectl
        .ok(&["label", "cluster", "alpha", "tier=silver", "--overwrite"])
        .await;
    let second = tokio::time::timeout(ARRIVES, lines.next_line())
        .await
        .unwrap()
        .unwrap();
    assert!(
        second
            .as_deref()
            .is_some_and(|line| line.starts_with("alpha")),
        "{second:?}"
    );
    drop(watching);

    let events = eventually("the cluster has events", ARRIVES, async || {
        let events = kubectl.ok(&["get", "events", "-A"]).await;
        if events.contains("cluster/alpha") {
            Ok(events)
        } else {
            Err(events)
        }
    })
    .await;
    assert!(
        cells(&events)[0].starts_with(&[
            "NAMESPACE",
            "LAST",
            "SEEN",
            "TYPE",
            "REASON",
            "OBJECT",
            "MESSAGE"
        ]),
        "{events}"
    );

    let deleted = kubectl
        .ok(&["delete", "cluster", "alpha", "--timeout=40s"])
        .await;
    assert!(
        deleted.starts_with("cluster.cluster.karmada.io \"alpha\" deleted"),
        "{deleted}"
    );
    assert_eq!(
        kubectl
            .ok(&[
                "get",
                "namespaces",
                "karmada-es-alpha",
                "--ignore-not-found",
                "-o",
                "name"
            ])
            .await,
        ""
    );
}
