//! Reads clusters from a real cloud, and compares what is decoded with the raw responses. It changes nothing.
//!
//! CONTRIBUTING.md says how to run it. The same check runs against the simulated cloud.

use evenkeel_cloud::{
    aws::{Aws, AwsTransport, Credential, Endpoints, credential::Source, encode},
    clouds::Providers,
    env::EnvVars,
    transport::{ApiCall, HttpClient, Limits, TrustStore},
};
use evenkeel_hosted::{
    merge::{MergeInput, merge},
    provider::{Clouds as _, Target},
};
use evenkeel_program::dial::Proxy;
use evenkeel_shared::hosted::{ConflictPolicy, Provider};
use serde_json::{Value, json};

use super::clouds::{CloudFixture, SECRET};

/// Pairs of JSON pointers, into the decoded config and into the raw object, that must have the same value.
type Pairs = &'static [(&'static str, &'static str)];

/// Returns the pairs of a cluster and of a pool, and the pointer to the raw pools.
fn expectations(provider: Provider) -> (Pairs, Pairs, &'static str) {
    match provider {
        Provider::Eks => (
            &[
                ("/kubernetesVersion", "/version"),
                ("/publicAccess", "/resourcesVpcConfig/endpointPublicAccess"),
                ("/subnets", "/resourcesVpcConfig/subnetIds"),
            ],
            &[
                ("/nodegroupName", "/nodegroupName"),
                ("/maxSize", "/scalingConfig/maxSize"),
                ("/nodeRole", "/nodeRole"),
                ("/amiType", "/amiType"),
            ],
            "/nodegroups",
        ),
        Provider::Aks => (
            &[
                ("/kubernetesVersion", "/properties/kubernetesVersion"),
                ("/networkPlugin", "/properties/networkProfile/networkPlugin"),
            ],
            &[
                ("/name", "/name"),
                ("/mode", "/mode"),
                ("/orchestratorVersion", "/orchestratorVersion"),
            ],
            "/properties/agentPoolProfiles",
        ),
        Provider::Gke => (
            &[
                ("/kubernetesVersion", "/currentMasterVersion"),
                ("/network", "/network"),
                ("/locations", "/locations"),
            ],
            &[
                ("/name", "/name"),
                ("/version", "/version"),
                ("/config/machineType", "/config/machineType"),
            ],
            "/nodePools",
        ),
    }
}

/// Reads an EKS cluster with its node groups, apart from the client that is under test.
async fn read_eks(
    config: &Value,
    groups: &Value,
    env: &EnvVars,
    clock: evenkeel_cloud::Clock,
) -> Value {
    let proxy = env
        .get("HTTPS_PROXY")
        .map(|url| Proxy::new(url, env.get("NO_PROXY").unwrap_or_default()).unwrap());
    let http = HttpClient::new(
        &TrustStore::new(None).unwrap(),
        proxy.as_ref(),
        Limits::default(),
    );
    let endpoints = Endpoints::new(Provider::Eks.location(config), env).unwrap();
    let aws = Aws::new(
        AwsTransport::new(http, endpoints, clock),
        Credential::new(Source::new(None, env).unwrap()),
    );
    let path = format!("/clusters/{}", encode(Provider::Eks.cluster_name(config)));
    let get = async |path: String| aws.eks(&ApiCall::get("Describe", path)).await.unwrap();
    let (mut cluster, mut raw_groups) = (get(path.clone()).await["cluster"].take(), Vec::new());
    for group in groups.as_array().unwrap() {
        let name = encode(group["nodegroupName"].as_str().unwrap());
        raw_groups.push(get(format!("{path}/node-groups/{name}")).await["nodegroup"].take());
    }
    cluster["nodegroups"] = raw_groups.into();
    cluster
}

