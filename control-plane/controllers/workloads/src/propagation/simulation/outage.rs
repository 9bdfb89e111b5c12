//! What a FleetUpgrade asks the scheduler about a cluster.

use std::sync::Arc;

use evenkeel_explain::simulation::losses;
use evenkeel_shared::{
    moves::DRAIN_LEAVE_DATA,
    simulation::{Losses, SimulatedWorkload},
    well_known::{NO_EXECUTE, TAINT_DRAIN},
};
use k8s_openapi::api::core::v1::Taint;

use super::{Assumptions, Failure, SIMULATION, Simulations, run};

impl Simulations {
    /// Returns the effects of an outage of clusters on what it may harm, or `None` while the scheduler is starting. A drain also moves the workloads that
    /// failover would not.
    pub fn of_outage(
        &self,
        mut clusters: Vec<String>,
        is_drained: bool,
    ) -> Option<Result<Vec<SimulatedWorkload>, String>> {
        let scheduler = self.scheduler()?;
        let mut assumed = Assumptions::new(&scheduler);
        assumed.drains_first = is_drained;
        clusters.retain(|name| assumed.fleet.iter().any(|view| view.name == *name));
        for view in assumed
            .fleet
            .iter_mut()
            .filter(|view| is_drained && clusters.contains(&view.name))
        {
            let view = Arc::make_mut(view);
            view.taints.push(Taint {
                key: TAINT_DRAIN.to_owned(),
                effect: NO_EXECUTE.to_owned(),
                // The drain itself asks for that.
                value: Some(DRAIN_LEAVE_DATA.to_owned()),
                ..Taint::default()
            });
            losses::expire_tolerations(view);
        }
        assumed.lose(
            &scheduler,
            &Losses {
                clusters,
                domains: Vec::new(),
            },
        );
        assumed.omit_unharmed(&scheduler.inputs);
        Some(match run::simulate(&scheduler, &mut assumed, SIMULATION) {
            Ok(effects) => Ok(effects.into_iter().map(|(_, effect)| effect).collect()),
            Err(Failure::TooLarge(why)) => Err(why),
            Err(Failure::Error(error)) => Err(error.message),
        })
    }

    /// Returns whether a cluster has been Ready for so long that failover believes the health of its workloads.
    pub fn trusts_reports_of(&self, cluster: &str) -> bool {
        self.scheduler().is_some_and(|scheduler| {
            let recent = scheduler
                .inputs
                .eviction_gate
                .recently_ready([cluster.to_owned()].iter());
            recent.remaining_seconds(cluster).is_none()
        })
    }
}
