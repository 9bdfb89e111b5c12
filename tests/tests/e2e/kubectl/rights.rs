//! RBAC authorization, as seen through kubectl.

use evenkeel_tests::{
    ca::Validity,
    harness::{ControlPlane, eventually},
};

use crate::e2e::ARRIVES;

#[tokio::test(flavor = "multi_thread")]
async fn rbac_is_enforced_and_reported_by_can_i() {
    let control_plane = ControlPlane::start().await;
    let kubectl = control_plane.kubectl();
    assert_eq!(
        kubectl
            .ok(&["auth", "can-i", "create", "deployments"])
            .await,
        "yes\n"
    );
    let who = kubectl.ok(&["auth", "whoami"]).await;
    assert!(who.contains("system:masters"), "{who}");
    kubectl.ok(&["create", "namespace", "team"]).await;

    let ca = control_plane.signing_ca();
    let reader = ca.client("reader", &["readers"], Validity::YEAR).unwrap();
    let config = evenkeel_tests::kubeconfig::with_certificate(
        "reader",
        &format!("https://{}", control_plane.address),
        ca.certificate(),
        &reader,
    );
    let reader =
        control_plane.kubectl_with(&control_plane.folder.write("reader.kubeconfig", &config));
    let error = reader.fails(&["get", "configmaps", "-n", "team"]).await;
    assert!(
        error.contains("configmaps is forbidden: User \"reader\" cannot list resource \"configmaps\" in API group \"\" in the namespace \"team\""),
        "{error}"
    );
    kubectl
        .ok(&[
            "create",
            "role",
            "reader",
            "-n",
            "team",
            "--verb=get,list,watch",
            "--resource=configmaps",
        ])
        .await;
    kubectl
        .ok(&[
            "create",
            "rolebinding",
            "reader",
            "-n",
            "team",
            "--role=reader",
            "--group=readers",
        ])
        .await;
    eventually(
        "the RoleBinding takes effect",
        ARRIVES,
        async || match reader.run(&["get", "configmaps", "-n", "team"]).await {
            printed if printed.code == Some(0) => Ok(()),
            printed => Err(printed.stderr),
        },
    )
    .await;
    assert!(
        reader
            .fails(&["create", "configmap", "x", "-n", "team"])
            .await
            .contains("is forbidden: User \"reader\" cannot create")
    );
    assert!(
        reader
            .fails(&["get", "configmaps", "-n", "default"])
            .await
            .contains("(Forbidden)")
    );
    assert_eq!(
        reader
            .run(&["auth", "can-i", "list", "configmaps", "-n", "team"])
            .await
            .stdout,
        "yes\n"
    );
    assert_eq!(
        reader
            .run(&["auth", "can-i", "list", "secrets", "-n", "team"])
            .await
            .stdout,
        "no\n"
    );
}
