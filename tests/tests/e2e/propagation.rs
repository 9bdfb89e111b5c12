//! Propagation: a workload reaches the clusters that its policy selects, its status is aggregated, and drift in a member is
//! corrected.

use std::time::Duration;

use evenkeel_tests::harness::{
    Agent, ControlPlane, InvariantChecker, Limits, Target, eventually, throughout,
};
use k8s_openapi::api::apps::v1::Deployment;
use kube::api::{Api, DeleteParams, Patch, PatchParams};
use serde_json::{Value, json};

use crate::e2e::{ARRIVES, JOINS};

/// Returns an image that a real cluster can most likely pull. A simulated member runs any image.
fn image() -> String {
    std::env::var("EVENKEEL_TEST_IMAGE").unwrap_or_else(|_| "registry.k8s.io/pause:3.10".into())
}

pub fn deployment(namespace: &str, name: &str, replicas: u32) -> Value {
    json!({
        "apiVersion": "apps/v1", "kind": "Deployment", "metadata": {"name": name, "namespace": namespace, "labels": {"app": name}},
        "spec": {
            "replicas": replicas, "selector": {"matchLabels": {"app": name}},
            "template": {"metadata": {"labels": {"app": name}}, "spec": {
                "containers": [{"name": "main", "image": image()}]}},
        },
    })
}

/// Returns a policy that places a Deployment in the named clusters, or in all if `clusters` is empty.
fn policy(namespace: &str, name: &str, clusters: &[&str]) -> Value {
    let mut policy = json!({
        "apiVersion": "policy.karmada.io/v1alpha1", "kind": "PropagationPolicy", "metadata": {"name": name, "namespace": namespace},
        "spec": {"resourceSelectors": [{"apiVersion": "apps/v1", "kind": "Deployment", "name": name}], "placement": {}},
    });
    if !clusters.is_empty() {
        policy["spec"]["placement"] = json!({"clusterAffinity": {"clusterNames": clusters}});
    }
    policy
}

pub fn deployments_path(namespace: &str) -> String {
    format!("/apis/apps/v1/namespaces/{namespace}/deployments")
}

pub async fn create(control_plane: &ControlPlane, path: &str, object: &Value) -> Value {
    let response = control_plane
        .admin_endpoint()
        .once(http::Method::POST, path, Some(object))
        .await
        .unwrap();
    assert!(
        response.code.is_success(),
        "POST {path}: {}",
        response.text()
    );
    response.json().unwrap()
}

async fn create_workload(
    control_plane: &ControlPlane,
    namespace: &str,
    name: &str,
    replicas: u32,
    clusters: &[&str],
) {
    let body = json!({"apiVersion": "v1", "kind": "Namespace", "metadata": {"name": namespace}});
    create(control_plane, "/api/v1/namespaces", &body).await;
    create(
        control_plane,
        &deployments_path(namespace),
        &deployment(namespace, name, replicas),
    )
    .await;
    let policies =
        format!("/apis/policy.karmada.io/v1alpha1/namespaces/{namespace}/propagationpolicies");
    create(control_plane, &policies, &policy(namespace, name, clusters)).await;
}

/// Waits until the member has the Deployment with this number of replicas, and returns it.
pub async fn wait_for_deployment(target: &Target, name: &str, replicas: i32) -> Deployment {
    let api = Api::<Deployment>::namespaced(target.client.clone(), &target.namespace);
    eventually(
        &format!("{name} arrives in {}", target.name),
        ARRIVES,
        async || {
            let found = api.get(name).await.map_err(|error| error.to_string())?;
            match found.spec.replicas {
                Some(now) if now == replicas => Ok(found),
                now => Err(format!("spec.replicas is {now:?}")),
            }
        },
    )
    .await
}

