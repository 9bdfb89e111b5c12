//! Metric checks, with a real Prometheus.

use std::{collections::BTreeMap, fmt::Write as _, process::Command};

use evenkeel_tests::{
    ca::TestCa,
    harness::{Folder, free_port, process::Process, programs},
    real::objects::Objects,
};
use serde_json::json;
use tokio::{
    io::{AsyncReadExt as _, AsyncWriteExt as _},
    net::TcpListener,
};

use super::{
    IMAGE, ROLLOUT,
    stages::{start, wait_for_rollout},
    strategy,
};
use crate::e2e::{
    delivery::fixture::{APP, DIVIDED, STAGED, WEB, deployment, policy},
    operations::{assert_has, remote},
};

/// Compares the stage with the clusters at the stable revision. The ratio of the second is 0.
const QUERY: &str = r#"sum(rate(requests_total{code="500",namespace="${workload.namespace}",app="${workload.name}",cluster="${cluster.name}"}[5s]))
    / sum(rate(requests_total{cluster=~"${stage.clusters}"}[5s])) - sum(rate(requests_total{code="500",cluster=~"${stable.clusters}"}[5s]))"#;
/// The bcrypt hash of `secret`.
const PASSWORD_HASH: &str = "$2b$04$EvenkeelEvenkeelEvenke2oURQjztsbgish.9wsErqWHZ46a7Zwe";

