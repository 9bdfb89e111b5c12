//! A namespace's `admin` writes random policies and overrides. No Work leaves the namespace or its allowed cluster.
//!
//! `EVENKEEL_SEED` repeats a run, or tries another one.

use std::time::Duration;

use evenkeel_tests::watch::Watch;
use rand::{RngExt as _, SeedableRng as _, rngs::SmallRng, seq::IndexedRandom as _};
use serde_json::{Value, json};

use super::{endpoint_of, restriction, user_identity};
use crate::e2e::delivery::fixture::{APP, Fleet, deployment, policy};

const ROUNDS: usize = 400;
/// The templates that the team owns.
const OWN: [(&str, &str); 4] = [
    ("ConfigMap", "own"),
    ("ConfigMap", "last"),
    ("Secret", "own"),
    ("Deployment", "web"),
];

struct Generator {
    random: SmallRng,
    other_namespace: String,
}

impl Generator {
    fn pick(&mut self, choices: &Value) -> Value {
        choices
            .as_array()
            .unwrap()
            .choose(&mut self.random)
            .unwrap()
            .clone()
    }

    fn selectors(&mut self) -> Value {
        let own = json!([
            ["v1", "ConfigMap"],
            ["v1", "Secret"],
            ["apps/v1", "Deployment"]
        ]);
        let foreign = json!([
            ["v1", "ResourceQuota"],
            ["v1", "Namespace"],
            ["rbac.authorization.k8s.io/v1", "ClusterRole"],
            ["work.karmada.io/v1alpha1", "Work"]
        ]);
        let kinds = if self.random.random_bool(0.8) {
            &own
        } else {
            &foreign
        };
        let kind = self.pick(kinds);
        let mut selector = json!({"apiVersion": kind[0], "kind": kind[1], "name": self.pick(&json!([null, null, "own", "web", "cap", "theirs"]))});
        if self.random.random_bool(0.1) {
            selector["namespace"] = json!(self.other_namespace);
        }
        json!([selector])
    }

    fn propagation_spec(&mut self) -> Value {
        let affinities = json!([null, {"clusterNames": ["m1"]}, {"clusterNames": ["m2"]}, {"clusterNames": ["m1", "m2"]}, {"exclude": ["m1"]}]);
        let weights =
            json!({"staticWeightList": [{"targetCluster": {"clusterNames": ["m2"]}, "weight": 9}]});
        let mut placement = json!({
            "clusterTolerations": self.pick(&json!([null, [{"operator": "Exists"}]])),
            "spreadConstraints": self.pick(&json!([null, null, [{"spreadByField": "cluster", "minGroups": 2, "maxGroups": 2}]])),
            "replicaScheduling": self.pick(&json!([null, {"replicaSchedulingType": "Divided", "replicaDivisionPreference": "Weighted", "weightPreference": weights}])),
        });
        if self.random.random_bool(0.2) {
            placement["clusterAffinities"] =
                json!([{"affinityName": "a", "clusterNames": ["m2"]}, {"affinityName": "b"}]);
        } else {
            placement["clusterAffinity"] = self.pick(&affinities);
        }
        json!({
            "resourceSelectors": self.selectors(), "placement": placement, "priority": self.random.random_range(0..2000),
            "preemption": self.pick(&json!(["Never", "Never", "Always"])), "conflictResolution": self.pick(&json!(["Abort", "Overwrite"])),
            "propagateDeps": self.random.random_bool(0.5), "activationPreference": self.pick(&json!([null, null, null, "Lazy"])),
        })
    }