#[tokio::test(flavor = "multi_thread")]
async fn a_deployment_is_propagated_to_the_selected_member_and_reports_its_status() {
    let control_plane = ControlPlane::start().await;
    let member = Target::real("alpha", 0).await;
    let other = Target::simulated("beta", "us-east-1").await;
    let _agents = [
        Agent::join(&control_plane, &member),
        Agent::join(&control_plane, &other),
    ];
    control_plane
        .wait_for_ready_status("alpha", "True", JOINS)
        .await;
    control_plane
        .wait_for_ready_status("beta", "True", JOINS)
        .await;
    let namespace = member.namespace.clone();
    let both = [&member, &other];
    let invariants =
        InvariantChecker::for_namespace(&control_plane, both, &namespace, Limits::at_most(2));
    create_workload(&control_plane, &namespace, "web", 2, &["alpha"]).await;

    let arrived = wait_for_deployment(&member, "web", 2).await;
    assert_eq!(
        arrived
            .metadata
            .labels
            .as_ref()
            .and_then(|labels| labels.get("karmada.io/managed"))
            .map(String::as_str),
        Some("true")
    );

    let binding = format!(
        "/apis/work.karmada.io/v1alpha2/namespaces/{namespace}/resourcebindings/web-deployment"
    );
    eventually("the binding is applied and healthy", ARRIVES, async || {
        let binding = control_plane.object(&binding).await?;
        let items = binding["status"]["aggregatedStatus"]
            .as_array()
            .cloned()
            .unwrap_or_default();
        match items.as_slice() {
            [one]
                if one["clusterName"] == "alpha"
                    && one["applied"] == true
                    && one["health"] == "Healthy" =>
            {
                Ok(())
            }
            _ => Err(binding["status"].to_string()),
        }
    })
    .await;
    let works = control_plane
        .object("/apis/work.karmada.io/v1alpha1/namespaces/karmada-es-alpha/works")
        .await
        .unwrap();
    let works = works["items"].as_array().unwrap();
    assert!(
        works
            .iter()
            .any(|work| work["spec"]["workload"]["manifests"][0]["kind"] == "Deployment"),
        "{works:?}"
    );
    for work in works {
        let applied = work["status"]["conditions"]
            .as_array()
            .into_iter()
            .flatten()
            .any(|condition| condition["type"] == "Applied" && condition["status"] == "True");
        assert!(applied, "{work}");
    }
    eventually(
        "the Deployment of the control plane shows the member's replicas",
        ARRIVES,
        async || {
            let object = control_plane
                .object(&format!("{}/web", deployments_path(&namespace)))
                .await?;
            let status = &object["status"];
            if status["readyReplicas"] == 2 && status["replicas"] == 2 {
                Ok(())
            } else {
                Err(status.to_string())
            }
        },
    )
    .await;
    let elsewhere = Api::<Deployment>::all(other.client.clone())
        .list(&kube::api::ListParams::default())
        .await
        .unwrap();
    assert!(
        elsewhere.items.is_empty(),
        "the policy does not select beta"
    );
    invariants.assert_holds().await;
}

