//! Clusters as the providers make them by default: on release channels, stopped at night, or with newer features.

use std::collections::BTreeMap;

use evenkeel_cloud::{
    aws::{Endpoints, Service},
    azure::Identity,
    env::EnvVars,
};
use evenkeel_hosted::{
    change::{Change, Path},
    operation::Operation,
    provider::Class,
};
use evenkeel_shared::hosted::Provider::{self, Aks, Eks, Gke};
use serde_json::{Value, json};

use super::{
    clouds::{CloudFixture, config, pool},
    fixture::{ApiFixture, HostedFixture, condition},
};

const ROLE: &str = "arn:aws:iam::111122223333:role/ebs";

/// Returns the usual config with some fields replaced, by their JSON pointers.
fn config_with(provider: Provider, fields: &Value) -> Value {
    let mut config = config(provider, "c");
    for (pointer, value) in fields.as_object().unwrap() {
        let (parent, name) = pointer.rsplit_once('/').unwrap();
        config.pointer_mut(parent).unwrap()[name] = value.clone();
    }
    config
}

fn state(env: &CloudFixture, pointer: &str) -> Value {
    env.cloud
        .state("c")
        .unwrap()
        .pointer(pointer)
        .cloned()
        .unwrap_or_default()
}

fn bodies(env: &CloudFixture, method: &str) -> Vec<Value> {
    let log = env.cloud.log().into_iter();
    log.filter(|call| call.method == method && !call.body.is_null())
        .map(|call| call.body)
        .collect()
}

fn reject_once(env: &CloudFixture, method: &str, path: &str, status: u16, code: &str) {
    env.inject_fault(json!({"kind": "refused", "method": method, "path": path, "status": status, "code": code, "message": "its own words"}));
}

#[tokio::test]
async fn a_cluster_on_a_release_channel_can_be_upgraded() {
    for (provider, channel, version) in [
        (
            Gke,
            json!({"/releaseChannel": "REGULAR"}),
            "/currentMasterVersion",
        ),
        (
            Aks,
            json!({"/upgradeChannel": "patch"}),
            "/properties/kubernetesVersion",
        ),
    ] {
        let env = CloudFixture::new().await;
        let mut hosted =
            HostedFixture::synced(&env, provider, config_with(provider, &channel)).await;
        // The channel raises the patch version at the same time.
        env.edit_in_console("c", None, &[(version, "1.33.99".into())]);
        hosted
            .edit(|config| config["kubernetesVersion"] = "1.34".into())
            .await;
        hosted.sync("the cluster is upgraded").await;
        assert!(state(&env, version).as_str().unwrap().starts_with("1.34"));
    }
}

#[tokio::test]
async fn the_ebs_driver_needs_a_role_and_nodes() {
    let env = CloudFixture::new().await;
    let mut hosted = HostedFixture::new(
        &ApiFixture::new(),
        &env,
        Eks,
        config_with(Eks, &json!({"/ebsCSIDriver": true})),
    )
    .await;
    assert!(
        hosted
            .wait_for_reason("PushFailed")
            .await
            .contains("ebsCSIDriverRoleArn: is required")
    );
    assert!(!state(&env, "/nodegroups/blue").is_null());
    hosted
        .edit(|config| config["ebsCSIDriverRoleArn"] = ROLE.into())
        .await;
    hosted.sync("the driver is installed").await;
    assert_eq!(
        state(&env, "/addons/aws-ebs-csi-driver/serviceAccountRoleArn"),
        ROLE
    );

    let annotations = json!({"hosted.evenkeel.io/allow-deleting-last-pool": "true"});
    hosted.patch(&json!({"metadata": {"annotations": annotations}, "spec": {"eksConfig": {"nodeGroups": []}}})).await;
    assert!(
        hosted
            .wait_for_reason("Unhealthy")
            .await
            .contains("is DEGRADED: no node can run its pods")
    );
}

