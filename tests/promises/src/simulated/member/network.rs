//! The way of requests into a member: load balancers, an ingress controller, a Gateway, and the EndpointSlices behind them.

use std::{collections::BTreeMap, sync::Arc};

use evenkeel_simulate::member::endpoint_slices::slice_of;
use evenkeel_store::Resource;
use serde_json::{Value, json};

use super::view::{Stored, View, condition};
use crate::history::{
    Cluster, Time,
    traffic::{BACKEND_ANNOTATION, EDGE, LOAD_BALANCER_CLASS, new_address},
};

/// The time until a Service, an Ingress or an HTTPRoute has an address. Fast pods start sooner.
const PROVISIONING: Time = 15;

pub struct Network {
    cluster: Cluster,
    /// When each object was first seen, by UID.
    seen: BTreeMap<String, Time>,
}

impl Network {
    pub fn new(cluster: Cluster) -> Self {
        Self {
            cluster,
            seen: BTreeMap::new(),
        }
    }

    pub fn reconcile(&mut self, view: &mut View<'_>, has_proxies: bool) {
        let mut edge = Value::Null;
        for service in view.all("services").to_vec() {
            let object = &service.object;
            let is_balanced = object["spec"]["loadBalancerClass"] == LOAD_BALANCER_CLASS;
            if is_balanced
                && !object["status"]["loadBalancer"]["ingress"].is_array()
                && self.is_provisioned(view, &service)
            {
                view.set_status(
                    &service,
                    json!({"loadBalancer": {"ingress": [{"ip": new_address(self.cluster)}]}}),
                );
            }
            if service.key.name() == EDGE {
                edge = object["status"].clone();
            }
            if is_balanced || object["metadata"]["annotations"][BACKEND_ANNOTATION].is_string() {
                keep_slice(view, &service, has_proxies);
            }
        }
        for ingress in view.all("ingresses").to_vec() {
            if self.is_provisioned(view, &ingress) {
                view.set_status(&ingress, edge.clone());
            }
        }
        for gateway in view.all("gateways").to_vec() {
            let mut addresses = gateway.object["status"]["addresses"].clone();
            if addresses.is_null() {
                addresses = json!([{"value": new_address(self.cluster)}]);
            }
            let programmed = condition(&gateway, "Programmed", has_proxies, "Programmed", "");
            view.set_status(
                &gateway,
                json!({"addresses": addresses, "conditions": [programmed]}),
            );
        }
        for route in view.all("httproutes").to_vec() {
            if self.is_provisioned(view, &route) {
                let parent = json!({"parentRef": route.object["spec"]["parentRefs"][0], "conditions": [{"type": "Accepted", "status": "True"}]});
                view.set_status(&route, json!({"parents": [parent]}));
            }
        }
    }

    fn is_provisioned(&mut self, view: &mut View<'_>, stored: &Stored) -> bool {
        let uid = stored.object["metadata"]["uid"].to_string();
        let due = *self.seen.entry(uid).or_insert(view.now) + PROVISIONING;
        if view.now < due {
            view.wake_at = view.wake_at.min(due);
        }
        view.now >= due
    }
}

fn keep_slice(view: &mut View<'_>, service: &Arc<Stored>, has_proxies: bool) {
    let pods = view
        .all("pods")
        .iter()
        .filter(|pod| pod.key.namespace() == service.key.namespace());
    let Some(mut slice) = slice_of(&service.object, pods.map(|pod| &pod.object)) else {
        return;
    };
    if service.key.name() == EDGE {
        slice["endpoints"] =
            json!([{"addresses": ["10.244.0.2"], "conditions": {"ready": has_proxies}}]);
    }
    match view
        .all("endpointslices")
        .iter()
        .find(|stored| stored.key.path == service.key.path)
        .cloned()
    {
        Some(stored) if stored.object["endpoints"] == slice["endpoints"] => {}
        Some(stored) => view.update(&stored, |object| {
            object["endpoints"] = slice["endpoints"].take();
        }),
        None => view.create_in(
            Resource::new("discovery.k8s.io", "endpointslices"),
            service.key.name(),
            slice,
            service,
        ),
    }
}