#[tokio::test(flavor = "multi_thread")]
async fn an_empty_placement_selects_all_clusters_and_updates_are_propagated() {
    let control_plane = ControlPlane::start().await;
    let one = Target::real("alpha", 0).await;
    let mut two = Target::simulated("beta", "us-east-1").await;
    let _agents = [
        Agent::join(&control_plane, &one),
        Agent::join(&control_plane, &two),
    ];
    control_plane
        .wait_for_ready_status("alpha", "True", JOINS)
        .await;
    control_plane
        .wait_for_ready_status("beta", "True", JOINS)
        .await;
    two.namespace.clone_from(&one.namespace);
    let namespace = one.namespace.clone();
    // The limit allows for three replicas in each cluster.
    let invariants = InvariantChecker::for_namespace(
        &control_plane,
        [&one, &two],
        &namespace,
        Limits::at_most(6),
    );
    create_workload(&control_plane, &namespace, "web", 1, &[]).await;
    wait_for_deployment(&one, "web", 1).await;
    wait_for_deployment(&two, "web", 1).await;

    let path = format!("{}/web", deployments_path(&namespace));
    let mut connection = control_plane.admin_endpoint().connect().await.unwrap();
    let response = connection
        .patch(&path, &json!({"spec": {"replicas": 3}}))
        .await
        .unwrap();
    assert!(response.code.is_success(), "{}", response.text());
    wait_for_deployment(&one, "web", 3).await;
    wait_for_deployment(&two, "web", 3).await;

    let narrowed = json!({"spec": {"placement": {"clusterAffinity": {"clusterNames": ["beta"]}}}});
    let policy =
        format!("/apis/policy.karmada.io/v1alpha1/namespaces/{namespace}/propagationpolicies/web");
    let response = connection.patch(&policy, &narrowed).await.unwrap();
    assert!(response.code.is_success(), "{}", response.text());
    wait_for_deletion(&one, "web").await;
    wait_for_deployment(&two, "web", 3).await;
    invariants.assert_holds().await;
}

pub async fn wait_for_deletion(target: &Target, name: &str) {
    let api = Api::<Deployment>::namespaced(target.client.clone(), &target.namespace);
    eventually(
        &format!("{name} is deleted from {}", target.name),
        ARRIVES,
        async || match api.get_opt(name).await {
            Ok(None) => Ok(()),
            Ok(Some(_)) => Err("it still exists".to_owned()),
            Err(error) => Err(error.to_string()),
        },
    )
    .await;
}

/// Waits until the member's Deployment controller has set this revision annotation, which also increments the generation.
pub async fn wait_for_revision(api: &Api<Deployment>, name: &str, revision: &str) {
    const REVISION: &str = "deployment.kubernetes.io/revision";
    let what = format!("{name} is rolled out in revision {revision}");
    eventually(&what, ARRIVES, async || {
        let workload = api.get(name).await.map_err(|error| error.to_string())?;
        let annotations = workload.metadata.annotations.unwrap_or_default();
        match annotations.get(REVISION) {
            Some(found) if found == revision => Ok(()),
            found => Err(format!("{found:?}")),
        }
    })
    .await;
}

