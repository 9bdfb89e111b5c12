//! Crashes the controller at every step of every operation: before the request, after it, and before the response is stored.
//! After the restart the operation must finish, and the cloud must have accepted it exactly once.

use evenkeel_shared::hosted::Provider;
use serde_json::{Value, json};

use super::{
    clouds::{CloudFixture, config, pool},
    fixture::{ApiFixture, HostedFixture},
    lifecycle::{cloud_state, field_names, pool_mut},
};

/// A test case: its name, an edit of the spec, and the requests that the cloud must accept once each.
type Case = (&'static str, Edit, &'static [&'static str]);
type Edit = fn(&mut Value, Provider);

fn cases(provider: Provider) -> Vec<Case> {
    let requests: [&[&str]; 6] = match provider {
        Provider::Eks => [
            &["POST /clusters/c/updates"],
            &["POST /clusters/c/update-config"],
            &["POST /tags/arn%3Aaws%3Aeks%3Aeu-west-1%3A111122223333%3Acluster%2Fc"],
            &["POST /clusters/c/node-groups"],
            &["POST /clusters/c/node-groups/blue/update-config"],
            &["DELETE /clusters/c/node-groups/red"],
        ],
        Provider::Aks => [
            &["PUT /c"],
            &["PUT /c"],
            &["PATCH /c"],
            &["PUT /c/agentPools/green"],
            &["PUT /c/agentPools/blue"],
            &["DELETE /c/agentPools/red"],
        ],
        Provider::Gke => [
            &["PUT /europe-west1/clusters/c"],
            &["POST /europe-west1/clusters/c:setMaintenancePolicy"],
            &["POST /europe-west1/clusters/c:setResourceLabels"],
            &["POST /europe-west1/clusters/c/nodePools"],
            &["POST /europe-west1/clusters/c/nodePools/blue:setSize"],
            &["DELETE /europe-west1/clusters/c/nodePools/red"],
        ],
    };
    let edits: [(&str, Edit); 6] = [
        ("an upgrade", |config, _| {
            config["kubernetesVersion"] = json!("1.34");
        }),
        (
            "a change of the cluster",
            |config, provider| match provider {
                Provider::Eks => config["loggingTypes"] = json!(["audit"]),
                Provider::Aks => config["authorizedIpRanges"] = json!(["10.0.0.0/8"]),
                Provider::Gke => config["maintenanceWindow"] = json!("03:00"),
            },
        ),
        ("a tag", |config, provider| {
            config[field_names(provider).tags]["b"] = json!("1");
        }),
        ("add a pool", |config, provider| {
            let pools = config[provider.pools_field()].as_array_mut();
            pools.expect("pools").push(pool(provider, "green"));
        }),
        ("a larger pool", |config, provider| {
            pool_mut(config, provider, "blue")[field_names(provider).size] = json!(7);
        }),
        ("remove a pool", |config, provider| {
            let pools = config[provider.pools_field()].as_array_mut();
            pools.expect("pools").truncate(1);
        }),
    ];
    let cases = edits.into_iter().zip(requests);
    cases
        .map(|((name, edit), requests)| (name, edit, requests))
        .collect()
}

/// Crashes after `steps` steps, restarts, and reconciles until `is_done` holds. Returns whether the crash happened.
pub async fn crash_and_recover(
    hosted: &mut HostedFixture<'_>,
    steps: usize,
    is_done: impl Fn(&Value) -> bool,
) -> bool {
    hosted.steps = Some(steps);
    let mut crashed = false;
    for _ in 0..12 {
        if !hosted.reconcile().await {
            crashed = true;
            break;
        }
    }
    hosted.steps = None;
    hosted
        .reconcile_until("the operation finishes", is_done)
        .await;
    crashed
}

async fn every_step(provider: Provider) {
    let (env, api) = (CloudFixture::new().await, ApiFixture::new());
    let mut hosted = HostedFixture::new(&api, &env, provider, config(provider, "c")).await;
    hosted.sync("created").await;
    for (name, edit, requests) in cases(provider) {
        let mut crashes = 0;
        for steps in 0.. {
            let env = env.fork().await;
            let mut hosted = hosted.fork(&env).await;
            hosted.edit(|config| edit(config, provider)).await;
            let desired = hosted.config().await;
            let crashed = crash_and_recover(&mut hosted, steps, super::fixture::is_synced).await;
            assert_eq!(
                env.accepted_writes(),
                requests,
                "{provider:?}: {name}, crash after {steps}"
            );
            let warnings = hosted
                .events
                .iter()
                .filter(|warnings| warnings.warning)
                .collect::<Vec<_>>();
            assert!(
                warnings.is_empty(),
                "{provider:?}: {name}, crash after {steps}: {warnings:?}"
            );
            let mut actual = hosted.config().await;
            if name == "add a pool" {
                // The omitted fields of the new node pool may be filled in from the cloud, so the pools are not compared.
                actual[provider.pools_field()] = desired[provider.pools_field()].clone();
            }
            assert_eq!(actual, desired, "{provider:?}: {name}, crash after {steps}");
            if !crashed {
                break;
            }
            crashes += 1;
        }
        assert!(crashes >= 8, "{provider:?}: {name}: only {crashes} crashes");
    }
}

#[tokio::test]
async fn every_step_of_every_operation_in_aks() {
    every_step(Provider::Aks).await;
}

#[tokio::test]
async fn every_step_of_every_operation_in_eks() {
    every_step(Provider::Eks).await;
}

#[tokio::test]
async fn every_step_of_every_operation_in_gke() {
    every_step(Provider::Gke).await;
}

/// Crashes at every step of creating and of deleting a cluster.
#[tokio::test]
async fn every_step_of_creation_and_deletion() {
    for provider in Provider::ALL {
        let api = ApiFixture::new();
        let created: &[&str] = match provider {
            Provider::Eks => &[
                "POST /clusters",
                "POST /clusters/c/node-groups",
                "POST /clusters/c/node-groups",
            ],
            Provider::Aks => &["PUT /subscriptions/s/resourcegroups/g", "PUT /c"],
            Provider::Gke => &["POST /europe-west1/clusters"],
        };
        let deleted: &[&str] = match provider {
            Provider::Eks => &[
                "DELETE /clusters/c/node-groups/blue",
                "DELETE /clusters/c/node-groups/red",
                "DELETE /clusters/c",
            ],
            Provider::Aks => &["DELETE /c"],
            Provider::Gke => &["DELETE /europe-west1/clusters/c"],
        };
        for steps in 0.. {
            let env = CloudFixture::new().await;
            let mut hosted = HostedFixture::new(&api, &env, provider, config(provider, "c")).await;
            let crashed = crash_and_recover(&mut hosted, steps, super::fixture::is_synced).await;
            assert_eq!(
                env.accepted_writes(),
                created,
                "{provider:?}: crash after {steps}"
            );
            let env = env.fork().await;
            let mut hosted = hosted.fork(&env).await;
            hosted.delete().await;
            let crashed = crash_and_recover(&mut hosted, steps, Value::is_null).await || crashed;
            assert_eq!(
                env.accepted_writes(),
                deleted,
                "{provider:?}: crash after {steps}"
            );
            assert_eq!(cloud_state(&env, provider).await, Value::Null);
            if !crashed {
                break;
            }
        }
    }
}
