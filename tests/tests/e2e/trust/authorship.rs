//! A policy or a reference grants nothing that its author lacks, and no role reads a Secret by a detour.

use evenkeel_tests::harness::eventually;
use serde_json::{Value, json};

use super::{PASSWORD, assert_contains, override_policy, start_alone};
use crate::e2e::{
    ARRIVES,
    delivery::fixture::{Fleet, binding, policy},
};

const QUOTA: &str = "v1/resourcequotas/cap";

#[tokio::test(flavor = "multi_thread")]
async fn a_team_cannot_change_or_preempt_what_it_may_not_write() {
    let fleet = Fleet::start(1).await;
    let (hub, m1) = (&fleet.hub, &fleet.m[0]);
    hub.grant("alice", "edit").await;
    hub.run("create quota cap --hard=pods=2").await;
    hub.apply(&policy(
        "ClusterPropagationPolicy",
        "cap",
        "v1/ResourceQuota",
        "m1",
        "",
        "",
    ))
    .await;
    m1.wait_for_object(QUOTA).await;

    let raise = "plaintext: [{path: /spec/hard/pods, operator: replace, value: '999'}]";
    let preempt = policy(
        "PropagationPolicy",
        "p",
        "v1/ResourceQuota",
        "m2",
        "",
        "preemption: Always",
    )
    .replace("kind: 'ResourceQuota'", "kind: ResourceQuota, name: cap");
    for manifest in [
        override_policy("OverridePolicy", "v1/ResourceQuota", raise),
        preempt,
    ] {
        let error = hub.apply_as("alice", &manifest).await.unwrap_err();
        assert_contains(
            &error,
            r#"spec.resourceSelectors[0] selects ResourceQuota, and user "alice" cannot update"#,
        );
    }

    // A policy without selectors is accepted, and reaches only the kinds that its author may write.
    let label = "labelsOverrider: [{operator: add, value: {team: a}}]";
    let warnings = hub
        .apply_as("alice", &override_policy("OverridePolicy", "", label))
        .await
        .unwrap();
    assert_contains(
        &warnings,
        "applies only to the kinds that its author may write",
    );
    hub.run("--as=alice annotate overridepolicy o policy.evenkeel.io/limited-to-kinds-")
        .await;
    hub.run("--as=alice create configmap own").await;
    let ordinary = policy(
        "PropagationPolicy",
        "p",
        "v1/ConfigMap v1/Secret apps/v1/Deployment",
        "m1",
        "",
        "propagateDeps: true",
    );
    assert_eq!(hub.apply_as("alice", &ordinary).await, Ok(String::new()));
    m1.wait_for_value("v1/configmaps/own", "/metadata/labels/team", "a")
        .await;
    m1.assert_stays(QUOTA, "/metadata/labels/team", Value::Null)
        .await;
}

#[tokio::test(flavor = "multi_thread")]
async fn an_author_needs_the_rights_that_a_policy_or_a_reference_uses() {
    let (_control_plane, hub) = start_alone(&[]).await;
    let resources = "deployments,roles,rolebindings,propagationpolicies,overridepolicies,clusteroverridepolicies,clusters,hostedclusters";
    hub.run(&format!(
        "create clusterrole writer --verb=get,create,update,patch --resource={resources}"
    ))
    .await;
    hub.run("create clusterrolebinding writer --clusterrole=writer --user=alice")
        .await;
    hub.run("create role update-secrets --verb=update --resource=secrets")
        .await;
    hub.run("create rolebinding update-secrets --role=update-secrets --user=alice")
        .await;
    let propagate = |kind, spec| policy("PropagationPolicy", "p", kind, "", "", spec);
    let plaintext = |path| format!("plaintext: [{{path: {path}, operator: add, value: x}}]");
    let push = |endpoint| {
        format!(
            "{{apiVersion: cluster.karmada.io/v1alpha1, kind: Cluster, metadata: {{name: pushed}},
              spec: {{syncMode: Push, apiEndpoint: '{endpoint}', secretRef: {{namespace: default, name: db}}}}}}"
        )
    };
    let hosted = "{apiVersion: hosted.evenkeel.io/v1alpha1, kind: HostedCluster, metadata: {name: eks},
                   spec: {eksConfig: {amazonCredentialSecret: 'default:db', displayName: eks, region: eu-west-1, imported: true}}}";
    let read_secrets = r#"cannot get resource "secrets""#;
    for (manifest, expected) in [
        (
            propagate("v1/ConfigMap", ""),
            r#"cannot update resource "configmaps""#,
        ),
        (
            propagate("example.com/v1/Policy", ""),
            r#"cannot update resource "policies""#,
        ),
        (propagate("v1/Secret", ""), read_secrets),
        (
            propagate("apps/v1/Deployment", "propagateDeps: true"),
            read_secrets,
        ),
        (
            override_policy("OverridePolicy", "v1/Secret", &plaintext("/type")),
            read_secrets,
        ),
        (
            override_policy(
                "OverridePolicy",
                "rbac.authorization.k8s.io/v1/Role",
                &plaintext("/rules/0/verbs/0"),
            ),
            "cannot escalate",
        ),
        (
            override_policy(
                "OverridePolicy",
                "rbac.authorization.k8s.io/v1/RoleBinding",
                &plaintext("/roleRef/name"),
            ),
            "cannot bind",
        ),
        (
            override_policy(
                "OverridePolicy",
                "rbac.authorization.k8s.io/v1/RoleBinding",
                "imageOverrider: [{predicate: {path: /roleRef/name}, component: Repository, operator: replace, value: cluster-admin}]",
            ),
            "cannot bind",
        ),
        (
            override_policy(
                "ClusterOverridePolicy",
                "apps/v1/Deployment",
                &plaintext("/kind"),
            ),
            "can change the kind",
        ),
        (
            push("https://127.0.0.1:1"),
            "spec.secretRef is set or redirected",
        ),
        (
            hosted.to_owned(),
            "spec.eksConfig.amazonCredentialSecret is set or redirected",
        ),
    ] {
        assert_contains(
            &hub.apply_as("alice", &manifest).await.unwrap_err(),
            expected,
        );
    }

    // What the administrator wrote can be labelled, but not redirected.
    hub.apply(&format!(
        "{}\n---\n{}",
        push("https://127.0.0.1:1"),
        propagate("v1/Secret", "")
    ))
    .await;
    hub.run("--as=alice label cluster/pushed propagationpolicy/p team=a")
        .await;
    assert_contains(
        &hub.apply_as("alice", &push("https://127.0.0.1:2"))
            .await
            .unwrap_err(),
        read_secrets,
    );
    let redirect =
        r#"--as=alice patch propagationpolicy p --type=merge -p {"spec":{"priority":1}}"#;
    hub.assert_rejects(redirect, read_secrets).await;
}

