//! The disruption controller of the model, for budgets with a number as `maxUnavailable`.

use serde_json::json;

use super::view::View;

pub fn reconcile_all(view: &mut View<'_>) {
    for budget in view.all("poddisruptionbudgets").to_vec() {
        let app = budget.key.name();
        let pods = || {
            view.all("pods")
                .iter()
                .filter(|one| one.pod.as_ref().is_some_and(|pod| pod.app == app))
        };
        let mut workloads = view
            .all("deployments")
            .iter()
            .chain(view.all("statefulsets"));
        let workload = workloads.find(|one| one.key.name() == app && pods().next().is_some());
        let expected = workload.map_or(0, |one| one.count("/spec/replicas"));
        let healthy = pods().filter(|pod| pod.serves()).count();
        let desired = expected.saturating_sub(budget.count("/spec/maxUnavailable"));
        let status = json!({
            "observedGeneration": budget.object["metadata"]["generation"], "expectedPods": expected, "currentHealthy": healthy,
            "desiredHealthy": desired, "disruptionsAllowed": healthy.min(expected).saturating_sub(desired),
        });
        view.set_status(&budget, status);
    }
}
