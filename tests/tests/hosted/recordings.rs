//! Checks the fake cloud against recordings of the real clouds: the same requests must get equivalent responses.

use std::{path::PathBuf, time::Duration};

use bytes::Bytes;
use evenkeel_cloud::{
    aks, gke,
    transport::{HttpClient, HttpResponse, Limits, TrustStore},
};
use http::Request;
use serde_json::{Value, json};

use super::clouds::{CLUSTER_DELAY, CloudFixture};

fn recorded(name: &str) -> Value {
    let data = std::env::var_os("EVENKEEL_TEST_DATA")
        .expect("EVENKEEL_TEST_DATA names no folder of other projects' test data");
    let folder = PathBuf::from(data).join("hosted");
    let path = folder.join(format!("{name}.json"));
    let text = std::fs::read(&path).unwrap_or_else(|error| panic!("{}: {error}", path.display()));
    serde_json::from_slice(&text).unwrap()
}

/// A plain HTTP client with an access token, independent of our cloud clients.
struct RawClient {
    http: HttpClient,
    url: String,
    token: String,
}

impl RawClient {
    /// Fetches a token from the fake cloud's metadata endpoint at `token_path`.
    async fn new(env: &CloudFixture, token_path: &str, header: (&str, &str)) -> Self {
        let http = HttpClient::new(&TrustStore::new(None).unwrap(), None, Limits::default());
        let url = env.url();
        let request = Request::get(format!("{url}{token_path}")).header(header.0, header.1);
        let response = http
            .send(request.body(Bytes::new()).unwrap())
            .await
            .unwrap();
        let document = serde_json::from_slice::<Value>(&response.body).unwrap();
        let token = document["access_token"].as_str().unwrap().to_owned();
        Self { http, url, token }
    }

    async fn send(&self, method: &str, path: &str, body: &Value) -> (HttpResponse, Value) {
        let body = if body.is_null() {
            String::new()
        } else {
            body.to_string()
        };
        let request = Request::builder()
            .method(method)
            .uri(format!("{}{path}", self.url))
            .header("authorization", format!("Bearer {}", self.token))
            .body(Bytes::from(body));
        let response = self.http.send(request.unwrap()).await.unwrap();
        let document = serde_json::from_slice(&response.body).unwrap_or_default();
        (response, document)
    }
}

/// Returns the path segments of a URL, with UUIDs masked, and the names of its query parameters.
fn shape(url: &str) -> (Vec<String>, Vec<String>) {
    let path = url.split_once("://").map_or(url, |(_, rest)| rest);
    let path = path.split_once('/').map_or("", |(_, path)| path);
    let (path, query) = path.split_once('?').unwrap_or((path, ""));
    let is_id = |part: &str| part.len() == 36 && part.matches('-').count() == 4;
    let parts = path
        .split('/')
        .map(|part| if is_id(part) { "ID" } else { part }.to_owned());
    let names = query.split('&').filter_map(|pair| pair.split('=').next());
    (parts.collect(), names.map(str::to_owned).collect())
}

