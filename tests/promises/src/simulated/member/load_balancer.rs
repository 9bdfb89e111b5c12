//! Gives each Service of one class an address, later than fast pods start.

use std::collections::BTreeMap;

use serde_json::json;

use super::view::View;
use crate::history::{Time, traffic::LOAD_BALANCER_CLASS};

const PROVISIONING: Time = 15;

/// When each Service was first seen, by UID.
#[derive(Default)]
pub struct LoadBalancers(BTreeMap<String, Time>);

impl LoadBalancers {
    pub fn reconcile(&mut self, view: &mut View<'_>) {
        for service in view.all("services").to_vec() {
            let object = &service.object;
            if object["spec"]["loadBalancerClass"] != LOAD_BALANCER_CLASS
                || object["status"]["loadBalancer"]["ingress"].is_array()
            {
                continue;
            }
            let due = *self
                .0
                .entry(object["metadata"]["uid"].to_string())
                .or_insert(view.now)
                + PROVISIONING;
            if view.now < due {
                view.wake_at = view.wake_at.min(due);
            } else {
                let ip = format!("10.{}.{}.1", rand::random::<u8>(), rand::random::<u8>());
                view.set_status(&service, json!({"loadBalancer": {"ingress": [{"ip": ip}]}}));
            }
        }
    }
}
