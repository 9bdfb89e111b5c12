//! Judges each address of a source: which Service holds it, and whether requests to it arrive.

use std::{
    collections::{BTreeMap, BTreeSet},
    net::IpAddr,
    sync::Arc,
    time::Duration,
};

use evenkeel_shared::traffic::report::{
    Obstacle, ObstacleReason, ReportedAddress, ReportedService,
};
use jiff::Timestamp;
use k8s_openapi::apimachinery::pkg::apis::meta::v1::Time;

use super::{
    endpoints,
    objects::{self, Reference, items},
    path,
    watches::{Object, Reader},
};
use crate::client::RequestError;

/// The seconds that a load balancer may need after it has got its host name. AWS reports the name minutes before it serves.
const WARM_UP_SECONDS: i64 = 300;
/// The most addresses of one source that are reported.
const MAX_ADDRESSES: usize = 64;

/// An object whose status has the addresses at which requests enter the cluster.
pub(super) struct Entry {
    pub object: Arc<Object>,
    /// The ports by which the Service of its proxies is told from others with the same address. It is `None` for a Service, which holds
    /// its addresses itself.
    pub proxy_ports: Option<BTreeSet<i64>>,
    pub is_gateway: bool,
    /// Why it passes no requests on.
    pub obstacle: Option<Obstacle>,
}

pub(super) struct Addresses<'a> {
    pub reader: &'a mut Reader,
    /// The addresses of the last report, which remember their holders and their ages.
    pub before: &'a [ReportedAddress],
    pub now: Timestamp,
    pub found: BTreeMap<String, ReportedAddress>,
    pub holders: BTreeMap<String, ReportedService>,
}

fn full_name(object: &Object) -> String {
    format!("{}/{}", object.namespace, object.name)
}

fn service_obstacle(reason: ObstacleReason, holder: &str) -> Obstacle {
    Obstacle::new(reason, &format!("Service {holder}"))
}