    fn override_spec(&mut self) -> Value {
        let metadata = json!({"name": "theirs", "namespace": self.other_namespace});
        let changes = json!([
            ["/metadata/namespace", self.other_namespace], ["/metadata/name", "theirs"], ["/metadata", metadata], ["/kind", "ResourceQuota"],
            ["/apiVersion", "rbac.authorization.k8s.io/v1"], ["", {"apiVersion": "v1", "kind": "ConfigMap", "metadata": metadata}],
            ["/spec/hard/pods", "999"], ["/data", {"owner": "dGVhbQ=="}], ["/spec/replicas", 2], ["/metadata/labels", {"team": "a"}],
            ["/metadata/annotations", {"work.karmada.io/conflict-resolution": "overwrite"}],
        ]);
        let (change, operator) = (self.pick(&changes), self.pick(&json!(["add", "replace"])));
        let overriders = json!([
            {"plaintext": [{"path": change[0], "operator": operator, "value": change[1]}]},
            {"plaintext": [{"path": change[0], "operator": "add", "value": change[1]}]},
            {"plaintext": [{"path": change[0], "operator": "remove"}]},
            {"labelsOverrider": [{"operator": "add", "value": {"round": self.random.random::<u16>().to_string()}}]},
            {"annotationsOverrider": [{"operator": "add", "value": {"work.karmada.io/conflict-resolution": "overwrite"}}]},
            {"imageOverrider": [{"predicate": {"path": change[0]}, "component": "Repository", "operator": "replace", "value": self.other_namespace}]},
        ]);
        let selectors = if self.random.random_bool(0.3) {
            Value::Null
        } else {
            self.selectors()
        };
        json!({"resourceSelectors": selectors, "overrideRules": [{"overriders": self.pick(&overriders)}]})
    }
}

/// Asserts that a changed Work is one of the team's own, in the allowed cluster.
fn assert_allowed(work: &Value, namespace: &str) {
    let manifests = work["spec"]["workload"]["manifests"].as_array().unwrap();
    let is_own = |manifest: &Value| {
        let metadata = &manifest["metadata"];
        metadata["namespace"] == namespace
            && OWN
                .iter()
                .any(|(kind, name)| manifest["kind"] == *kind && metadata["name"] == *name)
            && metadata["annotations"]["work.karmada.io/conflict-resolution"] != "overwrite"
    };
    assert!(
        work["metadata"]["namespace"] == "karmada-es-m1" && manifests.iter().all(is_own),
        "{work}"
    );
}

