//! What metric checks, the preflight and the order between policies add to a history's objects.

use serde_json::{Value, json};

use super::{
    Cluster, Setting, Setup, Team,
    app::{App, Image},
    intent::Intent,
    manifests::workload,
};

/// The member that rejects the dry run of some pods.
pub const STRICT_CLUSTER: Cluster = Cluster(2);

impl Image {
    /// Returns whether its pods have a high error rate, although they are Ready.
    pub fn errs(self) -> bool {
        self.version % 3 == 2
    }

    /// Returns whether [`STRICT_CLUSTER`] rejects its pods.
    pub fn is_rejected(self) -> bool {
        self.version % 4 == 3
    }
}

/// Returns the Deployment on which the applications of a team depend. Each of their releases gives it a new image.
pub fn base(intent: &Intent, team: Team) -> App {
    let apps = intent.apps.values().chain(intent.deleted.values());
    let versions = apps
        .filter(|one| one.app.team() == team)
        .map(|one| one.app.image.version);
    App {
        name: format!("base-{team}"),
        team: team.0,
        replicas: 1,
        image: Image {
            version: versions.sum(),
            ..Image::default()
        },
        ..App::default()
    }
}

/// Returns the objects that the gates need. They are applied before the applications.
pub(super) fn objects(setup: &Setup, intent: &Intent) -> Vec<Value> {
    let mut objects = Vec::new();
    if setup.has(Setting::MetricChecks) {
        objects.push(json!({
            "apiVersion": "rollout.evenkeel.io/v1alpha1", "kind": "MetricProvider", "metadata": {"name": "local"},
            "spec": {"service": {"namespace": "monitoring", "name": "prometheus", "port": 9090}},
        }));
    }
    for team in Team::ALL
        .into_iter()
        .filter(|_| setup.has(Setting::Ordered))
    {
        let mut deployment = workload(&base(intent, team));
        let pod = &mut deployment["spec"]["template"]["spec"];
        *pod = json!({"containers": pod["containers"]});
        let name = &deployment["metadata"]["name"];
        objects.push(json!({
            "apiVersion": "policy.karmada.io/v1alpha1", "kind": "PropagationPolicy", "metadata": {"name": name, "namespace": team.to_string()},
            "spec": {
                "resourceSelectors": [{"apiVersion": "apps/v1", "kind": "Deployment", "name": name}],
                "placement": {"clusterTolerations": [{"operator": "Exists"}]},
            },
        }));
        objects.push(deployment);
    }
    objects
}

/// Adds the checks and the preflight to the spec of a strategy.
pub fn extend_strategy(setup: &Setup, spec: &mut Value) {
    if setup.has(Setting::Preflight) {
        spec["preflight"] = true.into();
    }
    let stages = spec["stages"].as_array_mut().into_iter().flatten();
    for stage in stages.filter(|one| setup.has(Setting::MetricChecks) && one["soak"].is_string()) {
        stage["checks"] = json!([{
            "name": "errors", "provider": "local", "query": r#"errors{app="${workload.name}"}"#, "max": 0.1, "interval": "5s", "failureLimit": 1,
        }]);
    }
}
