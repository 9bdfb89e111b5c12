//! The reconciler and the EKS client against moto, a third-party AWS emulator that does not share our assumptions.
//!
//! `tests/run.sh moto` installs it and sets `EVENKEEL_MOTO_SERVER`.

use std::{process::Stdio, time::Duration};

use bytes::Bytes;
use evenkeel_cloud::{
    clouds::Providers,
    env::EnvVars,
    transport::{HttpClient, Limits, TrustStore},
};
use evenkeel_hosted::provider::{Clouds, Target};
use evenkeel_shared::hosted::Provider;
use evenkeel_tests::clock::{ManualClock, now};
use http::{Method, Request};
use serde_json::{Value, json};
use tokio::process::{Child, Command};

use super::fixture::{ApiFixture, Connect, HostedFixture, condition};

/// The timeout for moto to start.
const START_TIMEOUT: Duration = Duration::from_mins(1);

struct Moto {
    _child: Child,
    url: String,
    http: HttpClient,
}

impl Moto {
    async fn start() -> Self {
        let program = std::env::var("EVENKEEL_MOTO_SERVER").expect("the path of moto_server");
        let port = {
            let free = std::net::TcpListener::bind("127.0.0.1:0").unwrap();
            free.local_addr().unwrap().port()
        };
        let child = Command::new(program)
            .args(["-H", "127.0.0.1", "-p", &port.to_string()])
            .stdout(Stdio::null())
            .stderr(Stdio::null())
            .kill_on_drop(true)
            .spawn()
            .unwrap();
        let moto = Self {
            _child: child,
            url: format!("http://127.0.0.1:{port}"),
            http: HttpClient::new(&TrustStore::new(None).unwrap(), None, Limits::default()),
        };
        let ready = async {
            while !moto.is_ready().await {
                tokio::time::sleep(Duration::from_millis(100)).await;
            }
        };
        tokio::time::timeout(START_TIMEOUT, ready)
            .await
            .expect("moto did not start");
        moto
    }

    async fn is_ready(&self) -> bool {
        let request = Request::get(format!("{}/moto-api/", self.url));
        let response = self.http.send(request.body(Bytes::new()).unwrap()).await;
        response.is_ok_and(|response| response.status.is_success())
    }

    /// Sends an EKS request without our client, as the AWS console would.
    async fn console(&self, method: Method, path: &str, body: &Value) -> (u16, Value) {
        // moto tells services apart by the signature's scope, and checks no signature.
        let scope = "AWS4-HMAC-SHA256 Credential=AKIAOTHER/20260101/us-west-2/eks/aws4_request, SignedHeaders=host, Signature=0";
        let body = if body.is_null() {
            String::new()
        } else {
            body.to_string()
        };
        let request = Request::builder()
            .method(method)
            .uri(format!("{}{path}", self.url))
            .header("authorization", scope)
            .header("content-type", "application/json")
            .body(Bytes::from(body))
            .unwrap();
        let response = self.http.send(request).await.unwrap();
        let document = serde_json::from_slice(&response.body).unwrap_or_default();
        (response.status.as_u16(), document)
    }

    /// Sends an EC2 request without our client, and returns the raw response body.
    async fn ec2(&self, form: &str) -> String {
        let scope = "AWS4-HMAC-SHA256 Credential=AKIAOTHER/20260101/us-west-2/ec2/aws4_request, SignedHeaders=host, Signature=0";
        let request = Request::post(format!("{}/", self.url))
            .header("authorization", scope)
            .header("content-type", "application/x-www-form-urlencoded")
            .body(Bytes::from(format!("Version=2016-11-15&{form}")))
            .unwrap();
        let response = self.http.send(request).await.unwrap();
        String::from_utf8(response.body.to_vec()).unwrap()
    }

    async fn get(&self, path: &str) -> (u16, Value) {
        self.console(Method::GET, path, &Value::Null).await
    }
}

