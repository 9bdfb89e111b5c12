//! Hosted clusters from a user's view: edits through kubectl and through the consoles of the simulated clouds.

use std::{collections::BTreeMap, sync::Arc, time::Duration};

use evenkeel_tests::{
    clock::now,
    cloud::{Cloud, Edit, Settings, variables},
    harness::{ControlPlane, Kubectl, Timings, eventually},
};
use serde_json::{Value, json};
use tokio::net::TcpListener;
use tokio_util::sync::CancellationToken;

use crate::e2e::ARRIVES;

/// A marker credential that must appear nowhere but in the Secrets.
const MARKER: &str = "m4rked-cr3dential";
const HOSTED: &str = "/apis/hosted.evenkeel.io/v1alpha1/hostedclusters";

/// One cluster in each cloud.
const CLUSTERS: &str = r#"
apiVersion: hosted.evenkeel.io/v1alpha1
kind: HostedCluster
metadata: {name: azure}
spec:
  aksConfig:
    azureCredentialSecret: clouds:azure
    clusterName: azure
    resourceGroup: g
    resourceLocation: westeurope
    imported: false
    tags: {team: a}
    nodePools:
    - {name: blue, mode: System, count: 1}
---
apiVersion: hosted.evenkeel.io/v1alpha1
kind: HostedCluster
metadata: {name: amazon}
spec:
  eksConfig:
    amazonCredentialSecret: clouds:amazon
    displayName: amazon
    region: eu-west-1
    imported: false
    serviceRole: eks
    subnets: [subnet-0a, subnet-0b]
    tags: {team: a}
    nodeGroups:
    - {nodegroupName: blue, nodeRole: "arn:aws:iam::111122223333:role/node", minSize: 1, maxSize: 3, desiredSize: 1}
---
apiVersion: hosted.evenkeel.io/v1alpha1
kind: HostedCluster
metadata: {name: google}
spec:
  gkeConfig:
    googleCredentialSecret: clouds:google
    clusterName: google
    projectID: example-project
    region: europe-west1
    imported: false
    labels: {team: a}
    nodePools:
    - {name: blue, initialNodeCount: 1}
"#;

/// For each cluster: its name, the JSON pointer to its tags in the HostedCluster, and the pointer in the cloud's resource.
const TAGS: [(&str, &str, &str); 3] = [
    ("azure", "/spec/aksConfig/tags", "/tags"),
    ("amazon", "/spec/eksConfig/tags", "/tags"),
    ("google", "/spec/gkeConfig/labels", "/resourceLabels"),
];

struct Fixture {
    cloud: Cloud,
    control_plane: ControlPlane,
    kubectl: Kubectl,
    stop: CancellationToken,
}

impl Drop for Fixture {
    fn drop(&mut self) {
        self.stop.cancel();
    }
}

impl Fixture {
    async fn new() -> Self {
        let second = Duration::from_secs(1);
        let cloud = Cloud::new(Settings {
            cluster: second,
            group: second,
            page: 1,
            keys: BTreeMap::from([("AKIATESTCLOUD".into(), MARKER.into())]),
            applications: BTreeMap::from([("app".into(), MARKER.into())]),
            clock: Arc::new(now),
        });
        let listener = TcpListener::bind("127.0.0.1:0").await.expect("a port");
        let variables = variables(listener.local_addr().expect("an address"));
        let stop = CancellationToken::new();
        tokio::spawn(cloud.clone().serve(listener, stop.clone()));
        let flags = [
            "--hosted-refresh-interval=1s",
            "--hosted-confirm-deletion=false",
            "--log-level=trace",
        ];
        let control_plane = ControlPlane::start_with_env(variables, Timings::SHORT, &flags).await;
        let kubectl = control_plane.kubectl();
        kubectl.ok(&["create", "namespace", "clouds"]).await;
        let google = cloud.google_key("robot@example.com").expect("a key");
        let fixture = Self {
            cloud,
            control_plane,
            kubectl,
            stop,
        };
        let secret = format!("AWS_SECRET_ACCESS_KEY={MARKER}");
        fixture
            .create_secret("amazon", &["AWS_ACCESS_KEY_ID=AKIATESTCLOUD", &secret])
            .await;
        let secret = format!("AZURE_CLIENT_SECRET={MARKER}");
        fixture
            .create_secret(
                "azure",
                &["AZURE_SUBSCRIPTION_ID=s", "AZURE_CLIENT_ID=app", &secret],
            )
            .await;
        let secret = format!("googlecredentialConfig-authEncodedJson={google}");
        fixture.create_secret("google", &[&secret]).await;
        fixture
    }

    async fn create_secret(&self, name: &str, data: &[&str]) {
        let data = data.iter().map(|pair| format!("--from-literal={pair}"));
        let data = data.collect::<Vec<_>>();
        let mut words = vec!["-n", "clouds", "create", "secret", "generic", name];
        words.extend(data.iter().map(String::as_str));
        self.kubectl.ok(&words).await;
    }