/// Serves the counters of `web` in each member. Each scrape finds one more request, which has failed if a pod has an erring image.
async fn export(listener: TcpListener, members: Vec<Objects>, namespace: String) {
    let mut counters = BTreeMap::new();
    while let Ok((mut scrape, _)) = listener.accept().await {
        let mut text = String::new();
        for (index, member) in members.iter().enumerate() {
            let pods = member
                .list(&format!("/api/v1/namespaces/{namespace}/pods"))
                .await
                .unwrap();
            let errs = pods
                .iter()
                .any(|pod| pod["spec"].to_string().contains("erring"));
            for (code, is_counted) in [(200, !errs), (500, errs)] {
                let count: &mut u32 = counters.entry((index, code)).or_default();
                *count += u32::from(is_counted);
                writeln!(text, r#"requests_total{{code="{code}",namespace="{namespace}",app="web",cluster="m{}"}} {count}"#, index + 1).unwrap();
            }
        }
        drop(scrape.read(&mut [0; 4096]).await);
        drop(
            scrape
                .write_all(
                    format!("HTTP/1.0 200 OK\r\nContent-Type: text/plain\r\n\r\n{text}").as_bytes(),
                )
                .await,
        );
    }
}

/// Starts a Prometheus that scrapes the exporter, and returns its port.
fn prometheus(exporter: u16, web_config: &str) -> (u16, Process, Folder) {
    let (folder, port) = (Folder::new(), free_port());
    folder.write("web.yml", web_config);
    folder.write("prometheus.yml", &format!("scrape_configs: [{{job_name: web, scrape_interval: 1s, static_configs: [{{targets: ['127.0.0.1:{exporter}']}}]}}]"));
    let mut command = Command::new("prometheus");
    let flags = format!(
        "--config.file=prometheus.yml --web.config.file=web.yml --storage.tsdb.path=data --web.listen-address=127.0.0.1:{port}"
    );
    command.args(flags.split(' ')).current_dir(folder.path());
    (
        port,
        Process::start("prometheus", &mut command, &folder.path().join("log")).unwrap(),
        folder,
    )
}

fn checked(provider: &str, soak: &str) -> String {
    let check = format!(
        "{{name: errors, provider: {provider}, query: '{QUERY}', max: 0.1, interval: 1s, failureLimit: 1}}"
    );
    strategy(&format!("soak: {soak}, checks: [{check}]"), "", "")
}

#[tokio::test(flavor = "multi_thread")]
async fn ready_pods_that_err_are_rolled_back_by_both_kinds_of_provider() {
    programs::require("prometheus");
    let fleet = start(&[], &checked("central", "1s")).await;
    let (hub, canary, production) = (&fleet.hub, &fleet.m[0], &fleet.m[1]);
    let exporter = free_port();
    let listener = TcpListener::bind(("127.0.0.1", exporter)).await.unwrap();
    let members = fleet.m.iter().map(|one| one.objects.clone()).collect();
    tokio::spawn(export(listener, members, hub.namespace.clone()));
    let central = prometheus(
        exporter,
        &format!("basic_auth_users: {{evenkeel: '{PASSWORD_HASH}'}}"),
    );
    let identity = TestCa::new("monitoring")
        .unwrap()
        .server(&[[127, 0, 0, 1].into()])
        .unwrap();
    let [certificate, key] = [
        ("tls.crt", &identity.certificate),
        ("tls.key", &identity.key),
    ]
    .map(|(name, text)| central.2.write(name, text));
    let local = prometheus(
        exporter,
        &json!({"tls_server_config": {"cert_file": certificate, "key_file": key}}).to_string(),
    );
    let secret = |password: &str| {
        format!(
            "{{apiVersion: v1, kind: Secret, metadata: {{name: metrics}}, stringData: {{username: evenkeel, password: {password}}}}}"
        )
    };
    hub.apply(&format!(
        "{}
---
{{apiVersion: rollout.evenkeel.io/v1alpha1, kind: MetricProvider, metadata: {{name: central}},
  spec: {{url: 'http://127.0.0.1:{}', secretRef: {{namespace: $NS, name: metrics}}}}}}
---
{{apiVersion: rollout.evenkeel.io/v1alpha1, kind: MetricProvider, metadata: {{name: local}},
  spec: {{service: {{namespace: $NS, name: prometheus, port: 9090, scheme: https}}}}}}
---
{{apiVersion: v1, kind: Pod, metadata: {{name: prometheus, labels: {{app: prometheus}}}}, spec: {{containers: [{{name: app, image: prometheus}}]}}}}
---
{{apiVersion: v1, kind: Service, metadata: {{name: prometheus}}, spec: {{selector: {{app: prometheus}}, ports: [{{port: 9090, targetPort: {}}}]}}}}
---
{}",
        secret("wrong"), central.0, local.0,
        policy("PropagationPolicy", "monitoring", "v1/Pod v1/Service", "m1", "", ""),
    )).await;
    hub.apply(&deployment("replicas: 2", APP)).await;
    fleet
        .apply_policy("apps/v1/Deployment", "m1, m2", DIVIDED, STAGED)
        .await;
    wait_for_rollout(&fleet).await;

    hub.run("set image deployment/web app=good").await;
    hub.wait_for_text(
        ROLLOUT,
        "the check errors has no data: the provider answers 401",
    )
    .await;
    let status = remote(&fleet.control_plane, "status").await;
    assert_has(
        &status.unwrap_or_else(|text| text),
        &["RolloutPaused", "401 Unauthorized"],
    );
    assert_eq!(production.field(WEB, IMAGE).await, "app");
    hub.apply(&secret("secret")).await;
    production.wait_for_value(WEB, IMAGE, "good").await;
    wait_for_rollout(&fleet).await;

    for (provider, revision) in [("local", 3), ("central", 4)] {
        hub.apply(&checked(provider, "1h")).await;
        hub.run(&format!("set image deployment/web app=erring:{revision}"))
            .await;
        hub.wait_for_text(
            ROLLOUT,
            &format!("Revision {revision} failed in stage canary and was rolled back"),
        )
        .await;
        hub.wait_for_text(ROLLOUT, "the check errors has failed 2 times")
            .await;
        canary.wait_for_value(WEB, IMAGE, "good").await;
        assert_eq!(production.field(WEB, "/metadata/generation").await, 2);
    }
    let history = remote(
        &fleet.control_plane,
        &format!("history deploy/web -n {}", hub.namespace),
    )
    .await;
    assert_has(
        &history.unwrap(),
        &["Measured", "RolledBack", "is above 0.1"],
    );
}

/// Answers like a managed Prometheus, which refuses unknown parameters, and passes on the head of each request that it takes.
async fn managed(listener: TcpListener, requests: tokio::sync::mpsc::UnboundedSender<String>) {
    while let Ok((mut connection, _)) = listener.accept().await {
        let mut head = vec![0; 16 << 10];
        let length = connection.read(&mut head).await.unwrap();
        let head = String::from_utf8_lossy(&head[..length]).into_owned();
        let sample = json!([evenkeel_member::clock::now().as_second(), "0"]);
        let body = json!({"status": "success", "data": {"resultType": "scalar", "result": sample}});
        let code = if head.contains("nocache") { 400 } else { 200 };
        drop(
            connection
                .write_all(format!("HTTP/1.0 {code} Done\r\n\r\n{body}").as_bytes())
                .await,
        );
        if code == 200 {
            drop(requests.send(head));
        }
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn a_managed_prometheus_is_asked_with_the_credential_of_its_cloud() {
    let fleet = start(&[], &checked("managed", "1h")).await;
    let hub = &fleet.hub;
    let port = free_port();
    let (sender, mut requests) = tokio::sync::mpsc::unbounded_channel();
    tokio::spawn(managed(
        TcpListener::bind(("127.0.0.1", port)).await.unwrap(),
        sender,
    ));
    let provider = |host: &str, data: &str| {
        format!("{{apiVersion: v1, kind: Secret, metadata: {{name: {name}}}, stringData: {{{data}}}}}
---
{{apiVersion: rollout.evenkeel.io/v1alpha1, kind: MetricProvider, metadata: {{name: managed}},
  spec: {{url: 'http://{host}:{port}/workspaces/ws-1', secretRef: {{namespace: $NS, name: {name}}}}}}}", name = format!("credential-{}", data.len()))
    };
    let keys = "amazonec2credentialConfig-accessKey: AKIAEXAMPLE, amazonec2credentialConfig-secretKey: secret, amazonec2credentialConfig-defaultRegion: eu-west-1";
    hub.apply(&provider("localhost", keys)).await;
    hub.apply(&deployment("replicas: 1", APP)).await;
    fleet
        .apply_policy("apps/v1/Deployment", "m1, m2", "", STAGED)
        .await;
    wait_for_rollout(&fleet).await;
    hub.run("set image deployment/web app=next").await;
    hub.wait_for_text(ROLLOUT, "a cloud credential is sent only to")
        .await;

    hub.apply(&provider("127.0.0.1", keys)).await;
    let signed = requests.recv().await.unwrap();
    assert_has(
        &signed,
        &[
            "GET /workspaces/ws-1/api/v1/query?query=",
            "AWS4-HMAC-SHA256 Credential=AKIAEXAMPLE/",
            "/eu-west-1/aps/aws4_request",
            "x-amz-date",
        ],
    );
    hub.wait_for_text(ROLLOUT, "Waiting for the soak").await;
    // A proxy in front of such an API needs no cloud credential, and may pass unknown parameters on.
    hub.apply(&provider("127.0.0.1", "token: plain")).await;
    while !requests.recv().await.unwrap().contains("Bearer plain") {}
}
