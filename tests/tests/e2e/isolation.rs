//! Authorization of agents: the agent of one cluster has no access to another cluster, for any verb and kind.

use evenkeel_tests::{harness::ControlPlane, wire::Connection};
use http::{Method, StatusCode};
use serde_json::{Value, json};

const CLUSTERS: &str = "/apis/cluster.karmada.io/v1alpha1/clusters";
const WORK: &str = "/apis/work.karmada.io/v1alpha1/namespaces";
const LEASES: &str = "/apis/coordination.k8s.io/v1/namespaces/karmada-cluster/leases";

/// Returns a request for each verb on an object: method, path, content type and body.
fn requests_for(
    collection: &str,
    name: &str,
    body: &Value,
) -> Vec<(Method, String, &'static str, String)> {
    let one = format!("{collection}/{name}");
    let text = body.to_string();
    let json = "application/json";
    vec![
        (Method::GET, one.clone(), "", String::new()),
        (
            Method::GET,
            format!(
                "{collection}?watch=true&timeoutSeconds=1&fieldSelector=metadata.name%3D{name}"
            ),
            "",
            String::new(),
        ),
        (
            Method::GET,
            format!("{collection}?fieldSelector=metadata.name%3D{name}"),
            "",
            String::new(),
        ),
        (Method::POST, collection.to_owned(), json, text.clone()),
        (Method::PUT, one.clone(), json, text.clone()),
        (Method::PUT, format!("{one}/status"), json, text),
        (
            Method::PATCH,
            one.clone(),
            "application/merge-patch+json",
            r#"{"metadata":{"labels":{"x":"y"}}}"#.into(),
        ),
        (
            Method::PATCH,
            one.clone(),
            "application/json-patch+json",
            "[]".into(),
        ),
        (
            Method::PATCH,
            format!("{one}/status"),
            "application/merge-patch+json",
            r#"{"status":{}}"#.into(),
        ),
        (Method::DELETE, one, json, "{}".into()),
        (Method::DELETE, collection.to_owned(), json, "{}".into()),
    ]
}

