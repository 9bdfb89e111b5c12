//! Tests the AKS client against recorded API responses.

use std::{collections::BTreeMap, sync::Arc};

use base64::{Engine, prelude::BASE64_STANDARD};
use evenkeel_cloud::{clouds::Providers, env::EnvVars, transport::TrustStore};
use evenkeel_hosted::{
    change::{Change, Path},
    operation::Operation,
    provider::{Activity, Class, Cloud, Clouds, OperationLookup, Progress, Started, Target},
};
use evenkeel_shared::hosted::Provider;
use serde_json::{Value, json};

use crate::replay::{Reply, Server, assert_fields_kept, recorded};

const SUBSCRIPTION: &str = "00000000-0000-0000-0000-000000000000";
const SECRET: &str = "marked~secret of this test";
const VERSION: &str = "?api-version=2026-05-01";

fn token() -> (String, Reply) {
    let token =
        json!({"access_token": "eyJ.marked-token", "expires_in": 3599, "token_type": "Bearer"});
    ("POST /t/oauth2/v2.0/token".into(), Reply::json(200, &token))
}

/// Starts a replay server with these responses and a token endpoint.
async fn server(mut replies: Vec<(String, Reply)>) -> Server {
    replies.push(token());
    Server::start(replies).await
}

fn client(server: &Server, group: &str, cluster: &str, location: &str) -> Box<dyn Cloud> {
    let variables = [
        (
            "AZURE_RESOURCE_MANAGER_ENDPOINT".to_owned(),
            server.url.clone(),
        ),
        ("AZURE_AUTHORITY_HOST".to_owned(), server.url.clone()),
    ];
    let now = "2026-06-01T00:00:00Z".parse().unwrap();
    let trust = TrustStore::new(None).unwrap();
    let clouds = Providers::new(trust, EnvVars::new(variables), Arc::new(move || now)).unwrap();
    let data = [
        ("azurecredentialConfig-subscriptionId", SUBSCRIPTION),
        ("azurecredentialConfig-tenantId", "t"),
        ("azurecredentialConfig-clientId", "app"),
        ("azurecredentialConfig-clientSecret", SECRET),
    ];
    let data = data.map(|(name, value)| (name.to_owned(), value.as_bytes().to_vec()));
    clouds
        .connect(&Target {
            provider: Provider::Aks,
            config: json!({"clusterName": cluster, "resourceGroup": group, "resourceLocation": location, "imported": true}),
            credential: Some(BTreeMap::from(data)),
        })
        .unwrap()
}

fn path(group: &str, cluster: &str) -> String {
    format!(
        "/subscriptions/{SUBSCRIPTION}/resourceGroups/{group}/providers/Microsoft.ContainerService/managedClusters/{cluster}"
    )
}

/// The AKS fields that the config models, each with its path in the config.
const CLUSTER: [(&str, &str); 14] = [
    ("/name", "/clusterName"),
    ("/location", "/resourceLocation"),
    ("/tags", "/tags"),
    ("/properties/kubernetesVersion", "/kubernetesVersion"),
    ("/properties/dnsPrefix", "/dnsPrefix"),
    ("/properties/networkProfile/networkPlugin", "/networkPlugin"),
    ("/properties/networkProfile/networkPolicy", "/networkPolicy"),
    ("/properties/networkProfile/outboundType", "/outboundType"),
    (
        "/properties/networkProfile/loadBalancerSku",
        "/loadBalancerSku",
    ),
    ("/properties/networkProfile/dnsServiceIP", "/dnsServiceIp"),
    ("/properties/networkProfile/serviceCidr", "/serviceCidr"),
    ("/properties/networkProfile/podCidr", "/podCidr"),
    (
        "/properties/autoUpgradeProfile/nodeOSUpgradeChannel",
        "/nodeOSUpgradeChannel",
    ),
    (
        "/properties/addonProfiles/httpApplicationRouting/enabled",
        "/httpApplicationRouting",
    ),
];
const POOL: [(&str, &str); 14] = [
    ("/name", "/name"),
    ("/count", "/count"),
    ("/vmSize", "/vmSize"),
    ("/osDiskSizeGB", "/osDiskSizeGB"),
    ("/osDiskType", "/osDiskType"),
    ("/maxPods", "/maxPods"),
    ("/enableAutoScaling", "/enableAutoScaling"),
    ("/orchestratorVersion", "/orchestratorVersion"),
    ("/mode", "/mode"),
    ("/osType", "/osType"),
    ("/upgradeSettings/maxSurge", "/maxSurge"),
    ("/tags", "/tags"),
    ("/nodeLabels", "/nodeLabels"),
    ("/nodeTaints", "/nodeTaints"),
];
/// The number of [`CLUSTER`] and [`POOL`] fields that the recordings contain.
const FIELD_COUNTS: (usize, usize) = (46, 43);

