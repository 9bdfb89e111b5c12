//! Tests the EKS client against recorded API responses.

use std::{collections::BTreeMap, sync::Arc};

use evenkeel_cloud::{clouds::Providers, eks::decode, env::EnvVars, transport::TrustStore};
use evenkeel_hosted::{
    change::{Change, Path},
    operation::Operation,
    provider::{Activity, Class, Cloud, Clouds, OperationLookup, Progress, Started, Target},
};
use evenkeel_shared::hosted::Provider;
use serde_json::{Value, json};

use crate::replay::{Reply, Server, assert_fields_kept, files, objects, recorded};

const KEY: &str = "marked-secret-key-of-this-test";

fn client(server: &Server, cluster: &str) -> Box<dyn Cloud> {
    let variables = [("AWS_ENDPOINT_URL".to_owned(), server.url.clone())];
    let now = "2026-06-01T00:00:00Z".parse().unwrap();
    let trust = TrustStore::new(None).unwrap();
    let clouds = Providers::new(trust, EnvVars::new(variables), Arc::new(move || now)).unwrap();
    let data = [
        ("AWS_ACCESS_KEY_ID", "AKIAEXAMPLE"),
        ("AWS_SECRET_ACCESS_KEY", KEY),
    ];
    let data = data.map(|(name, value)| (name.to_owned(), value.as_bytes().to_vec()));
    clouds
        .connect(&Target {
            provider: Provider::Eks,
            config: json!({"displayName": cluster, "region": "us-east-2", "imported": true, "amazonCredentialSecret": "ns:n"}),
            credential: Some(BTreeMap::from(data)),
        })
        .unwrap()
}

/// The EKS fields that the config models, each with its path in the config.
const CLUSTER: [(&str, &str); 11] = [
    ("/name", "/displayName"),
    ("/version", "/kubernetesVersion"),
    ("/tags", "/tags"),
    ("/resourcesVpcConfig/subnetIds", "/subnets"),
    ("/resourcesVpcConfig/securityGroupIds", "/securityGroups"),
    ("/resourcesVpcConfig/endpointPublicAccess", "/publicAccess"),
    (
        "/resourcesVpcConfig/endpointPrivateAccess",
        "/privateAccess",
    ),
    (
        "/resourcesVpcConfig/publicAccessCidrs",
        "/publicAccessSources",
    ),
    ("/kubernetesNetworkConfig/ipFamily", "/ipFamily"),
    ("/upgradePolicy/supportType", "/supportType"),
    ("/encryptionConfig/0/provider/keyArn", "/kmsKey"),
];
const GROUP: [(&str, &str); 12] = [
    ("/nodegroupName", "/nodegroupName"),
    ("/version", "/version"),
    ("/scalingConfig/minSize", "/minSize"),
    ("/scalingConfig/maxSize", "/maxSize"),
    ("/scalingConfig/desiredSize", "/desiredSize"),
    ("/labels", "/labels"),
    ("/tags", "/tags"),
    ("/subnets", "/subnets"),
    ("/nodeRole", "/nodeRole"),
    ("/diskSize", "/diskSize"),
    ("/instanceTypes/0", "/instanceType"),
    ("/remoteAccess/ec2SshKey", "/ec2SshKey"),
];

#[tokio::test]
async fn clusters_are_decoded_without_loss() {
    let files = [
        "test_eks_update_config__DescribeCluster_1",
        "test_eks_update_config__DescribeCluster_2",
        "test_eks_upgrade_available__DescribeCluster_1",
        "test_eks_addon_health__DescribeCluster_1",
        "test_eks_associate_encryption_config__DescribeCluster_1",
        "test_eks_associate_encryption_config__DescribeCluster_2",
        "test_eks_tag_and_remove_tag__DescribeCluster_1",
        "test_eks_network_location_filter__DescribeCluster_1",
    ];
    let mut members = 0;
    for file in files {
        let recording = recorded("eks", file);
        let raw = recording["body"]["cluster"].clone();
        let name = raw["name"].as_str().unwrap();
        let server = Server::start(vec![
            (format!("GET /clusters/{name}"), Reply::of(&recording)),
            (
                format!("GET /clusters/{name}/node-groups"),
                Reply::json(200, &json!({"nodegroups": []})),
            ),
            (
                format!("GET /clusters/{name}/updates"),
                Reply::json(200, &json!({"updateIds": []})),
            ),
        ])
        .await;
        let observed = client(&server, name).observe().await.unwrap().unwrap();
        members += assert_fields_kept(&raw, &observed.upstream, &CLUSTER, file);
        let on = raw["logging"]["clusterLogging"]
            .as_array()
            .into_iter()
            .flatten();
        let on = on.filter(|entry| entry["enabled"] == true);
        let on = on.flat_map(|entry| entry["types"].as_array().unwrap().clone());
        assert_eq!(
            observed.upstream["loggingTypes"],
            on.collect::<Value>(),
            "{file}"
        );
        let role = raw["roleArn"].as_str().unwrap().rsplit('/').next().unwrap();
        assert_eq!(observed.upstream["serviceRole"], role, "{file}");
        assert_eq!(
            observed.upstream["secretsEncryption"],
            !observed.upstream["kmsKey"].as_str().unwrap().is_empty()
        );
        assert_eq!(
            observed.endpoint,
            raw["endpoint"].as_str().unwrap(),
            "{file}"
        );
        let want = match raw["status"].as_str().unwrap() {
            "ACTIVE" => Activity::Idle,
            other => Activity::Busy(format!("the cluster is {other}")),
        };
        assert_eq!(observed.activity, want, "{file}");
    }
    assert_eq!(members, FIELD_COUNT, "fields that were compared");
}

