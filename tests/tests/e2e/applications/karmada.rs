//! What Karmada's programs and its users' scripts expect: claim marks, finalizers, and the steps of `karmadactl register`.

use base64::{Engine as _, prelude::BASE64_STANDARD};
use evenkeel_tests::{ca::Identity, wire::Endpoint};
use http::Method;
use serde_json::{Value, json};

use crate::e2e::{
    delivery::fixture::{APP, Fleet, WEB, binding, deployment, policy},
    trust::start_alone,
};

const POLICY: &str = "policy.karmada.io/v1alpha1/propagationpolicies/p";
const ID: &str = "/metadata/labels/propagationpolicy.karmada.io~1permanent-id";
const NAME: &str = "/metadata/annotations/propagationpolicy.karmada.io~1name";

#[tokio::test(flavor = "multi_thread")]
async fn a_binding_names_its_policy_and_an_exported_policy_can_be_deleted() {
    let fleet = Fleet::start(1).await;
    let (hub, m1) = (&fleet.hub, &fleet.m[0]);
    hub.apply(&deployment("", APP)).await;
    let exported = policy("PropagationPolicy", "p", "apps/v1/Deployment", "m1", "", "");
    hub.apply(&exported.replace(
        "name: p",
        "name: p, finalizers: [karmada.io/propagation-policy-controller]",
    ))
    .await;
    let bound = &binding("web-deployment");
    hub.wait_for_value(bound, NAME, "p").await;
    let id = hub.field(POLICY, "/metadata/uid").await;
    for address in [POLICY, bound] {
        hub.wait_for_value(address, ID, id.clone()).await;
    }
    assert_eq!(m1.wait_for_object(WEB).await.pointer(ID), None);
    let template = hub.get(WEB).await;
    assert_eq!(template.pointer(ID), None);
    assert_eq!(template.pointer(NAME), None);

    hub.run("delete propagationpolicy p --timeout=30s").await;
    hub.wait_for_value(bound, NAME, Value::Null).await;
}

async fn request(
    endpoint: &Endpoint,
    method: Method,
    path: &str,
    body: Option<&Value>,
) -> (u16, Value) {
    let response = endpoint.once(method, path, body).await.unwrap();
    (response.code.as_u16(), response.json().unwrap())
}

