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
const MARK: &str = "m4rked-cr3dential";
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

struct Sky {
    cloud: Cloud,
    control_plane: ControlPlane,
    kubectl: Kubectl,
    stop: CancellationToken,
}

impl Drop for Sky {
    fn drop(&mut self) {
        self.stop.cancel();
    }
}

impl Sky {
    async fn new() -> Self {
        let second = Duration::from_secs(1);
        let cloud = Cloud::new(Settings {
            cluster: second,
            group: second,
            page: 1,
            keys: BTreeMap::from([("AKIATESTCLOUD".into(), MARK.into())]),
            applications: BTreeMap::from([("app".into(), MARK.into())]),
            clock: Arc::new(now),
        });
        let listener = TcpListener::bind("127.0.0.1:0").await.expect("a port");
        let variables = variables(listener.local_addr().expect("an address"));
        let stop = CancellationToken::new();
        tokio::spawn(cloud.clone().serve(listener, stop.clone()));
        let flags = ["--hosted-refresh-interval=1s", "--log-level=trace"];
        let control_plane = ControlPlane::start_in(variables, Timings::SHORT, &flags).await;
        let kubectl = control_plane.kubectl();
        kubectl.ok(&["create", "namespace", "clouds"]).await;
        let google = cloud.google_key("robot@example.com").expect("a key");
        let sky = Self {
            cloud,
            control_plane,
            kubectl,
            stop,
        };
        let secret = format!("AWS_SECRET_ACCESS_KEY={MARK}");
        sky.secret("amazon", &["AWS_ACCESS_KEY_ID=AKIATESTCLOUD", &secret])
            .await;
        let secret = format!("AZURE_CLIENT_SECRET={MARK}");
        sky.secret(
            "azure",
            &["AZURE_SUBSCRIPTION_ID=s", "AZURE_CLIENT_ID=app", &secret],
        )
        .await;
        let secret = format!("googlecredentialConfig-authEncodedJson={google}");
        sky.secret("google", &[&secret]).await;
        sky
    }

    async fn secret(&self, name: &str, data: &[&str]) {
        let data = data.iter().map(|pair| format!("--from-literal={pair}"));
        let data = data.collect::<Vec<_>>();
        let mut words = vec!["-n", "clouds", "create", "secret", "generic", name];
        words.extend(data.iter().map(String::as_str));
        self.kubectl.ok(&words).await;
    }