/// The number of [`CLUSTER`] fields that the recordings contain.
const FIELD_COUNT: usize = 67;

/// Decodes every cluster and node group in every recording, including the official AWS examples and the responses of the moto
/// emulator.
#[test]
fn all_recordings_are_decoded_without_loss() {
    let mut compared = (0, 0);
    for (name, file) in files("eks") {
        for document in objects(&file) {
            if document["nodegroupArn"].is_string() {
                let decoded = decode::group(document);
                compared.1 += assert_fields_kept(document, &decoded, &GROUP, &name);
            } else if document["arn"].is_string() && document["resourcesVpcConfig"].is_object() {
                let config = json!({"displayName": document["name"]});
                let decoded = decode::cluster(&config, document, &[], false);
                compared.0 += assert_fields_kept(document, &decoded, &CLUSTER, &name);
            }
        }
    }
    assert_eq!(compared, (99, 81), "fields that were compared");
}

/// The moto emulator lacks the update and add-on APIs and returns an HTML 404 for them. Its clusters must still be readable.
#[tokio::test]
async fn reads_an_emulator_without_update_and_addon_apis() {
    let moto = recorded("moto", "moto_5.2.5_outputs");
    let response = |name: &str| Reply::json(200, &moto[name]);
    let rejection = |name: &str| {
        let error = &moto[name]["error"];
        let status = error["ResponseMetadata"]["HTTPStatusCode"].as_u64();
        let body = json!({"message": error["Error"]["Message"]});
        let code = error["Error"]["Code"].as_str().unwrap();
        Reply::json(status.unwrap(), &body).with_error_type(code)
    };
    let server = Server::start(vec![
        ("GET /clusters/c1".into(), response("DescribeCluster")),
        (
            "GET /clusters/c1/node-groups".into(),
            response("ListNodegroups"),
        ),
        (
            "GET /clusters/c1/node-groups/ng1".into(),
            response("DescribeNodegroup"),
        ),
        (
            "DELETE /clusters/c1".into(),
            rejection("DeleteCluster_withNG"),
        ),
        ("GET /clusters/gone".into(), rejection("DescribeMissing")),
    ])
    .await;
    let c1 = client(&server, "c1");
    let observed = c1.observe().await.unwrap().unwrap();
    assert_eq!(observed.activity, Activity::Idle);
    assert_eq!(observed.upstream["ebsCSIDriver"], false);
    let raw = &moto["DescribeNodegroup"]["nodegroup"];
    let decoded = &observed.upstream["nodeGroups"][0];
    assert_eq!(assert_fields_kept(raw, decoded, &GROUP, "moto"), 12);
    let rejected = c1.start(&Operation::DeleteCluster, None, "t").await;
    assert_eq!(rejected.unwrap_err().class, Class::Busy);
    let gone = client(&server, "gone").observe().await.unwrap();
    assert_eq!(gone, None);
}

