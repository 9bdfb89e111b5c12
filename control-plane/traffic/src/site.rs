//! What the control plane knows of a GlobalEndpoint's source in one cluster. An agent's report concerns its own cluster only.

use std::collections::{BTreeMap, BTreeSet};

use evenkeel_shared::traffic::report::{
    EndpointReportStatus, Obstacle, ObstacleReason, ReportedService,
};

use crate::{address::normalized, zone::is_ip};

/// What the control plane knows of a cluster's health.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub enum Readiness {
    #[default]
    Ready,
    /// Its agent is silent.
    Unknown,
    /// Its agent reports a failure, or the cluster is leaving the fleet.
    Down,
}

/// Where an object in a report comes from.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum Origin {
    /// No Work has delivered it.
    Member,
    /// A template, by its entry in `status.templates`.
    Template(String),
    /// Its Work is being deleted or has no replicas, which the report may not show yet.
    Ending,
}

/// What an object is to the requests.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Role {
    /// Its pods answer them.
    Workload,
    /// It passes them on.
    Route,
}

/// The endpoints of one Service.
#[derive(Clone, Debug, Default)]
pub struct Service {
    pub template: Option<String>,
    /// The ready endpoints of each template that has any endpoints. The Service's own name stands for all other workloads.
    pub workloads: BTreeMap<String, i64>,
}

impl Service {
    fn read(
        reported: &ReportedService,
        role: Role,
        origin: &mut impl FnMut(&str, Role) -> Origin,
    ) -> Self {
        let mut service = Self::default();
        match origin(&reported.work, Role::Route) {
            Origin::Ending => return service,
            Origin::Template(template) => service.template = Some(template),
            Origin::Member => {}
        }
        for workload in &reported.workloads {
            let name = match origin(&workload.work, role) {
                Origin::Ending => continue,
                Origin::Template(template) => template,
                Origin::Member => reported.name.clone(),
            };
            service
                .workloads
                .insert(name, workload.ready.clamp(0, i32::MAX.into()));
        }
        service
    }

    /// Returns the workloads that have ready endpoints once some templates have gone.
    pub(crate) fn ready_without(&self, gone: &BTreeSet<String>) -> BTreeMap<&str, i64> {
        let mut ready = BTreeMap::new();
        if self
            .template
            .as_ref()
            .is_some_and(|template| gone.contains(template))
        {
            return ready;
        }
        for (workload, count) in &self.workloads {
            if *count > 0 && !gone.contains(workload) {
                ready.insert(workload.as_str(), *count);
            }
        }
        ready
    }
}

#[derive(Clone, Debug, Default)]
pub struct Site {
    pub readiness: Readiness,
    /// Whether a policy places the source in the cluster.
    pub has_source: bool,
    /// It is set while there is no current report, to the agent's error if it has one.
    pub unreported: Option<String>,
    /// The addresses that are the cluster's own, whether or not they answer.
    pub held: Vec<String>,
    /// Those at which requests arrive.
    pub addresses: Vec<String>,
    /// Whether all of those are new host names.
    pub is_warming_up: bool,
    /// Why there is none.
    pub obstacle: Option<Obstacle>,
    /// The templates of the Gateways and ListenerSets.
    pub gateways: BTreeSet<String>,
    /// The Services of the proxies that hold the addresses and answer.
    pub holders: Vec<Service>,
    /// The Services that get the requests, by name.
    pub backends: BTreeMap<String, Service>,
    pub has_other_backends: bool,
    /// Whether its Ingress would not answer for the name itself.
    pub lacks_rule: bool,
    /// The workloads behind the source that have available pods here. A move waits for those, and nothing is published for them.
    pub arrivals: BTreeSet<String>,
    /// The templates that only traffic keeps in the cluster.
    pub leaving: BTreeSet<String>,
    /// Whether a move takes a workload out of the cluster, ready or not.
    pub is_moving: bool,
}

impl Site {
    /// Takes a report. `origin` is given the name of a Work, which may be empty.
    pub fn read(
        &mut self,
        report: &EndpointReportStatus,
        origin: &mut impl FnMut(&str, Role) -> Origin,
    ) {
        let held = report
            .addresses
            .iter()
            .filter(|address| !address.is(&ObstacleReason::Released));
        self.held = normalized(held.map(|address| address.value.as_str()));
        let open = report
            .addresses
            .iter()
            .filter(|address| address.obstacle.is_none());
        self.addresses = normalized(open.map(|address| address.value.as_str()));
        if self.addresses.is_empty() {
            let new = report
                .addresses
                .iter()
                .filter(|address| address.is(&ObstacleReason::WarmingUp));
            self.addresses = normalized(new.map(|address| address.value.as_str()));
            self.is_warming_up = self.addresses.iter().any(|address| !is_ip(address));
        }
        let of_address = || {
            report
                .addresses
                .iter()
                .find_map(|address| address.obstacle.clone())
        };
        self.obstacle = report.obstacle.clone().or_else(of_address);

        for work in &report.gateway_works {
            match origin(work, Role::Route) {
                Origin::Template(template) => drop(self.gateways.insert(template)),
                Origin::Ending => self.close(ObstacleReason::NotFound, "Gateway"),
                Origin::Member => {}
            }
        }
        for reported in &report.holders {
            let holder = Service::read(reported, Role::Route, origin);
            // The addresses of a holder without ready endpoints have their obstacle already.
            if reported
                .workloads
                .iter()
                .all(|workload| workload.ready <= 0)
            {
                continue;
            }
            if holder.ready_without(&BTreeSet::new()).is_empty() {
                self.close(
                    ObstacleReason::NoEndpoints,
                    &format!("Service {}", reported.name),
                );
            }
            self.holders.push(holder);
        }
        for backend in &report.backends {
            self.backends.insert(
                backend.name.clone(),
                Service::read(backend, Role::Workload, origin),
            );
        }
        self.has_other_backends = report.has_other_backends;
        self.lacks_rule = report.lacks_rule;
    }

    pub(crate) fn close(&mut self, reason: ObstacleReason, object: &str) {
        self.addresses.clear();
        self.obstacle = Some(Obstacle::new(reason, object));
    }

    /// Returns whether requests still get past all Gateways and proxies once some templates have gone.
    pub(crate) fn has_proxies_without(&self, gone: &BTreeSet<String>) -> bool {
        let has_pods = |holder: &Service| !holder.ready_without(gone).is_empty();
        self.gateways.is_disjoint(gone) && self.holders.iter().all(has_pods)
    }
}