#[tokio::test]
async fn new_clusters_get_what_their_configs_mean() {
    let key = "projects/example-project/locations/europe-west1/keyRings/ring/cryptoKeys/disks";
    let encrypted = json!({"/customerManagedEncryptionKey": {"ringName": "ring", "keyName": "disks"}, "/databaseEncryptionKey": "etcd"});
    for (provider, fields, expected) in [
        (
            Eks,
            json!({}),
            json!({"/cluster/accessConfig/authenticationMode": "API_AND_CONFIG_MAP"}),
        ),
        (
            Eks,
            json!({"/nodeGroups/0/amiType": "BOTTLEROCKET_x86_64"}),
            json!({"/nodegroups/blue/amiType": "BOTTLEROCKET_x86_64"}),
        ),
        (
            Eks,
            json!({"/nodeGroups/0/desiredSize": null, "/nodeGroups/0/minSize": 3}),
            json!({"/nodegroups/blue/scalingConfig/desiredSize": 3}),
        ),
        (
            Aks,
            json!({"/networkPolicy": "cilium", "/networkPluginMode": "overlay"}),
            json!({"/properties/networkProfile/networkDataplane": "cilium"}),
        ),
        (
            Aks,
            json!({"/nodePools/0/osDiskSizeGB": 0}),
            json!({"/properties/agentPoolProfiles/0/osDiskSizeGB": 128}),
        ),
        (
            Gke,
            json!({}),
            json!({"/nodePools/0/config/oauthScopes/0": "https://www.googleapis.com/auth/devstorage.read_only"}),
        ),
        (
            Gke,
            encrypted,
            json!({"/nodePools/1/config/bootDiskKmsKey": key, "/nodePools/2/config/bootDiskKmsKey": key, "/databaseEncryption/keyName": "etcd"}),
        ),
    ] {
        let env = CloudFixture::new().await;
        let mut hosted =
            HostedFixture::synced(&env, provider, config_with(provider, &fields)).await;
        hosted
            .edit(|config| {
                config[provider.pools_field()]
                    .as_array_mut()
                    .unwrap()
                    .push(pool(provider, "later"));
            })
            .await;
        hosted.sync("a further pool is created").await;
        for (pointer, value) in expected.as_object().unwrap() {
            assert_eq!(state(&env, pointer), *value, "{pointer}");
        }
    }
}

#[tokio::test]
async fn the_added_eks_fields_are_validated_and_sent() {
    let env = CloudFixture::new().await;
    let mut hosted = HostedFixture::synced(&env, Eks, config(Eks, "c")).await;
    let error = hosted
        .try_edit(|config| config["ebsCSIDriverPodIdentity"] = "yes".into())
        .await
        .unwrap_err();
    assert!(
        error.contains("spec.eksConfig.ebsCSIDriverPodIdentity") && error.contains("boolean"),
        "{error}"
    );
    let (id, _) = env
        .cloud
        .edit_template("own", &[("InstanceType", "m7g.large")]);
    let mut group = pool(Eks, "arm");
    (group["arm"], group["launchTemplate"]) = (true.into(), json!({"id": id, "version": 1}));
    hosted
        .edit(|config| config["nodeGroups"].as_array_mut().unwrap().push(group))
        .await;
    let fields = json!({"authenticationMode": "API", "ebsCSIDriver": true, "ebsCSIDriverRoleArn": ROLE, "ebsCSIDriverPodIdentity": true});
    hosted.patch(&json!({"spec": {"eksConfig": fields}})).await;
    hosted.sync("all is sent").await;
    assert_eq!(
        state(&env, "/cluster/accessConfig/authenticationMode"),
        "API"
    );
    assert_eq!(
        state(&env, "/nodegroups/arm/amiType"),
        "AL2023_ARM_64_STANDARD"
    );
    assert!(
        bodies(&env, "POST")
            .iter()
            .any(|body| body["podIdentityAssociations"][0]["roleArn"] == ROLE)
    );
}

#[tokio::test]
async fn a_change_of_an_aks_cluster_loses_no_console_edit() {
    let env = CloudFixture::new().await;
    env.create_cluster(Aks).await;
    let client = env.client(Aks, &config(Aks, "c"));
    let change = Change {
        path: Path::default().field("httpApplicationRouting"),
        to: Some(true.into()),
    };
    let update = Operation::UpdateCluster {
        call: "cluster".into(),
        changes: vec![change],
    };
    for (pool, pointer, value) in [
        (None, "/tags/late", json!("edit")),
        (Some("blue"), "/count", json!(9)),
    ] {
        let seen = client.observe().await;
        env.edit_in_console("c", pool, &[(pointer, value)]);
        assert_eq!(
            client
                .cloud
                .start(&update, seen.as_ref(), "t")
                .await
                .unwrap_err()
                .class,
            Class::Stale,
            "{pointer}"
        );
    }
}

