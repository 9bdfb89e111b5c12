//! Tests the GKE client against recorded API responses.

use std::{collections::BTreeMap, sync::Arc};

use evenkeel_cloud::{clouds::Providers, env::EnvVars, gke::decode, transport::TrustStore};
use evenkeel_hosted::{
    change::{Change, Path},
    operation::Operation,
    provider::{Activity, Class, Cloud, Clouds, OperationLookup, Progress, Started, Target},
};
use evenkeel_shared::hosted::Provider;
use serde_json::{Value, json};

use crate::replay::{Reply, Server, assert_fields_kept, files, objects, recorded};

const TOKEN: &str = "GET /computeMetadata/v1/instance/service-accounts/default/token";

fn token() -> (String, Reply) {
    let token =
        json!({"access_token": "ya29.marked-token", "expires_in": 3599, "token_type": "Bearer"});
    (TOKEN.into(), Reply::json(200, &token))
}

/// Starts a replay server with these responses and the metadata server's token endpoint.
async fn server(mut replies: Vec<(String, Reply)>) -> Server {
    replies.push(token());
    Server::start(replies).await
}

fn client(server: &Server, location: (&str, &str), cluster: &str) -> Box<dyn Cloud> {
    let host = server.url.trim_start_matches("http://").to_owned();
    let variables = [
        (
            "CLOUDSDK_API_ENDPOINT_OVERRIDES_CONTAINER".to_owned(),
            server.url.clone(),
        ),
        ("GCE_METADATA_HOST".to_owned(), host),
    ];
    let now = "2026-06-01T00:00:00Z".parse().unwrap();
    let trust = TrustStore::new(None).unwrap();
    let clouds = Providers::new(trust, EnvVars::new(variables), Arc::new(move || now)).unwrap();
    let mut config =
        json!({"clusterName": cluster, "projectID": "example-project", "imported": true});
    config[location.0] = location.1.into();
    clouds
        .connect(&Target {
            provider: Provider::Gke,
            config,
            credential: None::<BTreeMap<_, _>>,
        })
        .unwrap()
}

/// The GKE fields that the config models, each with its path in the config.
const CLUSTER: [(&str, &str); 14] = [
    ("/name", "/clusterName"),
    ("/currentMasterVersion", "/kubernetesVersion"),
    ("/resourceLabels", "/labels"),
    ("/clusterIpv4Cidr", "/clusterIpv4Cidr"),
    ("/network", "/network"),
    ("/subnetwork", "/subnetwork"),
    ("/locations", "/locations"),
    ("/loggingService", "/loggingService"),
    ("/monitoringService", "/monitoringService"),
    ("/releaseChannel/channel", "/releaseChannel"),
    (
        "/ipAllocationPolicy/useIpAliases",
        "/ipAllocationPolicy/useIpAliases",
    ),
    (
        "/ipAllocationPolicy/clusterIpv4CidrBlock",
        "/ipAllocationPolicy/clusterIpv4CidrBlock",
    ),
    (
        "/ipAllocationPolicy/servicesIpv4CidrBlock",
        "/ipAllocationPolicy/servicesIpv4CidrBlock",
    ),
    ("/autopilot/enabled", "/autopilotConfig/enabled"),
];
const POOL: [(&str, &str); 16] = [
    ("/name", "/name"),
    ("/version", "/version"),
    ("/initialNodeCount", "/initialNodeCount"),
    ("/autoscaling/enabled", "/autoscaling/enabled"),
    ("/autoscaling/minNodeCount", "/autoscaling/minNodeCount"),
    ("/autoscaling/maxNodeCount", "/autoscaling/maxNodeCount"),
    ("/management/autoRepair", "/management/autoRepair"),
    ("/management/autoUpgrade", "/management/autoUpgrade"),
    ("/locations", "/locations"),
    ("/upgradeSettings/maxSurge", "/upgradeSettings/maxSurge"),
    ("/config/machineType", "/config/machineType"),
    ("/config/diskSizeGb", "/config/diskSizeGb"),
    ("/config/diskType", "/config/diskType"),
    ("/config/imageType", "/config/imageType"),
    ("/config/oauthScopes", "/config/oauthScopes"),
    ("/config/serviceAccount", "/config/serviceAccount"),
];