#[tokio::test]
async fn clusters_are_decoded_without_loss() {
    let exchanges = recorded("aks", "aso__ManagedCluster_2024-09-01_put_poll");
    let created = recorded("aks", "aso__ManagedCluster_2026-05-01_create_abridged");
    let listed = recorded("aks", "c7n__AksTest_list_2019-04-01_Creating");
    let raws = [
        exchanges[0]["response"].clone(),
        exchanges[1]["response"].clone(),
        created[0]["response"].clone(),
        listed["interactions"][0]["response"]["body"]["data"]["value"][0].clone(),
    ];
    let mut compared = (0, 0);
    for raw in raws {
        let text = |at: &str| raw.pointer(at).unwrap().as_str().unwrap();
        let (name, state) = (text("/name"), text("/properties/provisioningState"));
        let get = format!("GET {}{VERSION}", path("g", name));
        let server = server(vec![(get.clone(), Reply::json(200, &raw))]).await;
        let observed = client(&server, "g", name, text("/location"))
            .observe()
            .await;
        let observed = observed.unwrap().unwrap();
        compared.0 += assert_fields_kept(&raw, &observed.upstream, &CLUSTER, name);
        let pools = raw["properties"]["agentPoolProfiles"].as_array().unwrap();
        let decoded = observed.upstream["nodePools"].as_array().unwrap();
        assert_eq!(pools.len(), decoded.len(), "{name}");
        for (raw, decoded) in pools.iter().zip(decoded) {
            compared.1 += assert_fields_kept(raw, decoded, &POOL, name);
        }
        let has_identity = raw["identity"]["type"] == "SystemAssigned";
        assert_eq!(observed.upstream["managedIdentity"], has_identity, "{name}");
        let want = match state {
            "Succeeded" => Activity::Idle,
            state => Activity::Busy(format!("the cluster is {state}")),
        };
        assert_eq!(observed.activity, want, "{name}");
        let host = raw["properties"]["fqdn"].as_str();
        let want = host.map_or_default(|host| format!("{host}:443"));
        assert_eq!(observed.endpoint, want, "{name}");
        let request = server.last(&get);
        assert!(
            request
                .head
                .contains("authorization: Bearer eyJ.marked-token")
        );
    }
    assert_eq!(
        compared, FIELD_COUNTS,
        "fields that were compared, of clusters and pools"
    );
}

fn routing() -> Operation {
    Operation::UpdateCluster {
        call: "cluster".into(),
        changes: vec![Change {
            path: Path::default().field("httpApplicationRouting"),
            to: Some(true.into()),
        }],
    }
}