#[tokio::test]
async fn a_stopped_aks_cluster_is_left_alone_until_it_starts() {
    let env = CloudFixture::new().await;
    let mut hosted = HostedFixture::synced(&env, Aks, config(Aks, "c")).await;
    let power = |code: &str| {
        env.edit_in_console("c", None, &[("/properties/powerState/code", code.into())]);
    };
    power("Stopped");
    env.edit_in_console("c", Some("blue"), &[("/count", 0.into())]);
    hosted.edit(|config| config["tags"]["b"] = "2".into()).await;
    hosted.wait_for_reason("Stopped").await;
    let object = hosted.object().await;
    assert_eq!(
        json!([
            object["status"]["phase"],
            object["spec"]["aksConfig"]["nodePools"][0]["count"],
            env.writes()
        ]),
        json!(["Stopped", 1, []])
    );
    power("Running");
    hosted.sync("the edit is pushed").await;
    power("Stopped");
    hosted.delete().await;
    hosted
        .reconcile_until("a stopped cluster is deleted", Value::is_null)
        .await;
}

#[tokio::test]
async fn aks_works_with_a_narrow_role_and_keeps_pool_settings() {
    let env = CloudFixture::new().await;
    let scaling = json!({"/nodePools/0/enableAutoScaling": true, "/nodePools/0/minCount": 1, "/nodePools/0/maxCount": 40});
    let mut hosted = HostedFixture::synced(&env, Aks, config_with(Aks, &scaling)).await;
    env.edit_in_console(
        "c",
        Some("blue"),
        &[("/count", 30.into()), ("/podSubnetID", "pods".into())],
    );
    env.inject_fault(json!({"kind": "refused", "method": "GET", "path": "/operations/", "status": 403, "code": "AuthorizationFailed", "times": 1000}));
    hosted
        .edit(|config| config["nodePools"][0]["nodeLabels"]["m"] = "2".into())
        .await;
    hosted
        .edit(|config| {
            config["nodePools"]
                .as_array_mut()
                .unwrap()
                .push(json!({"name": "later"}));
        })
        .await;
    hosted.sync("both changes are made").await;
    let sent: Vec<_> = bodies(&env, "PUT")
        .iter()
        .map(|body| {
            json!([
                body["properties"]["count"],
                body["properties"]["podSubnetID"]
            ])
        })
        .collect();
    assert_eq!(json!(sent), json!([[1, "pods"], [30, "pods"]]));

    hosted
        .edit(|config| config["monitoring"] = true.into())
        .await;
    assert!(
        hosted
            .wait_for_reason("PushFailed")
            .await
            .contains("data collection rule")
    );
}

#[tokio::test]
async fn a_lasting_rejection_is_reported_at_once() {
    for (provider, method, status, code, type_) in [
        (Eks, "POST", 400, "InvalidStateException", "Synced"),
        (Aks, "PUT", 409, "MissingSubscriptionRegistration", "Synced"),
        (Aks, "PUT", 409, "SomethingNew", "Updating"),
    ] {
        let env = CloudFixture::new().await;
        let mut hosted = HostedFixture::synced(&env, provider, config(provider, "c")).await;
        hosted
            .edit(|config| config["kubernetesVersion"] = "1.34".into())
            .await;
        reject_once(
            &env,
            method,
            if provider == Eks {
                "/updates"
            } else {
                "/managedClusters"
            },
            status,
            code,
        );
        hosted.reconcile().await;
        let shown = condition(&hosted.object().await, type_);
        assert!(
            shown["message"].as_str().unwrap().contains("its own words"),
            "{code}: {shown}"
        );
    }
}

#[tokio::test]
async fn a_request_that_some_clusters_reject_is_sent_again_in_its_other_form() {
    let env = CloudFixture::new().await;
    let ipv6 = json!({"/ipFamily": "ipv6", "/publicAccessSources": ["192.0.2.0/24"]});
    let mut hosted = HostedFixture::synced(&env, Eks, config_with(Eks, &ipv6)).await;
    reject_once(
        &env,
        "POST",
        "/update-config",
        400,
        "InvalidParameterException",
    );
    hosted
        .edit(|config| config["publicAccessSources"] = json!([]))
        .await;
    hosted.sync("all addresses are allowed").await;
    assert_eq!(
        state(&env, "/cluster/resourcesVpcConfig/publicAccessCidrs"),
        json!(["0.0.0.0/0"])
    );

    let env = CloudFixture::new().await;
    let mut hosted = HostedFixture::synced(&env, Gke, config(Gke, "c")).await;
    reject_once(&env, "PUT", "/clusters/c", 400, "INVALID_ARGUMENT");
    hosted
        .edit(|config| config["loggingService"] = "none".into())
        .await;
    hosted.sync("logging is off").await;
    assert_eq!(
        bodies(&env, "PUT")[1]["update"]["desiredMonitoringService"],
        "monitoring.googleapis.com/kubernetes"
    );
}