    async fn wait_until(
        &self,
        name: &str,
        what: &str,
        predicate: impl Fn(&Value) -> bool,
    ) -> Value {
        eventually(&format!("{name}: {what}"), ARRIVES, async || {
            let object = self
                .control_plane
                .object(&format!("{HOSTED}/{name}"))
                .await?;
            if predicate(&object) {
                Ok(object)
            } else {
                Err(object.to_string())
            }
        })
        .await
    }

    fn edit(&self, name: &str, at: String, value: &str, seconds: u64) {
        let edit = Edit {
            set: BTreeMap::from([(at, json!(value))]),
            seconds,
            ..Edit::default()
        };
        self.cloud.edit(name, &edit).expect("a cluster");
    }

    /// Returns the log, objects, events and metrics that the control plane exposes.
    async fn visible_output(&mut self) -> String {
        let mut shown = self.control_plane.process().log();
        for words in [
            &["get", "hostedclusters,clusters", "-o", "json"][..],
            &["describe", "hostedclusters"],
            &["get", "events", "-A", "-o", "json"],
            &["get", "--raw", "/metrics"],
        ] {
            shown += &self.kubectl.ok(words).await;
        }
        shown
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn hosted_clusters_in_three_clouds() {
    let mut fixture = Fixture::new().await;
    fixture
        .kubectl
        .ok_with(&["apply", "-f", "-"], CLUSTERS)
        .await;
    let all = [
        "wait",
        "--for=condition=Synced",
        "hostedclusters",
        "--all",
        "--timeout=50s",
    ];
    fixture.kubectl.ok(&all).await;
    let table = fixture.kubectl.ok(&["get", "hostedclusters"]).await;
    let rows = table
        .lines()
        .map(|line| line.split_whitespace().collect::<Vec<_>>());
    let rows = rows.collect::<Vec<_>>();
    assert_eq!(
        rows[0],
        [
            "NAME",
            "PROVIDER",
            "LOCATION",
            "VERSION",
            "PHASE",
            "SYNCED",
            "CONFLICTS",
            "REASON",
            "AGE",
            "STATE"
        ]
    );
    let expected = [
        ["amazon", "EKS", "eu-west-1", "1.34", "Active", "True", "0"],
        ["azure", "AKS", "westeurope", "1.34", "Active", "True", "0"],
        [
            "google",
            "GKE",
            "europe-west1",
            "1.34.7-gke.1200",
            "Active",
            "True",
            "0",
        ],
    ];
    for (row, expected) in rows[1..].iter().zip(expected) {
        assert_eq!(row[..7], expected);
    }
    check_cluster_columns(&fixture).await;

    for (name, spec_pointer, cloud_pointer) in TAGS {
        // An edit in the console is adopted into the spec.
        fixture.edit(name, format!("{cloud_pointer}/console"), "yes", 0);
        let both = json!({"team": "a", "console": "yes"});
        fixture
            .wait_until(name, "adopted", |object| {
                object.pointer(spec_pointer) == Some(&both)
            })
            .await;

        // Both sides edit one tag. Nothing is merged while the cloud's operation runs, and then the two values conflict.
        fixture.edit(name, format!("{cloud_pointer}/team"), "theirs", 3_600);
        let (spec, field) = spec_pointer
            .strip_prefix("/spec/")
            .and_then(|path| path.split_once('/'))
            .expect("a path");
        let patch = json!({"spec": {spec: {field: {"team": "ours", "other": "1"}}}});
        let patch = patch.to_string();
        fixture
            .kubectl
            .ok(&["patch", "hostedcluster", name, "--type=merge", "-p", &patch])
            .await;
        fixture.cloud.finish(name).expect("a cluster");
        let has_conflict =
            |object: &Value| object["status"]["conflicts"][0]["upstream"] == "theirs";
        fixture.wait_until(name, "conflict", has_conflict).await;
        let other_tag = format!("{cloud_pointer}/other");
        eventually("the other tag is applied", ARRIVES, async || {
            let state = fixture.cloud.state(name).unwrap_or_default();
            let document = if name == "amazon" {
                &state["cluster"]
            } else {
                &state
            };
            let found = document.pointer(&other_tag) == Some(&json!("1"));
            found.then_some(()).ok_or("the tag is missing")
        })
        .await;
        let described = fixture
            .kubectl
            .ok(&["describe", "hostedcluster", name])
            .await;
        for words in [
            &format!("{field}[team]"),
            "changed in both the spec and the cloud",
            "ours",
            "theirs",
            "Conflicted",
            "ChangedOnBothSides",
            "Adopted",
            &format!("{field}[console]: adopted from the cloud"),
        ] {
            assert!(described.contains(words), "{words} is not in {described}");
        }
    }
    let table = fixture.kubectl.ok(&["get", "hostedclusters"]).await;
    assert!(
        table
            .lines()
            .skip(1)
            .all(|line| line.split_whitespace().nth(6) == Some("1")),
        "{table}"
    );

    check_no_credential_leaks(&mut fixture).await;

    // Deleting the HostedClusters deletes the clusters in the clouds.
    fixture
        .kubectl
        .ok(&["delete", "hostedclusters", "--all", "--timeout=50s"])
        .await;
    for (name, ..) in TAGS {
        assert!(fixture.cloud.state(name).is_none(), "{name} is deleted");
    }
}

/// Checks that `kubectl get clusters -o wide` shows the details of the HostedCluster with the same name.
async fn check_cluster_columns(fixture: &Fixture) {
    let expected = [
        ("amazon", ["EKS", "1.34", "Active"]),
        ("google", ["GKE", "1.34.7-gke.1200", "Active"]),
        ("house", ["<none>", "<none>", "<none>"]),
    ];
    for (name, _) in expected {
        let cluster = json!({"apiVersion": "cluster.karmada.io/v1alpha1", "kind": "Cluster", "metadata": {"name": name},
            "spec": {"id": name, "syncMode": "Pull"}});
        let apply = ["apply", "-f", "-"];
        fixture.kubectl.ok_with(&apply, &cluster.to_string()).await;
    }
    eventually("the hosted columns are filled", ARRIVES, async || {
        let table = fixture.kubectl.ok(&["get", "clusters", "-o", "wide"]).await;
        let mut lines = table.lines();
        // Cells may be empty, so each one is read at the offset of its column header.
        let header = lines.next().unwrap_or_default();
        let columns = ["PROVIDER", "HOSTED-VERSION", "HOSTED-PHASE"];
        let columns = columns.map(|column| header.find(column).unwrap_or(header.len()));
        let rows = lines.map(|line| {
            let cell = |at: usize| line.get(at..)?.split_whitespace().next();
            let name = line.split_whitespace().next().unwrap_or_default();
            (name, columns.map(|at| cell(at).unwrap_or_default()))
        });
        if rows.eq(expected) {
            Ok(())
        } else {
            Err(table)
        }
    })
    .await;
}

/// Checks that no credential leaks, even if a cloud echoes it in an error or rejects it.
async fn check_no_credential_leaks(fixture: &mut Fixture) {
    // Google is left out because it receives a different signature each time, not the key.
    for (name, path) in [("azure", "managedClusters"), ("amazon", "/clusters/amazon")] {
        let fault = json!({"kind": "refused", "method": "GET", "path": path, "status": 400, "code": format!("Bad{MARKER}"),
            "message": format!("what is {MARKER}, Bearer {MARKER}?")});
        fixture
            .cloud
            .fault(serde_json::from_value(fault).expect("a fault"));
        let is_redacted = |object: &Value| {
            object["status"]["conditions"]
                .to_string()
                .contains("[redacted]")
        };
        fixture
            .wait_until(name, "the error is redacted", is_redacted)
            .await;
    }
    let wrong = format!("another-{MARKER}");
    for (name, key) in [
        ("azure", "AZURE_CLIENT_SECRET"),
        ("amazon", "AWS_SECRET_ACCESS_KEY"),
    ] {
        let patch = json!({"stringData": {key: wrong}}).to_string();
        fixture
            .kubectl
            .ok(&["-n", "clouds", "patch", "secret", name, "-p", &patch])
            .await;
        let is_rejected = |object: &Value| {
            object["status"]["conditions"]
                .to_string()
                .contains("\"Refused\"")
        };
        fixture
            .wait_until(name, "the key is rejected", is_rejected)
            .await;
        let patch = json!({"stringData": {key: MARKER}}).to_string();
        fixture
            .kubectl
            .ok(&["-n", "clouds", "patch", "secret", name, "-p", &patch])
            .await;
        let is_accepted = |object: &Value| {
            object["status"]["conditions"]
                .to_string()
                .contains("\"Accepted\"")
        };
        fixture
            .wait_until(name, "the key is accepted", is_accepted)
            .await;
    }
    let output = fixture.visible_output().await;
    for word in [
        "CredentialsRefused",
        "evenkeel_hosted_calls_total",
        "evenkeel_hosted_conflicts",
    ] {
        assert!(output.contains(word), "{word} is missing");
    }
    let base64 = {
        use base64::{Engine as _, prelude::BASE64_STANDARD};
        BASE64_STANDARD.encode(MARKER)
    };
    let google = fixture
        .kubectl
        .ok(&["-n", "clouds", "get", "secret", "google", "-o", "json"])
        .await;
    let google = serde_json::from_str::<Value>(&google).expect("a Secret");
    let google = google["data"]["googlecredentialConfig-authEncodedJson"]
        .as_str()
        .expect("a key");
    for mark in [
        MARKER,
        &base64,
        "BEGIN PRIVATE KEY",
        &google[google.len() / 2..],
    ] {
        let position = output.find(mark);
        let around = position.map(|at| {
            output[at.saturating_sub(300)..]
                .chars()
                .take(600)
                .collect::<String>()
        });
        assert_eq!(around, None, "a credential leaked");
    }
    // As a control, the same search finds the marker in the Secrets.
    let secrets = fixture
        .kubectl
        .ok(&["-n", "clouds", "get", "secrets", "-o", "json"])
        .await;
    assert!(secrets.contains(&base64));
}