#[tokio::test]
async fn groups_addons_and_updates() {
    let cluster = recorded("eks", "test_eks_update_config__DescribeCluster_1");
    let groups = ["1", "2"].map(|n| {
        recorded(
            "eks",
            &format!("test_eks_nodegroup_delete__DescribeNodegroup_{n}"),
        )
    });
    let update = recorded("eks", "test_eks_update_config__UpdateClusterConfig_1");
    let id = update["body"]["update"]["id"].as_str().unwrap();
    let addon = recorded("eks", "test_eks_addon_health__DescribeAddon_1");
    let server = Server::start(vec![
        ("GET /clusters/devk8s".into(), Reply::of(&cluster)),
        (
            "GET /clusters/devk8s/node-groups".into(),
            Reply::json(200, &json!({"nodegroups": ["deleted-example"], "nextToken": "to/ken="})),
        ),
        (
            "GET /clusters/devk8s/node-groups?nextToken=to%2Fken%3D".into(),
            Reply::json(200, &json!({"nodegroups": ["not_deleted_example", "gone"]})),
        ),
        ("GET /clusters/devk8s/node-groups/deleted-example".into(), Reply::of(&groups[0])),
        ("GET /clusters/devk8s/node-groups/not_deleted_example".into(), Reply::of(&groups[1])),
        (
            "GET /clusters/devk8s/node-groups/gone".into(),
            Reply::of(&recorded("eks", "test_eks_delete_with_both__DescribeNodegroup_1")),
        ),
        ("GET /clusters/devk8s/addons/aws-ebs-csi-driver".into(), Reply::of(&addon)),
        ("GET /clusters/devk8s/updates".into(), Reply::json(200, &json!({"updateIds": ["old", id]}))),
        (
            "GET /clusters/devk8s/updates/old".into(),
            Reply::json(200, &json!({"update": {"id": "old", "status": "Successful"}})),
        ),
        (format!("GET /clusters/devk8s/updates/{id}"), Reply::json(200, &update["body"])),
        (
            "POST /".into(),
            Reply::xml(
                "<DescribeSubnetsResponse><subnetSet>\
                 <item><subnetId>subnet-090b5147c5840ff04</subnetId><availabilityZone>eu-central-1b</availabilityZone></item>\
                 <item><subnetId>subnet-0a87c93ecb21f181f</subnetId><availabilityZone>eu-central-1a</availabilityZone></item>\
                 </subnetSet></DescribeSubnetsResponse>",
            ),
        ),
    ])
    .await;
    let client = client(&server, "devk8s");
    for pass in 0..2 {
        let observed = client.observe().await.unwrap().unwrap();
        let decoded = observed.upstream["nodeGroups"].as_array().unwrap();
        assert_eq!(decoded.len(), 2, "both pages, without the one that is gone");
        for (group, decoded) in groups.iter().zip(decoded) {
            let raw = &group["body"]["nodegroup"];
            assert_eq!(assert_fields_kept(raw, decoded, &GROUP, "group"), 11);
            assert_eq!(
                (&decoded["gpu"], &decoded["arm"]),
                (&json!(false), &json!(false))
            );
        }
        assert_eq!(observed.upstream["ebsCSIDriver"], true);
        assert_eq!(
            observed.activity,
            Activity::Busy(format!("EndpointAccessUpdate {id}"))
        );
        assert_eq!(
            observed.pool_zones["deleted-example"],
            ["eu-central-1a", "eu-central-1b"]
        );
        let old = server.count("GET /clusters/devk8s/updates/old");
        assert_eq!(
            (old, server.count("POST /")),
            (1, 1),
            "pass {pass}: immutable data is fetched once"
        );
    }
}

/// Starts a server for a cluster with one node group, whose launch template has this name.
async fn with_template(name: &str, ec2: &Value) -> Server {
    let cluster = recorded("eks", "test_eks_update_config__DescribeCluster_1");
    let mut group = recorded("eks", "test_eks_nodegroup_delete__DescribeNodegroup_1");
    let decoded = &mut group["body"]["nodegroup"];
    decoded["subnets"] = json!([]);
    for member in ["instanceTypes", "diskSize", "remoteAccess"] {
        decoded[member] = Value::Null;
    }
    decoded["launchTemplate"] = json!({"id": "lt-1", "name": name, "version": "2"});
    let none = Reply::json(200, &json!({"updateIds": []}));
    Server::start(vec![
        ("GET /clusters/devk8s".into(), Reply::of(&cluster)),
        (
            "GET /clusters/devk8s/node-groups".into(),
            Reply::json(200, &json!({"nodegroups": ["g"]})),
        ),
        (
            "GET /clusters/devk8s/node-groups/g".into(),
            Reply::of(&group),
        ),
        ("GET /clusters/devk8s/updates".into(), none),
        (
            "POST /clusters/devk8s/node-groups".into(),
            Reply::json(200, &json!({"nodegroup": {}})),
        ),
        ("POST /".into(), Reply::xml(ec2["body"].as_str().unwrap())),
    ])
    .await
}

