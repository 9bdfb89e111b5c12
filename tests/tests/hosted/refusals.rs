//! What works stays, and no edit is lost, when the cloud refuses an operation, fails it or takes long.

use evenkeel_hosted::operation::Operation;
use evenkeel_shared::hosted::Provider;
use serde_json::{Value, json};

use super::{
    clouds::{CloudFixture, config, pool},
    fixture::{ApiFixture, HostedFixture, condition},
};

/// Makes the next creations of a pool be refused, or fail.
fn break_creations(env: &CloudFixture, provider: Provider, kind: &str, times: u32) {
    let (method, path, code) = match provider {
        Provider::Eks if kind == "fails" => ("POST", "/node-groups", "NodeCreationFailure"),
        Provider::Eks => ("POST", "/node-groups", "InvalidParameterException"),
        Provider::Aks => ("PUT", "/agentPools/new", "QuotaExceeded"),
        Provider::Gke => ("POST", "/nodePools", "INVALID_ARGUMENT"),
    };
    env.inject_fault(json!({"kind": kind, "method": method, "path": path, "times": times, "status": 400, "code": code, "message": "no"}));
}

async fn replace_red(hosted: &mut HostedFixture<'_>) {
    let provider = hosted.provider;
    (hosted.edit(|config| config[provider.pools_field()][1] = pool(provider, "new"))).await;
}

async fn pools_in(env: &CloudFixture, provider: Provider) -> Vec<String> {
    let upstream = env
        .client(provider, &config(provider, "c"))
        .observe()
        .await
        .unwrap()
        .upstream;
    let pools = upstream[provider.pools_field()].as_array().unwrap().iter();
    let mut names: Vec<_> = pools
        .map(|pool| {
            pool[provider.pool_name_field()]
                .as_str()
                .unwrap()
                .to_owned()
        })
        .collect();
    names.sort();
    names
}

async fn wait_for_hold(hosted: &mut HostedFixture<'_>) -> Value {
    let is_held = |object: &Value| condition(object, "Held")["status"] == "True";
    let held =
        hosted.reconcile_until("a removal is held", is_held).await["status"]["heldOperations"][0]
            .take();
    assert_eq!(held["reason"], "the pool new is not ready to take over");
    held["id"].clone()
}

#[tokio::test]
async fn a_pool_outlives_a_refused_or_failed_replacement_until_that_is_confirmed() {
    for provider in Provider::ALL {
        for kind in ["refused", "fails"] {
            let env = CloudFixture::new().await;
            let mut hosted = HostedFixture::synced(&env, provider, config(provider, "c")).await;
            break_creations(&env, provider, kind, 99);
            replace_red(&mut hosted).await;
            let id = wait_for_hold(&mut hosted).await;
            for _ in 0..8 {
                hosted.reconcile().await;
            }
            assert!(
                pools_in(&env, provider).await.contains(&"red".into()),
                "{provider:?} {kind}"
            );
            hosted.confirm(&id).await;
            for _ in 0..12 {
                hosted.reconcile().await;
            }
            assert!(
                !pools_in(&env, provider).await.contains(&"red".into()),
                "{provider:?} {kind}"
            );
        }
    }
}

#[tokio::test]
async fn a_pool_does_not_shrink_before_its_replacement_works() {
    let (env, provider) = (CloudFixture::new().await, Provider::Gke);
    let mut hosted = HostedFixture::synced(&env, provider, config(provider, "c")).await;
    break_creations(&env, provider, "refused", 2);
    let move_nodes = |config: &mut Value| {
        config["nodePools"][1]["initialNodeCount"] = 0.into();
        config["nodePools"]
            .as_array_mut()
            .unwrap()
            .push(pool(provider, "new"));
    };
    hosted.edit(move_nodes).await;
    wait_for_hold(&mut hosted).await;
    hosted.sync("the third attempt succeeds").await;
    assert_eq!(
        env.accepted_writes(),
        [
            "POST /europe-west1/clusters/c/nodePools",
            "POST /europe-west1/clusters/c/nodePools/red:setSize"
        ]
    );
}

#[tokio::test]
async fn a_failed_pool_is_deleted_with_its_entry_and_created_again_after_the_console_deletes_it() {
    for provider in [Provider::Eks, Provider::Gke] {
        for (is_in_console, expected) in [(false, &["blue"][..]), (true, &["blue", "new"])] {
            let env = CloudFixture::new().await;
            let mut hosted = HostedFixture::synced(&env, provider, config(provider, "c")).await;
            break_creations(&env, provider, "fails", 1);
            replace_red(&mut hosted).await;
            wait_for_hold(&mut hosted).await;
            if is_in_console {
                let (client, name) = (env.client(provider, &config(provider, "c")), "new".into());
                client
                    .run_to_completion(&Operation::DeletePool { name })
                    .await
                    .unwrap();
            } else {
                (hosted.edit(|config| {
                    config[provider.pools_field()].as_array_mut().unwrap().pop();
                }))
                .await;
            }
            hosted.sync("the failed pool is gone").await;
            assert_eq!(pools_in(&env, provider).await, expected, "{provider:?}");
        }
    }
}

