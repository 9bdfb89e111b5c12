//! DNSEndpoints for an Ingress and for an HTTPRoute. The test plays the parts of external-dns and of the members' controllers.

use serde_json::{Value, json};

use super::{NAME, address, assign, endpoint};
use crate::e2e::delivery::fixture::{APP, DIVIDED, Fleet, WEB, binding, deployment, policy};

const OBJECTS: &str = "{apiVersion: v1, kind: Service, metadata: {name: web}, spec: {selector: {app: web}, ports: [{port: 80}]}}
---
{apiVersion: networking.k8s.io/v1, kind: Ingress, metadata: {name: web}, spec: {defaultBackend: {service: {name: web, port: {number: 80}}}}}
---
{apiVersion: gateway.networking.k8s.io/v1, kind: Gateway, metadata: {name: edge}, spec: {gatewayClassName: any}}
---
{apiVersion: gateway.networking.k8s.io/v1, kind: HTTPRoute, metadata: {name: web},
  spec: {parentRefs: [{name: edge}], rules: [{backendRefs: [{name: web, port: 80}]}]}}";
const KINDS: &str = "apps/v1/Deployment v1/Service networking.k8s.io/v1/Ingress gateway.networking.k8s.io/v1/Gateway gateway.networking.k8s.io/v1/HTTPRoute";
const CRDS: [[&str; 3]; 3] = [
    ["externaldns.k8s.io", "v1alpha1", "DNSEndpoint"],
    ["gateway.networking.k8s.io", "v1", "Gateway"],
    ["gateway.networking.k8s.io", "v1", "HTTPRoute"],
];

fn zone(name: &str, zone: &str, provider: &str) -> String {
    format!(
        "{{apiVersion: traffic.evenkeel.io/v1alpha1, kind: DNSZone, metadata: {{name: {name}}},
          spec: {{zone: {zone}, namespaces: ['*'], propagationDelay: 0s, externalDNS: {{provider: {provider}, namespace: $NS}}}}}}"
    )
}

fn weighted(cluster: &str, weight: &str) -> Value {
    json!({
        "dnsName": NAME, "recordType": "CNAME", "recordTTL": 2, "targets": [format!("{cluster}.elb.example.net")], "setIdentifier": cluster,
        "providerSpecific": [{"name": "alias", "value": "false"}, {"name": "aws/weight", "value": weight}],
    })
}