#[tokio::test]
async fn only_managed_templates_are_read_and_they_are_cached() {
    let answers = recorded("moto", "moto_5.2.5_launch_templates");
    let versions = &answers["DescribeLaunchTemplateVersions"];
    let table = [
        ("evenkeel-managed-lt-devk8s", true),
        ("rancher-managed-lt-devk8s", true),
        ("somebodys", false),
    ];
    for (name, is_ours) in table {
        let server = with_template(name, versions).await;
        let client = client(&server, "devk8s");
        for _ in 0..2 {
            let observed = client.observe().await.unwrap().unwrap();
            let group = &observed.upstream["nodeGroups"][0];
            if is_ours {
                let machines = [
                    ("launchTemplate", json!({})),
                    ("diskSize", json!(50)),
                    ("instanceType", json!("m5.large")),
                    ("imageId", json!("ami-12345678")),
                    ("ec2SshKey", json!("k")),
                    ("resourceTags", json!({"team": "a & b"})),
                ];
                for (field, want) in machines {
                    assert_eq!(group[field], want, "{name}: {field}");
                }
                let script = group["userData"].as_str().unwrap();
                assert!(script.starts_with("MIME-Version: 1.0\n"), "{script}");
            } else {
                let whole = json!({"id": "lt-1", "name": name, "version": 2});
                assert_eq!(group["launchTemplate"], whole);
                assert_eq!(group["diskSize"], Value::Null);
            }
        }
        assert_eq!(server.count("POST /"), usize::from(is_ours), "{name}");
    }
}

#[tokio::test]
async fn a_new_group_gets_a_version_of_the_template() {
    let answers = recorded("moto", "moto_5.2.5_launch_templates");
    let server = with_template("somebodys", &answers["CreateLaunchTemplateVersion"]).await;
    let config = json!({
        "subnets": ["s"], "nodeRole": "arn:r", "diskSize": 50, "instanceType": "m5.large", "resourceTags": {"a": "1 2"},
    });
    let name = "new".into();
    let operation = Operation::CreatePool { name, config };
    let client = client(&server, "devk8s");
    let started = client.start(&operation, None, "a-token").await.unwrap();
    let made = answers["CreateLaunchTemplateVersion"]["body"].as_str();
    let (_, rest) = made.unwrap().split_once("<launchTemplateId>").unwrap();
    let (id, _) = rest.split_once('<').unwrap();
    assert_eq!(started, Started::Running(format!("state {id}")));
    let body = server.last("POST /clusters/devk8s/node-groups").body;
    let body = serde_json::from_str::<Value>(&body).unwrap();
    let want = json!({
        "clientRequestToken": "a-token", "nodegroupName": "new", "subnets": ["s"], "nodeRole": "arn:r",
        "launchTemplate": {"id": id, "version": "2"},
    });
    assert_eq!(body, want);
    let sent = server.last("POST /");
    let want = "Action=CreateLaunchTemplateVersion&Version=2016-11-15&LaunchTemplateName=evenkeel-managed-lt-devk8s\
        &ClientToken=a-token&VersionDescription=evenkeel%3A%20node%20group%20new%2C%20a-token\
        &LaunchTemplateData.BlockDeviceMapping.1.DeviceName=%2Fdev%2Fxvda&LaunchTemplateData.BlockDeviceMapping.1.Ebs.VolumeSize=50\
        &LaunchTemplateData.InstanceType=m5.large\
        &LaunchTemplateData.TagSpecification.1.ResourceType=instance&LaunchTemplateData.TagSpecification.1.Tag.1.Key=a\
        &LaunchTemplateData.TagSpecification.1.Tag.1.Value=1%202\
        &LaunchTemplateData.TagSpecification.2.ResourceType=volume&LaunchTemplateData.TagSpecification.2.Tag.1.Key=a\
        &LaunchTemplateData.TagSpecification.2.Tag.1.Value=1%202";
    assert_eq!(sent.body, want);
    assert!(sent.head.contains("/us-east-2/ec2/aws4_request"));
}

#[tokio::test]
async fn a_missing_cluster_is_observed_as_none() {
    let server = Server::start(vec![(
        "GET /clusters/c".into(),
        Reply::json(404, &json!({"message": "No cluster found for name: c."}))
            .with_error_type("ResourceNotFoundException"),
    )])
    .await;
    assert_eq!(client(&server, "c").observe().await.unwrap(), None);
}

