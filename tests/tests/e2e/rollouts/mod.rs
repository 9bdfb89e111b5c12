//! Staged rollouts and the history of workloads, on real members.

mod dependencies;
mod gates;
mod history;
mod input;
mod kinds;
mod services;
mod stages;

pub const ROLLOUT: &str = "rollout.evenkeel.io/v1alpha1/stagedrollouts/web-deployment";
const SNAPSHOTS: &str = "/rollout.evenkeel.io/v1alpha1/rolloutsnapshots";
pub const IMAGE: &str = "/spec/template/spec/containers/0/image";

/// Returns the RolloutStrategy `staged`. `canary` and `production` are further fields of its stages, and `spec` of its spec.
pub fn strategy(canary: &str, production: &str, spec: &str) -> String {
    format!(
        "{{apiVersion: rollout.evenkeel.io/v1alpha1, kind: RolloutStrategy, metadata: {{name: staged}}, spec: {{stages: [
          {{name: canary, labelSelector: {{matchLabels: {{ring: canary}}}}, {canary}}},
          {{name: production, labelSelector: {{}}, {production}}}], {spec}}}}}"
    )
}

fn approval(revision: i64, stage: &str) -> String {
    format!(
        "{{apiVersion: rollout.evenkeel.io/v1alpha1, kind: RolloutApproval, metadata: {{name: web}},
          spec: {{rolloutName: web-deployment, revision: {revision}, stage: {stage}}}}}"
    )
}