#[tokio::test(flavor = "multi_thread")]
async fn no_role_reads_a_secret_through_a_work_or_a_condition() {
    let fleet = Fleet::start(1).await;
    let hub = &fleet.hub;
    hub.run("create clusterrole works --verb=get,list,watch,patch --resource=works")
        .await;
    for role in ["view", "works"] {
        hub.run(&format!(
            "create clusterrolebinding {role} --clusterrole={role} --user={role}"
        ))
        .await;
    }
    hub.apply(&format!(
        "{{apiVersion: v1, kind: Secret, metadata: {{name: db}}, data: {{password: {}}}}}",
        PASSWORD[1]
    ))
    .await;
    fleet.apply_policy("v1/Secret", "m1", "", "").await;
    fleet.m[0]
        .wait_for_value("v1/secrets/db", "/data/password", PASSWORD[1])
        .await;

    hub.assert_rejects("--as=view get works -A", "Forbidden")
        .await;
    assert_contains(
        &hub.try_with("get works -A -o json", "").await.stdout,
        PASSWORD[1],
    );
    for arguments in ["-A -o json", "-A -o json --watch --request-timeout=1s"] {
        let works = hub
            .try_with(&format!("--as=works get works {arguments}"), "")
            .await
            .stdout;
        assert!(
            works.contains(r#""kind": "Secret""#) && !works.contains(PASSWORD[1]),
            "{works}"
        );
    }

    let names = hub
        .try_with("-n karmada-es-m1 get works -o name", "")
        .await
        .stdout;
    let work = names.lines().find(|name| name.contains("/db-")).unwrap();
    let copy = r#"[{"op":"copy","from":"/spec/workload/manifests/0/data/password","path":"/metadata/annotations/x"}]"#;
    hub.assert_rejects(
        &format!("--as=works -n karmada-es-m1 patch {work} --type=json -p {copy}"),
        "may not read",
    )
    .await;

    let image = "imageOverrider: [{predicate: {path: /data/password}, component: Tag, operator: replace, value: x}]";
    hub.apply(&override_policy("OverridePolicy", "v1/Secret", image))
        .await;
    hub.wait_for_condition(&binding("db-secret"), "FullyApplied", "False")
        .await;
    let visible = hub
        .try_with("--as=view get resourcebindings,events -o json", "")
        .await
        .stdout;
    assert!(
        visible.contains("not a valid image reference") && !visible.contains(PASSWORD[1]),
        "{visible}"
    );
}

#[tokio::test(flavor = "multi_thread")]
async fn built_in_roles_are_updated_in_an_existing_store() {
    let (mut control_plane, hub) = start_alone(&[]).await;
    hub.run("create clusterrolebinding view --clusterrole=view --user=viewer")
        .await;
    // An administrator's rule takes the place of the default ones.
    let rules = json!({"rules": [
        {"apiGroups": ["certificates.k8s.io"], "resources": ["certificatesigningrequests"], "verbs": ["list"]},
    ]});
    hub.patch(
        "/rbac.authorization.k8s.io/v1/clusterroles/system:aggregate-to-view",
        rules,
    )
    .await;
    let may_read = async |resource: &str| {
        let command = format!("--as=viewer get {resource} -A");
        let result = hub.try_with(&command, "").await;
        (result.code == Some(0)).then_some(()).ok_or(result.stderr)
    };
    eventually("view has the added rule", ARRIVES, async || {
        may_read("certificatesigningrequests").await
    })
    .await;
    may_read("deployments").await.unwrap_err();
    control_plane.restart().await;
    eventually("view has its default rules", ARRIVES, async || {
        may_read("deployments").await
    })
    .await;
    hub.run("--as=viewer get certificatesigningrequests,federatedresourcequotas,deployments")
        .await;
}

#[tokio::test(flavor = "multi_thread")]
async fn a_limit_that_is_only_a_template_gets_a_warning() {
    let (_control_plane, hub) = start_alone(&[]).await;
    let admission = "apiVersion: admissionregistration.k8s.io/v1, metadata: {name: a}";
    for (kind, rest) in [
        (
            "ResourceQuota",
            "apiVersion: v1, metadata: {name: a}".to_owned(),
        ),
        (
            "LimitRange",
            "apiVersion: v1, metadata: {name: a}, spec: {limits: []}".to_owned(),
        ),
        ("ValidatingWebhookConfiguration", admission.to_owned()),
        ("MutatingWebhookConfiguration", admission.to_owned()),
    ] {
        let warnings = hub.apply(&format!("{{kind: {kind}, {rest}}}")).await;
        assert_contains(
            &warnings,
            &format!("this {kind} is a template for member clusters, and is not enforced"),
        );
    }
}