#[tokio::test]
async fn an_update_puts_the_whole_cluster_and_polls_the_operation_url() {
    let exchanges = recorded("aks", "aso__ManagedCluster_2024-09-01_put_poll");
    let (name, group) = ("asotest-mc-gtbfrk", "asotest-rg-nyuvpf");
    let mut raw = exchanges[0]["response"].clone();
    // The recording uses an API version that predates etags.
    raw["eTag"] = "e-1".into();
    let recorded_path = exchanges[1]["url"].as_str().unwrap();
    let path = path(group, name);
    assert!(recorded_path.contains(&path), "the recorded path");
    let poll = exchanges[2]["url"].as_str().unwrap();
    let poll = poll.strip_prefix("https://management.azure.com").unwrap();
    let replies = |at: &str| {
        let put = Reply::json(200, &exchanges[1]["response"]);
        let put = put.with("azure-asyncoperation", &format!("{at}{poll}"));
        let running = Reply::json(200, &exchanges[2]["response"]).with("retry-after", "7");
        vec![
            (format!("GET {path}{VERSION}"), Reply::json(200, &raw)),
            (format!("PUT {path}{VERSION}"), put),
            (format!("GET {poll}"), running),
        ]
    };
    // The server's own URL is not known before it starts, so the operation URL points to another host.
    let server = server(replies("https://evil.example")).await;
    let client = client(&server, group, name, "westus3");
    let observed = client.observe().await.unwrap().unwrap();
    let started = client
        .start(&routing(), Some(&observed), "t")
        .await
        .unwrap();
    assert_eq!(
        started,
        Started::Running("provisioningState".into()),
        "an operation URL on another host is ignored"
    );
    let sent = server.last(&format!("PUT {path}{VERSION}"));
    assert!(sent.head.contains("if-match: e-1\r\n"), "{}", sent.head);
    let body = serde_json::from_str::<Value>(&sent.body).unwrap();
    let mut want = raw.clone();
    for read_only in ["id", "name", "type", "eTag"] {
        want.as_object_mut().unwrap().remove(read_only);
    }
    let properties = want["properties"].as_object_mut().unwrap();
    for read_only in ["provisioningState", "currentKubernetesVersion"] {
        properties.remove(read_only);
    }
    let pool = properties["agentPoolProfiles"][0].as_object_mut().unwrap();
    for read_only in [
        "provisioningState",
        "currentOrchestratorVersion",
        "nodeImageVersion",
    ] {
        pool.remove(read_only);
    }
    properties["addonProfiles"]["httpApplicationRouting"] = json!({"enabled": true});
    assert_eq!(
        body, want,
        "the PUT holds the observed object plus the change"
    );
    let progress = client.poll(&routing(), poll).await.unwrap();
    assert_eq!(
        progress,
        Progress::Running(Some(std::time::Duration::from_secs(7)))
    );
    let other = client.poll(&routing(), "/subscriptions/another/x").await;
    assert_eq!(
        other.unwrap(),
        Progress::Succeeded,
        "falls back to the cluster's provisioning state"
    );
    let request = server.last("POST /t/oauth2/v2.0/token").body;
    assert_eq!(
        request,
        "grant_type=client_credentials&client_id=app&scope=https%3A%2F%2Fmanagement.azure.com%2F.default&client_secret=marked~secret%20of%20this%20test"
    );
    assert_eq!(
        server.count("POST /t/oauth2/v2.0/token"),
        1,
        "the token is cached"
    );
}