    async fn until(&self, name: &str, what: &str, is_so: impl Fn(&Value) -> bool) -> Value {
        eventually(&format!("{name}: {what}"), ARRIVES, async || {
            let object = self
                .control_plane
                .object(&format!("{HOSTED}/{name}"))
                .await?;
            if is_so(&object) {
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
    async fn shown(&mut self) -> String {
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
    let mut sky = Sky::new().await;
    sky.kubectl.ok_with(&["apply", "-f", "-"], CLUSTERS).await;
    let all = [
        "wait",
        "--for=condition=Synced",
        "hostedclusters",
        "--all",
        "--timeout=50s",
    ];
    sky.kubectl.ok(&all).await;
    let table = sky.kubectl.ok(&["get", "hostedclusters"]).await;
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
            "AGE"
        ]
    );
    let want = [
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
    for (row, want) in rows[1..].iter().zip(want) {
        assert_eq!(row[..7], want);
    }
    clusters_tell_of_their_clouds(&sky).await;

    for (name, here, there) in TAGS {
        // An edit in the console is adopted into the spec.
        sky.edit(name, format!("{there}/console"), "yes", 0);
        let both = json!({"team": "a", "console": "yes"});
        sky.until(name, "adopted", |object| {
            object.pointer(here) == Some(&both)
        })
        .await;

        // Both sides edit one tag. Nothing is merged while the cloud's operation runs, and then the two values conflict.
        sky.edit(name, format!("{there}/team"), "theirs", 3_600);
        let (spec, field) = here
            .strip_prefix("/spec/")
            .and_then(|path| path.split_once('/'))
            .expect("a path");
        let patch = json!({"spec": {spec: {field: {"team": "ours", "other": "1"}}}});
        let patch = patch.to_string();
        sky.kubectl
            .ok(&["patch", "hostedcluster", name, "--type=merge", "-p", &patch])
            .await;
        sky.cloud.finish(name).expect("a cluster");
        let is_held = |object: &Value| object["status"]["conflicts"][0]["upstream"] == "theirs";
        sky.until(name, "conflict", is_held).await;
        let is_there = format!("{there}/other");
        eventually("the other tag is applied", ARRIVES, async || {
            let state = sky.cloud.state(name).unwrap_or_default();
            let document = if name == "amazon" {
                &state["cluster"]
            } else {
                &state
            };
            let found = document.pointer(&is_there) == Some(&json!("1"));
            found.then_some(()).ok_or("the tag is missing")
        })
        .await;
        let described = sky.kubectl.ok(&["describe", "hostedcluster", name]).await;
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
    let table = sky.kubectl.ok(&["get", "hostedclusters"]).await;
    assert!(
        table
            .lines()
            .skip(1)
            .all(|line| line.split_whitespace().nth(6) == Some("1")),
        "{table}"
    );

    nothing_of_a_credential_is_seen(&mut sky).await;

    // Deleting the HostedClusters deletes the clusters in the clouds.
    sky.kubectl
        .ok(&["delete", "hostedclusters", "--all", "--timeout=50s"])
        .await;
    for (name, ..) in TAGS {
        assert!(sky.cloud.state(name).is_none(), "{name} is deleted");
    }
}

/// Checks that `kubectl get clusters -o wide` shows the details of the HostedCluster with the same name.
async fn clusters_tell_of_their_clouds(sky: &Sky) {
    let want = [
        ("amazon", ["EKS", "1.34", "Active"]),
        ("google", ["GKE", "1.34.7-gke.1200", "Active"]),
        ("house", ["<none>", "<none>", "<none>"]),
    ];
    for (name, _) in want {
        let cluster = json!({"apiVersion": "cluster.karmada.io/v1alpha1", "kind": "Cluster", "metadata": {"name": name},
            "spec": {"id": name, "syncMode": "Pull"}});
        let apply = ["apply", "-f", "-"];
        sky.kubectl.ok_with(&apply, &cluster.to_string()).await;
    }
    eventually("the hosted columns are filled", ARRIVES, async || {
        let table = sky.kubectl.ok(&["get", "clusters", "-o", "wide"]).await;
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
        if rows.eq(want) { Ok(()) } else { Err(table) }
    })
    .await;
}

/// Checks that no credential leaks, even if a cloud echoes it in an error or rejects it.
async fn nothing_of_a_credential_is_seen(sky: &mut Sky) {
    // Google is left out because it receives a different signature each time, not the key.
    for path in ["managedClusters", "/clusters/amazon"] {
        let fault = json!({"kind": "refused", "method": "GET", "path": path, "status": 400, "code": format!("Bad{MARK}"),
            "message": format!("what is {MARK}, Bearer {MARK}?")});
        sky.cloud
            .fault(serde_json::from_value(fault).expect("a fault"));
    }
    for name in ["azure", "amazon"] {
        let is_told = |object: &Value| {
            object["status"]["conditions"]
                .to_string()
                .contains("[redacted]")
        };
        sky.until(name, "the error is redacted", is_told).await;
    }
    let wrong = format!("another-{MARK}");
    for (name, key) in [
        ("azure", "AZURE_CLIENT_SECRET"),
        ("amazon", "AWS_SECRET_ACCESS_KEY"),
    ] {
        let patch = json!({"stringData": {key: wrong}}).to_string();
        sky.kubectl
            .ok(&["-n", "clouds", "patch", "secret", name, "-p", &patch])
            .await;
        let is_refused = |object: &Value| {
            object["status"]["conditions"]
                .to_string()
                .contains("\"Refused\"")
        };
        sky.until(name, "the key is rejected", is_refused).await;
        let patch = json!({"stringData": {key: MARK}}).to_string();
        sky.kubectl
            .ok(&["-n", "clouds", "patch", "secret", name, "-p", &patch])
            .await;
        let is_well = |object: &Value| {
            object["status"]["conditions"]
                .to_string()
                .contains("\"Accepted\"")
        };
        sky.until(name, "the key is accepted", is_well).await;
    }
    let shown = sky.shown().await;
    for word in [
        "CredentialsRefused",
        "evenkeel_hosted_calls_total",
        "evenkeel_hosted_conflicts",
    ] {
        assert!(shown.contains(word), "{word} is missing");
    }
    let base64 = {
        use base64::{Engine as _, prelude::BASE64_STANDARD};
        BASE64_STANDARD.encode(MARK)
    };
    let google = sky
        .kubectl
        .ok(&["-n", "clouds", "get", "secret", "google", "-o", "json"])
        .await;
    let google = serde_json::from_str::<Value>(&google).expect("a Secret");
    let google = google["data"]["googlecredentialConfig-authEncodedJson"]
        .as_str()
        .expect("a key");
    for mark in [
        MARK,
        &base64,
        "BEGIN PRIVATE KEY",
        &google[google.len() / 2..],
    ] {
        let place = shown.find(mark);
        let around = place.map(|at| {
            shown[at.saturating_sub(300)..]
                .chars()
                .take(600)
                .collect::<String>()
        });
        assert_eq!(around, None, "a credential leaked");
    }
    // As a control, the same search finds the marker in the Secrets.
    let secrets = sky
        .kubectl
        .ok(&["-n", "clouds", "get", "secrets", "-o", "json"])
        .await;
    assert!(secrets.contains(&base64));
}