#[tokio::test]
async fn aks_creates_a_cluster_as_recorded() {
    let exchange = &recorded("aks/aso__ManagedCluster_2026-05-01_create_abridged")[0];
    let env = CloudFixture::new().await;
    let token_path = "/metadata/identity/oauth2/token?api-version=2018-02-01&resource=https%3A%2F%2Fmanagement.azure.com";
    let client = RawClient::new(&env, token_path, ("metadata", "true")).await;
    let url = exchange["url"].as_str().unwrap();
    let path = url.strip_prefix("https://management.azure.com").unwrap();
    let (missing, rejection) = client.send("PUT", path, &exchange["request"]).await;
    assert_eq!(
        (missing.status.as_u16(), &rejection["error"]["code"]),
        (404, &json!("ResourceGroupNotFound"))
    );
    let resource_group = "/subscriptions/00000000-0000-0000-0000-000000000000/resourcegroups/asotest-rg-tpmqcm?api-version=2021-04-01";
    client
        .send("PUT", resource_group, &json!({"location": "westus3"}))
        .await;
    let (response, created) = client.send("PUT", path, &exchange["request"]).await;
    assert_eq!(response.status, 201);
    let want = &exchange["response"];
    let read = |document: &Value| {
        let mut read = aks::decode::cluster(&json!({}), document);
        // The default version has changed since the recording.
        for at in ["/kubernetesVersion", "/nodePools/0/orchestratorVersion"] {
            *read.pointer_mut(at).unwrap() = Value::Null;
        }
        read
    };
    assert_eq!(read(&created), read(want));
    assert_eq!(
        created["properties"]["provisioningState"],
        want["properties"]["provisioningState"]
    );
    let header = exchange["headers"]["Azure-AsyncOperation"]
        .as_str()
        .unwrap();
    let operation = response.header("azure-asyncoperation").to_owned();
    assert_eq!(shape(&operation), shape(header));

    // The recorded update sets few fields, and the omitted ones keep their values.
    let update = &recorded("aks/aso__ManagedCluster_2024-09-01_put_poll");
    let (at, polled) = (
        operation.strip_prefix(&client.url).unwrap(),
        &update[2]["response"],
    );
    let (_, running) = client.send("GET", at, &Value::Null).await;
    let names = |document: &Value| {
        document
            .as_object()
            .unwrap()
            .keys()
            .cloned()
            .collect::<Vec<_>>()
    };
    assert_eq!(
        (&running["status"], names(&running)),
        (&polled["status"], names(polled))
    );
    let (_, error) = client.send("PUT", path, &update[1]["request"]).await;
    let busy = &recorded("aks/errors_from_issues")["operation_not_allowed_409"]["body"];
    let message = busy["message"]
        .as_str()
        .unwrap()
        .replace("nodepool1 - Updating", "asotest-mc-iixflw - Creating");
    assert_eq!(error, json!({"code": busy["code"], "message": message}));
    env.clock.advance(CLUSTER_DELAY);
    let (_, before) = client.send("GET", path, &Value::Null).await;
    let (response, changed) = client.send("PUT", path, &update[1]["request"]).await;
    assert_eq!(
        u64::from(response.status.as_u16()),
        update[1]["status"].as_u64().unwrap()
    );
    for (before, after) in [
        (&update[0]["response"], &update[1]["response"]),
        (&before, &changed),
    ] {
        let read = |document: &Value| aks::decode::cluster(&json!({}), document);
        assert_eq!(read(before), read(after));
        assert_eq!(after["properties"]["provisioningState"], "Updating");
        assert_eq!(
            after["properties"]["agentPoolProfiles"][0]["provisioningState"],
            "Updating"
        );
    }

    // A node pool cannot be added by a PUT of the cluster.
    env.clock.advance(CLUSTER_DELAY);
    let mut more = update[1]["request"].clone();
    more["properties"]["agentPoolProfiles"][0]["name"] = json!("ap2");
    let (response, error) = client.send("PUT", path, &more).await;
    let rejection = &recorded("aks/errors_from_issues")["add_pool_via_cluster_put_400"];
    assert_eq!(
        u64::from(response.status.as_u16()),
        rejection["status"].as_u64().unwrap()
    );
    assert_eq!(
        (&error["code"], &error["message"]),
        (&rejection["body"]["code"], &rejection["body"]["message"])
    );
}