#[tokio::test(flavor = "multi_thread")]
async fn the_steps_of_karmadactl_register_succeed_and_show_no_other_cluster() {
    let (control_plane, hub) = start_alone(&[]).await;
    let (info, token) = (
        "/api/v1/namespaces/kube-public/configmaps/cluster-info",
        "abcdef.0123456789abcdef",
    );
    hub.apply("{apiVersion: cluster.karmada.io/v1alpha1, kind: Cluster, metadata: {name: other}, spec: {syncMode: Pull}}").await;
    hub.run("create service clusterip web --tcp=80").await;
    hub.run(
        "-n kube-system create secret generic bootstrap-token-abcdef --type=bootstrap.kubernetes.io/token --from-literal=token-id=abcdef \
         --from-literal=token-secret=0123456789abcdef --from-literal=usage-bootstrap-signing=true \
         --from-literal=usage-bootstrap-authentication=true --from-literal=auth-extra-groups=system:bootstrappers:karmada:default-cluster-token",
    )
    .await;
    let address = "/v1/namespaces/kube-public/configmaps/cluster-info";
    hub.wait_for_text(address, "jws-kubeconfig-abcdef").await;
    let (_, signed) = request(&control_plane.anonymous(), Method::GET, info, None).await;
    assert!(
        signed["data"]["jws-kubeconfig-abcdef"]
            .as_str()
            .unwrap()
            .starts_with("eyJhbGciOiJIUzI1NiIsImtpZCI6ImFiY2RlZiJ9..")
    );

    let folder = evenkeel_tests::harness::Folder::new();
    let kubeconfig = evenkeel_tests::kubeconfig::with_token(
        "hub",
        &format!("https://{}", control_plane.address),
        &control_plane.ca_pem(),
        token,
    );
    let bootstrap = control_plane.kubectl_with(&folder.write("kubeconfig", &kubeconfig));
    let certify = async |name: &str, user: &str| {
        let key = rcgen::KeyPair::generate().unwrap();
        let mut params = rcgen::CertificateParams::default();
        params.distinguished_name.push(
            rcgen::DnType::CommonName,
            format!("system:karmada:agent:{user}"),
        );
        params
            .distinguished_name
            .push(rcgen::DnType::OrganizationName, "system:karmada:agents");
        let csr = json!({"apiVersion": "certificates.k8s.io/v1", "kind": "CertificateSigningRequest", "metadata": {"name": name}, "spec": {
            "request": BASE64_STANDARD.encode(params.serialize_request(&key).unwrap().pem().unwrap()),
            "signerName": "kubernetes.io/kube-apiserver-client", "usages": ["digital signature", "key encipherment", "client auth"]}});
        bootstrap
            .ok_with(&["create", "--validate=false", "-f", "-"], &csr.to_string())
            .await;
        let address = format!("/certificates.k8s.io/v1/certificatesigningrequests/{name}");
        let issued = hub
            .wait_until(&address, "it is issued", |csr| {
                csr["status"]["certificate"].is_string()
            })
            .await;
        let certificate = String::from_utf8(
            BASE64_STANDARD
                .decode(issued["status"]["certificate"].as_str().unwrap())
                .unwrap(),
        )
        .unwrap();
        control_plane.endpoint(
            Some(&Identity {
                certificate,
                key: key.serialize_pem(),
            }),
            &["h2"],
        )
    };
    let (clusters, roles) = (
        "/apis/cluster.karmada.io/v1alpha1/clusters",
        "/apis/rbac.authorization.k8s.io/v1/clusterroles",
    );
    let registrar = certify("agent-rbac-generator-edge12345", "rbac-generator").await;
    let role = json!({"metadata": {"name": "mine"}, "rules": []});
    assert_eq!(
        request(&registrar, Method::POST, roles, Some(&role))
            .await
            .1["reason"],
        "AlreadyExists"
    );
    assert_eq!(
        hub.get("/rbac.authorization.k8s.io/v1/clusterroles/mine")
            .await,
        Value::Null
    );
    assert_eq!(
        request(&registrar, Method::GET, &format!("{clusters}/other"), None)
            .await
            .0,
        404
    );
    assert_eq!(
        request(&registrar, Method::GET, clusters, None).await.0,
        403
    );

    let agent = certify("edge-12345", "edge").await;
    let own = json!({"apiVersion": "cluster.karmada.io/v1alpha1", "kind": "Cluster", "metadata": {"name": "edge"}, "spec": {"syncMode": "Pull"}});
    assert_eq!(
        request(&agent, Method::POST, clusters, Some(&own)).await.0,
        201
    );
    for (path, expected) in [
        (clusters, vec!["edge"]),
        (
            &format!("{clusters}?fieldSelector=metadata.name!%3Dedge"),
            vec![],
        ),
        ("/api/v1/services", vec![]),
        (
            "/apis/config.karmada.io/v1alpha1/resourceinterpretercustomizations",
            vec![],
        ),
    ] {
        let (_, list) = request(&agent, Method::GET, path, None).await;
        let names: Vec<_> = list["items"]
            .as_array()
            .expect(path)
            .iter()
            .map(|item| item["metadata"]["name"].as_str().unwrap())
            .collect();
        assert_eq!(names, expected, "{path}");
    }
    assert_eq!(
        request(
            &agent,
            Method::GET,
            &format!("{clusters}?fieldSelector=metadata.name%3Dother"),
            None
        )
        .await
        .0,
        403
    );

    hub.run("-n kube-system delete secret bootstrap-token-abcdef")
        .await;
    hub.wait_for_value(address, "/data/jws-kubeconfig-abcdef", Value::Null)
        .await;
}
