//! A restricted team stays inside its namespace in the members too.

use serde_json::{Value, json};

use super::restriction;
use crate::e2e::delivery::fixture::{APP, Fleet, WEB, binding, deployment, workload};

const NAMESPACE: &str = "/v1/namespaces/$NS";
const LEVEL: &str = "/metadata/labels/pod-security.kubernetes.io~1enforce";

#[tokio::test(flavor = "multi_thread")]
async fn a_restricted_namespace_is_baseline_and_a_weaker_label_holds_its_workloads() {
    let fleet = Fleet::start(1).await;
    let (hub, m1) = (&fleet.hub, &fleet.m[0]);
    hub.apply(&restriction("")).await;
    fleet.apply_policy("apps/v1/Deployment", "m1", "", "").await;
    let on_host = format!("hostPID: true, {APP}");
    hub.apply(&workload("Deployment", "tool", "", &on_host))
        .await;
    m1.wait_for_text("apps/v1/deployments/tool", "violates PodSecurity")
        .await;
    assert_eq!(m1.field("v1/pods", "/items").await, json!([]));

    hub.apply(&restriction("podSecurity: restricted")).await;
    m1.wait_for_value(NAMESPACE, LEVEL, "restricted").await;
    hub.run("label namespace $NS pod-security.kubernetes.io/enforce=privileged")
        .await;
    m1.wait_for_value(NAMESPACE, LEVEL, "privileged").await;
}

#[tokio::test(flavor = "multi_thread")]
async fn a_member_that_has_the_namespace_with_a_weaker_label_gets_no_workload() {
    let fleet = Fleet::start(1).await;
    let (hub, m1) = (&fleet.hub, &fleet.m[0]);
    let weak = format!("{}-weak", hub.namespace);
    fleet.members[0].delete_namespace_on_drop(&weak);
    let label = "pod-security.kubernetes.io/enforce";
    m1.apply(&format!("{{apiVersion: v1, kind: Namespace, metadata: {{name: {weak}, labels: {{{label}: privileged}}}}}}")).await;
    let hub = super::ApiServer::for_control_plane(&fleet.control_plane, &weak).await;
    let m1 = super::ApiServer::for_member(&fleet.members[0], &weak);
    hub.apply(&restriction("")).await;
    hub.run("create namespace $NS").await;
    hub.apply(&crate::e2e::delivery::fixture::policy(
        "PropagationPolicy",
        "p",
        "*/*",
        "m1",
        "",
        "",
    ))
    .await;
    hub.apply(&deployment("", APP)).await;
    hub.wait_for_text(&binding("web-deployment"), "asks for Pod Security baseline")
        .await;
    assert_eq!(m1.get(WEB).await, Value::Null);

    m1.run(&format!("label namespace $NS --overwrite {label}=baseline"))
        .await;
    m1.wait_for_object(WEB).await;
}

#[tokio::test(flavor = "multi_thread")]
async fn a_wildcard_gives_a_restricted_team_no_rights_in_the_members() {
    const PEOPLE: &str = "rbac.authorization.k8s.io/v1/rolebindings/people";
    const ACCOUNTS: &str = "rbac.authorization.k8s.io/v1/rolebindings/accounts";
    let fleet = Fleet::start(1).await;
    let (hub, m1) = (&fleet.hub, &fleet.m[0]);
    hub.apply(&restriction("")).await;
    fleet.apply_policy("*/*", "m1", "", "").await;
    hub.run("create rolebinding people --clusterrole=edit --group=team")
        .await;
    hub.run("create rolebinding accounts --clusterrole=view --serviceaccount=$NS:web")
        .await;
    m1.wait_for_object(ACCOUNTS).await;
    hub.run("set subject rolebinding accounts --user=ann").await;
    tokio::join!(
        m1.assert_stays(PEOPLE, "/subjects", Value::Null),
        m1.assert_stays(ACCOUNTS, "/subjects/1", Value::Null)
    );

    hub.run("delete placementrestriction team").await;
    m1.wait_for_object(PEOPLE).await;
    m1.wait_for_value(ACCOUNTS, "/subjects/1/name", "ann").await;
}
