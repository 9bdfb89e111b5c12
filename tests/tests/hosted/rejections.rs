//! Invalid input must produce a condition that names the field, and must change nothing in any of the clouds.

use evenkeel_hosted::provider::{Class, Clouds};
use evenkeel_shared::hosted::Provider;
use serde_json::{Value, json};

use super::{
    clouds::{CloudFixture, config, pool},
    fixture::{ApiFixture, Connect, HostedFixture, condition},
    lifecycle::{cloud_state, field_names, pool_mut},
};

/// Creates a hosted cluster and reconciles until it is in sync.
async fn create_synced<'a>(
    api: &ApiFixture,
    env: &'a CloudFixture,
    provider: Provider,
) -> HostedFixture<'a> {
    let mut hosted = HostedFixture::new(api, env, provider, config(provider, "c")).await;
    hosted.sync("created").await;
    hosted
}

/// Reconciles until a condition is False and its message contains all of `words`.
async fn wait_for_false_condition(
    hosted: &mut HostedFixture<'_>,
    type_: &str,
    words: &[&str],
) -> Value {
    let is_reported = |object: &Value| {
        let found = condition(object, type_);
        let message = found["message"].as_str().unwrap_or_default();
        found["status"] == "False" && words.iter().all(|word| message.contains(word))
    };
    hosted
        .reconcile_until(
            &format!("{type_} is False and mentions {words:?}"),
            is_reported,
        )
        .await
}

/// A test case: its name, an invalid edit, and the fragments that the condition's message must contain.
type Case = (
    &'static str,
    fn(&mut Value, Provider),
    fn(Provider) -> Vec<&'static str>,
);

#[tokio::test]
async fn an_invalid_edit_is_reported_and_changes_nothing() {
    let cases: [Case; 5] = [
        (
            "an unknown version",
            |config, _| config["kubernetesVersion"] = json!("1.35.99999"),
            |_| vec!["kubernetesVersion", "1.35.99999"],
        ),
        (
            "a version too far",
            |config, _| config["kubernetesVersion"] = json!("1.37"),
            |_| vec!["kubernetesVersion", "minor versions behind"],
        ),
        (
            "a downgrade",
            |config, _| config["kubernetesVersion"] = json!("1.32"),
            |_| vec!["kubernetesVersion", "the version cannot be downgraded"],
        ),
        (
            "a pool ahead of its control plane",
            |config, provider| {
                pool_mut(config, provider, "blue")[field_names(provider).version] = json!("1.34");
            },
            |provider| match provider {
                Provider::Eks => vec!["nodeGroups[blue].version", "the control plane is at 1.33"],
                Provider::Aks => vec![
                    "nodePools[blue].orchestratorVersion",
                    "the control plane is at 1.33",
                ],
                Provider::Gke => vec!["nodePools[blue].version", "the control plane is at 1.33"],
            },
        ),
        (
            "no pool at all",
            |config, provider| config[provider.pools_field()] = json!([]),
            |_| vec!["[blue]", "hosted.evenkeel.io/allow-deleting-last-pool"],
        ),
    ];
    let api = ApiFixture::new();
    for provider in Provider::ALL {
        let env = CloudFixture::new().await;
        let hosted = create_synced(&api, &env, provider).await;
        let before = cloud_state(&env, provider).await;
        for (name, edit, want) in cases {
            let env = env.fork().await;
            let mut hosted = hosted.fork(&env).await;
            hosted.edit(|config| edit(config, provider)).await;
            wait_for_false_condition(&mut hosted, "Synced", &want(provider)).await;
            for _ in 0..5 {
                hosted.reconcile().await;
            }
            assert_eq!(
                cloud_state(&env, provider).await,
                before,
                "{provider:?}: {name}"
            );
            assert!(
                env.accepted_writes().is_empty(),
                "{provider:?}: {name}: {:?}",
                env.accepted_writes()
            );
        }
    }
}

/// terraform-provider-rancher2#1294: the API server rejects an invalid spec before the cloud sees it.
#[tokio::test]
async fn the_api_server_rejects_an_invalid_spec() {
    let api = ApiFixture::new();
    for provider in Provider::ALL {
        let field = format!("spec.{}", provider.config_field());
        let pools = format!("{field}.{}", provider.pools_field());
        let twice = json!([pool(provider, "blue"), pool(provider, "blue")]);
        let table = [
            (
                "two pools of one name",
                provider.pools_field(),
                twice,
                format!("{pools}[1].{}", provider.pool_name_field()),
            ),
            (
                "no version",
                "kubernetesVersion",
                json!("newest"),
                format!("{field}.kubernetesVersion"),
            ),
            (
                "no name",
                provider.name_field(),
                Value::Null,
                format!("{field}.{}", provider.name_field()),
            ),
            (
                "no Secret",
                provider.secret_field(),
                json!("aws"),
                format!("{field}.{}", provider.secret_field()),
            ),
        ];
        for (name, at, value, want) in table {
            let mut config = config(provider, "c");
            config[at] = value;
            let object =
                json!({"metadata": {"name": "refused"}, "spec": {provider.config_field(): config}});
            let rejection = api.create(object).await.expect_err(name);
            assert!(
                rejection.contains(&want),
                "{provider:?}: {name}: {rejection}"
            );
        }
    }
}