#[tokio::test]
async fn clusters_are_decoded_without_loss() {
    let one = |file: &str| recorded("gke", file)["body"].clone();
    let first = |file: &str| recorded("gke", file)["body"]["clusters"][0].clone();
    let raws = [
        one("c7n__gke-cluster-set-label__get-us-central1-clusters-standard-cluster-1_1"),
        one("c7n__gke-cluster-nodepool-get__get-us-central1-a-clusters-standard-cluster-1_1"),
        first("c7n__gke-cluster-delete__get-us-east1-b-clusters_1"),
        first("c7n__gke-cluster-zonal-set-label__get-us-central1-c-clusters_1"),
        first("c7n__gke-cluster-nodepool-filter-server-config__get---clusters_1"),
    ];
    let mut compared = (0, 0);
    for raw in raws {
        let (name, location) = (
            raw["name"].as_str().unwrap(),
            raw["location"].as_str().unwrap(),
        );
        let path = format!("GET /v1/projects/example-project/locations/{location}");
        let server = server(vec![
            (format!("{path}/clusters/{name}"), Reply::json(200, &raw)),
            (format!("{path}/operations"), Reply::json(200, &json!({}))),
        ])
        .await;
        let observed = client(&server, ("zone", location), name)
            .observe()
            .await
            .unwrap()
            .unwrap();
        compared.0 += assert_fields_kept(&raw, &observed.upstream, &CLUSTER, name);
        let decoded = observed.upstream["nodePools"].as_array().unwrap();
        // The node pools of an Autopilot cluster are not reported.
        let is_autopilot = raw["autopilot"]["enabled"] == true;
        let pools = raw["nodePools"].as_array().filter(|_| !is_autopilot);
        let pools = pools.map_or(&[][..], Vec::as_slice);
        assert_eq!(pools.len(), decoded.len(), "{name}");
        for (raw, decoded) in pools.iter().zip(decoded) {
            compared.1 += assert_fields_kept(raw, decoded, &POOL, name);
            let pods = raw["maxPodsConstraint"]["maxPodsPerNode"].as_str();
            assert_eq!(
                decoded["maxPodsConstraint"].as_i64(),
                pods.map(|pods| pods.parse().unwrap())
            );
        }
        let addons = &raw["addonsConfig"]["networkPolicyConfig"]["disabled"];
        assert_eq!(
            observed.upstream["clusterAddons"]["networkPolicyConfig"],
            *addons != true,
            "{name}"
        );
        assert_eq!(
            observed.endpoint,
            raw["endpoint"].as_str().unwrap_or_default(),
            "{name}"
        );
        let is_running = raw["status"] == "RUNNING";
        assert_eq!(
            observed.activity == Activity::Idle,
            is_running,
            "{name}: {:?}",
            observed.activity
        );
        assert!(
            server
                .last(&format!("{path}/clusters/{name}"))
                .head
                .contains("authorization: Bearer ya29.marked-token")
        );
    }
    assert_eq!(
        compared, FIELD_COUNTS,
        "fields that were compared, of clusters and pools"
    );
}

/// The number of [`CLUSTER`] and [`POOL`] fields that the recordings contain, without Autopilot pools.
const FIELD_COUNTS: (usize, usize) = (54, 42);

fn labels() -> Operation {
    let path = Path::default().field("labels").key("test_label");
    Operation::UpdateCluster {
        call: "labels".into(),
        changes: vec![Change {
            path,
            to: Some("another".into()),
        }],
    }
}

