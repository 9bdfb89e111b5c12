//! A change costs in proportion to what it concerns. The tests compare counts, so that they need no clock.

use evenkeel_tests::{fleet::objects::CLUSTERS, harness::ControlPlane};
use serde_json::{Value, json};

use super::cost::{counts, create, start_without_agents};

const POLICIES: &str = "/apis/policy.karmada.io/v1alpha1/namespaces/default/propagationpolicies";
const OVERRIDES: &str = "/apis/policy.karmada.io/v1alpha1/namespaces/default/overridepolicies";
const STRATEGIES: &str = "/apis/rollout.evenkeel.io/v1alpha1/rolloutstrategies";
const DEPLOYMENTS: &str = "/apis/apps/v1/namespaces/default/deployments";

fn selectors(name: &str) -> Value {
    json!([{"apiVersion": "apps/v1", "kind": "Deployment", "labelSelector": {"matchLabels": {"app": name}}}])
}

fn rules(release: usize) -> Value {
    let label = json!({"operator": "add", "value": {"release": release.to_string()}});
    json!([{"overriders": {"labelsOverrider": [label]}}])
}

/// Adds Deployments, each with a policy and an override policy that select it by its label.
async fn add_workloads(control_plane: &ControlPlane, count: usize) {
    let names: Vec<_> = (0..count).map(|number| format!("web-{number}")).collect();
    let policies = names.iter().map(|name| {
        json!({"apiVersion": "policy.karmada.io/v1alpha1", "kind": "PropagationPolicy", "metadata": {"name": name},
            "spec": {"resourceSelectors": selectors(name), "placement": {"clusterAffinity": {"labelSelector": {"matchExpressions": [{"key": "closed", "operator": "NotIn", "values": [name, "all"]}]}}}}})
    });
    create(control_plane, POLICIES, policies).await;
    let overrides = names.iter().map(|name| {
        json!({"apiVersion": "policy.karmada.io/v1alpha1", "kind": "OverridePolicy", "metadata": {"name": name},
            "spec": {"resourceSelectors": selectors(name), "overrideRules": rules(0)}})
    });
    create(control_plane, OVERRIDES, overrides).await;
    let deployments = names.iter().map(|name| {
        let labels = json!({"app": name});
        json!({"apiVersion": "apps/v1", "kind": "Deployment", "metadata": {"name": name, "labels": labels}, "spec": {
            "selector": {"matchLabels": labels},
            "template": {"metadata": {"labels": labels}, "spec": {"containers": [{"name": "web", "image": "web:1"}]}}}})
    });
    create(control_plane, DEPLOYMENTS, deployments).await;
}

