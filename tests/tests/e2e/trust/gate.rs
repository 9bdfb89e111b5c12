//! Every route passes the one gate, and the paths beside the plain API grant nothing more than it does.

use http::Method;
use serde_json::{Value, json};

use super::{assert_contains, endpoint_of, start_alone, user_identity};
use crate::e2e::delivery::fixture::binding;

const FLEET: &str = "/apis/search.karmada.io/v1alpha1/proxying/karmada/proxy";
const CLUSTER: &str = "/apis/cluster.karmada.io/v1alpha1/clusters/m1";

#[tokio::test(flavor = "multi_thread")]
async fn every_route_refuses_strangers_and_large_bodies_in_few_words() {
    let (control_plane, _hub) = start_alone(&["--max-request-body=128Ki"]).await;
    let nobody = endpoint_of(&control_plane, &user_identity(&control_plane, "nobody"));
    let (anonymous, admin) = (control_plane.anonymous(), control_plane.admin_endpoint());
    let [long, huge] = [20_000, 140_000].map(|size| json!({"x".repeat(size): 1}));
    let guarded = [
        "/api/v1/namespaces/default/configmaps".to_owned(),
        format!("{FLEET}/api/v1/namespaces/default/pods/a/exec"),
        format!("{CLUSTER}/proxy/api/v1/namespaces"),
        format!("{CLUSTER}/tunnel"),
    ];
    let administrative = ["backup", "revoke", "ca", "encryption", "user-certificates"]
        .map(|name| format!("/evenkeel/{name}"));
    let open = [
        "/ui/api/oidc",
        "/ui/api/session",
        "/ui/api/links",
        "/ui/api/join",
        "/evenkeel/reports/status",
    ]
    .map(str::to_owned);
    let other = [
        "/metrics",
        "/openapi/v2",
        "/apis",
        "/version",
        "/readyz",
        "/a-later-route",
    ]
    .map(str::to_owned);
    for path in [&guarded[..], &administrative, &open, &other].concat() {
        let post = async |endpoint: &evenkeel_tests::wire::Endpoint, body: &Value| {
            let response = endpoint
                .once(Method::POST, &path, Some(body))
                .await
                .unwrap();
            let is_short =
                response.body.len() < 2000 || path.ends_with("configmaps") || path == "/apis";
            assert!(is_short, "{path}: {}", response.text());
            response.code.as_u16()
        };
        for stranger in [&anonymous, &nobody] {
            let code = post(stranger, &long).await;
            let expected: &[u16] = if open.contains(&path) {
                &[400, 401, 404, 405]
            } else {
                &[403]
            };
            assert!(expected.contains(&code), "{path}: {code}");
        }
        post(&admin, &long).await;
        // The client must be able to send all of its body before the server answers.
        let large = json!("x".repeat(40_000));
        if guarded.contains(&path) {
            let response = admin.once(Method::POST, &path, Some(&huge)).await;
            assert!(
                response.is_err() || response.is_ok_and(|response| response.code == 413),
                "{path}"
            );
        } else {
            assert_eq!(post(&admin, &large).await, 413, "{path}");
        }
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn long_commands_fit_into_a_url_and_flux_sees_priority_levels() {
    let (control_plane, _hub) = start_alone(&[]).await;
    let path = format!("/livez/ping?command={}", "x".repeat(50_000));
    for protocol in ["h2", "http/1.1"] {
        let response = control_plane
            .endpoint(None, &[protocol])
            .once(Method::HEAD, &path, None)
            .await
            .unwrap();
        assert_eq!(response.code, 200, "{protocol}");
        assert!(
            response
                .headers
                .contains_key("X-Kubernetes-PF-FlowSchema-UID")
        );
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn an_editor_gets_no_token_for_an_account_that_was_deleted() {
    const SECRET: &str = "v1/secrets/robot";
    let (_control_plane, hub) = start_alone(&[]).await;
    hub.grant("eve", "edit").await;
    hub.run("create serviceaccount robot").await;
    hub.apply("{apiVersion: v1, kind: Secret, type: kubernetes.io/service-account-token, metadata: {name: robot, annotations: {kubernetes.io/service-account.name: robot}}}").await;
    hub.wait_until(SECRET, "it has a token", |secret| {
        secret["data"]["token"].is_string()
    })
    .await;
    hub.run("delete serviceaccount robot").await;
    hub.run("--as=eve create serviceaccount robot").await;
    hub.run(r#"--as=eve patch secret robot --type=merge -p {"metadata":{"annotations":{"kubernetes.io/service-account.uid":null}},"data":{"token":null}}"#).await;
    hub.assert_stays(SECRET, "/data/token", Value::Null).await;
}

#[tokio::test(flavor = "multi_thread")]
async fn a_script_makes_no_role_binding_a_dependency() {
    let (_control_plane, hub) = start_alone(&[]).await;
    hub.grant("eve", "edit").await;
    hub.apply(
        "{apiVersion: config.karmada.io/v1alpha1, kind: ResourceInterpreterCustomization, metadata: {name: needs}, spec: {
            target: {apiVersion: v1, kind: ConfigMap}, customizations: {dependencyInterpretation: {luaScript: 'function GetDependencies(map) return {map.data} end'}}}}
---
{apiVersion: v1, kind: ConfigMap, metadata: {name: list}, data: {apiVersion: rbac.authorization.k8s.io/v1, kind: RoleBinding, name: eve-edit}}
---
{apiVersion: policy.karmada.io/v1alpha1, kind: PropagationPolicy, metadata: {name: p}, spec: {
            propagateDeps: true, resourceSelectors: [{apiVersion: v1, kind: ConfigMap, name: list}], placement: {}}}",
    )
    .await;
    hub.wait_for_text(
        "v1/events",
        "RoleBinding eve-edit (only a policy that selects it",
    )
    .await;
    assert_eq!(hub.get(&binding("eve-edit-rolebinding")).await, Value::Null);
}

#[tokio::test(flavor = "multi_thread")]
async fn a_simulation_names_unknown_clusters_only_to_those_who_may_read_clusters() {
    let (_control_plane, hub) = start_alone(&[]).await;
    let loss = "---\n{apiVersion: placement.evenkeel.io/v1alpha1, kind: PlacementSimulation, spec: {without: {clusters: [m9]}}}";
    assert_contains(
        &hub.try_with("create -f -", loss).await.stderr,
        "spec.without.clusters[0]",
    );
    assert_eq!(
        hub.try_with("--as=nobody create -f -", loss).await.code,
        Some(0)
    );
}

#[tokio::test(flavor = "multi_thread")]
async fn an_impersonated_watch_ends_with_the_right_to_impersonate() {
    use tokio::io::AsyncReadExt as _;
    let (control_plane, hub) = start_alone(&[]).await;
    hub.grant("bob", "edit").await;
    hub.create_secret("first").await;
    hub.run("create clusterrole as-bob --verb=impersonate --resource=users --resource-name=bob")
        .await;
    hub.run("create clusterrolebinding as-bob --clusterrole=as-bob --user=ann")
        .await;
    let ann = control_plane.folder.write(
        "ann.kubeconfig",
        &control_plane.command(&["kubeconfig", "--user=ann"]),
    );
    let mut command = control_plane.kubectl_with(&ann).command(&[
        "--as=bob",
        "get",
        "--raw",
        &format!("{}?watch=true", super::SECRETS),
    ]);
    let mut watch = command
        .stdout(std::process::Stdio::piped())
        .kill_on_drop(true)
        .spawn()
        .unwrap();
    watch
        .stdout
        .as_mut()
        .unwrap()
        .read_u8()
        .await
        .expect("the watch shows a Secret");
    hub.run("delete clusterrolebinding as-bob").await;
    tokio::time::timeout(crate::e2e::ARRIVES, watch.wait())
        .await
        .expect("the watch ends")
        .unwrap();
}