/// provider-gcp issue 477: a label update must carry the current label fingerprint.
#[tokio::test]
async fn label_updates_send_the_fingerprint_and_are_polled() {
    let raw = recorded(
        "gke",
        "c7n__gke-cluster-set-label__get-us-central1-clusters-standard-cluster-1_1",
    )["body"]
        .clone();
    let set = recorded(
        "gke",
        "c7n__gke-cluster-set-label__post-us-central1-clusters-standard-cluster-1-setResourceLabels_1",
    );
    let mismatch = recorded(
        "gke",
        "c7n__gke-cluster-set-label__post-us-central1-clusters-standard-cluster-1-setResourceLabels_2",
    );
    let location = "/v1/projects/example-project/locations/us-central1";
    let cluster = format!("{location}/clusters/standard-cluster-1");
    let id = set["body"]["name"].as_str().unwrap();
    let replies = |response: &Value| {
        let status = response["headers"]["status"]
            .as_str()
            .unwrap()
            .parse()
            .unwrap();
        vec![
            (format!("GET {cluster}"), Reply::json(200, &raw)),
            (
                format!("GET {location}/operations"),
                Reply::json(200, &json!({"operations": [set["body"]]})),
            ),
            (
                format!("GET {location}/operations/{id}"),
                Reply::json(200, &set["body"]),
            ),
            (
                format!("POST {cluster}:setResourceLabels"),
                Reply::json(status, &response["body"]),
            ),
        ]
    };
    let server = self::server(replies(&set)).await;
    let client = self::client(&server, ("region", "us-central1"), "standard-cluster-1");
    let observed = client.observe().await.unwrap().unwrap();
    assert_eq!(
        observed.activity,
        Activity::Busy(format!("UPDATE_CLUSTER {id}"))
    );
    let started = client.start(&labels(), Some(&observed), "t").await.unwrap();
    assert_eq!(started, Started::Running(id.to_owned()));
    let sent = server.last(&format!("POST {cluster}:setResourceLabels"));
    let body = serde_json::from_str::<Value>(&sent.body).unwrap();
    let mut want = raw["resourceLabels"].clone();
    want["test_label"] = "another".into();
    assert_eq!(
        body,
        json!({"labelFingerprint": "f086de8f", "resourceLabels": want})
    );
    assert_eq!(
        client.poll(&labels(), id).await.unwrap(),
        Progress::Running(None)
    );
    assert_eq!(
        client.find(&labels(), "t").await.unwrap(),
        OperationLookup::Nothing,
        "the running update may belong to another client"
    );
    assert_eq!(server.count(TOKEN), 1, "the token is cached");

    let server = self::server(replies(&mismatch)).await;
    let client = self::client(&server, ("region", "us-central1"), "standard-cluster-1");
    let error = client
        .start(&labels(), Some(&observed), "t")
        .await
        .expect_err("the fingerprint is old");
    assert_eq!(
        (error.class, error.code.as_str()),
        (Class::Stale, "FAILED_PRECONDITION")
    );
}

#[tokio::test]
async fn rejections_are_handled_by_error_class() {
    let issues = recorded("gke", "errors_from_issues");
    let error = |status: u64, word: &str| json!({"status": status, "body": {"error": {"status": word, "message": "m"}}});
    let table = [
        (issues["incompatible_operation_400"].clone(), Class::Busy),
        (issues["skew_400"].clone(), Class::Invalid),
        (issues["etag_409"].clone(), Class::Stale),
        (error(401, "UNAUTHENTICATED"), Class::Credentials),
        (
            error(403, "PERMISSION_DENIED"),
            Class::Forbidden("container.clusters.update".into()),
        ),
        (error(500, "INTERNAL"), Class::Unanswered),
    ];
    for (recording, class) in table {
        let reply = Reply::json(recording["status"].as_u64().unwrap(), &recording["body"]);
        let path = "PUT /v1/projects/example-project/locations/us-central1/clusters/c";
        let server = server(vec![(path.into(), reply)]).await;
        let operation = Operation::Upgrade {
            version: "1.34".into(),
        };
        let got = client(&server, ("region", "us-central1"), "c")
            .start(&operation, None, "t")
            .await;
        let error = got.expect_err("the request is rejected");
        assert_eq!(error.class, class, "{recording}");
        assert_eq!(
            error.message,
            recording["body"]["error"]["message"].as_str().unwrap(),
            "the cloud's message is passed on"
        );
    }
}

