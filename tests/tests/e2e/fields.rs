//! Exercises every field of a policy and every overrider once.

use std::time::Duration;

use evenkeel_tests::harness::{
    Agent, ControlPlane, InvariantChecker, Limits, Target, eventually, throughout,
};
use k8s_openapi::api::core::v1::{ConfigMap, Namespace};
use kube::api::Api;
use serde_json::{Value, json};

use crate::e2e::{
    ARRIVES, JOINS,
    placement::{policies_path, policy, wait_for_placement},
    propagation::{create, deployment, deployments_path, wait_for_deletion, wait_for_deployment},
};

/// Three members. `alpha` and `beta` share the region `east` and a provider; `gamma` is in `west` with another provider.
/// `beta` and `gamma` share a zone. `beta` is tainted and silver; the others are gold. `alpha` may be a real cluster.
struct Fixture {
    // Agents are dropped first, or they would recreate the objects that their members clean up.
    _agents: Vec<Agent>,
    control_plane: ControlPlane,
    members: Vec<Target>,
    namespace: String,
    /// Watches the workloads in all members for the whole test.
    invariants: InvariantChecker,
}

impl Fixture {
    async fn start() -> Self {
        let control_plane = ControlPlane::start().await;
        let mut members = Vec::new();
        let mut agents = Vec::new();
        for (name, region, provider, zone) in [
            ("alpha", "east", "own", "upper"),
            ("beta", "east", "own", "lower"),
            ("gamma", "west", "rented", "lower"),
        ] {
            let member = match name {
                "alpha" => Target::start(name).await,
                _ => Target::simulated(name, region).await,
            };
            let location_flags = [
                "--cluster-region",
                region,
                "--cluster-provider",
                provider,
                "--cluster-zones",
                zone,
            ];
            agents.push(Agent::join_with(&control_plane, &member, &location_flags));
            members.push(member);
        }
        let namespace = members[0].namespace.clone();
        for member in &mut members {
            control_plane
                .wait_for_full_status(&member.name, JOINS)
                .await;
            member.namespace.clone_from(&namespace);
        }
        let body =
            json!({"apiVersion": "v1", "kind": "Namespace", "metadata": {"name": namespace}});
        create(&control_plane, "/api/v1/namespaces", &body).await;
        let invariants = InvariantChecker::for_namespace(
            &control_plane,
            &members,
            &namespace,
            Limits::at_most(4),
        );
        let fixture = Self {
            control_plane,
            members,
            _agents: agents,
            namespace,
            invariants,
        };
        for (name, tier) in [("alpha", "gold"), ("beta", "silver"), ("gamma", "gold")] {
            let path = format!("/apis/cluster.karmada.io/v1alpha1/clusters/{name}");
            fixture
                .patch(&path, &json!({"metadata": {"labels": {"tier": tier}}}))
                .await;
        }
        let taints = json!({"spec": {"taints": [{"key": "night", "effect": "NoSchedule"}]}});
        fixture
            .patch("/apis/cluster.karmada.io/v1alpha1/clusters/beta", &taints)
            .await;
        fixture
    }

    async fn patch(&self, path: &str, change: &Value) {
        let endpoint = self.control_plane.admin_endpoint();
        let mut connection = endpoint.connect().await.unwrap();
        let response = connection.patch(path, change).await.unwrap();
        assert!(response.code.is_success(), "{}", response.text());
    }

    async fn create(&self, path: &str, object: &Value) {
        create(&self.control_plane, path, object).await;
    }

    /// Creates a Deployment and a PropagationPolicy with this spec.
    async fn create_workload(&self, name: &str, replicas: u32, spec: &Value) {
        let body = deployment(&self.namespace, name, replicas);
        self.create(&deployments_path(&self.namespace), &body).await;
        let mut policy = policy(name, &json!({}));
        for (field, value) in spec.as_object().into_iter().flatten() {
            policy["spec"][field] = value.clone();
        }
        self.create(&policies_path(&self.namespace), &policy).await;
    }
}