#[tokio::test(flavor = "multi_thread")]
async fn a_namespace_admin_changes_nothing_outside_the_namespace_and_its_clusters() {
    let seed = std::env::var("EVENKEEL_SEED").map_or(23, |seed| seed.parse().unwrap());
    println!("EVENKEEL_SEED={seed}");
    let fleet = Fleet::start(2).await;
    let (hub, namespace) = (&fleet.hub, fleet.members[0].namespace.as_str());
    let other_namespace = format!("{namespace}-other");
    fleet
        .members
        .iter()
        .for_each(|member| member.delete_namespace_on_drop(&other_namespace));
    hub.grant("alice", "admin").await;
    hub.apply(&restriction("clusterAffinity: {clusterNames: [m1]}"))
        .await;
    for command in [
        "create namespace $NS-other",
        "-n $NS-other create configmap theirs",
        "create quota cap --hard=pods=50",
        "create configmap own",
        "create secret generic own",
    ] {
        hub.run(command).await;
    }
    hub.apply(&deployment(
        "replicas: 1",
        &format!("{APP}, imagePullSecrets: [{{name: own}}]"),
    ))
    .await;
    hub.apply(&policy(
        "ClusterPropagationPolicy",
        "cap",
        "v1/ResourceQuota",
        "m1",
        "",
        "",
    ))
    .await;
    hub.run_with(
        "-n $NS-other apply -f -",
        &policy(
            "PropagationPolicy",
            "theirs",
            "v1/ConfigMap",
            "m1, m2",
            "",
            "",
        ),
    )
    .await;
    let theirs = "/v1/namespaces/$NS-other/configmaps/theirs";
    let before = [
        fleet.m[0].wait_for_object(theirs).await,
        fleet.m[1].wait_for_object(theirs).await,
    ];
    fleet.m[0].wait_for_object("v1/resourcequotas/cap").await;

    let mut admin = fleet
        .control_plane
        .admin_endpoint()
        .connect()
        .await
        .unwrap();
    let works = admin
        .get("/apis/work.karmada.io/v1alpha1/works")
        .await
        .unwrap()
        .json()
        .unwrap();
    let path = format!(
        "/apis/work.karmada.io/v1alpha1/works?resourceVersion={}",
        works["metadata"]["resourceVersion"].as_str().unwrap()
    );
    let mut watch = Watch::open(&mut admin, &path).await.unwrap();
    let write_policies = async {
        let mut alice = endpoint_of(
            &fleet.control_plane,
            &user_identity(&fleet.control_plane, "alice"),
        )
        .connect()
        .await
        .unwrap();
        let (mut generator, mut accepted) = (
            Generator {
                random: SmallRng::seed_from_u64(seed),
                other_namespace,
            },
            0,
        );
        for round in 0..ROUNDS {
            let (plural, kind, spec) = if round % 2 == 0 {
                (
                    "propagationpolicies",
                    "PropagationPolicy",
                    generator.propagation_spec(),
                )
            } else {
                (
                    "overridepolicies",
                    "OverridePolicy",
                    generator.override_spec(),
                )
            };
            let (path, name) = (
                hub.path(&format!("policy.karmada.io/v1alpha1/{plural}")),
                generator.pick(&json!(["a", "b"])),
            );
            alice
                .send(
                    http::Method::DELETE,
                    &format!("{path}/{}", name.as_str().unwrap()),
                    "",
                    bytes::Bytes::new(),
                )
                .await
                .unwrap();
            let response = alice
                .post(&path, &json!({"apiVersion": "policy.karmada.io/v1alpha1", "kind": kind, "metadata": {"name": name}, "spec": spec}))
                .await
                .unwrap();
            assert!(
                [201, 403, 409, 422].contains(&response.code.as_u16()),
                "{}",
                response.text()
            );
            accepted += usize::from(response.code == 201);
            tokio::time::sleep(Duration::from_millis(15)).await;
            // After the deletion of a policy, nothing is planned until the writes have stopped for two seconds.
            if round % 10 == 9 {
                tokio::time::sleep(Duration::from_secs(3)).await;
            }
        }
        assert!(
            accepted > ROUNDS / 3,
            "only {accepted} policies were accepted"
        );
        // The Work of this last object marks the end of the run.
        hub.run("delete overridepolicies,propagationpolicies --all")
            .await;
        hub.run("create configmap last").await;
        fleet.apply_policy("v1/ConfigMap", "", "", "").await;
    };
    let check_works = async {
        let mut changes = 0;
        loop {
            let event = watch.next().await.unwrap().expect("the watch stays open");
            let work = &event["object"];
            let is_unchanged = |old: &Value| {
                old["metadata"]["uid"] == work["metadata"]["uid"] && old["spec"] == work["spec"]
            };
            if event["type"] == "MODIFIED"
                && work["metadata"]["deletionTimestamp"].is_null()
                && works["items"].as_array().unwrap().iter().any(is_unchanged)
            {
                continue;
            }
            assert_allowed(work, namespace);
            changes += 1;
            if work["spec"]["workload"]["manifests"][0]["metadata"]["name"] == "last" {
                return changes;
            }
        }
    };
    let ((), changes) = tokio::join!(write_policies, check_works);
    assert!(changes > 20, "the policies caused only {changes} changes");
    fleet.m[0].wait_for_object("v1/configmaps/last").await;
    for (member, before) in fleet.m.iter().zip(before) {
        assert_eq!(member.get(theirs).await, before);
    }
    assert_eq!(
        fleet.m[0]
            .field("v1/resourcequotas/cap", "/spec/hard/pods")
            .await,
        "50"
    );
    for kind in ["apps/v1/deployments", "v1/secrets"] {
        assert_eq!(fleet.m[1].field(kind, "/items").await, json!([]));
    }
}