/// Checks every cluster that the ambient credential sees in `place`, and returns their number.
async fn check(
    provider: Provider,
    place: &str,
    env: &EnvVars,
    clock: evenkeel_cloud::Clock,
) -> usize {
    let clouds =
        Providers::new(TrustStore::new(None).unwrap(), env.clone(), clock.clone()).unwrap();
    let target = |config| Target {
        provider,
        config,
        credential: None,
    };
    let configs = clouds
        .discover(&target(json!({"region": place, "projectID": place})))
        .await
        .unwrap();
    let (of_cluster, of_pool, pools) = expectations(provider);
    for config in &configs {
        let name = provider.cluster_name(config);
        let seen = clouds
            .connect(&target(config.clone()))
            .unwrap()
            .observe()
            .await
            .unwrap()
            .expect("a listed cluster exists");
        let (decoded, decoded_pools) = (&seen.upstream, &seen.upstream[provider.pools_field()]);
        let raw = match provider {
            Provider::Eks => read_eks(config, decoded_pools, env, clock.clone()).await,
            Provider::Aks | Provider::Gke => seen.preconditions.clone(),
        };
        println!("{name}: {:?}\ndecoded: {decoded:#}", seen.activity);
        let compare = |pairs: Pairs, decoded: &Value, raw: &Value| {
            for (ours, theirs) in pairs {
                assert!(
                    raw.pointer(theirs).is_some(),
                    "{name}: the response lacks {theirs}"
                );
                assert_eq!(decoded.pointer(ours), raw.pointer(theirs), "{name}: {ours}");
            }
        };
        compare(of_cluster, decoded, &raw);
        for (i, pool) in decoded_pools.as_array().unwrap().iter().enumerate() {
            compare(of_pool, pool, &raw.pointer(pools).unwrap()[i]);
        }
        let etag = match provider {
            Provider::Eks => "arn",
            Provider::Aks => "eTag",
            Provider::Gke => "etag",
        };
        assert!(
            raw[etag].is_string(),
            "{name}: the response lacks {etag}, which changes depend on"
        );
        // Managing every field with the value that the cloud has must lead to no change.
        let input = MergeInput {
            provider,
            desired: decoded,
            upstream: decoded,
            synced: &Value::Null,
            policy: &ConflictPolicy::Hold,
            allow_last_pool: false,
            is_current: true,
        };
        assert_eq!(merge(&input, None, &[], &[]).drift, [], "{name}");
    }
    configs.len()
}

#[tokio::test]
#[ignore = "needs EVENKEEL_REAL_CLOUD and the credentials of a real cloud"]
async fn a_real_cloud_is_decoded_correctly() {
    let wanted = std::env::var("EVENKEEL_REAL_CLOUD")
        .expect("EVENKEEL_REAL_CLOUD is eks:REGION, aks or gke:PROJECT");
    let (name, place) = wanted.split_once(':').unwrap_or((&wanted, ""));
    let provider = Provider::ALL
        .into_iter()
        .find(|provider| provider.name().eq_ignore_ascii_case(name))
        .expect("eks, aks or gke");
    let count = check(
        provider,
        place,
        &EnvVars::new(std::env::vars()),
        std::sync::Arc::new(evenkeel_tests::clock::now),
    )
    .await;
    assert!(count > 0, "the credential sees no cluster");
}

#[tokio::test]
async fn the_check_passes_on_the_simulated_cloud_and_writes_nothing() {
    for (provider, place) in [
        (Provider::Eks, "eu-west-1"),
        (Provider::Aks, ""),
        (Provider::Gke, "example-project"),
    ] {
        let fixture = CloudFixture::with_page_size(1).await;
        fixture.create_cluster(provider).await;
        let config = super::clouds::config(provider, "second");
        let create = evenkeel_hosted::operation::Operation::CreateCluster {
            config: config.clone(),
        };
        fixture
            .client(provider, &config)
            .run_to_completion(&create)
            .await
            .unwrap();
        fixture.cloud.take_log();
        let credentials = [
            ("AWS_ACCESS_KEY_ID", "AKIATESTCLOUD"),
            ("AWS_SECRET_ACCESS_KEY", SECRET),
            ("AZURE_SUBSCRIPTION_ID", "s"),
            ("AZURE_TENANT_ID", "t"),
            ("AZURE_CLIENT_ID", "app"),
            ("AZURE_CLIENT_SECRET", SECRET),
        ];
        let env = EnvVars::new(
            credentials
                .map(|(name, value)| (name.to_owned(), value.to_owned()))
                .into_iter()
                .chain(fixture.variables.clone()),
        );
        assert_eq!(
            check(provider, place, &env, fixture.clock.shared()).await,
            2
        );
        assert_eq!(fixture.writes(), [""; 0]);
    }
}