#[tokio::test]
async fn a_deleted_cluster_is_observed_as_none() {
    let gone = recorded(
        "gke",
        "c7n__gke-cluster-delete__delete-us-east1-b-clusters-custodian-cluster-delete-test_1",
    );
    let kcc = recorded("gke", "kcc__nodepool");
    let not_found = kcc
        .as_array()
        .unwrap()
        .iter()
        .find(|exchange| exchange["status"] == "404 Not Found")
        .unwrap();
    let cluster =
        "/v1/projects/example-project/locations/us-east1-b/clusters/custodian-cluster-delete-test";
    let server = server(vec![
        (format!("DELETE {cluster}"), Reply::json(200, &gone["body"])),
        (
            format!("GET {cluster}"),
            Reply::json(404, &not_found["response"]),
        ),
        (
            "GET /v1/projects/example-project/locations/us-east1-b/operations".into(),
            Reply::json(200, &json!({"operations": [gone["body"]]})),
        ),
    ])
    .await;
    let client = client(
        &server,
        ("zone", "us-east1-b"),
        "custodian-cluster-delete-test",
    );
    let id = gone["body"]["name"].as_str().unwrap().to_owned();
    let started = client
        .start(&Operation::DeleteCluster, None, "t")
        .await
        .unwrap();
    assert_eq!(started, Started::Running(id.clone()));
    assert_eq!(
        client.find(&Operation::DeleteCluster, "t").await.unwrap(),
        OperationLookup::Running(id)
    );
    assert_eq!(client.observe().await.unwrap(), None);
}

/// Decodes every cluster and node pool in every recording.
#[tokio::test]
async fn all_recordings_are_decoded_without_loss() {
    let mut compared = (0, 0);
    for file in files("gke") {
        for document in objects(&file.1) {
            let title = format!("{}: {}", file.0, document["name"]);
            if document["currentMasterVersion"].is_string() {
                let config = json!({"clusterName": document["name"]});
                let decoded = decode::cluster(&config, document);
                compared.0 += assert_fields_kept(document, &decoded, &CLUSTER, &title);
            } else if document["instanceGroupUrls"].is_array() && document["config"].is_object() {
                let decoded = decode::pool(&Value::Null, document);
                compared.1 += assert_fields_kept(document, &decoded, &POOL, &title);
            }
        }
    }
    assert_eq!(compared, (652, 1069), "fields that were compared");
}

#[tokio::test]
async fn recorded_operations_are_polled() {
    let files = files("gke").into_iter();
    let recorded = files.filter(|(_, file)| file["body"]["operationType"].is_string());
    let mut polled = 0;
    for (name, file) in recorded {
        let operation = &file["body"];
        let (id, location) = (
            operation["name"].as_str().unwrap(),
            operation["zone"].as_str().unwrap(),
        );
        let path = format!("GET /v1/projects/example-project/locations/{location}/operations/{id}");
        let server = server(vec![(path, Reply::json(200, operation))]).await;
        let client = client(&server, ("zone", location), "c");
        let progress = client.poll(&labels(), id).await.unwrap();
        let want = match operation["status"].as_str().unwrap() {
            "DONE" => Progress::Succeeded,
            _ => Progress::Running(None),
        };
        assert_eq!(progress, want, "{name}");
        polled += 1;
    }
    assert_eq!(polled, 5);
}