/// Covers a missing permission (rancher-docs#903), a revoked key, and an import from the wrong region.
#[tokio::test]
async fn permission_credential_and_region_errors_are_reported() {
    let api = ApiFixture::new();
    for provider in Provider::ALL {
        let env = CloudFixture::new().await;
        let mut hosted = create_synced(&api, &env, provider).await;
        let secret = format!(
            "spec.{}.{}",
            provider.config_field(),
            provider.secret_field()
        );

        let (code, permission) = match provider {
            Provider::Eks => ("AccessDeniedException", "eks:TagResource"),
            Provider::Aks => (
                "AuthorizationFailed",
                "Microsoft.ContainerService/managedClusters/write",
            ),
            Provider::Gke => ("PERMISSION_DENIED", "container.clusters.update"),
        };
        let method = if provider == Provider::Aks {
            "PATCH"
        } else {
            "POST"
        };
        env.inject_fault(
            json!({"kind": "refused", "method": method, "path": match provider {
            Provider::Eks => "/tags/",
            Provider::Aks => "managedClusters",
            Provider::Gke => "setResourceLabels",
        }, "status": 403, "code": code, "message": "no"}),
        );
        let field = field_names(provider).tags;
        let before = cloud_state(&env, provider).await;
        hosted.edit(|config| config[field]["b"] = json!("1")).await;
        wait_for_false_condition(&mut hosted, "Synced", &[&format!("{field}[b]"), permission])
            .await;
        assert_eq!(cloud_state(&env, provider).await, before, "{provider:?}");
        hosted.sync("synced once it is permitted").await;

        // The controller restarts with a key that has been revoked.
        let accepted = env.accepted_writes().len();
        let object = hosted.object().await;
        let spec = object["spec"].clone();
        let connect: Connect<'_> = Box::new(|config| {
            let mut target = env.target(provider, config);
            let data = target.credential.insert(env.credential(provider));
            for (name, value) in data.iter_mut() {
                match name.as_str() {
                    "AWS_SECRET_ACCESS_KEY" | "azurecredentialConfig-clientSecret" => {
                        *value = b"revoked".to_vec();
                    }
                    "googlecredentialConfig-authEncodedJson" => {
                        let mut key = serde_json::from_slice::<Value>(value).expect("a key");
                        key["private_key_id"] = json!("revoked");
                        *value = key.to_string().into_bytes();
                    }
                    _ => {}
                }
            }
            env.clouds().connect(&target)
        });
        let mut hosted =
            HostedFixture::with_clients(&api, env.clock.clone(), provider, spec, connect).await;
        hosted.edit(|config| config[field]["b"] = json!("2")).await;
        wait_for_false_condition(&mut hosted, "CredentialsValid", &[&secret]).await;
        assert_eq!(env.accepted_writes().len(), accepted);

        // The imported cluster does not exist in this region.
        let mut elsewhere = config(provider, "c");
        let (location_field, field) = match provider {
            Provider::Eks => ("region", "spec.eksConfig.displayName"),
            Provider::Aks => ("resourceLocation", "resourceLocation"),
            Provider::Gke => ("region", "spec.gkeConfig.clusterName"),
        };
        elsewhere[location_field] = json!("us-east1");
        elsewhere["imported"] = json!(true);
        let mut hosted = HostedFixture::new(&api, &env, provider, elsewhere).await;
        wait_for_false_condition(
            &mut hosted,
            "Synced",
            &[
                field,
                if provider == Provider::Aks {
                    "westeurope"
                } else {
                    "us-east1"
                },
            ],
        )
        .await;
        assert_eq!(env.accepted_writes().len(), accepted);
    }
}

/// An access token may be revoked before it expires. The client must fetch a new one instead of treating the credential as
/// invalid, which would stop all requests until its Secret changes.
#[tokio::test]
async fn a_revoked_token_is_replaced() {
    for (provider, code) in [
        (Provider::Aks, "ExpiredAuthenticationToken"),
        (Provider::Gke, "UNAUTHENTICATED"),
    ] {
        let env = CloudFixture::new().await;
        env.create_cluster(provider).await;
        let client = env.client(provider, &config(provider, "c"));
        assert!(client.observe().await.is_some());
        let reject = |times: u32| {
            env.inject_fault(
                json!({"kind": "refused", "method": "GET", "path": "lusters/c", "times": times,
                "status": 401, "code": code, "message": "no"}),
            );
        };
        reject(1);
        assert!(
            client.observe().await.is_some(),
            "{provider:?}: another token"
        );
        reject(2);
        let error = client.cloud.observe().await.expect_err("rejected");
        assert_eq!(error.class, Class::Credentials, "{provider:?}");
    }
}
