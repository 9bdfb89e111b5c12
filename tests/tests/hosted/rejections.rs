//! Invalid input must produce a condition that names the field, and must change nothing in any of the clouds.

use evenkeel_hosted::provider::{Class, Clouds};
use evenkeel_shared::hosted::Provider;
use serde_json::{Value, json};

use super::{
    clouds::{Ground, config, pool},
    fixture::{Connect, Desk, Office, condition},
    lifecycle::{of_pool, there, words},
};

/// Creates a hosted cluster and reconciles until it is in sync.
async fn in_step<'a>(office: &Office, ground: &'a Ground, provider: Provider) -> Desk<'a> {
    let mut desk = Desk::new(office, ground, provider, config(provider, "c")).await;
    desk.settle("created").await;
    desk
}

/// Reconciles until a condition is False and its message contains all of `words`.
async fn told(desk: &mut Desk<'_>, type_: &str, words: &[&str]) -> Value {
    let is_told = |object: &Value| {
        let found = condition(object, type_);
        let message = found["message"].as_str().unwrap_or_default();
        found["status"] == "False" && words.iter().all(|word| message.contains(word))
    };
    desk.until(&format!("{type_} is False and mentions {words:?}"), is_told)
        .await
}

/// A test case: its name, an invalid edit, and the fragments that the condition's message must contain.
type Case = (
    &'static str,
    fn(&mut Value, Provider),
    fn(Provider) -> Vec<&'static str>,
);

#[tokio::test]
async fn what_cannot_be_is_told_with_its_field_and_changes_nothing() {
    let cases: [Case; 5] = [
        (
            "an unknown version",
            |config, _| config["kubernetesVersion"] = json!("1.36.99999"),
            |_| vec!["kubernetesVersion", "1.36.99999"],
        ),
        (
            "a version too far",
            |config, _| config["kubernetesVersion"] = json!("1.37"),
            |_| {
                vec![
                    "kubernetesVersion",
                    "may be at most 3 minor versions behind",
                ]
            },
        ),
        (
            "a downgrade",
            |config, _| config["kubernetesVersion"] = json!("1.32"),
            |_| vec!["kubernetesVersion", "the version cannot be downgraded"],
        ),
        (
            "a pool ahead of its control plane",
            |config, provider| {
                of_pool(config, provider, "blue")[words(provider).version] = json!("1.34");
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
    let office = Office::new();
    for provider in Provider::ALL {
        let ground = Ground::new().await;
        let desk = in_step(&office, &ground, provider).await;
        let before = there(&ground, provider).await;
        for (name, edit, want) in cases {
            let ground = ground.copy().await;
            let mut desk = desk.copy(&ground).await;
            desk.edit(|config| edit(config, provider)).await;
            told(&mut desk, "Synced", &want(provider)).await;
            for _ in 0..5 {
                desk.pass().await;
            }
            assert_eq!(
                there(&ground, provider).await,
                before,
                "{provider:?}: {name}"
            );
            assert!(
                ground.accepted().is_empty(),
                "{provider:?}: {name}: {:?}",
                ground.accepted()
            );
        }
    }
}

/// terraform-provider-rancher2#1294: the API server rejects an invalid spec before the cloud sees it.
#[tokio::test]
async fn what_the_server_refuses_already() {
    let office = Office::new();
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
            let refused = office.create(object).await.expect_err(name);
            assert!(refused.contains(&want), "{provider:?}: {name}: {refused}");
        }
    }
}

/// Covers a missing permission (rancher-docs#903), a revoked key, and an import from the wrong region.
#[tokio::test]
async fn what_the_cloud_does_not_let_happen() {
    let office = Office::new();
    for provider in Provider::ALL {
        let ground = Ground::new().await;
        let mut desk = in_step(&office, &ground, provider).await;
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
        ground.fault(
            json!({"kind": "refused", "method": method, "path": match provider {
            Provider::Eks => "/tags/",
            Provider::Aks => "managedClusters",
            Provider::Gke => "setResourceLabels",
        }, "status": 403, "code": code, "message": "no"}),
        );
        let field = words(provider).tags;
        let before = there(&ground, provider).await;
        desk.edit(|config| config[field]["b"] = json!("1")).await;
        told(&mut desk, "Synced", &[&format!("{field}[b]"), permission]).await;
        assert_eq!(there(&ground, provider).await, before, "{provider:?}");
        desk.settle("synced once it is permitted").await;

        // The controller restarts with a key that has been revoked.
        let accepted = ground.accepted().len();
        let object = desk.object().await;
        let spec = object["spec"].clone();
        let connect: Connect<'_> = Box::new(|config| {
            let mut target = ground.target(provider, config);
            let data = target.credential.insert(ground.credential(provider));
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
            ground.clouds().connect(&target)
        });
        let mut desk = Desk::over(&office, ground.clock.clone(), provider, spec, connect).await;
        desk.edit(|config| config[field]["b"] = json!("2")).await;
        told(&mut desk, "CredentialsValid", &[&secret]).await;
        assert_eq!(ground.accepted().len(), accepted);

        // The imported cluster does not exist in this region.
        let mut elsewhere = config(provider, "c");
        let (place, field) = match provider {
            Provider::Eks => ("region", "spec.eksConfig.displayName"),
            Provider::Aks => ("resourceLocation", "resourceLocation"),
            Provider::Gke => ("region", "spec.gkeConfig.clusterName"),
        };
        elsewhere[place] = json!("us-east1");
        elsewhere["imported"] = json!(true);
        let mut desk = Desk::new(&office, &ground, provider, elsewhere).await;
        told(
            &mut desk,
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
        assert_eq!(ground.accepted().len(), accepted);
    }
}

/// An access token may be revoked before it expires. The client must fetch a new one instead of treating the credential as
/// invalid, which would stop all requests until its Secret changes.
#[tokio::test]
async fn a_token_may_be_taken_back() {
    for (provider, code) in [
        (Provider::Aks, "ExpiredAuthenticationToken"),
        (Provider::Gke, "UNAUTHENTICATED"),
    ] {
        let ground = Ground::new().await;
        ground.make(provider).await;
        let client = ground.client(provider, &config(provider, "c"));
        assert!(client.seen().await.is_some());
        let refuse = |times: u32| {
            ground.fault(
                json!({"kind": "refused", "method": "GET", "path": "lusters/c", "times": times,
                "status": 401, "code": code, "message": "no"}),
            );
        };
        refuse(1);
        assert!(client.seen().await.is_some(), "{provider:?}: another token");
        refuse(2);
        let error = client.cloud.observe().await.expect_err("rejected");
        assert_eq!(error.class, Class::Credentials, "{provider:?}");
    }
}
