//! What GlobalEndpoints add to a history's objects.

use serde_json::{Value, json};

use super::Time;

/// The TTL of all GlobalEndpoints.
pub const TTL: Time = 10;

/// The model gives no address to other load balancers.
pub const LOAD_BALANCER_CLASS: &str = "example.com/simulated";

/// Makes a Service a LoadBalancer, and returns its GlobalEndpoint.
pub(super) fn expose(service: &mut Value) -> Value {
    service["spec"]["type"] = "LoadBalancer".into();
    service["spec"]["loadBalancerClass"] = LOAD_BALANCER_CLASS.into();
    let (namespace, name) = (
        &service["metadata"]["namespace"],
        &service["metadata"]["name"],
    );
    json!({
        "apiVersion": "traffic.evenkeel.io/v1alpha1", "kind": "GlobalEndpoint", "metadata": {"namespace": namespace, "name": name},
        "spec": {"hostname": format!("{}.example.com", name.as_str().unwrap_or_default()), "ttl": format!("{TTL}s"), "source": {"kind": "Service", "name": name}},
    })
}
