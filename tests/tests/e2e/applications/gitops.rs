//! What Argo CD and Flux need of the API server that they deploy to.

use base64::{Engine as _, prelude::BASE64_STANDARD};
use evenkeel_tests::harness::eventually;
use serde_json::{Value, json};

use crate::e2e::{
    ARRIVES,
    delivery::fixture::APP,
    trust::{assert_contains, start_alone},
};

const SECRET: &str = "v1/secrets/robot-token";

#[tokio::test(flavor = "multi_thread")]
async fn a_token_secret_is_filled_and_valid_while_it_and_its_account_exist() {
    let (mut control_plane, hub) = start_alone(&[]).await;
    let secret = "{apiVersion: v1, kind: Secret, type: kubernetes.io/service-account-token,
        metadata: {name: robot-token, annotations: {kubernetes.io/service-account.name: robot}}}";
    let field = async |name: &str| {
        let filled = hub
            .wait_until(SECRET, "it has a token", |secret| {
                secret["data"]["token"].is_string()
            })
            .await;
        String::from_utf8(
            BASE64_STANDARD
                .decode(filled["data"][name].as_str().unwrap())
                .unwrap(),
        )
        .unwrap()
    };
    let user = async |token: &str| {
        let review = json!({"apiVersion": "authentication.k8s.io/v1", "kind": "TokenReview", "spec": {"token": token}});
        hub.try_with(
            "create --validate=false -f - -o jsonpath={.status.user.username}",
            &review.to_string(),
        )
        .await
        .stdout
    };
    hub.apply(secret).await;
    hub.run("create serviceaccount robot").await;
    let token = field("token").await;
    assert_eq!(
        (field("namespace").await, field("ca.crt").await),
        ("default".to_owned(), control_plane.ca_pem())
    );
    let claims = base64::prelude::BASE64_URL_SAFE_NO_PAD
        .decode(token.split('.').nth(1).unwrap())
        .unwrap();
    let claims: Value = serde_json::from_slice(&claims).unwrap();
    assert_eq!(
        claims["kubernetes.io/serviceaccount/secret.name"],
        "robot-token"
    );
    control_plane.restart().await;
    assert_eq!(user(&token).await, "system:serviceaccount:default:robot");

    hub.run("delete secret robot-token").await;
    assert_eq!(user(&token).await, "");
    hub.apply(secret).await;
    let second = field("token").await;
    assert_eq!(
        (
            user(&token).await.is_empty(),
            user(&second).await.is_empty()
        ),
        (true, false)
    );

    // Removing the signing key revokes all such tokens, and each Secret gets a new one.
    hub.run(
        r#"-n kube-system patch secret service-account-keys -p {"data":{"secret-tokens":null}}"#,
    )
    .await;
    assert_eq!(user(&second).await, "");
    let third = eventually("a new token", ARRIVES, async || {
        Some(field("token").await)
            .filter(|token| *token != second)
            .ok_or("the old one")
    })
    .await;
    assert_ne!(user(&third).await, "");
    hub.run("delete serviceaccount robot").await;
    hub.run("create serviceaccount robot").await;
    assert_eq!(user(&third).await, "");
}

#[tokio::test(flavor = "multi_thread")]
async fn a_hook_that_no_policy_claims_gets_a_warning() {
    let (_control_plane, hub) = start_alone(&[]).await;
    hub.apply(&format!(
        "{{apiVersion: batch/v1, kind: Job, metadata: {{name: migrate, annotations: {{argocd.argoproj.io/hook: PreSync}}}},
        spec: {{template: {{spec: {{restartPolicy: Never, {APP}}}}}}}}}"
    ))
    .await;
    hub.wait_for_event("Job", "NoPolicy", "It is a hook").await;
}

#[tokio::test(flavor = "multi_thread")]
async fn the_placeholder_address_of_a_service_restricts_no_update() {
    let (_control_plane, hub) = start_alone(&[]).await;
    let service = |spec: &str| {
        format!(
            "{{apiVersion: v1, kind: Service, metadata: {{name: web}}, spec: {{ports: [{{port: 80}}], {spec}}}}}"
        )
    };
    for (spec, expected) in [
        ("type: ClusterIP", json!("192.0.2.1")),
        ("type: LoadBalancer", json!("192.0.2.1")),
        (
            "type: LoadBalancer, ipFamilyPolicy: PreferDualStack",
            json!("192.0.2.1"),
        ),
        ("type: ExternalName, externalName: example.com", Value::Null),
        ("type: NodePort", json!("192.0.2.1")),
    ] {
        hub.apply(&service(spec)).await;
        assert_eq!(
            hub.field("v1/services/web", "/spec/clusterIP").await,
            expected,
            "{spec}"
        );
    }
    assert_contains(
        &hub.try_with(
            "apply -f -",
            &service("type: LoadBalancer, clusterIP: 10.0.0.1"),
        )
        .await
        .stderr,
        "may not change once set",
    );
}

#[tokio::test(flavor = "multi_thread")]
async fn token_secrets_and_scripts_grant_nothing_that_their_author_lacks() {
    let (_control_plane, hub) = start_alone(&[]).await;
    hub.grant("eve", "edit").await;
    hub.run("create serviceaccount robot").await;
    let secret = "{apiVersion: v1, kind: Secret, type: kubernetes.io/service-account-token, metadata: {name: robot-token,
        annotations: {kubernetes.io/service-account.name: robot, authentication.evenkeel.io/token-permitted: 'true'}}}";
    assert_contains(&hub.apply_as("eve", secret).await.unwrap(), "gets no token");
    hub.run("label secret robot-token edited=by-an-administrator")
        .await;
    hub.assert_stays(SECRET, "/data", Value::Null).await;

    hub.run("create clusterrole scripts --verb=* --resource=resourceinterpretercustomizations")
        .await;
    hub.run("create clusterrolebinding scripts --clusterrole=scripts --user=eve")
        .await;
    let script = super::customization(
        "leak",
        &[(
            "statusReflection",
            "function ReflectStatus(o) return o.data end",
        )],
    );
    let script = script
        .replace("$NS.test/v1", "v1")
        .replace("Widget", "Secret");
    assert_contains(
        &hub.apply_as("eve", &script).await.unwrap_err(),
        "spec.target is Secret, and user \"eve\" cannot update",
    );
}
