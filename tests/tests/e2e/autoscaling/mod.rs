//! FederatedHPA and CronFederatedHPA.

mod admission;
mod fleet;
mod metrics_api;
mod parity;

const AUTOSCALER: &str = "autoscaling.karmada.io/v1alpha1/federatedhpas/web";
const CRON: &str = "autoscaling.karmada.io/v1alpha1/cronfederatedhpas/web";
const TARGET: &str = "scaleTargetRef: {apiVersion: apps/v1, kind: Deployment, name: web}";

/// Returns an object `web` of one of the two kinds. `spec` has its fields in YAML's flow style.
fn object(kind: &str, spec: &str) -> String {
    format!(
        "{{apiVersion: autoscaling.karmada.io/v1alpha1, kind: {kind}, metadata: {{name: web}}, spec: {{{spec}}}}}"
    )
}

/// Returns the FederatedHPA of the Deployment `web`.
fn autoscaler(spec: &str) -> String {
    object("FederatedHPA", &format!("{TARGET}, {spec}"))
}