#[tokio::test]
async fn gke_keeps_total_bounds_and_prefers_its_dns_endpoint() {
    let env = CloudFixture::new().await;
    let bounds = json!({"/nodePools/0/autoscaling": {"enabled": true, "totalMinNodeCount": 6, "totalMaxNodeCount": 30}});
    let mut hosted = HostedFixture::synced(&env, Gke, config_with(Gke, &bounds)).await;
    hosted
        .edit(|config| config["nodePools"][0]["autoscaling"]["maxNodeCount"] = 30.into())
        .await;
    assert!(
        hosted
            .wait_for_reason("PushFailed")
            .await
            .contains("set one pair to 0")
    );
    hosted
        .edit(|config| config["nodePools"][0]["autoscaling"] = json!({"totalMaxNodeCount": 40}))
        .await;
    env.edit_in_console(
        "c",
        None,
        &[(
            "/maintenancePolicy/window",
            json!({"recurringMaintenanceWindow": {}}),
        )],
    );
    hosted
        .edit(|config| config["maintenanceWindow"] = "03:00".into())
        .await;
    hosted.sync("the maximum is raised").await;
    assert_eq!(
        state(&env, "/nodePools/0/autoscaling"),
        json!({"enabled": true, "totalMinNodeCount": 6, "totalMaxNodeCount": 40})
    );
    assert_eq!(
        state(&env, "/maintenancePolicy/window"),
        json!({"dailyMaintenanceWindow": {"startTime": "03:00"}})
    );

    let dns =
        json!({"dnsEndpointConfig": {"endpoint": "gke-1.example", "allowExternalTraffic": true}});
    env.edit_in_console("c", None, &[("/controlPlaneEndpointsConfig", dns)]);
    let access = env
        .client(Gke, &config(Gke, "c"))
        .cloud
        .access()
        .await
        .unwrap();
    assert_eq!(
        (access.server.as_str(), access.ca.len()),
        ("https://gke-1.example", 0)
    );
}

#[test]
fn aws_endpoints_follow_the_partition_fips_and_dual_stack() {
    let (fips, dual) = ("AWS_USE_FIPS_ENDPOINT", "AWS_USE_DUALSTACK_ENDPOINT");
    for (region, variables, service, partition, host) in [
        (
            "eusc-de-east-1",
            &[][..],
            Service::Eks,
            "aws-eusc",
            "eks.eusc-de-east-1.amazonaws.eu",
        ),
        (
            "us-isob-east-1",
            &[],
            Service::Sts,
            "aws-iso-b",
            "sts.us-isob-east-1.sc2s.sgov.gov",
        ),
        (
            "us-east-1",
            &[fips],
            Service::Eks,
            "aws",
            "fips.eks.us-east-1.amazonaws.com",
        ),
        (
            "us-east-1",
            &[fips],
            Service::Ec2,
            "aws",
            "ec2-fips.us-east-1.amazonaws.com",
        ),
        (
            "us-gov-west-1",
            &[fips],
            Service::Sts,
            "aws-us-gov",
            "sts.us-gov-west-1.amazonaws.com",
        ),
        (
            "us-east-1",
            &[fips, dual],
            Service::Eks,
            "aws",
            "eks-fips.us-east-1.api.aws",
        ),
    ] {
        let env = EnvVars::new(
            variables
                .iter()
                .map(|name| ((*name).to_owned(), "true".to_owned())),
        );
        let endpoints = Endpoints::new(region, &env).unwrap();
        assert_eq!(
            (endpoints.partition(), endpoints.url(service).unwrap()),
            (partition, format!("https://{host}"))
        );
    }
}

#[test]
fn one_azure_identity_serves_several_subscriptions() {
    let variables = [
        ("AZURE_FEDERATED_TOKEN_FILE", "token"),
        ("AZURE_TENANT_ID", "t"),
        ("AZURE_CLIENT_ID", "app"),
        ("AZURE_SUBSCRIPTION_ID", "own"),
    ];
    let env = EnvVars::new(variables.map(|(name, value)| (name.to_owned(), value.to_owned())));
    let secret = BTreeMap::from([("AZURE_SUBSCRIPTION_ID".to_owned(), b"other".to_vec())]);
    assert_eq!(
        Identity::new(Some(&secret), &env).unwrap().subscription,
        "other"
    );
}