async fn status_code(
    connection: &mut Connection,
    (method, path, content, body): (Method, String, &'static str, String),
) -> StatusCode {
    connection
        .send(method, &path, content, body.into())
        .await
        .unwrap_or_else(|error| panic!("{path}: {error}"))
        .code
}

async fn start_with_two_clusters() -> ControlPlane {
    let control_plane = ControlPlane::start().await;
    for name in ["alpha", "beta"] {
        let mut connection = control_plane.agent_endpoint(name).connect().await.unwrap();
        let cluster = evenkeel_tests::fleet::objects::cluster(name, 0);
        let response = connection.post(CLUSTERS, &cluster).await.unwrap();
        assert_eq!(response.code, StatusCode::CREATED, "{}", response.text());
        let lease = evenkeel_tests::fleet::objects::lease(name, evenkeel_tests::clock::now());
        let response = connection.post(LEASES, &lease).await.unwrap();
        assert_eq!(response.code, StatusCode::CREATED, "{}", response.text());
    }
    for namespace in ["karmada-es-alpha", "karmada-es-beta"] {
        evenkeel_tests::harness::eventually(
            "the execution namespace exists",
            crate::e2e::ARRIVES,
            async || {
                control_plane
                    .object(&format!("/api/v1/namespaces/{namespace}"))
                    .await
            },
        )
        .await;
        let work = json!({"apiVersion": "work.karmada.io/v1alpha1", "kind": "Work", "metadata": {"name": "w", "namespace": namespace}, "spec": {"workload": {"manifests": []}}});
        let response = control_plane
            .admin_endpoint()
            .once(
                Method::POST,
                &format!("{WORK}/{namespace}/works"),
                Some(&work),
            )
            .await
            .unwrap();
        assert_eq!(response.code, StatusCode::CREATED, "{}", response.text());
    }
    control_plane
}

#[tokio::test(flavor = "multi_thread")]
async fn an_agent_has_no_access_to_another_cluster() {
    let control_plane = start_with_two_clusters().await;
    let mut connection = control_plane
        .agent_endpoint("alpha")
        .connect()
        .await
        .unwrap();
    let named = |kind: &str, version: &str, name: &str| json!({"apiVersion": version, "kind": kind, "metadata": {"name": name}});
    let mut tables = vec![
        (
            CLUSTERS.to_owned(),
            "beta",
            named("Cluster", "cluster.karmada.io/v1alpha1", "beta"),
        ),
        (
            LEASES.to_owned(),
            "beta",
            named("Lease", "coordination.k8s.io/v1", "beta"),
        ),
        (
            format!("{WORK}/karmada-es-beta/works"),
            "w",
            named("Work", "work.karmada.io/v1alpha1", "w"),
        ),
        (
            "/api/v1/namespaces/karmada-es-beta/secrets".into(),
            "s",
            named("Secret", "v1", "s"),
        ),
        (
            "/api/v1/namespaces/karmada-es-beta/configmaps".into(),
            "c",
            named("ConfigMap", "v1", "c"),
        ),
        (
            "/api/v1/namespaces/karmada-es-beta/events".into(),
            "e",
            named("Event", "v1", "e"),
        ),
        (
            "/api/v1/namespaces/kube-system/secrets".into(),
            "s",
            named("Secret", "v1", "s"),
        ),
        (
            "/api/v1/namespaces/karmada-cluster/secrets".into(),
            "beta",
            named("Secret", "v1", "beta"),
        ),
        (
            "/api/v1/namespaces/default/configmaps".into(),
            "c",
            named("ConfigMap", "v1", "c"),
        ),
        (
            "/api/v1/namespaces/default/pods".into(),
            "p",
            named("Pod", "v1", "p"),
        ),
    ];
    for (group, version, plural, kind) in [
        ("apps", "v1", "deployments", "Deployment"),
        (
            "work.karmada.io",
            "v1alpha2",
            "resourcebindings",
            "ResourceBinding",
        ),
        (
            "policy.karmada.io",
            "v1alpha1",
            "propagationpolicies",
            "PropagationPolicy",
        ),
        (
            "rbac.authorization.k8s.io",
            "v1",
            "rolebindings",
            "RoleBinding",
        ),
    ] {
        let version = format!("{group}/{version}");
        tables.push((
            format!("/apis/{version}/namespaces/default/{plural}"),
            "x",
            named(kind, &version, "x"),
        ));
    }
    tables.push((
        "/apis/rbac.authorization.k8s.io/v1/clusterrolebindings".into(),
        "x",
        named("ClusterRoleBinding", "rbac.authorization.k8s.io/v1", "x"),
    ));
    for (collection, name, body) in tables {
        for request in requests_for(&collection, name, &body) {
            let what = format!("{} {}", request.0, request.1);
            let code = status_code(&mut connection, request).await;
            // A 404 for a missing status subresource reveals nothing about the other cluster either.
            let denied = matches!(code, StatusCode::FORBIDDEN)
                || (code == StatusCode::NOT_FOUND && what.contains("/status"));
            assert!(denied, "{what}: {code}");
        }
    }
    // karmada-agent lists all Clusters, and is shown its own.
    for list in [
        CLUSTERS.to_owned(),
        format!("{CLUSTERS}?watch=true&timeoutSeconds=1"),
    ] {
        let shown = connection.get(&list).await.unwrap().text();
        assert!(
            shown.contains("alpha") && !shown.contains("beta"),
            "{shown}"
        );
    }
    for list in [
        "/apis/work.karmada.io/v1alpha1/works".into(),
        "/api/v1/secrets".into(),
        "/api/v1/namespaces".into(),
        LEASES.to_owned(),
        "/apis/certificates.k8s.io/v1/certificatesigningrequests".into(),
    ] {
        assert_eq!(
            connection.get(&list).await.unwrap().code,
            StatusCode::FORBIDDEN,
            "{list}"
        );
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn an_agent_has_access_to_its_own_cluster() {
    let control_plane = start_with_two_clusters().await;
    let mut connection = control_plane
        .agent_endpoint("alpha")
        .connect()
        .await
        .unwrap();
    for path in [
        format!("{CLUSTERS}/alpha"),
        format!("{CLUSTERS}?fieldSelector=metadata.name%3Dalpha"),
        format!("{LEASES}/alpha"),
        format!("{WORK}/karmada-es-alpha/works"),
        format!("{WORK}/karmada-es-alpha/works/w"),
    ] {
        let response = connection.get(&path).await.unwrap();
        assert_eq!(response.code, StatusCode::OK, "{path}: {}", response.text());
    }
    let status = evenkeel_tests::fleet::objects::status(evenkeel_tests::clock::now(), 1);
    let status = serde_json::to_value(status).unwrap();
    let response = connection
        .patch(&format!("{CLUSTERS}/alpha/status"), &status)
        .await
        .unwrap();
    assert_eq!(response.code, StatusCode::OK, "{}", response.text());
    let renewal = evenkeel_tests::fleet::objects::renewal(evenkeel_tests::clock::now());
    let response = connection
        .patch(&format!("{LEASES}/alpha"), &renewal)
        .await
        .unwrap();
    assert_eq!(response.code, StatusCode::OK, "{}", response.text());
}

#[tokio::test(flavor = "multi_thread")]
async fn an_agent_gets_no_certificate_for_another_name() {
    let control_plane = start_with_two_clusters().await;
    let mut connection = control_plane
        .agent_endpoint("alpha")
        .connect()
        .await
        .unwrap();
    for (name, common, organization) in [
        (
            "other",
            "system:karmada:agent:beta",
            "system:karmada:agents",
        ),
        ("master", "system:karmada:agent:alpha", "system:masters"),
        ("admin", "evenkeel-admin", "system:masters"),
    ] {
        let request = evenkeel_tests::ca::request(common, organization).unwrap();
        let body = json!({
            "apiVersion": "certificates.k8s.io/v1", "kind": "CertificateSigningRequest", "metadata": {"name": name},
            "spec": {
                "request": request, "signerName": "kubernetes.io/kube-apiserver-client",
                "usages": ["digital signature", "key encipherment", "client auth"], "expirationSeconds": 3600,
            },
        });
        let path = "/apis/certificates.k8s.io/v1/certificatesigningrequests";
        let response = connection.post(path, &body).await.unwrap();
        if response.code == StatusCode::FORBIDDEN {
            continue;
        }
        // A CSR that was accepted must never be signed.
        evenkeel_tests::harness::throughout(
            "it is not signed",
            std::time::Duration::from_secs(2),
            async || {
                let request = control_plane.object(&format!("{path}/{name}")).await?;
                if request["status"]["certificate"].is_null() {
                    Ok(())
                } else {
                    Err("a certificate was issued".to_owned())
                }
            },
        )
        .await;
    }
}