#[tokio::test]
async fn creation_matches_the_recording_and_creates_the_resource_group() {
    let created = &recorded("aks", "aso__ManagedCluster_2026-05-01_create_abridged")[0];
    let (name, group) = ("asotest-mc-iixflw", "asotest-rg-tpmqcm");
    let path = path(group, name);
    assert!(
        created["url"]
            .as_str()
            .unwrap()
            .ends_with(&format!("{path}{VERSION}"))
    );
    let config = json!({
        "clusterName": name, "resourceGroup": group, "resourceLocation": "westus3", "imported": false, "dnsPrefix": "aso", "tags": {},
        "nodePools": [{"name": "ap1", "count": 1, "mode": "System", "osType": "Linux", "vmSize": "Standard_DS2_v2", "nodeLabels": {}}],
    });
    let operation = Operation::CreateCluster { config };
    let server = server(vec![(
        format!("PUT {path}{VERSION}"),
        Reply::json(201, &created["response"]),
    )])
    .await;
    let client = client(&server, group, name, "westus3");
    let started = client.start(&operation, None, "t").await.unwrap();
    assert_eq!(started, Started::Running("provisioningState".into()));
    let sent = server.last(&format!("PUT {path}{VERSION}"));
    assert!(sent.head.contains("if-none-match: *\r\n"), "{}", sent.head);
    let mut body = serde_json::from_str::<Value>(&sent.body).unwrap();
    let mark = body["tags"].as_object_mut().unwrap();
    assert_eq!(mark.remove("evenkeel-made-by"), Some(json!("t")));
    let want = json!({
        "identity": {"type": "SystemAssigned"}, "location": "westus3", "tags": {},
        "properties": {"dnsPrefix": "aso", "agentPoolProfiles": [
            {"name": "ap1", "count": 1, "mode": "System", "osType": "Linux", "vmSize": "Standard_DS2_v2", "type": "VirtualMachineScaleSets"}]},
    });
    assert_eq!(body, want);
    assert_subset(&body, &created["request"], "type");

    let missing = json!({"error": {"code": "ResourceGroupNotFound", "message": "no such group"}});
    let home =
        format!("/subscriptions/{SUBSCRIPTION}/resourcegroups/{group}?api-version=2021-04-01");
    let server = self::server(vec![
        (format!("PUT {path}{VERSION}"), Reply::json(404, &missing)),
        (format!("PUT {home}"), Reply::json(201, &json!({}))),
    ])
    .await;
    let client = self::client(&server, group, name, "westus3");
    let error = client
        .start(&operation, None, "t")
        .await
        .expect_err("the resource group is still missing");
    assert_eq!(error.class, Class::NotFound);
    assert_eq!(
        server.count(&format!("PUT {path}{VERSION}")),
        2,
        "retried once after creating the resource group"
    );
    assert_eq!(
        server.last(&format!("PUT {home}")).body,
        r#"{"location":"westus3"}"#
    );
}

/// Asserts that every field that was sent has the same value in the recorded request. Ignores fields named `more`.
fn assert_subset(sent: &Value, recorded: &Value, more: &str) {
    match (sent, recorded) {
        (Value::Object(sent), Value::Object(recorded)) => {
            for (name, value) in sent.iter().filter(|(name, _)| *name != more) {
                let recorded = recorded
                    .get(name)
                    .unwrap_or_else(|| panic!("{name} was not sent"));
                assert_subset(value, recorded, more);
            }
        }
        (Value::Array(sent), Value::Array(recorded)) => {
            assert_eq!(sent.len(), recorded.len());
            for (sent, recorded) in sent.iter().zip(recorded) {
                assert_subset(sent, recorded, more);
            }
        }
        (sent, recorded) => assert_eq!(sent, recorded),
    }
}

