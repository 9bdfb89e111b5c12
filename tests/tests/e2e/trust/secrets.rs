//! The data of a Secret reaches only those who may read it, and a credential of the control plane only the members that it is meant for.

use evenkeel_tests::harness::eventually;
use serde_json::json;

use super::{PASSWORD, assert_contains, override_policy};
use crate::e2e::{ARRIVES, delivery::fixture::Fleet};

#[tokio::test(flavor = "multi_thread")]
async fn the_values_that_override_a_secret_show_only_to_its_readers() {
    let fleet = Fleet::start(1).await;
    let hub = &fleet.hub;
    hub.run("create secret generic db --from-literal=password=placeholder")
        .await;
    let overriders = format!(
        "plaintext: [{{path: /data/password, operator: replace, value: {}}}]",
        PASSWORD[1]
    );
    hub.apply_with_kubectl(&override_policy("OverridePolicy", "v1/Secret", &overriders))
        .await;
    fleet.apply_policy("v1/Secret", "m1", "", "").await;
    fleet.m[0]
        .wait_for_value("v1/secrets/db", "/data/password", PASSWORD[1])
        .await;
    hub.grant("editor", "edit").await;
    hub.run("create clusterrole no-secrets --verb=get,list,watch,patch,update --resource=overridepolicies,works,configmaps").await;
    hub.run("create clusterrolebinding no-secrets --clusterrole=no-secrets --user=other")
        .await;

    assert_contains(
        &hub.try_with("--as=editor get overridepolicies -o json", "")
            .await
            .stdout,
        PASSWORD[1],
    );
    for (command, shown) in [
        ("get overridepolicies -o json", "/data/password"),
        ("get overridepolicy o -o yaml", "/data/password"),
        ("label overridepolicy o seen=yes -o json", "/data/password"),
        ("get works -A -o json", "policyName"),
    ] {
        let printed = hub
            .try_with(&format!("--as=other {command}"), "")
            .await
            .stdout;
        assert!(
            printed.contains(shown) && !printed.contains(PASSWORD[1]),
            "{command}: {printed}"
        );
    }
    // The last applied configuration is a part of the metadata.
    let mut connection = fleet
        .control_plane
        .admin_endpoint()
        .connect()
        .await
        .unwrap();
    let only_metadata = "application/json;as=PartialObjectMetadata;g=meta.k8s.io;v=v1";
    connection
        .headers
        .insert("accept", only_metadata.parse().unwrap());
    connection
        .headers
        .insert("impersonate-user", "other".parse().unwrap());
    let policies = hub.path("policy.karmada.io/v1alpha1/overridepolicies");
    for path in [
        format!("{policies}/o"),
        format!("{policies}?watch=true&timeoutSeconds=1"),
    ] {
        let printed = connection.get(&path).await.unwrap().text();
        assert!(
            printed.contains("PartialObjectMetadata") && !printed.contains(PASSWORD[1]),
            "{path}: {printed}"
        );
    }
    let retarget =
        json!({"spec": {"resourceSelectors": [{"apiVersion": "v1", "kind": "ConfigMap"}]}});
    hub.assert_rejects(
        &format!("--as=other patch overridepolicy o --type=merge -p {retarget}"),
        "that you may not read",
    )
    .await;
    hub.run(r#"patch overridepolicy o --type=merge -p {"spec":{"overrideRules":[]}}"#)
        .await;
    let printed = hub
        .try_with("--as=other get overridepolicy o -o json", "")
        .await
        .stdout;
    assert!(
        printed.contains("resourceSelectors") && !printed.contains(PASSWORD[1]),
        "{printed}"
    );
}

#[tokio::test(flavor = "multi_thread")]
async fn a_credential_is_selected_only_by_name_and_one_that_was_delivered_is_reported() {
    let fleet = Fleet::start(1).await;
    let hub = &fleet.hub;
    let member = &fleet.m[0];
    let provider = |name: &str| {
        format!(
            "{{apiVersion: rollout.evenkeel.io/v1alpha1, kind: MetricProvider, metadata: {{name: {name}}},
              spec: {{url: 'https://127.0.0.1:1', secretRef: {{namespace: $NS, name: {name}}}}}}}"
        )
    };
    let wait_for_report = async |is_listed: bool| {
        eventually(
            "status lists the delivered credentials",
            ARRIVES,
            async || {
                let status = fleet
                    .control_plane
                    .try_command(&["status", "-A"])
                    .unwrap_or_else(|output| output);
                if status.contains("late: CredentialDelivered") == is_listed {
                    Ok(())
                } else {
                    Err(status)
                }
            },
        )
        .await;
    };
    hub.apply(&provider("early")).await;
    fleet.apply_policy("v1/Secret", "m1", "", "").await;
    hub.run("create secret generic early --from-literal=token=1")
        .await;
    hub.run("create secret generic cloud --from-literal=azurecredentialConfig-clientSecret=1")
        .await;
    hub.run("create secret generic late --from-literal=token=1")
        .await;
    member.wait_for_object("v1/secrets/late").await;
    wait_for_report(false).await;
    hub.apply(&provider("late")).await;
    wait_for_report(true).await;
    hub.patch(
        "v1/secrets/late",
        json!({"stringData": {"note": "no rotation"}}),
    )
    .await;
    wait_for_report(true).await;
    hub.run("delete metricproviders --all").await;

    hub.patch("v1/secrets/late", json!({"stringData": {"token": "2"}}))
        .await;
    wait_for_report(false).await;
    member
        .assert_stays("v1/secrets/late", "/data/token", "MQ==")
        .await;
    for name in ["early", "cloud"] {
        member
            .assert_rejects(&format!("get secret {name}"), "NotFound")
            .await;
    }

    hub.apply(
        "{apiVersion: policy.karmada.io/v1alpha1, kind: PropagationPolicy, metadata: {name: named},
          spec: {resourceSelectors: [{apiVersion: v1, kind: Secret, name: cloud}], placement: {}}}",
    )
    .await;
    member.wait_for_object("v1/secrets/cloud").await;
}