/// Returns the plans that follow an edit of one workload's policies, and a PriorityClass and a restriction that concern none.
async fn plans_for_an_edit(size: usize) -> usize {
    let control_plane = start_without_agents(2).await;
    add_workloads(&control_plane, size).await;
    let [_, before, ..] = counts(&control_plane).await;
    let mut connection = control_plane.admin_endpoint().connect().await.unwrap();
    for (collection, spec) in [
        (POLICIES, json!({"priority": 7})),
        (OVERRIDES, json!({"overrideRules": rules(7)})),
    ] {
        let path = format!("{collection}/web-0");
        let response = connection
            .patch(&path, &json!({"spec": spec}))
            .await
            .unwrap();
        assert!(response.code.is_success(), "{}", response.text());
    }
    let class = json!({"apiVersion": "scheduling.k8s.io/v1", "kind": "PriorityClass", "metadata": {"name": "unused"}, "value": 7});
    create(
        &control_plane,
        "/apis/scheduling.k8s.io/v1/priorityclasses",
        [class],
    )
    .await;
    let restriction = json!({"apiVersion": "policy.evenkeel.io/v1alpha1", "kind": "PlacementRestriction", "metadata": {"name": "others"},
        "spec": {"namespaceSelector": {"matchLabels": {"team": "other"}}, "allowedPriorityClasses": []}});
    create(
        &control_plane,
        "/apis/policy.evenkeel.io/v1alpha1/placementrestrictions",
        [restriction],
    )
    .await;
    let [_, after, ..] = counts(&control_plane).await;
    let edited = "/apis/work.karmada.io/v1alpha1/works";
    let works = control_plane.object(edited).await.unwrap().to_string();
    assert_eq!(works.matches(r#""release":"7""#).count(), 2);
    after - before
}

/// Returns the plans that follow new labels on a cluster that no workload may use, before or afterwards.
async fn plans_for_a_relabel(size: usize) -> usize {
    let control_plane = start_without_agents(2).await;
    let mut connection = control_plane.admin_endpoint().connect().await.unwrap();
    let mut relabel = async |labels: Value| {
        let patch = json!({"metadata": {"labels": labels}});
        let response = connection
            .patch(&format!("{CLUSTERS}/c1"), &patch)
            .await
            .unwrap();
        assert!(response.code.is_success(), "{}", response.text());
        counts(&control_plane).await
    };
    relabel(json!({"closed": "all"})).await;
    add_workloads(&control_plane, size).await;
    let [_, before, ..] = counts(&control_plane).await;
    let [_, after, ..] = relabel(json!({"rack": "7"})).await;

    relabel(json!({"closed": "web-0"})).await;
    let works = "/apis/work.karmada.io/v1alpha1/namespaces/karmada-es-c1/works";
    let works = control_plane.object(works).await.unwrap()["items"].take();
    let manifests = works
        .as_array()
        .unwrap()
        .iter()
        .map(|work| &work["spec"]["workload"]["manifests"][0]);
    assert_eq!(
        manifests
            .filter(|manifest| manifest["kind"] == "Deployment")
            .count(),
        size - 1
    );
    after - before
}

#[tokio::test(flavor = "multi_thread")]
async fn a_relabelled_cluster_plans_only_what_may_use_it() {
    let (few, many) = tokio::join!(plans_for_a_relabel(3), plans_for_a_relabel(30));
    assert_eq!(many, few);
}

#[tokio::test(flavor = "multi_thread")]
async fn a_policy_a_class_and_a_restriction_plan_only_what_they_concern() {
    let (few, many) = tokio::join!(plans_for_an_edit(3), plans_for_an_edit(30));
    // The queue joins the two edits into one plan, or does not.
    assert!(many <= few + 3, "{few} plans among 3, and {many} among 30");
}

/// Adds staged Deployments, and as many that wait for a Secret which no agent applies.
async fn add_staged_and_waiting(control_plane: &ControlPlane, count: usize) {
    let strategies = ["common", "unused"].map(|name| {
        json!({"apiVersion": "rollout.evenkeel.io/v1alpha1", "kind": "RolloutStrategy", "metadata": {"name": name},
            "spec": {"stages": [{"name": "all", "labelSelector": {}}]}})
    });
    create(control_plane, STRATEGIES, strategies).await;
    let in_first = json!({"clusterAffinity": {"clusterNames": ["c0"]}});
    let policies = [
        ("staged", json!({"rolloutStrategyName": "common"})),
        ("waiting", json!({"propagateDeps": true})),
    ];
    let policies = policies.map(|(name, mut spec)| {
        spec["resourceSelectors"] = selectors(name);
        spec["placement"] = in_first.clone();
        json!({"apiVersion": "policy.karmada.io/v1alpha1", "kind": "PropagationPolicy", "metadata": {"name": name}, "spec": spec})
    });
    create(control_plane, POLICIES, policies).await;
    let overrides = json!({"apiVersion": "policy.karmada.io/v1alpha1", "kind": "OverridePolicy", "metadata": {"name": "unused"},
        "spec": {"resourceSelectors": selectors("absent"), "overrideRules": rules(0)}});
    create(control_plane, OVERRIDES, [overrides]).await;
    let secret = json!({"apiVersion": "v1", "kind": "Secret", "metadata": {"name": "waiting"}});
    create(
        control_plane,
        "/api/v1/namespaces/default/secrets",
        [secret],
    )
    .await;
    for app in ["staged", "waiting"] {
        let deployments = (0..count).map(|number| {
            let name = format!("{app}-{number}");
            let labels = json!({"name": name});
            let container = json!({"name": "web", "image": "web:1", "envFrom": [{"secretRef": {"name": app}}]});
            json!({"apiVersion": "apps/v1", "kind": "Deployment", "metadata": {"name": name, "labels": {"app": app}}, "spec": {
                "selector": {"matchLabels": labels}, "template": {"metadata": {"labels": labels}, "spec": {"containers": [container]}}}})
        });
        create(control_plane, DEPLOYMENTS, deployments).await;
    }
}

/// Returns the counts of things that concern no workload. A wait must not add to them either.
async fn counts_for_nothing(size: usize) -> Vec<String> {
    let control_plane = start_without_agents(2).await;
    let mut connection = control_plane.admin_endpoint().connect().await.unwrap();
    let served = json!({"status": {"apiEnablements": [
        {"groupVersion": "v1", "resources": [{"name": "secrets", "kind": "Secret"}]},
        {"groupVersion": "apps/v1", "resources": [{"name": "deployments", "kind": "Deployment"}]},
    ]}});
    let response = connection
        .patch(&format!("{CLUSTERS}/c0/status"), &served)
        .await
        .unwrap();
    assert!(response.code.is_success(), "{}", response.text());
    add_staged_and_waiting(&control_plane, size).await;
    let mut found = Vec::new();
    let mut before = counts(&control_plane).await;
    for (path, patch) in [
        (
            format!("{CLUSTERS}/c0"),
            json!({"metadata": {"annotations": {"ticket": "7"}}}),
        ),
        (
            format!("{STRATEGIES}/unused"),
            json!({"spec": {"progressDeadline": "7m"}}),
        ),
        (
            format!("{OVERRIDES}/unused"),
            json!({"spec": {"overrideRules": rules(7)}}),
        ),
    ] {
        let response = connection.patch(&path, &patch).await.unwrap();
        assert!(response.code.is_success(), "{}", response.text());
        let after = counts(&control_plane).await;
        let [writes, plans, _, decodes] = std::array::from_fn(|index| after[index] - before[index]);
        found.push(format!(
            "{path}: {writes} writes, {plans} plans, {decodes} decodes"
        ));
        before = after;
    }
    let bindings = "/apis/work.karmada.io/v1alpha2/resourcebindings";
    let all = control_plane.object(bindings).await.unwrap().to_string();
    assert!(
        all.contains("waits for Secret waiting to be applied"),
        "{all}"
    );
    for (cluster, expected) in [("c0", 2 * size + 1), ("c1", 0)] {
        let page = control_plane
            .object(&format!("{bindings}?view=summary&cluster={cluster}"))
            .await
            .unwrap();
        let surplus = page["items"].as_array().unwrap().len().abs_diff(expected);
        found.push(format!(
            "the page of {cluster}: {surplus} bindings too many or too few"
        ));
    }
    found
}

#[tokio::test(flavor = "multi_thread")]
async fn what_concerns_no_workload_costs_as_much_among_ten_times_as_many() {
    let (few, many) = tokio::join!(counts_for_nothing(2), counts_for_nothing(20));
    assert_eq!(many, few);
}
