//! ValidatingAdmissionPolicies hold in the control plane as they do in Kubernetes.

use std::time::Duration;

use evenkeel_tests::harness::eventually;
use http::{Request, header};
use serde_json::{Value, json};
use tokio::time::Instant;

use super::{assert_contains, start_alone};
use crate::e2e::{
    delivery::fixture::{APP, ApiServer, Fleet, SETTLE_TIMEOUT, WEB, deployment, policy},
    operations::remote,
};

const GROUP: &str = "admissionregistration.k8s.io/v1";

/// Stores a policy and its binding. `policy` and `binding` are their specs.
async fn install(api: &ApiServer, name: &str, policy: &Value, binding: &Value) {
    let mut binding = binding.clone();
    binding["policyName"] = name.into();
    if binding["validationActions"].is_null() {
        binding["validationActions"] = json!(["Deny"]);
    }
    for (plural, spec) in [
        ("validatingadmissionpolicies", policy),
        ("validatingadmissionpolicybindings", &binding),
    ] {
        let object = json!({"metadata": {"name": name}, "spec": spec});
        api.create(&format!("/{GROUP}/{plural}"), &object).await;
    }
}

fn for_resources(groups: &[&str], resources: &[&str]) -> Value {
    json!({"resourceRules": [{"apiGroups": groups, "apiVersions": ["*"], "operations": ["*"], "resources": resources}]})
}

/// Returns the code, the `Status` and the warnings with which the dry run of a ConfigMap is answered.
async fn answer(api: &ApiServer, case: &str) -> String {
    let object = json!({"metadata": {"name": "probe", "labels": {"case": case}}, "data": {"size": "small", "long": "x".repeat(300)}});
    let request = Request::post(api.path("v1/configmaps?dryRun=All"))
        .header(header::CONTENT_TYPE, "application/json")
        .body(object.to_string().into_bytes().into());
    let (head, body) = api
        .objects
        .0
        .send(request.unwrap())
        .await
        .unwrap()
        .into_parts();
    let body: Value = serde_json::from_slice(&body.collect_bytes().await.unwrap()).unwrap();
    let warnings: Vec<_> = head.headers.get_all(header::WARNING).iter().collect();
    format!(
        "{} {} {} {} {warnings:?}",
        head.status.as_u16(),
        body["reason"],
        body["message"],
        body["details"]
    )
}

#[tokio::test(flavor = "multi_thread")]
async fn the_same_policies_give_the_same_answers_as_kube_apiserver() {
    let fleet = Fleet::start(1).await;
    let (hub, m1) = (&fleet.hub, &fleet.m[0]);
    let cases = include_str!("admission_policies.yaml").replace("$NS", &hub.namespace);
    let cases: Vec<Value> = serde_saphyr::from_str(&cases).unwrap();
    m1.run("create namespace $NS").await;
    for api in [hub, m1] {
        api.apply("{apiVersion: v1, kind: ConfigMap, metadata: {name: limits, labels: {role: limits}}, data: {size: large}}").await;
    }
    let name_of = |case: &Value| format!("{}-{}", hub.namespace, case["name"].as_str().unwrap());
    for case in &cases {
        let name = name_of(case);
        let mut policy = case["policy"].clone();
        if policy["matchConstraints"].is_null() {
            policy["matchConstraints"] = for_resources(&[""], &["configmaps"]);
        }
        policy["matchConstraints"]["objectSelector"] = json!({"matchLabels": {"case": name}});
        for plural in [
            "validatingadmissionpolicybindings",
            "validatingadmissionpolicies",
        ] {
            fleet.members[0].delete_on_drop(&format!("/apis/{GROUP}/{plural}/{name}"));
        }
        for api in [hub, m1] {
            install(api, &name, &policy, &case["binding"]).await;
        }
    }
    let mut differences = Vec::new();
    // The last policy denies, so its answer shows that kube-apiserver has loaded them all.
    for case in cases.iter().rev() {
        let name = name_of(case);
        let expected = case["expected"].as_str().unwrap();
        let theirs = eventually(&name, SETTLE_TIMEOUT, async || {
            let answer = answer(m1, &name).await;
            if answer.contains(expected) {
                Ok(answer)
            } else {
                Err(answer)
            }
        })
        .await;
        let ours = answer(hub, &name).await;
        if ours != theirs {
            differences.push(format!(
                "{name}\n  kube-apiserver: {theirs}\n  control plane:  {ours}"
            ));
        }
    }
    assert!(differences.is_empty(), "{}", differences.join("\n"));
}