impl Addresses<'_> {
    pub(super) async fn add(&mut self, entry: &Entry) -> Result<(), RequestError> {
        for value in objects::addresses(&entry.object.body)
            .into_iter()
            .take(MAX_ADDRESSES)
        {
            // Two Gateways may share an address, and one is enough.
            if self
                .found
                .get(value)
                .is_none_or(|known| known.obstacle.is_some())
            {
                let address = self.judge(entry, value).await?;
                self.found.insert(value.to_owned(), address);
            }
        }
        Ok(())
    }

    /// Adds the earlier addresses that their Services or Gateways still hold. An ingress controller clears the status of its Ingresses
    /// when it stops, and a route that gets another parent has none for a moment. The last cluster must not lose its records for that.
    pub(super) async fn add_unlisted(&mut self, source: Reference<'_>) -> Result<(), RequestError> {
        for earlier in self.before {
            if !self.found.contains_key(&earlier.value) && self.is_still_held(earlier).await? {
                let address = ReportedAddress {
                    obstacle: Some(Obstacle::new(
                        ObstacleReason::Unassigned,
                        &source.to_string(),
                    )),
                    ..earlier.clone()
                };
                self.found.insert(earlier.value.clone(), address);
            }
        }
        Ok(())
    }

    async fn is_still_held(&mut self, address: &ReportedAddress) -> Result<bool, RequestError> {
        let (kind, full_name) = match address.holder.as_str() {
            "" => ("Gateway", address.gateway.as_str()),
            holder => ("Service", holder),
        };
        let Some((namespace, name)) = full_name.split_once('/') else {
            return Ok(false);
        };
        let object = path::get(
            self.reader,
            Reference {
                kind,
                namespace,
                name,
            },
        )
        .await?;
        Ok(object.is_some_and(|object| {
            objects::addresses(&object.body).contains(&address.value.as_str())
        }))
    }

    async fn judge(&mut self, entry: &Entry, value: &str) -> Result<ReportedAddress, RequestError> {
        let earlier = self.before.iter().find(|address| address.value == value);
        let holders = match &entry.proxy_ports {
            Some(ports) => self.find_holders(value, ports).await?,
            None => vec![Arc::clone(&entry.object)],
        };
        let mut address = ReportedAddress {
            value: value.to_owned(),
            holder: holders.first().map_or_default(|holder| full_name(holder)),
            gateway: if entry.is_gateway {
                full_name(&entry.object)
            } else {
                String::new()
            },
            since: earlier.and_then(|earlier| earlier.since.clone()),
            obstacle: entry.obstacle.clone(),
        };
        // The status of an Ingress outlives its controller, and with it the load balancer.
        if let Some(earlier) = earlier
            && holders.is_empty()
            && !earlier.holder.is_empty()
        {
            address.holder.clone_from(&earlier.holder);
            address.obstacle = Some(service_obstacle(ObstacleReason::Released, &earlier.holder));
            return Ok(address);
        }
        if address.obstacle.is_none()
            && entry.proxy_ports.is_some()
            && !self.can_answer(&holders).await?
        {
            address.obstacle = Some(service_obstacle(
                ObstacleReason::NoEndpoints,
                &address.holder,
            ));
        }
        if value.parse::<IpAddr>().is_err() {
            let assigned = holders.first().unwrap_or(&entry.object).status_time;
            self.warm_up(&mut address, assigned);
        }
        Ok(address)
    }

    /// A host name is no newer than the last write of the status that has it.
    fn warm_up(&mut self, address: &mut ReportedAddress, assigned: Option<Timestamp>) {
        let now = Timestamp::from_second(self.now.as_second()).unwrap_or(self.now);
        let Time(since) = address
            .since
            .get_or_insert(Time(assigned.unwrap_or(now).min(now)));
        let left = since.as_second() + WARM_UP_SECONDS - now.as_second();
        if left > 0 && address.obstacle.is_none() {
            address.obstacle = Some(Obstacle::new(ObstacleReason::WarmingUp, &address.value));
            self.reader
                .read_again_within(Duration::from_secs(left.unsigned_abs()));
        }
    }

    /// Returns the LoadBalancer Services that have an address and one of some ports. Unrelated ones may share the address, as on k3s.
    async fn find_holders(
        &mut self,
        value: &str,
        ports: &BTreeSet<i64>,
    ) -> Result<Vec<Arc<Object>>, RequestError> {
        let has_port = |service: &Object| {
            let mut own =
                items(&service.body["spec"]["ports"]).filter_map(|port| port["port"].as_i64());
            ports.is_empty() || own.any(|port| ports.contains(&port))
        };
        let all = self.reader.load_balancers().await?;
        let holders = all.values().filter(|service| {
            objects::addresses(&service.body).contains(&value) && has_port(service)
        });
        Ok(holders.cloned().collect())
    }

    /// Records the endpoints of an address's holders, and returns whether one is ready. A cloud's own proxy has no Service, and that
    /// of Cilium has no pods, so neither can be judged.
    async fn can_answer(&mut self, holders: &[Arc<Object>]) -> Result<bool, RequestError> {
        if holders.is_empty()
            || holders
                .iter()
                .any(|holder| !holder.body["spec"]["selector"].is_object())
        {
            return Ok(true);
        }
        let mut has_ready_endpoint = false;
        for holder in holders {
            let mut workloads = endpoints::count(self.reader, holder).await?;
            for workload in &mut workloads {
                // Otherwise each of the proxy's pods would change the reports of all Ingresses.
                workload.ready = workload.ready.min(1);
                has_ready_endpoint |= workload.ready > 0;
            }
            let service = ReportedService {
                name: full_name(holder),
                work: holder.work.clone(),
                workloads,
            };
            self.holders.insert(service.name.clone(), service);
        }
        Ok(has_ready_endpoint)
    }
}
