//! Service account tokens, from `kubectl create token` to their invalidation.

use evenkeel_tests::{
    harness::{ControlPlane, eventually},
    wire::Endpoint,
};
use http::{Method, StatusCode};
use serde_json::{Value, json};

use crate::e2e::ARRIVES;

const ACCOUNTS: &str = "/api/v1/namespaces/default/serviceaccounts";
const MAPS: &str = "/api/v1/namespaces/default/configmaps";
const REVIEWS: &str = "/apis/authentication.k8s.io/v1/tokenreviews";
const BINDINGS: &str = "/apis/rbac.authorization.k8s.io/v1/namespaces/default/rolebindings";

async fn create(control_plane: &ControlPlane, path: &str, body: &Value) -> Value {
    let response = control_plane
        .admin_endpoint()
        .once(Method::POST, path, Some(body))
        .await
        .expect("a response");
    assert_eq!(
        response.code,
        StatusCode::CREATED,
        "{path}: {}",
        response.text()
    );
    response.json().expect("JSON")
}

fn bearer(control_plane: &ControlPlane, token: &str) -> Endpoint {
    Endpoint {
        bearer: Some(token.to_owned()),
        ..control_plane.anonymous()
    }
}

async fn status_code(endpoint: &Endpoint, path: &str) -> StatusCode {
    let response = endpoint.once(Method::GET, path, None).await;
    response.expect("a response").code
}

#[tokio::test]
async fn service_account_tokens_follow_rbac_audiences_and_the_accounts_uid() {
    let mut control_plane = ControlPlane::start().await;
    let account = create(
        &control_plane,
        ACCOUNTS,
        &json!({"metadata": {"name": "robot"}}),
    )
    .await;
    let uid = account["metadata"]["uid"].clone();
    let binding = json!({
        "metadata": {"name": "robot"}, "roleRef": {"apiGroup": "rbac.authorization.k8s.io", "kind": "ClusterRole", "name": "view"},
        "subjects": [{"kind": "ServiceAccount", "name": "robot", "namespace": "default"}],
    });
    create(&control_plane, BINDINGS, &binding).await;
    let request = json!({"spec": {"audiences": ["vault"], "expirationSeconds": 600}});
    let vault_response = create(&control_plane, &format!("{ACCOUNTS}/robot/token"), &request).await;
    let for_vault = vault_response["status"]["token"].as_str().expect("a token");

    let request = json!({"spec": {}});
    let response = create(&control_plane, &format!("{ACCOUNTS}/robot/token"), &request).await;
    let token = response["status"]["token"].as_str().expect("a token");
    let robot = bearer(&control_plane, token);
    eventually(
        "the RoleBinding takes effect",
        ARRIVES,
        async || match status_code(&robot, MAPS).await {
            StatusCode::OK => Ok(()),
            other => Err(other.to_string()),
        },
    )
    .await;
    assert_eq!(
        status_code(&robot, "/api/v1/namespaces/kube-system/configmaps").await,
        StatusCode::FORBIDDEN
    );
    assert_eq!(
        status_code(&robot, "/api/v1/namespaces/default/secrets").await,
        StatusCode::FORBIDDEN
    );
    assert_eq!(
        status_code(&bearer(&control_plane, for_vault), MAPS).await,
        StatusCode::UNAUTHORIZED
    );

    for (token, audiences, expected) in [
        (
            token,
            json!([]),
            json!({"authenticated": true, "audiences": ["https://kubernetes.default.svc"]}),
        ),
        (
            for_vault,
            json!(["vault", "x"]),
            json!({"authenticated": true, "audiences": ["vault"]}),
        ),
        (
            for_vault,
            json!([]),
            json!({"authenticated": null, "error": "invalid bearer token"}),
        ),
        (
            token,
            json!(["vault"]),
            json!({"authenticated": null, "error": "invalid bearer token"}),
        ),
    ] {
        let review = json!({"apiVersion": "authentication.k8s.io/v1", "kind": "TokenReview", "spec": {"token": token, "audiences": audiences}});
        let status = &create(&control_plane, REVIEWS, &review).await["status"];
        for (field, value) in expected.as_object().expect("fields") {
            assert_eq!(status[field], *value, "{audiences}: {status}");
        }
        if status["authenticated"] == true {
            assert_eq!(
                status["user"]["username"],
                "system:serviceaccount:default:robot"
            );
            assert_eq!(status["user"]["uid"], uid);
        }
    }

    // The signing keys are in the store, so a token stays valid across a restart.
    control_plane.restart().await;
    assert_eq!(status_code(&robot, MAPS).await, StatusCode::OK);
    // A token is not valid for a recreated service account of the same name.
    let admin = control_plane.admin_endpoint();
    let path = format!("{ACCOUNTS}/robot");
    admin
        .once(Method::DELETE, &path, None)
        .await
        .expect("a response");
    create(
        &control_plane,
        ACCOUNTS,
        &json!({"metadata": {"name": "robot"}}),
    )
    .await;
    assert_eq!(status_code(&robot, MAPS).await, StatusCode::UNAUTHORIZED);
}

#[tokio::test]
async fn kubectl_creates_tokens() {
    let control_plane = ControlPlane::start().await;
    let kubectl = control_plane.kubectl();
    kubectl.ok(&["create", "serviceaccount", "robot"]).await;
    let token = kubectl
        .ok(&["create", "token", "robot", "--duration=10m"])
        .await;
    assert_eq!(token.trim().split('.').count(), 3, "{token}");
    let robot = bearer(&control_plane, token.trim());
    let review = json!({"apiVersion": "authentication.k8s.io/v1", "kind": "SelfSubjectReview"});
    let whoami = robot
        .once(
            Method::POST,
            "/apis/authentication.k8s.io/v1/selfsubjectreviews",
            Some(&review),
        )
        .await
        .expect("a response");
    let whoami = whoami.json().expect("JSON");
    assert_eq!(
        whoami["status"]["userInfo"]["username"], "system:serviceaccount:default:robot",
        "{whoami}"
    );
    let printed = kubectl
        .fails(&["create", "token", "robot", "--duration=1m"])
        .await;
    assert!(
        printed.contains("may not specify a duration less than 10 minutes"),
        "{printed}"
    );
    let printed = kubectl.fails(&["create", "token", "nobody"]).await;
    assert!(printed.contains("\"nobody\" not found"), "{printed}");
}
