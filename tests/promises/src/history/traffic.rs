//! What GlobalEndpoints add to a history's steps and objects.

use rand::{RngExt as _, rngs::StdRng};
use serde_json::{Value, json};

use super::{Action, Behaviour, Cluster, Setting, Setup, Step, Time};

/// The TTL of all GlobalEndpoints.
pub const TTL: Time = 10;
pub const ZONE: &str = "example.com";
pub const PRIMARY_SERVER: &str = "192.0.2.53";
/// The TSIG key `evenkeel`, in base64.
pub const KEY: &str = "c2ltdWxhdGVkLWtleQ==";

/// The model gives no address to other load balancers.
pub const LOAD_BALANCER_CLASS: &str = "example.com/simulated";
/// On a Service behind an Ingress or an HTTPRoute. The model keeps EndpointSlices only for those, and for its load balancers.
pub const BACKEND_ANNOTATION: &str = "example.com/backend";
/// The name of the ingress controller's Service and of the Gateway. They are in `kube-system`, and no templates.
pub const EDGE: &str = "edge";
const GATEWAY_API: &str = "gateway.networking.k8s.io/v1";

/// Draws the zone and the kind of source, and lets some ingress controllers die.
pub(super) fn draw(random: &mut StdRng, setup: &mut Setup, steps: &mut Vec<Step>) {
    if random.random_ratio(60, 100) {
        setup.settings.insert(Setting::Zone);
    }
    match random.random_range(0..3) {
        0 => setup.settings.insert(Setting::Ingresses),
        1 => setup.settings.insert(Setting::Routes),
        _ => return,
    };
    for _ in 0..random.random_range(0..=2) {
        let cluster = Cluster(random.random_range(0..setup.clusters.len()));
        let mut actions = vec![Action::Begin(cluster, Behaviour::LosesIngress)];
        if random.random_ratio(60, 100) {
            actions.push(Action::End(cluster, Behaviour::LosesIngress));
        }
        let mut index = 0;
        for action in actions {
            index = random
                .random_range(index + 1..=steps.len().max(index + 1))
                .min(steps.len());
            let wait = random.random_range(1..40);
            steps.insert(index, Step { wait, action });
        }
    }
}

/// Returns the API version and the kind of the sources.
pub fn source_kind(setup: &Setup) -> (&'static str, &'static str) {
    if setup.has(Setting::Ingresses) {
        return ("networking.k8s.io/v1", "Ingress");
    }
    if setup.has(Setting::Routes) {
        return (GATEWAY_API, "HTTPRoute");
    }
    ("v1", "Service")
}

/// Returns the GlobalEndpoint of a Service, after its Ingress or its HTTPRoute. Without one of those, the Service becomes a LoadBalancer.
pub(super) fn expose(setup: &Setup, service: &mut Value) -> Vec<Value> {
    let metadata = service["metadata"].clone();
    let name = &metadata["name"];
    let (version, kind) = source_kind(setup);
    let spec = match kind {
        "Ingress" => json!({"defaultBackend": {"service": {"name": name, "port": {"number": 80}}}}),
        "HTTPRoute" => {
            json!({"parentRefs": [{"name": EDGE, "namespace": "kube-system"}], "rules": [{"backendRefs": [{"name": name, "port": 80}]}]})
        }
        _ => Value::Null,
    };
    let mut objects = Vec::new();
    if spec.is_null() {
        service["spec"]["type"] = "LoadBalancer".into();
        service["spec"]["loadBalancerClass"] = LOAD_BALANCER_CLASS.into();
    } else {
        service["metadata"]["annotations"][BACKEND_ANNOTATION] = "true".into();
        objects
            .push(json!({"apiVersion": version, "kind": kind, "metadata": metadata, "spec": spec}));
    }
    objects.push(json!({
        "apiVersion": "traffic.evenkeel.io/v1alpha1", "kind": "GlobalEndpoint", "metadata": {"namespace": metadata["namespace"], "name": name},
        "spec": {"hostname": format!("{}.{ZONE}", name.as_str().unwrap_or_default()), "ttl": format!("{TTL}s"), "source": {"kind": kind, "name": name}},
    }));
    objects
}

fn gateway_crds(setup: &Setup) -> Vec<Value> {
    if !setup.has(Setting::Routes) {
        return Vec::new();
    }
    let group = "gateway.networking.k8s.io";
    let schema = json!({"openAPIV3Schema": {"type": "object", "x-kubernetes-preserve-unknown-fields": true}});
    let crd = |kind: &str| {
        let plural = format!("{}s", kind.to_lowercase());
        json!({
            "apiVersion": "apiextensions.k8s.io/v1", "kind": "CustomResourceDefinition",
            "metadata": {"name": format!("{plural}.{group}"), "annotations": {"api-approved.kubernetes.io": "unapproved"}},
            "spec": {"group": group, "scope": "Namespaced", "names": {"kind": kind, "plural": plural},
                "versions": [{"name": "v1", "served": true, "storage": true, "subresources": {"status": {}}, "schema": schema}]},
        })
    };
    vec![crd("Gateway"), crd("HTTPRoute")]
}

/// Returns what an administrator gives the control plane before any application.
pub fn control_plane_objects(setup: &Setup) -> Vec<Value> {
    let mut objects = gateway_crds(setup);
    if setup.has(Setting::Zone) {
        let secret = json!({"namespace": "karmada-system", "name": "tsig"});
        objects.push(json!({"apiVersion": "v1", "kind": "Secret", "metadata": secret, "stringData": {"secret": KEY}}));
        objects.push(json!({
            "apiVersion": "traffic.evenkeel.io/v1alpha1", "kind": "DNSZone", "metadata": {"name": "example"},
            "spec": {"zone": ZONE, "namespaces": ["*"], "rfc2136": {"server": PRIMARY_SERVER, "keyName": "evenkeel", "secretRef": secret}},
        }));
    }
    objects
}

/// Returns what an administrator gives each member.
pub fn member_objects(setup: &Setup) -> Vec<Value> {
    let metadata = json!({"namespace": "kube-system", "name": EDGE});
    let mut objects = gateway_crds(setup);
    if setup.has(Setting::Routes) {
        objects.push(json!({"apiVersion": GATEWAY_API, "kind": "Gateway", "metadata": metadata, "spec": {"gatewayClassName": "simulated"}}));
    }
    if setup.has(Setting::Ingresses) {
        let spec = json!({"type": "LoadBalancer", "loadBalancerClass": LOAD_BALANCER_CLASS, "selector": {"proxy": EDGE}, "ports": [{"port": 80}]});
        objects.push(
            json!({"apiVersion": "v1", "kind": "Service", "metadata": metadata, "spec": spec}),
        );
    }
    objects
}

/// Returns a new address of a cluster, which can be told from it.
pub fn new_address(cluster: Cluster) -> String {
    format!(
        "10.{}.{}.{}",
        cluster.0,
        rand::random::<u8>(),
        rand::random::<u8>()
    )
}

pub fn cluster_at(address: &str) -> Option<Cluster> {
    address.split('.').nth(1)?.parse().ok().map(Cluster)
}