#[tokio::test]
async fn pools_use_the_agent_pool_api() {
    let example = recorded("aks", "spec__AgentPoolsCreate_Update_2024-09-01");
    let response = &example["responses"]["201"]["body"];
    let path = path("rg1", "clustername1");
    let pool = format!("{path}/agentPools/agentpool1{VERSION}");
    let config = json!({"name": "agentpool1", "count": 3, "vmSize": "Standard_DS1_v2", "osType": "Linux", "orchestratorVersion": "",
        "tags": {"name1": "val1"}, "nodeLabels": {"key1": "val1"}, "nodeTaints": ["Key1=Value1:NoSchedule"], "mode": "User"});
    let create = Operation::CreatePool {
        name: "agentpool1".into(),
        config,
    };
    let delete = Operation::DeletePool {
        name: "agentpool1".into(),
    };
    let server = server(vec![
        (format!("PUT {pool}"), Reply::json(201, response)),
        (format!("GET {pool}"), Reply::json(200, response)),
    ])
    .await;
    let client = client(&server, "rg1", "clustername1", "westus3");
    let running = || "provisioningState".to_owned();
    let started = client.start(&create, None, "t").await.unwrap();
    assert_eq!(started, Started::Running(running()));
    let body = serde_json::from_str::<Value>(&server.last(&format!("PUT {pool}")).body).unwrap();
    assert_subset(&body, &example["parameters"]["parameters"], "type");
    assert_eq!(
        client.poll(&create, &running()).await.unwrap(),
        Progress::Running(None)
    );
    assert_eq!(
        client.find(&create, "t").await.unwrap(),
        OperationLookup::Running(running())
    );
    assert_eq!(
        client.find(&delete, "t").await.unwrap(),
        OperationLookup::Nothing
    );
    assert_eq!(
        client.start(&delete, None, "t").await.unwrap(),
        Started::Done,
        "deleting a missing pool succeeds"
    );

    let done = &example["responses"]["200"]["body"];
    let server = self::server(vec![(format!("GET {pool}"), Reply::json(200, done))]).await;
    let client = self::client(&server, "rg1", "clustername1", "westus3");
    assert_eq!(
        client.poll(&create, &running()).await.unwrap(),
        Progress::Succeeded
    );
    let server = self::server(vec![]).await;
    let client = self::client(&server, "rg1", "clustername1", "westus3");
    assert_eq!(
        client.poll(&delete, &running()).await.unwrap(),
        Progress::Succeeded
    );
    assert_eq!(
        client.find(&create, "t").await.unwrap(),
        OperationLookup::Nothing
    );
    assert_eq!(client.observe().await.unwrap(), None);
}

#[tokio::test]
async fn rejections_are_handled_by_error_class() {
    let issues = recorded("aks", "errors_from_issues");
    let error = |status: u64, code: &str| json!({"status": status, "body": {"error": {"code": code, "message": "m"}}});
    let write = "Microsoft.ContainerService/managedClusters/write";
    let table = [
        (issues["etag_mismatch_409"].clone(), Class::Busy),
        (issues["operation_not_allowed_409"].clone(), Class::Busy),
        (issues["throttled_429"].clone(), Class::Throttled),
        (
            issues["add_pool_via_cluster_put_400"].clone(),
            Class::Invalid,
        ),
        (error(412, "PreconditionFailed"), Class::Stale),
        (error(401, "ExpiredAuthenticationToken"), Class::Credentials),
        (error(404, "SubscriptionNotFound"), Class::Credentials),
        (
            error(403, "AuthorizationFailed"),
            Class::Forbidden(write.into()),
        ),
        (error(400, "InsufficientVCPUQuota"), Class::Quota),
        (error(500, "InternalServerError"), Class::Unanswered),
    ];
    for (recording, class) in table {
        let mut reply = Reply::json(recording["status"].as_u64().unwrap(), &recording["body"]);
        // This exceeds the request timeout, so the error is returned without a retry.
        if class == Class::Throttled {
            reply = reply.with("retry-after", "170");
        }
        let server = server(vec![(format!("PUT {}{VERSION}", path("g", "c")), reply)]).await;
        let operation = Operation::Upgrade {
            version: "1.34".into(),
        };
        let got = client(&server, "g", "c", "westus3")
            .start(&operation, None, "t")
            .await;
        let error = got.expect_err("the request is rejected");
        assert_eq!(error.class, class, "{recording}");
        let after = (class == Class::Throttled).then(|| std::time::Duration::from_secs(170));
        assert_eq!(error.retry_after, after, "{recording}");
        let body = &recording["body"];
        let message = ["/error/message", "/message", "/details/0/message"];
        let message = message.iter().find_map(|at| body.pointer(at)).unwrap();
        assert_eq!(
            error.message,
            message.as_str().unwrap(),
            "the cloud's message is passed on"
        );
    }
}