fn private() -> Operation {
    let path = Path::default().field("publicAccess+privateAccess");
    let to = Some(json!({"publicAccess": false, "privateAccess": true}));
    Operation::UpdateCluster {
        call: "endpointAccess".into(),
        changes: vec![Change { path, to }],
    }
}

#[tokio::test]
async fn an_update_is_started_polled_and_found() {
    let before = recorded("eks", "test_eks_update_config__DescribeCluster_1");
    let update = recorded("eks", "test_eks_update_config__UpdateClusterConfig_1");
    let id = update["body"]["update"]["id"].as_str().unwrap().to_owned();
    let nothing = Reply::json(200, &json!({"nodegroups": [], "updateIds": [id]}));
    let server = Server::start(vec![
        ("GET /clusters/devk8s".into(), Reply::of(&before)),
        ("GET /clusters/devk8s/node-groups".into(), nothing.clone()),
        ("GET /clusters/devk8s/updates".into(), nothing),
        (
            format!("GET /clusters/devk8s/updates/{id}"),
            Reply::json(200, &update["body"]),
        ),
        (
            "POST /clusters/devk8s/update-config".into(),
            Reply::of(&update),
        ),
    ])
    .await;
    let client = client(&server, "devk8s");
    let observed = client.observe().await.unwrap().unwrap();
    let started = client
        .start(&private(), Some(&observed), "a-token")
        .await
        .unwrap();
    assert_eq!(started, Started::Running(id.clone()));
    let sent = server.last("POST /clusters/devk8s/update-config");
    let body = serde_json::from_str::<Value>(&sent.body).unwrap();
    let want = json!({"clientRequestToken": "a-token",
        "resourcesVpcConfig": {"endpointPublicAccess": false, "endpointPrivateAccess": true}});
    assert_eq!(body, want);
    assert!(
        sent.head.contains(
            "AWS4-HMAC-SHA256 Credential=AKIAEXAMPLE/20260601/us-east-2/eks/aws4_request"
        )
    );
    assert!(!sent.head.contains(KEY));
    assert_eq!(
        client.poll(&private(), &id).await.unwrap(),
        Progress::Running(None)
    );
    assert_eq!(
        client.find(&private(), "a-token").await.unwrap(),
        OperationLookup::Running(id)
    );
}

#[tokio::test]
async fn deletions_as_recorded() {
    let group = recorded("eks", "test_eks_nodegroup_delete__DeleteNodegroup_1");
    let cluster = recorded("eks", "test_eks_delete_with_both__DeleteCluster_1");
    let pool = Operation::DeletePool {
        name: "deleted-example".into(),
    };
    for (operation, name, below, recording) in [
        (pool, "example", "/node-groups/deleted-example", &group),
        (Operation::DeleteCluster, "test_f1", "", &cluster),
    ] {
        let path = format!("/clusters/{name}{below}");
        let server = Server::start(vec![
            (format!("DELETE {path}"), Reply::of(recording)),
            (format!("GET {path}"), Reply::of(recording)),
        ])
        .await;
        let client = client(&server, name);
        let running = "state".to_owned();
        let started = client.start(&operation, None, "t").await.unwrap();
        assert_eq!(started, Started::Running(running.clone()), "{path}");
        let progress = client.poll(&operation, &running).await.unwrap();
        assert_eq!(progress, Progress::Running(None), "{path}");
        let found = client.find(&operation, "t").await.unwrap();
        assert_eq!(found, OperationLookup::Running(running), "{path}");
    }
}

/// Another client's update makes the cluster busy, even if Evenkeel never starts updates of that type.
#[tokio::test]
async fn an_update_of_an_unknown_type_makes_the_cluster_busy() {
    let cluster = recorded(
        "eks",
        "test_eks_associate_encryption_config__DescribeCluster_1",
    );
    let list = recorded("eks", "test_eks_nodegroup_delete__ListNodegroups_1");
    let update = recorded(
        "eks",
        "test_eks_associate_encryption_config__AssociateEncryptionConfig_1",
    );
    let name = cluster["body"]["cluster"]["name"].as_str().unwrap();
    let id = update["body"]["update"]["id"].as_str().unwrap();
    let server = Server::start(vec![
        (format!("GET /clusters/{name}"), Reply::of(&cluster)),
        (
            format!("GET /clusters/{name}/node-groups"),
            Reply::of(&list),
        ),
        (
            format!("GET /clusters/{name}/updates"),
            Reply::json(200, &json!({"updateIds": [id]})),
        ),
        (
            format!("GET /clusters/{name}/updates/{id}"),
            Reply::of(&update),
        ),
    ])
    .await;
    let observed = client(&server, name).observe().await.unwrap().unwrap();
    let running = format!("AssociateEncryptionConfig {id}");
    assert_eq!(observed.activity, Activity::Busy(running));
    for group in list["body"]["nodegroups"].as_array().unwrap() {
        let request = format!(
            "GET /clusters/{name}/node-groups/{}",
            group.as_str().unwrap()
        );
        assert_eq!(server.count(&request), 1, "{request}");
    }
}

