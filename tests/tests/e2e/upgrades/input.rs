//! What a FleetUpgrade and a time window may say, and who may write them.

use evenkeel_tests::harness::ControlPlane;

use super::{UPGRADE, approval, upgrade};
use crate::e2e::{
    delivery::fixture::ApiServer,
    operations::{assert_has, remote},
    rollouts::strategy,
    trust::{assert_contains, start_alone},
};

/// Starts a control plane with the Clusters `hosted`, which has a HostedCluster without a credential, and `own`.
async fn start() -> (ControlPlane, ApiServer) {
    let (control_plane, hub) = start_alone(&[]).await;
    for name in ["hosted", "own"] {
        hub.apply(&format!("{{apiVersion: cluster.karmada.io/v1alpha1, kind: Cluster, metadata: {{name: {name}, labels: {{name: {name}}}}}, spec: {{syncMode: Pull}}}}")).await;
    }
    hub.apply("{apiVersion: hosted.evenkeel.io/v1alpha1, kind: HostedCluster, metadata: {name: hosted}, spec: {eksConfig: {
        displayName: hosted, region: eu-west-1, imported: true, amazonCredentialSecret: 'default:missing'}}}").await;
    (control_plane, hub)
}

#[tokio::test(flavor = "multi_thread")]
async fn bad_input_names_its_field_and_what_has_no_effect_is_warned_of() {
    let (control_plane, hub) = start().await;
    let window = |fields: &str| strategy(fields, "", "");
    for (manifest, error) in [
        (upgrade("", "1.35.2", ""), "spec.kubernetesVersion"),
        (
            upgrade("", "1.35", "").replace("clusterSelector: {matchLabels: {}},", ""),
            "spec.clusterSelector: Required",
        ),
        (window("timeZone: Mars/Olympus"), "spec.stages[0].timeZone"),
        (
            window("windows: [{startTime: '25:00', endTime: '04:00'}]"),
            "spec.stages[0].windows[0].startTime",
        ),
        (
            window("windows: [{days: [Someday], startTime: '01:00', endTime: '04:00'}]"),
            "spec.stages[0].windows[0].days[0]",
        ),
        (
            window("blackoutDates: ['2027-02-30']"),
            "spec.stages[0].blackoutDates[0]",
        ),
    ] {
        assert_contains(&hub.try_with("create -f -", &manifest).await.stderr, error);
    }
    let warnings = hub
        .run_with(
            "create --dry-run=server -f -",
            &upgrade("name: none", "1.35", ""),
        )
        .await;
    assert_contains(&warnings, "no Cluster matched it");

    assert_contains(
        &hub.apply(&upgrade("", "1.35", "rolloutStrategyName: staged"))
            .await,
        "does not exist",
    );
    hub.wait_for_upgrade("StrategyMissing").await;
    hub.apply(&window("")).await;
    hub.wait_for_upgrade("NeedsApproval").await;
    let status = remote(&control_plane, "status").await.unwrap_err();
    assert_has(
        &status,
        &[
            "UpgradeNeedsApproval",
            "kubectl evenkeel approve fleetupgrade/next",
        ],
    );
    assert_contains(
        &remote(&control_plane, "approve fleetupgrade/next")
            .await
            .unwrap_err(),
        "--stage production",
    );
    assert_contains(
        &hub.try_with("create -f -", &approval("other")).await.stderr,
        "spec.stage",
    );
    assert_contains(
        &hub.try_with(
            "apply -f -",
            &upgrade("", "1.36", "rolloutStrategyName: staged"),
        )
        .await
        .stderr,
        "immutable",
    );
    assert_contains(
        &hub.apply(&upgrade(
            "",
            "1.35",
            "rolloutStrategyName: staged, confirmedBlocks: [typo]",
        ))
        .await,
        "no failed check with the ID",
    );
    hub.assert_rejects(r#"patch fleetupgrade next --subresource=status --type=merge -p {"status":{"approvals":[{"stage":"production"}]}}"#, "only the control plane").await;
}

#[tokio::test(flavor = "multi_thread")]
async fn the_author_needs_the_right_to_edit_what_the_upgrade_edits() {
    let (_control_plane, hub) = start().await;
    let grant = async |resource: &str| {
        hub.run(&format!(
            "create clusterrole {resource} --verb=get,create,patch --resource={resource}"
        ))
        .await;
        hub.run(&format!(
            "create clusterrolebinding {resource} --clusterrole={resource} --user=author"
        ))
        .await;
    };
    let denial = async |manifest: String| hub.apply_as("author", &manifest).await.unwrap_err();
    grant("fleetupgrades").await;
    assert_contains(
        &denial(upgrade("name: hosted", "1.35", "")).await,
        r#"resource "hostedclusters" named "hosted""#,
    );
    grant("hostedclusters").await;
    assert_contains(
        &denial(upgrade("", "1.35", "")).await,
        r#"resource "clusters" named "own""#,
    );
    hub.apply_as("author", &upgrade("name: hosted", "1.35", ""))
        .await
        .unwrap();
    assert_contains(
        &denial(upgrade("name: hosted", "1.35", "evacuate: true")).await,
        r#"resource "clusters" named "hosted""#,
    );

    assert_contains(
        &hub.try_with("--as=author create -f -", &approval("remaining"))
            .await
            .stderr,
        "forbidden",
    );
    hub.run("create clusterrolebinding approver --clusterrole=evenkeel:upgrade-approver --user=approver").await;
    hub.run("--as=approver get fleetupgrade next").await;
    hub.run_with(
        "--as=approver create --dry-run=server -f -",
        &approval("remaining"),
    )
    .await;

    // Neither a later label nor the record of the selection adds a cluster.
    hub.run("label cluster own name=hosted --overwrite").await;
    hub.run(r#"annotate fleetupgrade next --overwrite hosted.evenkeel.io/selected-clusters={"others":["own"]}"#).await;
    hub.wait_for_upgrade("NeedsApproval").await;
    hub.assert_stays(UPGRADE, "/status/clusters/1", serde_json::Value::Null)
        .await;
}
