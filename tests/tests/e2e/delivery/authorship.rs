//! Members get what users wrote, and none of the control plane's defaults.

use serde_json::{Value, json};

use super::fixture::{APP, Fleet, WEB, WIDGET_CRD, binding, deployment, widget_crd, workload};

const WIDGET: &str = "$NS.test/v1/widgets/w";

#[tokio::test(flavor = "multi_thread")]
async fn a_default_is_the_members_until_a_user_writes_it() {
    let fleet = Fleet::start(1).await;
    let (hub, member) = (&fleet.hub, &fleet.m[0]);
    fleet.apply_policy("apps/v1/Deployment", "m1", "", "").await;
    for (name, create, write) in [
        ("a", "apply -f -", "apply -f -"),
        ("b", "apply --server-side -f -", "apply --server-side -f -"),
        ("c", "create -f -", "replace -f -"),
        ("d", "create -f -", "scale deployment d --replicas=1"),
        (
            "e",
            "create -f -",
            r#"patch deployment e -p {"spec":{"replicas":1}}"#,
        ),
    ] {
        let address = &format!("apps/v1/deployments/{name}");
        hub.run_with(create, &workload("Deployment", name, "", APP))
            .await;
        member.wait_for_object(address).await;
        member
            .patch(
                address,
                json!({"spec": {"replicas": 0, "revisionHistoryLimit": 3}}),
            )
            .await;
        // A client that reads, changes and writes an object sends its defaults back.
        let mut read = hub.get(address).await;
        read["metadata"]["labels"]["edited"] = "yes".into();
        read["metadata"]["resourceVersion"].take();
        hub.run_with(
            &format!(
                "replace --raw {} -f {}",
                hub.path(address),
                fleet
                    .control_plane
                    .folder
                    .write("read.json", &read.to_string())
                    .display()
            ),
            "",
        )
        .await;
        member
            .wait_for_value(address, "/metadata/labels/edited", "yes")
            .await;
        assert_eq!(member.field(address, "/spec/replicas").await, 0, "{create}");
        hub.run_with(write, &workload("Deployment", name, "replicas: 1", APP))
            .await;
        member.wait_for_value(address, "/spec/replicas", 1).await;
        assert_eq!(
            member.field(address, "/spec/revisionHistoryLimit").await,
            3,
            "{write}"
        );
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn a_default_that_a_replacement_changes_reaches_the_member() {
    let fleet = Fleet::start(1).await;
    fleet.apply_policy("apps/v1/Deployment", "m1", "", "").await;
    for (verb, images, policy) in [
        ("create", &["app:1"][..], "IfNotPresent"),
        ("replace", &["app:latest"], "Always"),
        ("replace", &["app:2", "app:3"], "IfNotPresent"),
        ("replace", &["app:latest", "other:latest"], "Always"),
    ] {
        // The member sees only the last of these.
        fleet
            .control_plane
            .command(&["pause", "--reason", "a test"]);
        for image in images {
            let pods = format!("containers: [{{name: app, image: '{image}'}}]");
            let manifest = deployment("replicas: 0", &pods);
            fleet.hub.run_with(&format!("{verb} -f -"), &manifest).await;
        }
        fleet.control_plane.command(&["resume"]);
        let field = "/spec/template/spec/containers/0/imagePullPolicy";
        fleet.m[0].wait_for_value(WEB, field, policy).await;
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn overrides_find_defaults_and_are_not_hindered_by_them() {
    let fleet = Fleet::start(1).await;
    let (hub, member) = (&fleet.hub, &fleet.m[0]);
    fleet.apply_policy("apps/v1/Deployment", "m1", "", "").await;
    hub.apply(&deployment("replicas: 0", APP)).await;
    member.wait_for_object(WEB).await;
    hub.apply("{apiVersion: policy.karmada.io/v1alpha1, kind: OverridePolicy, metadata: {name: o}, spec: {overrideRules: [{overriders: {plaintext: [
        {operator: replace, path: /spec/strategy/type, value: Recreate},
        {operator: replace, path: /spec/revisionHistoryLimit, value: 10},
        {operator: add, path: /spec/template/spec/containers/0, value: {name: first, image: app, imagePullPolicy: Always}}]}}]}}").await;
    member
        .wait_for_value(WEB, "/spec/strategy", json!({"type": "Recreate"}))
        .await;
    let owned = member
        .field(WEB, "/metadata/managedFields")
        .await
        .to_string();
    for (field, count) in [
        ("f:revisionHistoryLimit", 1),
        ("f:imagePullPolicy", 1),
        ("f:terminationMessagePath", 0),
    ] {
        assert_eq!(owned.matches(field).count(), count, "{field} in {owned}");
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn a_custom_resource_outlives_skew_and_its_finalizer_acts_only_on_its_deletion() {
    let fleet = Fleet::start(2).await;
    let (hub, rb) = (&fleet.hub, &binding("w-widget"));
    for server in fleet.m.iter().chain([hub]) {
        server.apply(&widget_crd("size: {type: integer}")).await;
        server
            .wait_for_condition(WIDGET_CRD, "Established", "True")
            .await;
    }
    fleet
        .apply_policy("$NS.test/v1/Widget", "m1, m2", "", "")
        .await;
    hub.apply("{apiVersion: $NS.test/v1, kind: Widget, metadata: {name: w, finalizers: [example.com/volumes]}, spec: {size: 1}}").await;
    hub.apply(&widget_crd(
        "size: {type: integer}, tier: {type: string, default: gold}",
    ))
    .await;
    hub.wait_for_value(WIDGET, "/spec/tier", "gold").await;
    hub.patch(WIDGET, json!({"spec": {"size": 2}})).await;
    for member in &fleet.m {
        member
            .wait_for_value(WIDGET, "/spec", json!({"size": 2}))
            .await;
    }

    let beta = "$NS.test/v1beta1/widgets/w";
    fleet.m[1].run(r#"patch crd widgets.$NS.test --type=json -p [{"op":"replace","path":"/spec/versions/1/served","value":false}]"#).await;
    hub.patch(WIDGET, json!({"spec": {"size": 3}})).await;
    hub.wait_for_text(rb, "does not serve").await;
    fleet.m[1]
        .assert_stays(beta, "/metadata/finalizers/0", "example.com/volumes")
        .await;
    assert_eq!(
        fleet.m[1].field(beta, "/metadata/deletionTimestamp").await,
        Value::Null
    );

    fleet.apply_policy("$NS.test/v1/Widget", "m1", "", "").await;
    fleet.m[1].wait_for_deletion(beta).await;
    hub.apply("{apiVersion: v1, kind: ConfigMap, metadata: {name: nowhere, finalizers: [example.com/keys]}}").await;
    hub.run("delete widgets.$NS.test/w configmap/nowhere --wait=false")
        .await;
    hub.wait_for_event("ConfigMap", "DeletionBlocked", "example.com/keys")
        .await;
    hub.wait_for_event("Widget", "DeletionBlocked", "example.com/volumes")
        .await;
    hub.wait_for_condition(rb, "FullyApplied", "False").await;
    fleet.m[0]
        .patch(WIDGET, json!({"metadata": {"finalizers": null}}))
        .await;
    hub.wait_for_deletion(WIDGET).await;
    hub.wait_for_deletion(rb).await;
}

#[tokio::test(flavor = "multi_thread")]
async fn a_write_that_changes_no_template_changes_no_member() {
    let fleet = Fleet::start(1).await;
    let (hub, member) = (&fleet.hub, &fleet.m[0]);
    fleet.apply_policy("apps/v1/Deployment", "m1", "", "").await;
    // The version counts as written, as every field of a template does that an earlier release has stored.
    let mut versions = Vec::new();
    for written in ["apiVersion: v1,", ""] {
        let pod = format!(
            "containers: [{{name: app, image: app, env: [{{name: POD, valueFrom: {{fieldRef: {{{written} fieldPath: metadata.name}}}}}}]}}]"
        );
        hub.run_with("apply --server-side -f -", &deployment("replicas: 0", &pod))
            .await;
        versions.push(member.wait_for_object(WEB).await["metadata"]["annotations"]["work.evenkeel.io/applied"].take());
    }
    member
        .assert_stays(
            WEB,
            "/metadata/annotations/work.evenkeel.io~1applied",
            versions.remove(0),
        )
        .await;
}

#[tokio::test(flavor = "multi_thread")]
async fn the_last_field_of_a_custom_resource_is_removed() {
    let mut fleet = Fleet::start(1).await;
    fleet.install_widgets().await;
    let widget = |spec: &str| {
        format!(
            "{{apiVersion: $NS.test/v1, kind: Widget, metadata: {{name: w}}, spec: {{{spec}}}}}"
        )
    };
    let member = &fleet.m[0];
    fleet.hub.apply(&widget("size: 1")).await;
    fleet.apply_policy("$NS.test/v1/Widget", "m1", "", "").await;
    member.wait_for_value(WIDGET, "/spec/size", 1).await;
    fleet
        .hub
        .patch(WIDGET, json!({"spec": {"size": null}}))
        .await;
    member.wait_for_value(WIDGET, "/spec", json!({})).await;
    fleet.hub.apply(&widget("size: 2")).await;
    member.wait_for_value(WIDGET, "/spec/size", 2).await;
}