#[tokio::test]
async fn the_create_request_matches_the_official_example() {
    let examples = recorded("eks", "botocore_examples-1");
    let input = examples["examples"]["CreateCluster"][0]["input"].clone();
    let server = Server::start(vec![(
        "POST /clusters".into(),
        Reply::json(200, &json!({"cluster": {}})),
    )])
    .await;
    let client = client(&server, "prod");
    let config = json!({
        "displayName": "prod", "kubernetesVersion": input["version"], "serviceRole": input["roleArn"],
        "subnets": input["resourcesVpcConfig"]["subnetIds"],
        "securityGroups": input["resourcesVpcConfig"]["securityGroupIds"],
    });
    let token = input["clientRequestToken"].as_str().unwrap();
    let started = client
        .start(&Operation::CreateCluster { config }, None, token)
        .await
        .unwrap();
    assert_eq!(started, Started::Running("state".into()));
    let mut body = serde_json::from_str::<Value>(&server.last("POST /clusters").body).unwrap();
    let tags = body.as_object_mut().unwrap().remove("tags");
    assert_eq!(tags, Some(json!({"evenkeel-made-by": token})));
    body.as_object_mut()
        .unwrap()
        .remove("accessConfig")
        .unwrap();
    assert_eq!(body, input);
}

#[tokio::test]
async fn rejections_are_handled_by_error_class() {
    let mut table = vec![
        (
            recorded(
                "eks",
                "test_eks_associate_encryption_config_invalid_kms_key__AssociateEncryptionConfig_1",
            ),
            Class::Invalid,
        ),
        (
            recorded("eks", "test_eks_delete_with_both__DescribeNodegroup_1"),
            Class::NotFound,
        ),
    ];
    let issues = recorded("eks", "errors_from_issues");
    for (name, class) in [
        ("update_in_progress_409", Class::Busy),
        ("nodegroup_not_active_409", Class::Busy),
        ("release_version_400", Class::Invalid),
        ("custom_ami_400", Class::Invalid),
        ("throttled_429", Class::Throttled),
    ] {
        table.push((issues[name].clone(), class));
    }
    for (recording, class) in table {
        let reply = Reply::of(&recording);
        let server = Server::start(vec![("POST /clusters/c/updates".into(), reply.clone())]).await;
        let operation = Operation::Upgrade {
            version: "1.35".into(),
        };
        let got = client(&server, "c").start(&operation, None, "t").await;
        let error = got.expect_err("the request is rejected");
        assert_eq!(error.class, class, "{recording}");
        let message = recording["body"]["message"].as_str();
        let message = message.or_else(|| recording["body"]["Error"]["Message"].as_str());
        assert_eq!(
            error.message,
            message.unwrap(),
            "the cloud's message is passed on"
        );
    }
}

#[tokio::test]
async fn returns_cluster_credentials() {
    use base64::{Engine, prelude::BASE64_URL_SAFE_NO_PAD};
    let cluster = recorded("eks", "test_eks_update_config__DescribeCluster_1");
    let server = Server::start(vec![("GET /clusters/devk8s".into(), Reply::of(&cluster))]).await;
    let access = client(&server, "devk8s").access().await.unwrap();
    assert_eq!(
        access.server,
        cluster["body"]["cluster"]["endpoint"].as_str().unwrap()
    );
    let token = access.token.strip_prefix("k8s-aws-v1.").unwrap();
    let url = String::from_utf8(BASE64_URL_SAFE_NO_PAD.decode(token).unwrap()).unwrap();
    for part in [
        "Action=GetCallerIdentity",
        "X-Amz-Expires=60",
        "X-Amz-SignedHeaders=host%3Bx-k8s-aws-id",
        "X-Amz-Signature=",
    ] {
        assert!(url.contains(part), "{part} is not in {url}");
    }
    assert!(!url.contains(KEY) && !format!("{access:?}").contains(token));
}