#[tokio::test]
async fn a_rejected_secret_is_a_redacted_credential_error() {
    let rejection = json!({"error": "invalid_client", "error_description": format!("AADSTS7000215: {SECRET} is wrong")});
    let replies = vec![(
        "POST /t/oauth2/v2.0/token".into(),
        Reply::json(401, &rejection),
    )];
    let server = Server::start(replies).await;
    let error = client(&server, "g", "c", "westus3")
        .observe()
        .await
        .expect_err("the request is rejected");
    assert_eq!(
        (error.class, error.code.as_str()),
        (Class::Credentials, "invalid_client")
    );
    assert_eq!(error.message, "AADSTS7000215: [redacted] is wrong");
}

#[tokio::test]
async fn a_cluster_in_another_location_is_rejected() {
    let raw = recorded("aks", "aso__ManagedCluster_2024-09-01_put_poll")[0]["response"].clone();
    let get = format!("GET {}{VERSION}", path("g", "c"));
    let server = server(vec![(get, Reply::json(200, &raw))]).await;
    let other = client(&server, "g", "c", "westeurope")
        .observe()
        .await
        .expect_err("the location differs");
    assert_eq!(other.class, Class::Invalid);
    assert_eq!(
        other.message,
        "resourceLocation: a cluster with this name exists in another location: westus3"
    );
    let same = client(&server, "g", "c", "West US 3")
        .observe()
        .await
        .unwrap();
    assert!(same.is_some(), "the location's display name matches too");
}

#[tokio::test]
async fn returns_cluster_credentials() {
    let path = path("g", "c");
    let kubeconfig = |user: Value| {
        let kubeconfig = json!({
            "apiVersion": "v1", "kind": "Config", "current-context": "c",
            "clusters": [{"name": "c", "cluster": {"server": "https://c.example:443", "certificate-authority-data": BASE64_STANDARD.encode("PEM")}}],
            "users": [{"name": "u", "user": user}],
        });
        json!({"kubeconfigs": [{"name": "u", "value": BASE64_STANDARD.encode(kubeconfig.to_string())}]})
    };
    let admin = kubeconfig(json!({"client-certificate-data": "x", "token": "marked-admin-token"}));
    let plain = kubeconfig(json!({"client-certificate-data": "x"}));
    let user = kubeconfig(json!({"exec": {"command": "kubelogin", "args": ["get-token"]}}));
    let table = [
        (
            "local accounts",
            false,
            "listClusterAdminCredential",
            admin,
            Ok("marked-admin-token"),
        ),
        (
            "local accounts disabled",
            true,
            "listClusterUserCredential",
            user,
            Ok("eyJ.marked-token"),
        ),
        (
            "no token",
            false,
            "listClusterAdminCredential",
            plain,
            Err(Class::Unavailable),
        ),
    ];
    for (name, uses_entra, list, response, want) in table {
        let raw =
            json!({"location": "westus3", "properties": {"disableLocalAccounts": uses_entra}});
        let server = server(vec![
            (format!("GET {path}{VERSION}"), Reply::json(200, &raw)),
            (
                format!("POST {path}/{list}{VERSION}"),
                Reply::json(200, &response),
            ),
        ])
        .await;
        let got = client(&server, "g", "c", "westus3").access().await;
        match (got, want) {
            (Ok(access), Ok(token)) => {
                assert_eq!(access.server, "https://c.example:443", "{name}");
                assert_eq!(
                    (&access.ca[..], access.token.as_str()),
                    (&b"PEM"[..], token),
                    "{name}"
                );
            }
            (Err(error), Err(class)) => assert_eq!(error.class, class, "{name}"),
            (got, _) => panic!("{name}: {got:?}"),
        }
    }
}
