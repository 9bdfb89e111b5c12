//! The rollout and the CA rotation that releases from 0.2.0 on left in progress go on.

use evenkeel_tests::harness::{ControlPlane, Target, eventually};
use k8s_openapi::api::{apps::v1::Deployment, core::v1::Secret};
use kube::Api;

use super::upgrade::wait_for;
use crate::e2e::{ARRIVES, JOINS};

const ROLLOUT: &str =
    "/apis/rollout.evenkeel.io/v1alpha1/namespaces/shop/stagedrollouts/staged-deployment";

/// The old CA cannot be retired while the agent of gamma has not started.
pub fn assert_ca_rotation_waits(control_plane: &ControlPlane) {
    let status = control_plane.command(&["ca", "status"]);
    assert!(status.contains("gamma"), "{status}");
    control_plane.try_command(&["ca", "retire"]).unwrap_err();
}

pub async fn assert_ca_rotation_completes(control_plane: &ControlPlane) {
    eventually("the old CA is retired", JOINS, async || {
        control_plane.try_command(&["ca", "retire"])
    })
    .await;
}

/// The second stage keeps the stable revision until the approval. Then it gets the next one, with its encrypted Secret.
pub async fn assert_rollout_completes(control_plane: &ControlPlane, beta: &Target) {
    let image = async || {
        let staged = Api::<Deployment>::namespaced(beta.client.clone(), "shop")
            .get("staged")
            .await
            .unwrap();
        staged
            .spec
            .template
            .spec
            .unwrap()
            .containers
            .remove(0)
            .image
            .unwrap()
    };
    assert_eq!(image().await, "example.com/app:1");
    let rollout = control_plane.object(ROLLOUT).await.unwrap();
    let revision = format!("--revision={}", rollout["status"]["revision"]);
    control_plane.command(&[
        "approve",
        "staged-deployment",
        "--namespace=shop",
        "--stage=production",
        &revision,
    ]);
    wait_for(control_plane, ROLLOUT, "the rollout succeeds", |rollout| {
        rollout["status"]["phase"] == "Succeeded"
    })
    .await;
    assert_eq!(image().await, "example.com/app:2");
    let secrets = Api::<Secret>::namespaced(beta.client.clone(), "shop");
    let secret = eventually("the Secret arrives", ARRIVES, async || {
        secrets
            .get("database")
            .await
            .map_err(|error| error.to_string())
    })
    .await;
    assert_eq!(secret.data.unwrap()["password"].0, b"test-password");
}
