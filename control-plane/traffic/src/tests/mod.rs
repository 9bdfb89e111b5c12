//! Runs the planner against name servers that confirm at once, unless they fail.

mod evidence;
mod moves;
mod records;
mod targets;

use std::collections::BTreeMap;

use evenkeel_shared::{
    condition,
    traffic::{DNSZone, GlobalEndpoint, GlobalEndpointStatus, PUBLISHED, Target},
};
use jiff::Timestamp;
use serde_json::{Value, json};

use crate::{
    address::normalized,
    evidence::{Answer, Failure, Order, Ttls},
    forecast::shares,
    input::Inputs,
    plan::plan,
    records::Records,
    report::describe_shares,
    site::Site,
    zone,
};

const WEB: &str = "deployments.apps/web";
const SOURCE: &str = "services/web";
const TWO: [&str; 2] = ["192.0.2.1", "192.0.2.2"];
/// Longer than any timer.
const DAY: i64 = 86_400;

#[derive(Default)]
struct World {
    endpoint: GlobalEndpoint,
    zones: Vec<DNSZone>,
    sites: BTreeMap<String, Site>,
    /// The last order, and the name for which it was given.
    order: Option<(String, Order)>,
    /// The records that were last written.
    records: Option<Records>,
    failure: Option<Failure>,
    /// What a name that cannot be written leads to.
    foreign: Option<&'static str>,
    ttls: Ttls,
    is_cut_off: bool,
    is_paused: bool,
    now: i64,
}

impl World {
    /// `sites` are the addresses of the clusters `a`, `b` and so on. The first has one pod, the second two.
    fn new(spec: &Value, zone: &Value, sites: &[&str]) -> Self {
        let merged = |mut base: Value, more: &Value| {
            base.as_object_mut()
                .unwrap()
                .extend(more.as_object().unwrap().clone());
            json!({"metadata": {"name": "own", "namespace": "shop"}, "spec": base})
        };
        let spec = merged(
            json!({"hostname": "shop.example.com", "ttl": "30s", "source": {"kind": "Service", "name": "web"}}),
            spec,
        );
        let zone = merged(json!({"zone": "example.com", "namespaces": ["shop"]}), zone);
        let mut world = Self {
            endpoint: serde_json::from_value(spec).unwrap(),
            zones: vec![serde_json::from_value(zone).unwrap()],
            ..Self::default()
        };
        for ((name, addresses), pods) in ["a", "b", "c"].into_iter().zip(sites).zip(1..) {
            world.set_addresses(name, addresses);
            world.set_pods(name, pods);
        }
        world.after(0);
        world
    }

    fn plain(sites: &[&str]) -> Self {
        Self::new(&json!({}), &json!({}), sites)
    }

    fn site(&mut self, name: &str) -> &mut Site {
        self.sites.entry(name.to_owned()).or_default()
    }

    fn set_addresses(&mut self, name: &str, addresses: &str) {
        let site = self.site(name);
        site.has_source = true;
        site.addresses = normalized(addresses.split(' '));
        site.held.clone_from(&site.addresses);
    }

    /// Returns the endpoints of a Service in a cluster, by their workloads.
    fn endpoints(&mut self, name: &str, service: &str) -> &mut BTreeMap<String, i64> {
        &mut self
            .site(name)
            .backends
            .entry(service.to_owned())
            .or_default()
            .workloads
    }

    fn set_pods(&mut self, name: &str, pods: i64) {
        self.endpoints(name, "web").insert(WEB.to_owned(), pods);
        self.site(name).arrivals.clear();
        if pods > 0 {
            self.site(name).arrivals.insert(WEB.to_owned());
        }
    }

    fn status(&self) -> &GlobalEndpointStatus {
        self.endpoint.status.as_ref().unwrap()
    }

    fn target(&self, name: &str) -> &Target {
        self.status()
            .targets
            .iter()
            .find(|target| target.cluster == name)
            .unwrap()
    }

    /// Returns the reason and the message of the condition `Published`.
    fn published(&self) -> String {
        let published = condition::find(&self.status().conditions, PUBLISHED).unwrap();
        format!("{}: {}", published.reason, published.message)
    }

    fn inputs(&self) -> Inputs<'_> {
        let before = self.endpoint.status.clone().unwrap_or_default();
        let order = self
            .order
            .clone()
            .filter(|(name, _)| *name == before.hostname);
        Inputs {
            endpoint: &self.endpoint,
            source: SOURCE.to_owned(),
            has_source: true,
            sites: self.sites.clone(),
            templates: [WEB.to_owned(), SOURCE.to_owned()].into(),
            zone: zone::find(&self.zones, ("shop", &self.endpoint.spec.hostname), ""),
            former_zone: self.zones.iter().find(|zone| zone.name() == before.zone),
            store_id: "store",
            answer: order.map(|(_, order)| Answer {
                order,
                result: self.failure.clone().map_or(Ok(()), Err),
                served: self.foreign.map(|address| [address.to_owned()].into()),
            }),
            ttls: self.ttls,
            is_cut_off: self.is_cut_off,
            is_paused: self.is_paused,
            now: Timestamp::from_second(self.now).unwrap(),
        }
    }

    /// Lets some seconds pass, plans until nothing changes, and returns the shares.
    fn after(&mut self, seconds: i64) -> String {
        self.now += seconds;
        for _ in 0..20 {
            let plan = plan(&self.inputs());
            if self.endpoint.status.as_ref() != Some(&plan.status) {
                self.endpoint.status = Some(plan.status);
                continue;
            }
            let order = plan
                .order
                .map(|order| (plan.status.hostname.clone(), order));
            if let Some((_, order)) = &order
                && order.may_write
                && self.failure.is_none()
            {
                self.records = Some(order.records.clone());
            }
            if self.order == order {
                return describe_shares(&shares(&plan.status.targets));
            }
            self.order = order;
        }
        panic!("the plan does not settle");
    }

    fn may_leave_after(&mut self, seconds: i64) -> bool {
        self.site("a").leaving.insert(WEB.to_owned());
        self.site("a").is_moving = true;
        self.after(seconds);
        self.target("a").may_leave == [WEB]
    }
}