/// Returns cloud clients that connect to moto.
fn clouds(moto: &Moto, clock: &ManualClock) -> Providers {
    let trust = TrustStore::new(None).unwrap();
    let variables = [("AWS_ENDPOINT_URL".to_owned(), moto.url.clone())];
    Providers::new(trust, EnvVars::new(variables), clock.shared()).unwrap()
}

fn group(name: &str, subnets: &Value) -> Value {
    json!({
        "nodegroupName": name, "subnets": subnets, "nodeRole": "arn:aws:iam::123456789012:role/nodes",
        "minSize": 1, "maxSize": 3, "desiredSize": 2, "labels": {"team": "red"}, "tags": {"owner": "ours"},
        "instanceType": "m5.large", "diskSize": 50, "resourceTags": {"paid by": "red & blue"},
    })
}

#[tokio::test]
#[ignore = "needs moto: tests/run.sh moto"]
async fn cluster_lifecycle_in_moto() {
    let moto = Moto::start().await;
    let subnets = json!(["subnet-0a", "subnet-0b"]);
    let config = json!({
        "displayName": "c1", "region": "us-west-2", "imported": false, "amazonCredentialSecret": "ns:n",
        "kubernetesVersion": "1.31", "subnets": subnets, "serviceRole": "eksrole", "tags": {"a": "b"},
        "publicAccess": true, "privateAccess": true, "nodeGroups": [group("ng1", &subnets)],
    });
    let clock = ManualClock::new(now());
    let clouds = clouds(&moto, &clock);
    let connect: Connect<'_> = Box::new(|config| {
        let data = [
            ("AWS_ACCESS_KEY_ID", "AKIAEXAMPLE"),
            ("AWS_SECRET_ACCESS_KEY", "secret-of-the-test"),
        ];
        let data = data.map(|(name, value)| (name.to_owned(), value.as_bytes().to_vec()));
        clouds.connect(&Target {
            provider: Provider::Eks,
            config: config.clone(),
            credential: Some(data.into()),
        })
    });
    let spec = json!({"eksConfig": config});
    let mut run = HostedFixture::with_clients(
        &ApiFixture::new(),
        clock.clone(),
        Provider::Eks,
        spec,
        connect,
    )
    .await;

    run.sync("created").await;
    let (code, document) = moto.get("/clusters/c1").await;
    let cluster = &document["cluster"];
    assert_eq!(
        (code, &cluster["version"], &cluster["tags"]["a"]),
        (200, &json!("1.31"), &json!("b"))
    );
    assert_eq!(
        cluster["roleArn"], "arn:aws:iam::123456789012:role/eksrole",
        "the role's name became its ARN"
    );
    let (code, document) = moto.get("/clusters/c1/node-groups/ng1").await;
    let created = &document["nodegroup"];
    assert_eq!(
        (code, &created["scalingConfig"]["desiredSize"]),
        (200, &json!(2))
    );
    assert_eq!(created["labels"], json!({"team": "red"}));
    let template = &created["launchTemplate"];
    assert_eq!(
        (&template["name"], &template["version"]),
        (&json!("evenkeel-managed-lt-c1"), &json!("2"))
    );
    let versions =
        "Action=DescribeLaunchTemplateVersions&LaunchTemplateName=evenkeel-managed-lt-c1";
    let xml = moto.ec2(versions).await;
    for part in [
        "<deviceName>/dev/xvda</deviceName><ebs><volumeSize>50</volumeSize></ebs>",
        "<instanceType>m5.large</instanceType>",
        "<resourceType>volume</resourceType><tagSet><item><key>paid by</key><value>red &amp; blue</value></item></tagSet>",
    ] {
        assert!(xml.contains(part), "{part} is not in {xml}");
    }

    // An edit in the cloud is adopted into the spec.
    let arn = cluster["arn"].as_str().unwrap().to_owned();
    let tags = json!({"tags": {"console": "yes"}});
    let (code, _) = moto
        .console(Method::POST, &format!("/tags/{arn}"), &tags)
        .await;
    assert_eq!(code, 200);
    let edit = json!({"scalingConfig": {"minSize": 1, "maxSize": 9, "desiredSize": 2}, "labels": {"addOrUpdateLabels": {"by": "console"}}});
    let (code, _) = moto
        .console(
            Method::POST,
            "/clusters/c1/node-groups/ng1/update-config",
            &edit,
        )
        .await;
    assert_eq!(code, 200);
    run.sync("adopted").await;
    let synced_config = run.config().await;
    assert_eq!(synced_config["tags"], json!({"a": "b", "console": "yes"}));
    assert_eq!(synced_config["nodeGroups"][0]["maxSize"], 9);
    assert_eq!(
        synced_config["nodeGroups"][0]["labels"],
        json!({"team": "red", "by": "console"})
    );

    // An edit of the spec is pushed to the cloud, and nothing else changes.
    run.edit(|config| {
        config["tags"] = json!({"ours": "1", "console": "yes"});
        config["loggingTypes"] = json!(["api", "audit"]);
        let groups = config["nodeGroups"].as_array_mut().unwrap();
        groups[0]["desiredSize"] = json!(3);
        groups[0]["labels"]["team"] = json!("blue");
        groups[0]["taints"] = json!([{"key": "k", "value": "v", "effect": "NO_SCHEDULE"}]);
        groups.push(group("ng2", &subnets));
    })
    .await;
    run.sync("pushed").await;
    let (_, document) = moto.get("/clusters/c1").await;
    assert_eq!(
        document["cluster"]["logging"]["clusterLogging"][0]["types"],
        json!(["api", "audit"])
    );
    assert_eq!(document["cluster"]["tags"]["ours"], "1");
    assert_eq!(document["cluster"]["tags"]["console"], "yes");
    let (_, document) = moto.get("/clusters/c1/node-groups/ng1").await;
    let changed = &document["nodegroup"];
    assert_eq!(
        changed["scalingConfig"],
        json!({"minSize": 1, "maxSize": 9, "desiredSize": 3})
    );
    assert_eq!(changed["labels"], json!({"team": "blue", "by": "console"}));
    assert_eq!(
        changed["taints"],
        json!([{"key": "k", "value": "v", "effect": "NO_SCHEDULE"}])
    );
    assert_eq!(moto.get("/clusters/c1/node-groups/ng2").await.0, 200);

    // moto accepts a new launch template version, but cannot move a node group to it.
    run.edit(|config| config["nodeGroups"][0]["diskSize"] = json!(60))
        .await;
    let is_rejected = |object: &Value| condition(object, "Synced")["reason"] == "PushFailed";
    run.reconcile_until("a larger disk", is_rejected).await;
    let xml = moto.ec2(versions).await;
    assert!(xml.contains("<volumeSize>60</volumeSize>"), "{xml}");
    run.edit(|config| config["nodeGroups"][0]["diskSize"] = json!(50))
        .await;

    // A node group that is removed from the spec is deleted in the cloud.
    run.edit(|config| drop(config["nodeGroups"].as_array_mut().unwrap().pop()))
        .await;
    run.sync("a group is removed").await;
    assert_eq!(moto.get("/clusters/c1/node-groups/ng2").await.0, 404);
    assert_eq!(moto.get("/clusters/c1/node-groups/ng1").await.0, 200);

    // Deleting the cluster first deletes its node groups, including one created in the console.
    let foreign = json!({"nodegroupName": "foreign", "subnets": subnets, "nodeRole": "arn:aws:iam::123456789012:role/nodes"});
    assert_eq!(
        moto.console(Method::POST, "/clusters/c1/node-groups", &foreign)
            .await
            .0,
        200
    );
    run.delete().await;
    run.reconcile_until("deleted", Value::is_null).await;
    assert_eq!(moto.get("/clusters/c1").await.0, 404);
    let xml = moto.ec2(versions).await;
    let gone = "InvalidLaunchTemplateName.NotFoundException";
    assert!(xml.contains(gone), "{xml}");
}