/// Replays a whole recording in which a cluster and a node pool are created, updated and deleted. It uses an older API version,
/// which has the same paths.
#[tokio::test]
async fn gke_replays_a_whole_recording() {
    let env = CloudFixture::new().await;
    let token_path = "/computeMetadata/v1/instance/service-accounts/default/token";
    let client = RawClient::new(&env, token_path, ("metadata-flavor", "Google")).await;
    let mut operation = String::new();
    let mut compared = 0;
    for exchange in recorded("gke/kcc__nodepool").as_array().unwrap() {
        let url = exchange["url"].as_str().unwrap();
        let path = url
            .strip_prefix("https://container.googleapis.com/v1beta1")
            .unwrap();
        let path = path
            .replace("${projectId}", "example-project")
            .replace("${uniqueId}", "1");
        let path = format!("/v1{}", path.replace("${operationID}", &operation));
        let request = exchange["request"].to_string().replace("${uniqueId}", "1");
        let request = serde_json::from_str(&request).unwrap();
        let method = exchange["method"].as_str().unwrap();
        if path.contains("/operations/") {
            // The recorded client polled only after the operation had finished.
            env.clock.advance(CLUSTER_DELAY);
        }
        let (response, got) = client.send(method, &path, &request).await;
        let status = exchange["status"]
            .as_str()
            .unwrap()
            .split(' ')
            .next()
            .unwrap();
        let title = format!("{method} {path}: {got}");
        assert_eq!(response.status.as_str(), status, "{title}");
        let want = &exchange["response"];
        if want["targetLink"].is_string() {
            assert_eq!(got["status"], want["status"], "{title}");
            if want["operationType"].is_string() {
                assert_eq!(got["operationType"], want["operationType"], "{title}");
            }
            let link = want["targetLink"]
                .as_str()
                .unwrap()
                .replace("v1beta1", "v1");
            let link = link
                .replace("${projectNumber}", "example-project")
                .replace("${projectId}", "example-project");
            let link = link
                .replace("${uniqueId}", "1")
                .replace("/zones/", "/locations/");
            assert_eq!(got["targetLink"], link, "{title}");
            got["name"].as_str().unwrap().clone_into(&mut operation);
            compared += 1;
        } else if want["error"].is_object() {
            assert_eq!(got["error"]["code"], want["error"]["code"], "{title}");
            compared += 1;
        } else if path.contains("/nodePools/") {
            let read = |document: &Value| {
                let read = gke::decode::pool(&Value::Null, document);
                json!([
                    read["autoscaling"],
                    read["config"]["taints"],
                    read["config"]["diskSizeGb"],
                    read["config"]["diskType"],
                    document["status"]
                ])
            };
            assert_eq!(read(&got), read(want), "{title}");
            compared += 1;
        }
    }
    assert_eq!(compared, 21, "exchanges that were compared");
}

#[tokio::test]
async fn gke_rejects_a_stale_fingerprint_as_recorded() {
    let env = CloudFixture::new().await;
    let token_path = "/computeMetadata/v1/instance/service-accounts/default/token";
    let client = RawClient::new(&env, token_path, ("metadata-flavor", "Google")).await;
    let parent = "/v1/projects/example-project/locations/us-central1/clusters";
    let cluster = json!({"cluster": {"name": "c", "nodePools": [{"name": "p"}], "resourceLabels": {"a": "1"}}});
    client.send("POST", parent, &cluster).await;
    env.clock.advance(CLUSTER_DELAY + Duration::from_secs(1));
    let (_, created) = client
        .send("GET", &format!("{parent}/c"), &Value::Null)
        .await;
    let old = json!({"resourceLabels": {}, "labelFingerprint": "dbf4ff9a"});
    let (response, rejection) = client
        .send("POST", &format!("{parent}/c:setResourceLabels"), &old)
        .await;
    let want = recorded(
        "gke/c7n__gke-cluster-set-label__post-us-central1-clusters-standard-cluster-1-setResourceLabels_2",
    );
    assert_eq!(
        response.status.as_str(),
        want["headers"]["status"].as_str().unwrap()
    );
    let want = &want["body"]["error"];
    let message = want["message"].as_str().unwrap();
    let message = message.replace("f086de8f", created["labelFingerprint"].as_str().unwrap());
    assert_eq!(
        rejection["error"],
        json!({"code": want["code"], "status": want["status"], "message": message})
    );
}
