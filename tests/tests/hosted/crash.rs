//! Crashes the controller at every step of every operation: before the request, after it, and before the response is stored.
//! After the restart the operation must finish, and the cloud must have accepted it exactly once.

use evenkeel_shared::hosted::Provider;
use serde_json::{Value, json};

use super::{
    clouds::{Ground, config, pool},
    fixture::{Desk, Office},
    lifecycle::{of_pool, there, words},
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
            config[words(provider).tags]["b"] = json!("1");
        }),
        ("add a pool", |config, provider| {
            let pools = config[provider.pools_field()].as_array_mut();
            pools.expect("pools").push(pool(provider, "green"));
        }),
        ("a larger pool", |config, provider| {
            of_pool(config, provider, "blue")[words(provider).size] = json!(7);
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
pub async fn dies(desk: &mut Desk<'_>, steps: usize, is_so: impl Fn(&Value) -> bool) -> bool {
    desk.steps = Some(steps);
    let mut died = false;
    for _ in 0..12 {
        if !desk.pass().await {
            died = true;
            break;
        }
    }
    desk.steps = None;
    desk.until("the operation finishes", is_so).await;
    died
}

async fn every_step(provider: Provider) {
    let (ground, office) = (Ground::new().await, Office::new());
    let mut desk = Desk::new(&office, &ground, provider, config(provider, "c")).await;
    desk.settle("created").await;
    for (name, edit, requests) in cases(provider) {
        let mut deaths = 0;
        for steps in 0.. {
            let ground = ground.copy().await;
            let mut desk = desk.copy(&ground).await;
            desk.edit(|config| edit(config, provider)).await;
            let wanted = desk.config().await;
            let died = dies(&mut desk, steps, super::fixture::is_settled).await;
            assert_eq!(
                ground.accepted(),
                requests,
                "{provider:?}: {name}, crash after {steps}"
            );
            let told = desk
                .told
                .iter()
                .filter(|told| told.warning)
                .collect::<Vec<_>>();
            assert!(
                told.is_empty(),
                "{provider:?}: {name}, crash after {steps}: {told:?}"
            );
            let mut left = desk.config().await;
            if name == "add a pool" {
                // The omitted fields of the new node pool may be filled in from the cloud, so the pools are not compared.
                left[provider.pools_field()] = wanted[provider.pools_field()].clone();
            }
            assert_eq!(left, wanted, "{provider:?}: {name}, crash after {steps}");
            if !died {
                break;
            }
            deaths += 1;
        }
        assert!(deaths >= 8, "{provider:?}: {name}: only {deaths} crashes");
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
        let office = Office::new();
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
            let ground = Ground::new().await;
            let mut desk = Desk::new(&office, &ground, provider, config(provider, "c")).await;
            let died = dies(&mut desk, steps, super::fixture::is_settled).await;
            assert_eq!(
                ground.accepted(),
                created,
                "{provider:?}: crash after {steps}"
            );
            let ground = ground.copy().await;
            let mut desk = desk.copy(&ground).await;
            desk.delete().await;
            let died = dies(&mut desk, steps, Value::is_null).await || died;
            assert_eq!(
                ground.accepted(),
                deleted,
                "{provider:?}: crash after {steps}"
            );
            assert_eq!(there(&ground, provider).await, Value::Null);
            if !died {
                break;
            }
        }
    }
}