#[tokio::test(flavor = "multi_thread")]
async fn drift_in_the_member_is_corrected_and_deletion_is_propagated() {
    let control_plane = ControlPlane::start().await;
    let member = Target::real("alpha", 0).await;
    let _agent = Agent::join(&control_plane, &member);
    control_plane
        .wait_for_ready_status("alpha", "True", JOINS)
        .await;
    let namespace = member.namespace.clone();
    // The test scales the Deployment to five in the member, and then deletes it there.
    let limits = Limits::at_most(5).allow_deletion();
    let invariants = InvariantChecker::for_namespace(&control_plane, [&member], &namespace, limits);
    create_workload(&control_plane, &namespace, "web", 2, &["alpha"]).await;
    wait_for_deployment(&member, "web", 2).await;

    let api = Api::<Deployment>::namespaced(member.client.clone(), &namespace);
    let scaled = json!({"spec": {"replicas": 5}});
    api.patch("web", &PatchParams::default(), &Patch::Merge(&scaled))
        .await
        .unwrap();
    wait_for_deployment(&member, "web", 2).await;

    // Wait for the member's controllers first, because their annotations also increment the generation.
    eventually("the member's controllers are done", ARRIVES, async || {
        let now = api.get("web").await.map_err(|error| error.to_string())?;
        let observed = now.status.and_then(|status| status.observed_generation);
        let annotations = now.metadata.annotations.unwrap_or_default();
        if annotations.contains_key("deployment.kubernetes.io/revision")
            && observed == now.metadata.generation
        {
            Ok(())
        } else {
            Err(format!("{observed:?}: {annotations:?}"))
        }
    })
    .await;

    // An annotation that another client adds in the member stays, and causes no further writes.
    let annotation = json!({"metadata": {"annotations": {"example.io/note": "mine"}}});
    let annotated = api
        .patch("web", &PatchParams::default(), &Patch::Merge(&annotation))
        .await
        .unwrap();
    let generation = annotated.metadata.generation;
    throughout(
        "the member's own annotation stays",
        Duration::from_secs(3),
        async || {
            let now = api.get("web").await.map_err(|error| error.to_string())?;
            let kept = now
                .metadata
                .annotations
                .as_ref()
                .is_some_and(|all| all.contains_key("example.io/note"));
            if kept && now.metadata.generation == generation {
                Ok(())
            } else {
                Err(format!("{:?}", now.metadata))
            }
        },
    )
    .await;

    let before = api.get("web").await.unwrap().metadata.uid;
    api.delete("web", &DeleteParams::background())
        .await
        .unwrap();
    eventually("it is recreated", ARRIVES, async || {
        match api.get_opt("web").await {
            Ok(Some(again)) if again.metadata.uid != before => Ok(()),
            Ok(other) => Err(format!("{:?}", other.map(|found| found.metadata.uid))),
            Err(error) => Err(error.to_string()),
        }
    })
    .await;

    let path = format!("{}/web", deployments_path(&namespace));
    let response = control_plane
        .admin_endpoint()
        .once(http::Method::DELETE, &path, None)
        .await
        .unwrap();
    assert!(response.code.is_success(), "{}", response.text());
    wait_for_deletion(&member, "web").await;
    eventually("the binding and the Work are gone", ARRIVES, async || {
        let works = control_plane
            .object("/apis/work.karmada.io/v1alpha1/namespaces/karmada-es-alpha/works")
            .await?;
        let left = works["items"]
            .as_array()
            .into_iter()
            .flatten()
            .filter(|work| work["spec"]["workload"]["manifests"][0]["kind"] == "Deployment");
        let bindings = control_plane
            .object(&format!(
                "/apis/work.karmada.io/v1alpha2/namespaces/{namespace}/resourcebindings"
            ))
            .await?;
        let bindings = bindings["items"].as_array().map_or(0, Vec::len);
        match (left.count(), bindings) {
            (0, 0) => Ok(()),
            left => Err(format!("{left:?} are left")),
        }
    })
    .await;
    invariants.assert_holds().await;
}

#[tokio::test(flavor = "multi_thread")]
async fn a_workload_that_cannot_run_is_reported_unhealthy() {
    let control_plane = ControlPlane::start().await;
    let member = Target::real("alpha", 0).await;
    let _agent = Agent::join(&control_plane, &member);
    control_plane
        .wait_for_ready_status("alpha", "True", JOINS)
        .await;
    let namespace = member.namespace.clone();
    let body = json!({"apiVersion": "v1", "kind": "Namespace", "metadata": {"name": namespace}});
    create(&control_plane, "/api/v1/namespaces", &body).await;
    let mut broken = deployment(&namespace, "web", 1);
    broken["spec"]["template"]["spec"]["containers"][0]["image"] =
        "registry.example/web:missing".into();
    create(&control_plane, &deployments_path(&namespace), &broken).await;
    let policies =
        format!("/apis/policy.karmada.io/v1alpha1/namespaces/{namespace}/propagationpolicies");
    create(
        &control_plane,
        &policies,
        &policy(&namespace, "web", &["alpha"]),
    )
    .await;
    let binding = format!(
        "/apis/work.karmada.io/v1alpha2/namespaces/{namespace}/resourcebindings/web-deployment"
    );
    eventually("the binding is Unhealthy", ARRIVES, async || {
        let binding = control_plane.object(&binding).await?;
        let status = &binding["status"]["aggregatedStatus"][0];
        if status["applied"] == true && status["health"] == "Unhealthy" {
            Ok(())
        } else {
            Err(status.to_string())
        }
    })
    .await;
}