#[tokio::test(flavor = "multi_thread")]
async fn dns_endpoints_reach_the_member_of_external_dns_and_a_move_waits_until_it_has_read_them() {
    let mut fleet = Fleet::start(2).await;
    fleet
        .hub
        .apply(&format!(
            "{}\n---\n{}",
            zone("aws", "example.com", "AWS"),
            zone("azure", "example.org", "Azure")
        ))
        .await;
    fleet
        .hub
        .wait_for_text(
            "/traffic.evenkeel.io/v1alpha1/dnszones/aws",
            "lacks external-dns's CRD",
        )
        .await;
    for [group, version, kind] in CRDS {
        let plural = format!("{}s", kind.to_lowercase());
        let crd = format!("/apiextensions.k8s.io/v1/customresourcedefinitions/{plural}.{group}");
        fleet
            .members
            .iter()
            .for_each(|member| member.delete_on_drop(&fleet.hub.path(&crd)));
        for api in fleet.m.iter().chain([&fleet.hub]) {
            api.apply(&format!(
                "{{apiVersion: apiextensions.k8s.io/v1, kind: CustomResourceDefinition,
                  metadata: {{name: {plural}.{group}, annotations: {{api-approved.kubernetes.io: unapproved}}}},
                  spec: {{group: {group}, scope: Namespaced, names: {{kind: {kind}, plural: {plural}}}, versions: [{{name: {version}, served: true,
                    storage: true, subresources: {{status: {{}}}}, schema: {{openAPIV3Schema: {{type: object, x-kubernetes-preserve-unknown-fields: true}}}}}}]}}}}"
            )).await;
            api.wait_for_condition(&crd, "Established", "True").await;
        }
    }
    fleet
        .agents
        .iter_mut()
        .for_each(evenkeel_tests::harness::Agent::restart);
    let hub = &fleet.hub;
    let manifests = [
        OBJECTS,
        &deployment("replicas: 3", APP),
        &endpoint("web", NAME, "Ingress", ""),
        &endpoint("route", "shop.example.org", "HTTPRoute", ""),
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
    let weights = "replicaScheduling: {replicaSchedulingType: Divided, replicaDivisionPreference: Weighted, weightPreference: {staticWeightList: [
        {targetCluster: {clusterNames: [m1]}, weight: 2}, {targetCluster: {clusterNames: [m2]}, weight: 1}]}}";
    fleet.apply_policy(KINDS, "m1, m2", weights, "").await;
    for (number, member) in (1..).zip(&fleet.m) {
        assign(
            member,
            "networking.k8s.io/v1/ingresses/web",
            json!([{"hostname": format!("m{number}.elb.example.net")}]),
        )
        .await;
        let accepted = json!({"parents": [{"parentRef": {"name": "edge"}, "conditions": [{"type": "Accepted", "status": "True"}]}]});
        for (object, status) in [
            ("httproutes/web", accepted),
            (
                "gateways/edge",
                json!({"addresses": [{"value": format!("192.0.2.{number}")}]}),
            ),
        ] {
            let object = format!("gateway.networking.k8s.io/v1/{object}");
            member.wait_for_object(&object).await;
            member
                .patch(&format!("{object}/status"), json!({"status": status}))
                .await;
        }
    }
    let (host, [aws, azure]) = (
        &fleet.m[1],
        ["web", "route"].map(|name| format!("externaldns.k8s.io/v1alpha1/dnsendpoints/$NS.{name}")),
    );
    let plain = |targets: &[&str]| json!([{"dnsName": "shop.example.org", "recordType": "A", "recordTTL": 2, "targets": targets}]);
    let read = async |object: &str| {
        let generation = host.field(object, "/metadata/generation").await;
        host.patch(
            &format!("{object}/status"),
            json!({"status": {"observedGeneration": generation}}),
        )
        .await;
    };
    host.wait_for_value(
        &aws,
        "/spec/endpoints",
        json!([weighted("m1", "67"), weighted("m2", "33")]),
    )
    .await;
    host.wait_for_value(
        &azure,
        "/spec/endpoints",
        plain(&["192.0.2.1", "192.0.2.2"]),
    )
    .await;
    for (name, object) in [("web", &aws), ("route", &azure)] {
        hub.wait_for_text(&address(name), "external-dns has yet to read")
            .await;
        read(object).await;
        hub.wait_for_condition(&address(name), "Published", "True")
            .await;
    }

    fleet.apply_policy(KINDS, "m2", DIVIDED, "").await;
    host.wait_for_value(&aws, "/spec/endpoints", json!([weighted("m2", "100")]))
        .await;
    host.wait_for_value(&azure, "/spec/endpoints", plain(&["192.0.2.2"]))
        .await;
    read(&azure).await;
    hub.wait_for_value(
        &address("route"),
        "/status/targets/0/mayLeave/0",
        "deployments.apps/web",
    )
    .await;
    hub.wait_for_text(
        &binding("web-deployment"),
        "waits for its withdrawal from shop.example.com",
    )
    .await;
    assert_eq!(
        hub.field(&address("web"), "/status/targets/0/state").await,
        "Withdrawing"
    );
    assert_eq!(fleet.m[0].field(WEB, "/status/availableReplicas").await, 2);
    read(&aws).await;
    fleet.m[0].wait_for_deletion(WEB).await;

    hub.run("delete globalendpoint web").await;
    host.wait_for_deletion(&aws).await;
}