#[tokio::test(flavor = "multi_thread")]
async fn policies_cover_users_and_the_fleets_kinds_and_never_controllers_or_agents() {
    let fleet = Fleet::start(1).await;
    let hub = &fleet.hub;
    hub.apply(&deployment("replicas: 1", APP)).await;
    hub.run("create configmap old").await;
    let exempt = "request.resource.resource in ['deployments', 'propagationpolicies'] && request.subResource in ['', 'scale']";
    let nothing = json!({
        "matchConstraints": for_resources(&["*"], &["*/*"]),
        "matchConditions": [{"name": "others", "expression": format!("!({})", exempt.replace("request.subResource", "request.?subResource.orValue('')"))}],
        "validations": [{"expression": "false", "message": "change freeze"}],
    });
    install(hub, "freeze", &nothing, &Value::Null).await;
    let small = json!({
        "matchConstraints": for_resources(&["apps"], &["deployments", "deployments/scale"]),
        "validations": [{"expression": "object.spec.replicas <= 2", "message": "too many"}],
    });
    install(hub, "small", &small, &Value::Null).await;

    hub.assert_rejects("label cluster m1 a=b", "change freeze")
        .await;
    hub.assert_rejects("delete configmap old", "change freeze")
        .await;
    hub.assert_rejects("scale deployment web --replicas=3", "too many")
        .await;
    hub.apply(&policy(
        "PropagationPolicy",
        "p",
        "apps/v1/Deployment",
        "m1",
        "",
        "",
    ))
    .await;
    hub.run("scale deployment web --replicas=2").await;
    fleet.wait_for_each(WEB, 2).await;

    let report = remote(&fleet.control_plane, "doctor")
        .await
        .unwrap_or_else(|text| text);
    assert_contains(&report, &format!("ConfigMap {}/old", hub.namespace));
    assert_contains(&report, "would be refused if written again");
    hub.run("delete validatingadmissionpolicybinding freeze")
        .await;
    hub.run("delete configmap old").await;
}

#[tokio::test]
async fn a_webhook_for_the_fleets_kinds_and_an_invalid_expression_are_refused() {
    let (_control_plane, hub) = start_alone(&[]).await;
    let webhook = |group: &str| {
        format!(
            "{{apiVersion: {GROUP}, kind: ValidatingWebhookConfiguration, metadata: {{name: guard}}, webhooks: [{{
              name: guard.example.com, sideEffects: None, admissionReviewVersions: [v1], clientConfig: {{service: {{namespace: a, name: b}}}},
              rules: [{{apiGroups: ['{group}'], apiVersions: ['*'], operations: [CREATE], resources: ['*']}}]}}]}}"
        )
    };
    let refused = hub
        .try_with("apply -f -", &webhook("policy.karmada.io"))
        .await;
    assert_contains(&refused.stderr, "webhooks[0].rules[0]: Forbidden");
    hub.apply(&webhook("apps")).await;

    let spec = json!({"matchConstraints": for_resources(&[""], &["pods"]), "validations": [{"expression": "object.("}]});
    let invalid = json!({"apiVersion": GROUP, "kind": "ValidatingAdmissionPolicy", "metadata": {"name": "p"}, "spec": spec});
    let refused = hub.try_with("apply -f -", &invalid.to_string()).await;
    assert_contains(&refused.stderr, "spec.validations[0].expression");
}

#[tokio::test]
async fn the_action_audit_reaches_the_audit_log() {
    let (mut control_plane, hub) = start_alone(&["--audit-log=-"]).await;
    let policy = json!({
        "matchConstraints": for_resources(&[""], &["configmaps"]),
        "validations": [{"expression": "false", "message": "noted"}],
        "auditAnnotations": [{"key": "name", "valueExpression": "'of ' + string(object.metadata.name)"}],
    });
    install(
        &hub,
        "watch",
        &policy,
        &json!({"validationActions": ["Audit"]}),
    )
    .await;
    assert!(answer(&hub, "any").await.starts_with("201"));
    eventually("the request is logged", SETTLE_TIMEOUT, async || {
        let log = control_plane.process().log();
        let has_all = [
            "validation.policy.admission.k8s.io/validation_failure",
            "noted",
            r#""watch/name":"of probe""#,
        ]
        .iter()
        .all(|part| log.contains(part));
        if has_all { Ok(()) } else { Err(log) }
    })
    .await;
}

/// Half of the policies are for another kind, and half select other objects of the same kind.
#[tokio::test]
async fn cost_of_a_hundred_policies_that_do_not_match() {
    let (_plain, without) = start_alone(&[]).await;
    let (_guarded, with) = start_alone(&[]).await;
    for number in 0..100 {
        let mut constraints = for_resources(&[""], &[["pods", "configmaps"][number % 2]]);
        constraints["objectSelector"] = json!({"matchLabels": {"case": number.to_string()}});
        let policy =
            json!({"matchConstraints": constraints, "validations": [{"expression": "false"}]});
        install(&with, &format!("p{number}"), &policy, &Value::Null).await;
    }
    assert!(answer(&with, "1").await.starts_with("422"));
    // The fastest write is the one that other processes have disturbed least.
    let mut fastest = [Duration::MAX; 2];
    for _ in 0..200 {
        for (api, fastest) in [&without, &with].into_iter().zip(&mut fastest) {
            let start = Instant::now();
            answer(api, "none").await;
            *fastest = start.elapsed().min(*fastest);
        }
    }
    println!("without and with the policies: {fastest:?}");
    assert!(
        fastest[1] < fastest[0] + Duration::from_millis(1),
        "{fastest:?}"
    );
}