/// A workload's name, replicas and placement, and the expected replicas per cluster.
type PlacementCase = (&'static str, u32, Value, &'static [(&'static str, i64)]);

#[tokio::test(flavor = "multi_thread")]
async fn every_placement_field_takes_effect() {
    let fixture = Fixture::start().await;
    let tolerates = json!([{"key": "night", "operator": "Exists"}]);
    let table: &[PlacementCase] = &[
        ("untolerated", 1, json!({}), &[("alpha", 1), ("gamma", 1)]),
        (
            "tolerated",
            1,
            json!({"clusterTolerations": tolerates}),
            &[("alpha", 1), ("beta", 1), ("gamma", 1)],
        ),
        (
            "labels",
            1,
            json!({"clusterTolerations": tolerates, "clusterAffinity": {"labelSelector": {"matchLabels": {"tier": "silver"}}}}),
            &[("beta", 1)],
        ),
        (
            "fields",
            1,
            json!({"clusterAffinity": {"fieldSelector": {"matchExpressions": [{"key": "region", "operator": "In", "values": ["west"]}]}}}),
            &[("gamma", 1)],
        ),
        (
            "excluded",
            1,
            json!({"clusterAffinity": {"exclude": ["alpha"]}}),
            &[("gamma", 1)],
        ),
        (
            "in-order",
            1,
            json!({"clusterAffinities": [
                {"affinityName": "none", "clusterNames": ["delta"]},
                {"affinityName": "west", "clusterNames": ["gamma"]}]}),
            &[("gamma", 1)],
        ),
        (
            "by-region",
            1,
            json!({"spreadConstraints": [
                {"spreadByField": "region", "minGroups": 2, "maxGroups": 2},
                {"spreadByField": "cluster", "minGroups": 2, "maxGroups": 2}]}),
            &[("alpha", 1), ("gamma", 1)],
        ),
        (
            "by-zone",
            1,
            json!({"clusterTolerations": tolerates, "spreadConstraints": [
                {"spreadByField": "zone", "minGroups": 1, "maxGroups": 1},
                {"spreadByField": "cluster", "minGroups": 2, "maxGroups": 2}]}),
            &[("beta", 1), ("gamma", 1)],
        ),
        (
            "by-provider",
            1,
            json!({"clusterTolerations": tolerates, "spreadConstraints": [
                {"spreadByField": "provider", "minGroups": 1, "maxGroups": 1},
                {"spreadByField": "cluster", "minGroups": 2, "maxGroups": 2}]}),
            &[("alpha", 1), ("beta", 1)],
        ),
        (
            "by-label",
            1,
            json!({"clusterTolerations": tolerates, "clusterAffinity": {"clusterNames": ["beta", "gamma"]},
                "spreadConstraints": [{"spreadByLabel": "tier", "minGroups": 2, "maxGroups": 2}]}),
            &[("beta", 1), ("gamma", 1)],
        ),
        (
            "together",
            4,
            json!({"clusterAffinity": {"clusterNames": ["gamma"]}, "replicaScheduling": {
                "replicaSchedulingType": "Divided", "replicaDivisionPreference": "Aggregated"}}),
            &[("gamma", 4)],
        ),
        (
            "by-room",
            4,
            // These two have the same capacity, whereas alpha may be a real cluster.
            json!({"clusterTolerations": tolerates, "clusterAffinity": {"clusterNames": ["beta", "gamma"]},
                "replicaScheduling": {"replicaSchedulingType": "Divided", "replicaDivisionPreference": "Weighted",
                    "weightPreference": {"dynamicWeight": "AvailableReplicas"}}}),
            &[("beta", 2), ("gamma", 2)],
        ),
    ];
    for (name, replicas, placement, _) in table {
        fixture
            .create_workload(name, *replicas, &json!({"placement": placement}))
            .await;
    }
    for (name, _, _, expected) in table {
        wait_for_placement(&fixture.control_plane, &fixture.namespace, name, expected).await;
    }
    fixture.invariants.assert_holds().await;
}

/// A workload does not return to its first affinity term on its own. A WorkloadRebalancer has to request that.
#[tokio::test(flavor = "multi_thread")]
async fn a_rebalancer_returns_a_workload_to_its_first_affinity_term() {
    let fixture = Fixture::start().await;
    let taint = |taints: Value| json!({"spec": {"taints": taints}});
    let alpha = "/apis/cluster.karmada.io/v1alpha1/clusters/alpha";
    let closed = taint(json!([{"key": "closed", "effect": "NoSchedule"}]));
    fixture.patch(alpha, &closed).await;
    let terms = json!({"placement": {"clusterAffinities": [
        {"affinityName": "first", "clusterNames": ["alpha"]},
        {"affinityName": "second", "clusterNames": ["gamma"]}]}});
    fixture.create_workload("web", 1, &terms).await;
    let (control_plane, namespace) = (&fixture.control_plane, &fixture.namespace);
    wait_for_placement(control_plane, namespace, "web", &[("gamma", 1)]).await;
    fixture.patch(alpha, &taint(Value::Null)).await;
    let workload = |name: &str| json!({"apiVersion": "apps/v1", "kind": "Deployment", "namespace": namespace, "name": name});
    let request = json!({
        "apiVersion": "apps.karmada.io/v1alpha1", "kind": "WorkloadRebalancer", "metadata": {"name": "back"},
        "spec": {"workloads": [workload("web"), workload("none")]},
    });
    let path = "/apis/apps.karmada.io/v1alpha1/workloadrebalancers";
    fixture.create(path, &request).await;
    wait_for_placement(control_plane, namespace, "web", &[("alpha", 1)]).await;
    let path = format!("{path}/back");
    eventually("the results are recorded", ARRIVES, async || {
        let request = control_plane.object(&path).await?;
        let observed = request["status"]["observedWorkloads"].as_array();
        let results = observed.into_iter().flatten().map(|one| &one["result"]);
        if results.eq(["Failed", "Successful"]) {
            Ok(())
        } else {
            Err(request.to_string())
        }
    })
    .await;
    fixture.invariants.assert_holds().await;
}

/// A policy can inherit the spread constraints of the pod template, or name an external scheduler.
#[tokio::test(flavor = "multi_thread")]
async fn a_policy_can_inherit_constraints_or_name_an_external_scheduler() {
    let fixture = Fixture::start().await;
    let mut workload = deployment(&fixture.namespace, "inherits", 4);
    workload["spec"]["template"]["spec"]["topologySpreadConstraints"] = json!([
        {"maxSkew": 1, "topologyKey": "topology.kubernetes.io/region", "whenUnsatisfiable": "DoNotSchedule",
            "labelSelector": {"matchLabels": {"app": "inherits"}}}]);
    let deployments = deployments_path(&fixture.namespace);
    fixture.create(&deployments, &workload).await;
    // The nodes of these two have known regions, whereas alpha may be a real cluster.
    let inherits = policy(
        "inherits",
        &json!({"inheritTopologySpreadConstraints": true, "clusterAffinity": {"clusterNames": ["beta", "gamma"]},
            "clusterTolerations": [{"key": "night", "operator": "Exists"}]}),
    );
    fixture
        .create(&policies_path(&fixture.namespace), &inherits)
        .await;
    let expected = [("beta", 2), ("gamma", 2)];
    wait_for_placement(
        &fixture.control_plane,
        &fixture.namespace,
        "inherits",
        &expected,
    )
    .await;

    fixture
        .create_workload("left", 1, &json!({"schedulerName": "mine"}))
        .await;
    let binding = format!(
        "/apis/work.karmada.io/v1alpha2/namespaces/{}/resourcebindings/left-deployment",
        fixture.namespace
    );
    eventually("it waits for the scheduler", ARRIVES, async || {
        let binding = fixture.control_plane.object(&binding).await?;
        let conditions = binding["status"]["conditions"].to_string();
        if conditions.contains("left to") && binding["spec"]["clusters"].is_null() {
            Ok(())
        } else {
            Err(binding.to_string())
        }
    })
    .await;
    let decision = json!({"spec": {"clusters": [{"name": "gamma", "replicas": 1}]}});
    fixture.patch(&binding, &decision).await;
    wait_for_deployment(&fixture.members[2], "left", 1).await;
    fixture.invariants.assert_holds().await;
}

#[tokio::test(flavor = "multi_thread")]
async fn a_taint_policy_taints_a_cluster_while_its_conditions_match() {
    let fixture = Fixture::start().await;
    let taints = json!({
        "apiVersion": "policy.karmada.io/v1alpha1", "kind": "ClusterTaintPolicy", "metadata": {"name": "quarantine"},
        "spec": {
            "targetClusters": {"clusterNames": ["gamma"]},
            "addOnConditions": [{"conditionType": "Audited", "operator": "In", "statusValues": ["False"]}],
            "removeOnConditions": [{"conditionType": "Audited", "operator": "NotIn", "statusValues": ["False"]}],
            "taints": [{"key": "quarantine", "effect": "NoSchedule"}],
        },
    });
    let path = "/apis/policy.karmada.io/v1alpha1/clustertaintpolicies";
    fixture.create(path, &taints).await;
    let gamma = "/apis/cluster.karmada.io/v1alpha1/clusters/gamma";
    for (status, tainted) in [("False", true), ("True", false)] {
        // Set the condition as an external controller would, retrying on a conflict with the agent's writes.
        eventually("the condition is written", ARRIVES, async || {
            let mut cluster = fixture.control_plane.object(gamma).await?;
            let conditions = cluster["status"]["conditions"].as_array_mut();
            let conditions = conditions.ok_or("no conditions")?;
            conditions.retain(|one| one["type"] != "Audited");
            conditions.push(
                json!({"type": "Audited", "status": status, "reason": "Audit", "message": "",
                "lastTransitionTime": "2026-01-02T03:04:05Z"}),
            );
            let endpoint = fixture.control_plane.admin_endpoint();
            let path = format!("{gamma}/status");
            let response = endpoint
                .once(http::Method::PUT, &path, Some(&cluster))
                .await;
            let response = response.map_err(|error| error.to_string())?;
            if response.code.is_success() {
                Ok(())
            } else {
                Err(response.text())
            }
        })
        .await;
        eventually("the taints are updated", ARRIVES, async || {
            let cluster = fixture.control_plane.object(gamma).await?;
            let taints = cluster["spec"]["taints"].to_string();
            if taints.contains("quarantine") == tainted {
                Ok(())
            } else {
                Err(cluster.to_string())
            }
        })
        .await;
        if tainted {
            fixture.create_workload("kept-out", 1, &json!({})).await;
            wait_for_placement(
                &fixture.control_plane,
                &fixture.namespace,
                "kept-out",
                &[("alpha", 1)],
            )
            .await;
        }
    }
    let everywhere = [("alpha", 1), ("gamma", 1)];
    wait_for_placement(
        &fixture.control_plane,
        &fixture.namespace,
        "kept-out",
        &everywhere,
    )
    .await;
    fixture.invariants.assert_holds().await;
}

#[tokio::test(flavor = "multi_thread")]
async fn a_policy_suspends_dispatching_and_preserves_resources_on_deletion() {
    let fixture = Fixture::start().await;
    let member = &fixture.members[0];
    let only = json!({"clusterAffinity": {"clusterNames": ["alpha"]}});
    let held = json!({"placement": only, "suspension": {"dispatching": true}});
    fixture.create_workload("held", 1, &held).await;
    let held = json!({"placement": {"clusterAffinity": {"clusterNames": ["alpha", "gamma"]}},
        "suspension": {"dispatchingOnClusters": {"clusterNames": ["alpha"]}}});
    fixture.create_workload("held-here", 1, &held).await;
    let kept = json!({"placement": only, "preserveResourcesOnDeletion": true});
    fixture.create_workload("kept", 1, &kept).await;
    wait_for_deployment(member, "kept", 1).await;
    wait_for_deployment(&fixture.members[2], "held-here", 1).await;
    let api = Api::<k8s_openapi::api::apps::v1::Deployment>::namespaced(
        member.client.clone(),
        &fixture.namespace,
    );
    throughout(
        "nothing is dispatched",
        Duration::from_secs(1),
        async || {
            for name in ["held", "held-here"] {
                let workload = api.get_opt(name).await.map_err(|error| error.to_string())?;
                if workload.is_some() {
                    return Err(format!("{name} was dispatched"));
                }
            }
            Ok(())
        },
    )
    .await;
    let path = policies_path(&fixture.namespace);
    fixture
        .patch(
            &format!("{path}/held"),
            &json!({"spec": {"suspension": null}}),
        )
        .await;
    wait_for_deployment(member, "held", 1).await;

    // Rescheduling does not preserve the workload in the old cluster, so that it can return. Deleting the template does.
    for (here, there) in [(2, 0), (0, 2)] {
        let (here, there) = (&fixture.members[here], &fixture.members[there]);
        let moved =
            json!({"spec": {"placement": {"clusterAffinity": {"clusterNames": [here.name]}}}});
        fixture.patch(&format!("{path}/kept"), &moved).await;
        wait_for_deployment(here, "kept", 1).await;
        wait_for_deletion(there, "kept").await;
    }
    let path = format!("{}/kept", deployments_path(&fixture.namespace));
    let endpoint = fixture.control_plane.admin_endpoint();
    let response = endpoint
        .once(http::Method::DELETE, &path, None)
        .await
        .unwrap();
    assert!(response.code.is_success(), "{}", response.text());
    eventually("it is released", ARRIVES, async || {
        let workload = api.get("kept").await.map_err(|error| error.to_string())?;
        let labels = workload.metadata.labels.unwrap_or_default();
        let annotations = workload.metadata.annotations.unwrap_or_default();
        let marks = labels.keys().chain(annotations.keys());
        let left: Vec<_> = marks.filter(|mark| mark.contains("karmada.io")).collect();
        if left.is_empty() {
            Ok(())
        } else {
            Err(format!("{left:?}"))
        }
    })
    .await;
    fixture.invariants.assert_holds().await;
}

#[tokio::test(flavor = "multi_thread")]
async fn every_overrider_takes_effect() {
    let fixture = Fixture::start().await;
    let wide = json!({
        "apiVersion": "policy.karmada.io/v1alpha1", "kind": "ClusterOverridePolicy", "metadata": {"name": "wide"},
        "spec": {"resourceSelectors": [{"apiVersion": "apps/v1", "kind": "Deployment", "namespace": fixture.namespace, "name": "web"}],
            "overrideRules": [{"overriders": {"labelsOverrider": [{"operator": "add", "value": {"from": "wide", "wide": "yes"}}]}}]},
    });
    fixture
        .create(
            "/apis/policy.karmada.io/v1alpha1/clusteroverridepolicies",
            &wide,
        )
        .await;
    let own = json!({
        "apiVersion": "policy.karmada.io/v1alpha1", "kind": "OverridePolicy", "metadata": {"name": "own"},
        "spec": {
            "resourceSelectors": [{"apiVersion": "apps/v1", "kind": "Deployment", "name": "web"}],
            "overrideRules": [{"targetCluster": {"clusterNames": ["gamma"]}, "overriders": {
                "imageOverrider": [{"component": "Registry", "operator": "replace", "value": "west.example"}],
                "commandOverrider": [{"containerName": "main", "operator": "add", "value": ["/bin/web"]}],
                "argsOverrider": [{"containerName": "main", "operator": "add", "value": ["--west"]}],
                "labelsOverrider": [{"operator": "replace", "value": {"from": "own"}}],
                "annotationsOverrider": [{"operator": "add", "value": {"side": "west"}}],
                "plaintext": [{"path": "/spec/minReadySeconds", "operator": "add", "value": 1}],
            }}],
        },
    });
    let overrides = format!(
        "/apis/policy.karmada.io/v1alpha1/namespaces/{}/overridepolicies",
        fixture.namespace
    );
    fixture.create(&overrides, &own).await;
    let both = json!({"placement": {"clusterAffinity": {"clusterNames": ["alpha", "gamma"]}}});
    fixture.create_workload("web", 1, &both).await;
    let found = async |at: usize| {
        let workload = wait_for_deployment(&fixture.members[at], "web", 1).await;
        let workload = serde_json::to_value(workload).unwrap();
        let main = &workload["spec"]["template"]["spec"]["containers"][0];
        json!([
            main["image"].as_str().unwrap().split('/').next(),
            main["command"],
            main["args"],
            workload["metadata"]["labels"]["from"],
            workload["metadata"]["labels"]["wide"],
            workload["metadata"]["annotations"]["side"],
            workload["spec"]["minReadySeconds"]
        ])
    };
    let east = found(0).await;
    assert_eq!(
        (&east[1], &east[3], &east[4]),
        (&json!(null), &json!("wide"), &json!("yes"))
    );
    let west = json!([
        "west.example",
        ["/bin/web"],
        ["--west"],
        "own",
        "yes",
        "west",
        1
    ]);
    assert_eq!(found(2).await, west);

    // The field overrider edits a JSON document inside a string field.
    let config = json!({"apiVersion": "v1", "kind": "ConfigMap", "metadata": {"name": "settings"},
        "data": {"app.json": "{\"side\":\"east\",\"port\":80}"}});
    let inner = json!({
        "apiVersion": "policy.karmada.io/v1alpha1", "kind": "OverridePolicy", "metadata": {"name": "inner"},
        "spec": {
            "resourceSelectors": [{"apiVersion": "v1", "kind": "ConfigMap", "name": "settings"}],
            "overrideRules": [{"overriders": {"fieldOverrider": [{"fieldPath": "/data/app.json",
                "json": [{"subPath": "/side", "operator": "replace", "value": "west"}]}]}}],
        },
    });
    fixture.create(&overrides, &inner).await;
    let configs = format!("/api/v1/namespaces/{}/configmaps", fixture.namespace);
    fixture.create(&configs, &config).await;
    let mut policy = policy("settings", &json!({}));
    policy["spec"]["resourceSelectors"] =
        json!([{"apiVersion": "v1", "kind": "ConfigMap", "name": "settings"}]);
    fixture
        .create(&policies_path(&fixture.namespace), &policy)
        .await;
    let api = Api::<ConfigMap>::namespaced(fixture.members[2].client.clone(), &fixture.namespace);
    eventually("the embedded document is overridden", ARRIVES, async || {
        let config = api
            .get("settings")
            .await
            .map_err(|error| error.to_string())?;
        let text = config.data.and_then(|data| data.get("app.json").cloned());
        let inner: Value = serde_json::from_str(&text.unwrap_or_default()).unwrap_or_default();
        if inner == json!({"side": "west", "port": 80}) {
            Ok(())
        } else {
            Err(inner.to_string())
        }
    })
    .await;
    fixture.invariants.assert_holds().await;
}

/// An override policy without selectors may not apply cleanly to a Namespace. That must not block the Namespace or the objects
/// in it, and must be reported once instead of for every namespace, cluster and reconcile.
#[tokio::test(flavor = "multi_thread")]
async fn an_override_policy_without_selectors_does_not_block_namespaces() {
    let fixture = Fixture::start().await;
    let later = json!({"path": "/spec/minReadySeconds", "operator": "add", "value": 1});
    let wide = json!({
        "apiVersion": "policy.karmada.io/v1alpha1", "kind": "ClusterOverridePolicy", "metadata": {"name": "wide"},
        "spec": {"overrideRules": [{"overriders": {"plaintext": [later]}}]},
    });
    let path = "/apis/policy.karmada.io/v1alpha1/clusteroverridepolicies";
    fixture.create(path, &wide).await;
    for name in ["web", "api"] {
        fixture.create_workload(name, 1, &json!({})).await;
        for at in [0, 2] {
            let workload = wait_for_deployment(&fixture.members[at], name, 1).await;
            let min_ready_seconds = workload.spec.min_ready_seconds;
            assert_eq!(min_ready_seconds, Some(1), "{name}");
        }
    }
    let events = "/api/v1/namespaces/default/events";
    let events = fixture.control_plane.object(events).await.unwrap();
    let events = events["items"].as_array().into_iter().flatten();
    let recorded: Vec<_> = events
        .filter(|event| event["involvedObject"]["kind"] == "ClusterOverridePolicy")
        .map(|event| {
            (
                &event["reason"],
                &event["count"],
                event["message"].to_string(),
            )
        })
        .collect();
    let [(reason, count, message)] = recorded.as_slice() else {
        panic!("{recorded:?}");
    };
    assert_eq!((*reason, *count), (&json!("DoesNotFit"), &json!(1)));
    assert!(message.contains("without this policy"), "{message}");
    fixture.invariants.assert_holds().await;
}

#[tokio::test(flavor = "multi_thread")]
async fn a_policy_propagates_an_empty_namespace_to_the_selected_clusters() {
    let fixture = Fixture::start().await;
    let empty = json!({"apiVersion": "v1", "kind": "Namespace", "metadata": {"name": "empty"}});
    fixture.create("/api/v1/namespaces", &empty).await;
    let silver = json!({"tier": "silver"});
    let policy = json!({
        "apiVersion": "policy.karmada.io/v1alpha1", "kind": "ClusterPropagationPolicy", "metadata": {"name": "empty"},
        "spec": {
            "resourceSelectors": [{"apiVersion": "v1", "kind": "Namespace", "name": "empty"}],
            "placement": {"clusterAffinity": {"labelSelector": {"matchLabels": silver}}},
        },
    });
    fixture
        .create(
            "/apis/policy.karmada.io/v1alpha1/clusterpropagationpolicies",
            &policy,
        )
        .await;
    let found_in = async |at: usize| {
        Api::<Namespace>::all(fixture.members[at].client.clone())
            .get("empty")
            .await
    };
    eventually("it is in beta", ARRIVES, async || found_in(1).await).await;
    assert!(found_in(2).await.is_err());
    let gamma = "/apis/cluster.karmada.io/v1alpha1/clusters/gamma";
    fixture
        .patch(gamma, &json!({"metadata": {"labels": silver}}))
        .await;
    eventually("it is in gamma too", ARRIVES, async || found_in(2).await).await;
}
