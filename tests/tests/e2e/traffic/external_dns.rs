//! DNSEndpoints, and the name servers that confirm them. The test plays external-dns, and writes to a real BIND.

use evenkeel_tests::harness::bind::Bind;
use serde_json::{Value, json};

use super::{KINDS, NAME, SERVICE, address, assign, endpoint, install_kinds, wait_for_reasons};
use crate::e2e::delivery::fixture::{APP, DIVIDED, Fleet, WEB, binding, deployment, policy};

const PLAIN: &str = "plain.azure.example.com";
const ADDRESSES: [&str; 2] = ["192.0.2.11", "192.0.2.12"];

fn zone(name: &str, zone: &str, provider: &str, port: u16) -> String {
    format!(
        "{{apiVersion: traffic.evenkeel.io/v1alpha1, kind: DNSZone, metadata: {{name: {name}}}, spec: {{zone: {zone}, namespaces: ['*'],
          nameServers: ['127.0.0.1:{port}'], propagationDelay: 0s, externalDNS: {{provider: {provider}, namespace: $NS}}}}}}"
    )
}

fn weighted(weights: [&str; 2]) -> Value {
    let set = |index: usize| {
        json!({
            "dnsName": NAME, "recordType": "A", "recordTTL": 2, "targets": [ADDRESSES[index]], "setIdentifier": format!("m{}", index + 1),
            "providerSpecific": [{"name": "aws/weight", "value": weights[index]}],
        })
    };
    json!([set(0), set(1)])
}

#[tokio::test(flavor = "multi_thread")]
async fn a_dns_endpoint_counts_only_once_the_name_servers_have_its_records() {
    let (mut fleet, bind) = tokio::join!(Fleet::start(2), Bind::start(""));
    let zones = [
        zone("aws", "example.com", "AWS", bind.port),
        zone("azure", "azure.example.com", "Azure", bind.port),
    ];
    fleet.hub.apply(&zones.join("\n---\n")).await;
    fleet
        .hub
        .wait_for_text(
            "/traffic.evenkeel.io/v1alpha1/dnszones/aws",
            "lacks external-dns's CRD",
        )
        .await;
    install_kinds(
        &mut fleet,
        &[["externaldns.k8s.io", "v1alpha1", "DNSEndpoint"]],
    )
    .await;
    let hub = &fleet.hub;
    let manifests = [
        SERVICE,
        &deployment("replicas: 2", APP),
        &endpoint("web", NAME, "Service", ""),
        &endpoint("plain", PLAIN, "Service", ""),
        &policy(
            "PropagationPolicy",
            "dns",
            "externaldns.k8s.io/v1alpha1/DNSEndpoint",
            "m2",
            "",
            "",
        ),
    ];
    hub.apply(&manifests.join("\n---\n")).await;
    fleet.apply_policy(KINDS, "m1, m2", DIVIDED, "").await;
    for (member, ip) in fleet.m.iter().zip(ADDRESSES) {
        assign(member, "v1/services/web", json!([{"ip": ip}])).await;
    }
    let host = &fleet.m[1];
    let [aws, azure] =
        ["web", "plain"].map(|name| format!("externaldns.k8s.io/v1alpha1/dnsendpoints/$NS.{name}"));
    let plain = |targets: &[&str]| json!([{"dnsName": PLAIN, "recordType": "A", "recordTTL": 2, "targets": targets}]);
    let read = async |object: &str, endpoints: Value| {
        host.wait_for_value(object, "/spec/endpoints", endpoints)
            .await;
        let generation = host.field(object, "/metadata/generation").await;
        host.patch(
            &format!("{object}/status"),
            json!({"status": {"observedGeneration": generation}}),
        )
        .await;
    };
    hub.wait_for_text(&address("web"), "external-dns has yet to read")
        .await;
    read(&aws, weighted(["50", "50"])).await;
    read(&azure, plain(&ADDRESSES)).await;
    hub.wait_for_text(&address("plain"), "has no records for")
        .await;

    // One provider raises the TTL.
    bind.replace(NAME, "A", 2, &ADDRESSES).await;
    bind.replace(PLAIN, "A", 6, &ADDRESSES).await;
    hub.wait_for_condition(&address("web"), "Published", "True")
        .await;
    hub.wait_for_text(&address("plain"), "with a TTL of 6s")
        .await;

    // A source without an address leaves all clusters as they are.
    hub.apply(&SERVICE.replace("name: web", "name: next")).await;
    for member in &fleet.m {
        member.wait_for_object("v1/services/next").await;
    }
    hub.patch(
        &address("plain"),
        json!({"spec": {"source": {"name": "next"}}}),
    )
    .await;
    wait_for_reasons(hub, "plain", &["LastTarget", "LastTarget"]).await;
    hub.patch(
        &address("plain"),
        json!({"spec": {"source": {"name": "web"}}}),
    )
    .await;
    wait_for_reasons(hub, "plain", &["Available", "Available"]).await;

    fleet.apply_policy(KINDS, "m2", DIVIDED, "").await;
    read(&aws, weighted(["0", "100"])).await;
    read(&azure, plain(&ADDRESSES[1..])).await;
    hub.wait_for_text(&address("web"), "has earlier records")
        .await;
    hub.wait_for_text(&binding("web-deployment"), "waits for its withdrawal")
        .await;
    assert_eq!(fleet.m[0].field(WEB, "/status/availableReplicas").await, 1);
    bind.replace(NAME, "A", 2, &ADDRESSES[1..]).await;
    let withdrawn = tokio::time::Instant::now();
    bind.replace(PLAIN, "A", 6, &ADDRESSES[1..]).await;
    fleet.m[0].wait_for_deletion(WEB).await;
    assert!(withdrawn.elapsed().as_secs() >= 6);

    hub.run("delete globalendpoint plain --wait=false").await;
    host.wait_for_deletion(&azure).await;
    hub.wait_for_text(&address("plain"), "upsert-only").await;
    bind.replace(PLAIN, "A", 0, &[]).await;
    hub.wait_for_deletion(&address("plain")).await;
}