#[tokio::test]
async fn removals_during_the_creation_reach_the_cloud() {
    for provider in Provider::ALL {
        let env = CloudFixture::new().await;
        let mut hosted =
            HostedFixture::new(&ApiFixture::new(), &env, provider, config(provider, "c")).await;
        hosted.wait_for_reason("Creating").await;
        let map = if provider == Provider::Gke {
            "labels"
        } else {
            "tags"
        };
        let remove = |config: &mut Value| {
            config[provider.pools_field()].as_array_mut().unwrap().pop();
            config[map] = json!({"b": "2"});
        };
        hosted.edit(remove).await;
        let object = hosted.sync("the cluster is created").await;
        assert_eq!(
            object["status"][provider.status_field()]["upstreamSpec"][map],
            json!({"b": "2"})
        );
        assert_eq!(pools_in(&env, provider).await, ["blue"], "{provider:?}");
    }
}

#[tokio::test]
async fn a_cluster_that_is_deleted_in_the_console_leaves_nothing_behind() {
    let (env, provider) = (CloudFixture::new().await, Provider::Eks);
    let mut file = config(provider, "c");
    file["nodeGroups"] = json!([file["nodeGroups"][0]]);
    file["nodeGroups"][0]["diskSize"] = 50.into();
    let mut hosted = HostedFixture::synced(&env, provider, file.clone()).await;
    let client = env.client(provider, &file);
    let name = "blue".into();
    client
        .run_to_completion(&Operation::DeletePool { name })
        .await
        .unwrap();
    // The client deletes the template with the cluster, and the console does not.
    env.inject_fault(json!({"kind": "refused", "path": "DeleteLaunchTemplate", "status": 403, "code": "UnauthorizedOperation"}));
    client
        .start(&Operation::DeleteCluster, "token")
        .await
        .unwrap();
    hosted.patch(&json!({})).await;
    hosted.wait_for_reason("NotFound").await;
    assert_eq!(
        condition(&hosted.object().await, "Updating")["status"],
        "False"
    );
    assert_ne!(env.cloud.template("evenkeel-managed-lt-c"), Value::Null);
    hosted.delete().await;
    hosted
        .reconcile_until("the object is gone", Value::is_null)
        .await;
    assert_eq!(env.cloud.template("evenkeel-managed-lt-c"), Value::Null);
}

#[tokio::test]
async fn the_simulated_cloud_rejects_the_names_that_the_providers_reject() {
    for (provider, name) in [
        (Provider::Eks, "a b"),
        (Provider::Eks, "-a"),
        (Provider::Gke, "Upper"),
        (Provider::Gke, "a-"),
    ] {
        let env = CloudFixture::new().await;
        env.create_cluster(provider).await;
        let (name, config) = (name.to_owned(), pool(provider, name));
        let client = env.client(provider, &super::clouds::config(provider, "c"));
        let error = client
            .start(&Operation::CreatePool { name, config }, "token")
            .await
            .unwrap_err();
        assert!(error.message.contains("must match"), "{error}");
    }
}

#[tokio::test]
async fn a_failed_update_whose_values_aks_keeps_can_be_taken_back() {
    let (env, provider) = (CloudFixture::new().await, Provider::Aks);
    let mut hosted = HostedFixture::synced(&env, provider, config(provider, "c")).await;
    let before = hosted.config().await["nodePools"][1]["count"].take();
    env.inject_fault(json!({"kind": "fails", "method": "PUT", "path": "/agentPools/red", "code": "QuotaExceeded", "message": "no"}));
    (hosted.edit(|config| config["nodePools"][1]["count"] = 50.into())).await;
    hosted.wait_for_reason("Drift").await;
    (hosted.edit(|config| config["nodePools"][1]["count"] = before.clone())).await;
    let object = hosted.sync("the old count is sent").await;
    assert_eq!(
        object["status"]["aksStatus"]["upstreamSpec"]["nodePools"][1]["count"],
        before
    );
}

#[tokio::test]
async fn a_failed_creation_shows_the_reason_of_the_cloud() {
    for (provider, code) in [
        (Provider::Eks, "ResourceLimitExceeded"),
        (Provider::Gke, "RESOURCE_EXHAUSTED"),
    ] {
        let env = CloudFixture::new().await;
        env.inject_fault(json!({"kind": "fails", "method": "POST", "path": "/clusters", "code": code, "message": "no machines left"}));
        let mut hosted =
            HostedFixture::new(&ApiFixture::new(), &env, provider, config(provider, "c")).await;
        hosted.wait_for_reason("FailedInCloud").await;
        let message = hosted.wait_for_reason("FailedInCloud").await;
        assert!(message.contains("no machines left"), "{message}");
        assert_eq!(env.writes().len(), 1, "{provider:?}");
    }
}
