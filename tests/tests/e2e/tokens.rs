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

async fn made(control_plane: &ControlPlane, path: &str, body: &Value) -> Value {
    let answer = control_plane
        .admin_endpoint()
        .once(Method::POST, path, Some(body))
        .await
        .expect("a response");
    assert_eq!(
        answer.code,
        StatusCode::CREATED,
        "{path}: {}",
        answer.text()
    );
    answer.json().expect("JSON")
}

fn bearer(control_plane: &ControlPlane, token: &str) -> Endpoint {
    Endpoint {
        bearer: Some(token.to_owned()),
        ..control_plane.anonymous()
    }
}

async fn code(endpoint: &Endpoint, path: &str) -> StatusCode {
    let answer = endpoint.once(Method::GET, path, None).await;
    answer.expect("a response").code
}

#[tokio::test]
async fn a_service_account_has_tokens_that_are_good_for_what_rbac_says() {
    let mut control_plane = ControlPlane::start().await;
    let account = made(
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
    made(&control_plane, BINDINGS, &binding).await;
    let asked = json!({"spec": {"audiences": ["vault"], "expirationSeconds": 600}});
    let made_for_vault = made(&control_plane, &format!("{ACCOUNTS}/robot/token"), &asked).await;
    let for_vault = made_for_vault["status"]["token"].as_str().expect("a token");

    let asked = json!({"spec": {}});
    let answer = made(&control_plane, &format!("{ACCOUNTS}/robot/token"), &asked).await;
    let token = answer["status"]["token"].as_str().expect("a token");
    let robot = bearer(&control_plane, token);
    eventually(
        "the RoleBinding takes effect",
        ARRIVES,
        async || match code(&robot, MAPS).await {
            StatusCode::OK => Ok(()),
            other => Err(other.to_string()),
        },
    )
    .await;
    assert_eq!(
        code(&robot, "/api/v1/namespaces/kube-system/configmaps").await,
        StatusCode::FORBIDDEN
    );
    assert_eq!(
        code(&robot, "/api/v1/namespaces/default/secrets").await,
        StatusCode::FORBIDDEN
    );
    assert_eq!(
        code(&bearer(&control_plane, for_vault), MAPS).await,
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
        let status = &made(&control_plane, REVIEWS, &review).await["status"];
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
    control_plane.start_again().await;
    assert_eq!(code(&robot, MAPS).await, StatusCode::OK);
    // A token is not valid for a recreated service account of the same name.
    let gone = control_plane.admin_endpoint();
    let path = format!("{ACCOUNTS}/robot");
    gone.once(Method::DELETE, &path, None)
        .await
        .expect("a response");
    made(
        &control_plane,
        ACCOUNTS,
        &json!({"metadata": {"name": "robot"}}),
    )
    .await;
    assert_eq!(code(&robot, MAPS).await, StatusCode::UNAUTHORIZED);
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
