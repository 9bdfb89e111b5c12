//! What the agents of real members find on the paths of requests. The test plays the ingress controller and the Gateway's controller.

use serde_json::{Value, json};

use super::{NAME, address, assign, endpoint, install_kinds, wait_for_reasons};
use crate::e2e::{
    delivery::fixture::{APP, ApiServer, Fleet, deployment},
    operations::{assert_has, remote},
};

const GATEWAY_API: &str = "gateway.networking.k8s.io/v1";
const KINDS: &str =
    "v1/Service networking.k8s.io/v1/Ingress gateway.networking.k8s.io/v1/HTTPRoute";
const TEMPLATES: &str = "{apiVersion: v1, kind: Service, metadata: {name: web}, spec: {selector: {app: web}, ports: [{port: 80}]}}
---
{apiVersion: v1, kind: Service, metadata: {name: elsewhere}, spec: {type: ExternalName, externalName: example.net}}
---
{apiVersion: networking.k8s.io/v1, kind: Ingress, metadata: {name: web}, spec: {defaultBackend: {service: {name: elsewhere, port: {number: 80}}}}}
---
{apiVersion: gateway.networking.k8s.io/v1, kind: HTTPRoute, metadata: {name: web},
  spec: {parentRefs: [{kind: ListenerSet, name: shop}], rules: [{backendRefs: [{name: web, port: 80}]}]}}";
/// What each member has of its own, besides the application's pods.
const PLATFORM: &str = "{apiVersion: gateway.networking.k8s.io/v1, kind: Gateway, metadata: {name: edge}, spec: {gatewayClassName: any}}
---
{apiVersion: gateway.networking.k8s.io/v1, kind: ListenerSet, metadata: {name: shop}, spec: {parentRef: {name: edge}}}
---
{apiVersion: v1, kind: Service, metadata: {name: proxy}, spec: {type: LoadBalancer, allocateLoadBalancerNodePorts: false, selector: {app: proxy}, ports: [{port: 80}]}}
---
{apiVersion: v1, kind: Pod, metadata: {name: proxy, labels: {app: proxy}}, spec: {containers: [{name: proxy, image: proxy}]}}";

async fn report(member: &ApiServer, object: &str, status: Value) {
    let object = format!("{GATEWAY_API}/{object}");
    member.wait_for_object(&object).await;
    member
        .patch(&format!("{object}/status"), json!({"status": status}))
        .await;
}

fn condition(type_: &str, status: &str) -> Value {
    json!([{"type": type_, "status": status}])
}

#[tokio::test(flavor = "multi_thread")]
async fn a_cluster_is_published_while_each_service_on_the_path_has_ready_endpoints() {
    let mut fleet = Fleet::start(2).await;
    let kinds = ["Gateway", "HTTPRoute", "ListenerSet"]
        .map(|kind| ["gateway.networking.k8s.io", "v1", kind]);
    install_kinds(&mut fleet, &kinds).await;
    let hub = &fleet.hub;
    let endpoints = [
        endpoint("ingress", NAME, "Ingress", ""),
        endpoint("route", "route.example.com", "HTTPRoute", ""),
    ];
    hub.apply(&[TEMPLATES, &endpoints[0], &endpoints[1]].join("\n---\n"))
        .await;
    fleet.apply_policy(KINDS, "m1, m2", "", "").await;
    for (number, member) in (1..).zip(&fleet.m) {
        let ip = json!([{"ip": format!("198.51.100.{number}")}]);
        assign(member, "networking.k8s.io/v1/ingresses/web", ip.clone()).await;
        member
            .apply(&format!(
                "{PLATFORM}\n---\n{}",
                deployment("replicas: 2", APP)
            ))
            .await;
        assign(member, "v1/services/proxy", ip).await;
        let addresses = json!([{"value": format!("198.51.100.1{number}")}]);
        report(
            member,
            "gateways/edge",
            json!({"addresses": addresses, "conditions": condition("Programmed", "True")}),
        )
        .await;
        report(
            member,
            "listenersets/shop",
            json!({"conditions": condition("Programmed", "True")}),
        )
        .await;
        let parent = json!({"parentRef": {"kind": "ListenerSet", "name": "shop"}, "conditions": condition("Accepted", "True")});
        report(member, "httproutes/web", json!({"parents": [parent]})).await;
    }
    hub.wait_for_value(&address("route"), "/status/targets/1/weight", 2)
        .await;
    for name in ["ingress", "route"] {
        wait_for_reasons(hub, name, &["Available", "Available"]).await;
    }

    fleet.m[1].run("delete pod proxy").await;
    report(
        &fleet.m[1],
        "gateways/edge",
        json!({"conditions": condition("Programmed", "False")}),
    )
    .await;
    for name in ["ingress", "route"] {
        wait_for_reasons(hub, name, &["Available", "IngressDown"]).await;
    }
    let survivability = remote(&fleet.control_plane, "survivability --lose cluster").await;
    assert_has(
        &survivability.unwrap_err(),
        &[
            "2 host name(s)",
            "proxy, which holds the address, has no ready endpoints",
        ],
    );

    // The last target stays while its controller only clears the status, and goes with its Service, whatever else shares the address.
    assign(
        &fleet.m[0],
        "networking.k8s.io/v1/ingresses/web",
        Value::Null,
    )
    .await;
    wait_for_reasons(hub, "ingress", &["LastTarget", "IngressDown"]).await;
    assign(
        &fleet.m[0],
        "networking.k8s.io/v1/ingresses/web",
        json!([{"ip": "198.51.100.1"}]),
    )
    .await;
    wait_for_reasons(hub, "ingress", &["Available", "IngressDown"]).await;
    fleet.m[0]
        .run("create service loadbalancer mail --tcp=25")
        .await;
    assign(
        &fleet.m[0],
        "v1/services/mail",
        json!([{"ip": "198.51.100.1"}]),
    )
    .await;
    fleet.m[0].run("delete service proxy").await;
    wait_for_reasons(hub, "ingress", &["NoAddress", "IngressDown"]).await;
    hub.wait_for_text(&address("ingress"), "has given up the address")
        .await;

    // So does it while its route names a parent that has not accepted it.
    let set_parent = async |name: &str| {
        let parents = json!([{"kind": "ListenerSet", "name": name}]);
        hub.patch(
            &format!("{GATEWAY_API}/httproutes/web"),
            json!({"spec": {"parentRefs": parents}}),
        )
        .await;
    };
    set_parent("typo").await;
    wait_for_reasons(hub, "route", &["LastTarget", "NoAddress"]).await;
    set_parent("shop").await;
    wait_for_reasons(hub, "route", &["Available", "IngressDown"]).await;

    let new_name = json!({"addresses": [{"type": "Hostname", "value": "new.elb.example.net"}], "conditions": condition("Programmed", "True")});
    report(&fleet.m[1], "gateways/edge", new_name).await;
    wait_for_reasons(hub, "route", &["Available", "WarmingUp"]).await;
    fleet.m[0].run("scale deployment web --replicas=0").await;
    wait_for_reasons(hub, "route", &["NoPods", "Available"]).await;

    hub.run("delete globalendpoints --all").await;
    hub.wait_until(
        "/cluster.karmada.io/v1alpha1/clusters/m1",
        "its agent stops watching",
        |cluster| {
            cluster["metadata"]["annotations"]["traffic.evenkeel.io/report-endpoints"].is_null()
        },
    )
    .await;
}
