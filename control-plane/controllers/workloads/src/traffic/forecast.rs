//! Adds to a simulation what would become of the requests for each GlobalEndpoint.

use std::collections::{BTreeMap, BTreeSet};

use evenkeel_planner::observe::copy::available_pods;
use evenkeel_shared::{
    condition,
    simulation::{SimulatedCluster, SimulatedWorkload},
    traffic::{AVAILABLE, DNSZone, GlobalEndpoint, GlobalEndpointStatus, TrafficEffect},
};
use evenkeel_store::{Key, ListQuery, Scope};
use evenkeel_traffic::{
    forecast::{Forecast, Prospect, forecast, shares},
    input::Inputs,
    site::Readiness,
    zone::Refusal,
};

use super::sites;
use crate::propagation::{Scheduler, template_entry, templates_behind};

/// The fleet after the simulated change.
struct Outlook<'a> {
    scheduler: &'a Scheduler,
    moved: BTreeMap<&'a Key, &'a SimulatedWorkload>,
    lost: BTreeSet<&'a str>,
    is_cut_off: bool,
}

/// Returns the GlobalEndpoints whose shares would change, or whose requests would be lost.
pub fn effects(
    scheduler: &Scheduler,
    losses: &[SimulatedCluster],
    workloads: &[(Key, SimulatedWorkload)],
) -> Vec<(Key, TrafficEffect)> {
    let lost = losses.iter().filter(|cluster| cluster.lost);
    let mut outlook = Outlook {
        scheduler,
        moved: workloads
            .iter()
            .map(|(key, workload)| (key, workload))
            .collect(),
        lost: lost.map(|cluster| cluster.name.as_str()).collect(),
        is_cut_off: false,
    };
    let newly_lost = outlook
        .lost
        .iter()
        .filter(|name| outlook.is_ready_now(name))
        .count();
    outlook.is_cut_off = scheduler.is_cut_off_without(newly_lost);

    let listing = scheduler.store().list(
        &Scope::all(super::endpoints()),
        &ListQuery::default(),
        &|_| true,
    );
    let mut effects = Vec::new();
    for object in listing.map_or_default(|listing| listing.objects) {
        if let Ok(endpoint) = serde_json::from_slice::<GlobalEndpoint>(&object.json)
            && let Some(effect) = outlook.effect(&endpoint)
        {
            effects.push((object.key.clone(), effect));
        }
    }
    effects
}

impl Outlook<'_> {
    fn is_ready_now(&self, cluster: &str) -> bool {
        let summary = self.scheduler.fleet().get(cluster);
        summary.is_some_and(|cluster| cluster.view.ready && !cluster.terminating)
    }

    fn effect(&self, endpoint: &GlobalEndpoint) -> Option<TrafficEffect> {
        let status = endpoint
            .status
            .as_ref()
            .filter(|status| !status.hostname.is_empty())?;
        let is_concerned = status
            .targets
            .iter()
            .any(|target| self.lost.contains(target.cluster.as_str()))
            || templates_behind(endpoint)
                .iter()
                .any(|key| self.moved.contains_key(key));
        if !is_concerned {
            return None;
        }
        let before = shares(&status.targets);
        let after = self.forecast(endpoint, status);
        let stays_in_lost = after
            .shares
            .iter()
            .any(|share| self.lost.contains(share.cluster.as_str()));
        let is_available = condition::find(&status.conditions, AVAILABLE)
            .is_some_and(|available| available.status == "True");
        let message = match after.outage {
            None if stays_in_lost => {
                "Requests would still go to a lost cluster, because so many fail that the control plane seems cut off.".to_owned()
            }
            Some(why) if is_available => format!("Requests would fail. {why}"),
            _ if before == after.shares => return None,
            _ => String::new(),
        };
        Some(TrafficEffect {
            namespace: endpoint.namespace().to_owned(),
            name: endpoint.name().to_owned(),
            hostname: endpoint.spec.hostname.clone(),
            before,
            after: after.shares,
            message,
        })
    }

    fn forecast(&self, endpoint: &GlobalEndpoint, status: &GlobalEndpointStatus) -> Forecast {
        let observed = sites::observe(self.scheduler, endpoint);
        let entry = |template| template_entry(template, endpoint.namespace());
        let mut prospects = BTreeMap::<String, Prospect>::new();
        for cluster in observed.sites.keys() {
            prospects.entry(cluster.clone()).or_default();
        }
        for template in &observed.templates {
            self.add_template(&mut prospects, template, &entry(template));
        }
        // An ingress controller is in clusters that have nothing else of the GlobalEndpoint's.
        let followed: Vec<_> = observed.followed.iter().map(entry).collect();
        prospects.retain(|cluster, prospect| {
            observed.sites.contains_key(cluster)
                || followed
                    .iter()
                    .any(|template| prospect.templates.contains_key(template))
        });
        for (cluster, prospect) in &mut prospects {
            if self.lost.contains(cluster.as_str()) || !self.is_ready_now(cluster) {
                prospect.readiness = Readiness::Unknown;
            }
        }
        let zone: Option<DNSZone> = super::read(
            self.scheduler.store(),
            &Key::new(super::zones(), None, &status.zone),
        );
        let zone = zone.as_ref();
        let inputs = Inputs {
            // The change may create the source.
            has_source: true,
            is_cut_off: self.is_cut_off,
            ..observed.inputs(self.scheduler, endpoint, zone.ok_or(Refusal::NoZone), zone)
        };
        forecast(&inputs, &prospects)
    }

    /// Adds a template to the clusters that would have it.
    fn add_template(
        &self,
        prospects: &mut BTreeMap<String, Prospect>,
        template: &Key,
        entry: &str,
    ) {
        let works = self.scheduler.live_works(template);
        let mut pods: BTreeMap<_, _> = works
            .iter()
            .map(|(cluster, work)| (cluster, available_pods(work)))
            .collect();
        if let Some(effect) = self.moved.get(template) {
            for target in &effect.before {
                if effect.after.iter().all(|kept| kept.name != target.name) {
                    pods.remove(&target.name);
                }
            }
            // A DaemonSet has no count of replicas.
            let is_uncounted = effect
                .after
                .iter()
                .chain(&effect.before)
                .all(|target| target.replicas == 0);
            for target in effect
                .after
                .iter()
                .filter(|target| !effect.before.contains(target))
            {
                pods.insert(
                    &target.name,
                    if is_uncounted {
                        1
                    } else {
                        target.replicas.into()
                    },
                );
                prospects
                    .entry(target.name.clone())
                    .or_default()
                    .changed
                    .insert(entry.to_owned());
            }
        }
        for (cluster, count) in pods {
            prospects
                .entry(cluster.clone())
                .or_default()
                .templates
                .insert(entry.to_owned(), count);
        }
    }
}
