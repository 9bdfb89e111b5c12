//! Names what has happened to an application, so that a known violation is told from a new one of the same rule.

use std::collections::BTreeSet;

use super::Checker;
use crate::history::{
    Behaviour, Cluster,
    app::{Mode, Start},
    intent::{Intent, Written},
};

impl Checker {
    /// Returns the settings, and what was ever true of an application and of `cluster`, or of any cluster without one.
    pub(super) fn circumstances(&self, app: &str, cluster: Option<Cluster>) -> BTreeSet<String> {
        let mut all = BTreeSet::new();
        for intent in self.intent.since(0) {
            if let Some(written) = intent.apps.get(app) {
                all.insert(format!("{:?}", written.app.kind));
                all.extend(of_application(intent, written).map(str::to_owned));
            }
            let is_meant = |other: &Cluster| cluster.is_none_or(|cluster| cluster == *other);
            let behaviours = intent.behaviours.iter().filter(|(other, behaviour)| {
                is_meant(other)
                    && !matches!(behaviour, Behaviour::BreaksPods(broken) if broken != app)
            });
            all.extend(behaviours.filter_map(|(_, behaviour)| {
                Some(format!("{behaviour:?}").split('(').next()?.to_owned())
            }));
            let faults = [
                (intent.cut_off.iter().any(is_meant), "CutOff"),
                (intent.draining.iter().any(is_meant), "Drain"),
                (
                    intent.autoscalers.keys().any(|(scaled, _)| scaled == app),
                    "Autoscaler",
                ),
            ];
            all.extend(present(faults).map(str::to_owned));
        }
        all.extend(
            self.setup
                .settings
                .iter()
                .map(|setting| format!("{setting:?}")),
        );
        let accident = self.setup.accident.map(|one| format!("{one:?}"));
        all.extend(accident.and_then(|name| Some(name.split('(').next()?.to_owned())));
        if self.was_preempted(app, None, 0) {
            all.insert("Preempted".to_owned());
        }
        if self.intent.now().deleted.contains_key(app) {
            all.insert("Deleted".to_owned());
        }
        all
    }
}

fn present<const N: usize>(names: [(bool, &'static str); N]) -> impl Iterator<Item = &'static str> {
    names
        .into_iter()
        .filter_map(|(holds, name)| holds.then_some(name))
}

fn of_application(intent: &Intent, written: &Written) -> impl Iterator<Item = &'static str> {
    let (app, policy) = (&written.app, &written.app.policy);
    let quota = intent.quotas.get(&app.team());
    present([
        (policy.mode == Mode::Duplicated, "Duplicated"),
        (matches!(policy.mode, Mode::Weighted(_)), "StaticWeights"),
        (policy.mode.uses_capacity(), "ByCapacity"),
        (matches!(policy.mode, Mode::Zones { .. }), "TopologySpread"),
        (policy.terms.len() > 1, "AffinityTerms"),
        (policy.spread.is_some(), "ClusterSpread"),
        (
            policy.spread.is_some_and(|(least, _)| least > 1),
            "MinGroups",
        ),
        (policy.grouped, "AffinityGroup"),
        (policy.selects_dependencies, "SelectedDependencies"),
        (policy.strategy.is_some(), "Strategy"),
        (policy.application_failover, "ApplicationFailover"),
        (policy.directly, "Directly"),
        (app.lazy, "Lazy"),
        (app.is_fleet_autoscaled, "FederatedHPA"),
        (app.storage, "EphemeralStorage"),
        (app.gpu, "Gpu"),
        (app.millicpus >= 1000, "LargePods"),
        (app.instance_type.is_some(), "NodeSelector"),
        (app.image.start == Start::Slow, "SlowImage"),
        (app.image.start == Start::Never, "BrokenImage"),
        (app.partition > 0, "Partition"),
        (intent.suspended.contains_key(&app.name), "Suspension"),
        (app.replicas == 0, "ScaledToZero"),
        (written.incarnation > 0, "Recreated"),
        (quota.is_some(), "Quota"),
        (
            quota.is_some_and(|quota| quota.per_cluster.is_some()),
            "StaticAssignment",
        ),
        (intent.restrictions.contains_key(&app.team()), "Restriction"),
    ])
}
