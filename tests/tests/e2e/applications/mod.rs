//! Custom resources, Helm charts, GitOps tools and the way over from Karmada, on real members.

mod add_ons;
mod argo_cd;
mod charts;
mod custom_resources;
mod gitops;
mod import;
mod jobs;
mod karmada;
mod scripts;

use serde_json::Value;

use super::delivery::fixture::{ApiServer, Fleet, WIDGET_CRD, policy};

const WIDGET: &str = "$NS.test/v1/widgets/web";
const WIDGETS: &str = "$NS.test/v1/Widget";
const STATUS: &str = "status: {}";
const STATUS_AND_SCALE: &str =
    "status: {}, scale: {specReplicasPath: .spec.size, statusReplicasPath: .status.size}";
const ONE_TO_TWO: &str = "replicaScheduling: {replicaSchedulingType: Divided, weightPreference: {staticWeightList: [
    {targetCluster: {clusterNames: [m1]}, weight: 1}, {targetCluster: {clusterNames: [m2]}, weight: 2}]}}";

/// Returns a CRD for the kind `Widget`, whose objects may hold anything.
fn crd(subresources: &str) -> String {
    format!(
        "{{apiVersion: apiextensions.k8s.io/v1, kind: CustomResourceDefinition, metadata: {{name: widgets.$NS.test}},
        spec: {{group: $NS.test, scope: Namespaced, names: {{kind: Widget, plural: widgets}}, versions: [
            {{name: v1, served: true, storage: true, subresources: {{{subresources}}},
              schema: {{openAPIV3Schema: {{type: object, x-kubernetes-preserve-unknown-fields: true}}}}}}]}}}}"
    )
}

fn widget(spec: &str) -> String {
    format!("{{apiVersion: $NS.test/v1, kind: Widget, metadata: {{name: web}}, spec: {{{spec}}}}}")
}

/// Returns a customization of Widgets with a script for each field.
fn customization(name: &str, scripts: &[(&str, &str)]) -> String {
    let scripts: Vec<_> = scripts
        .iter()
        .map(|(field, source)| format!("{field}: {{luaScript: {}}}", Value::from(*source)))
        .collect();
    format!(
        "{{apiVersion: config.karmada.io/v1alpha1, kind: ResourceInterpreterCustomization, metadata: {{name: {name}}},
        spec: {{target: {{apiVersion: $NS.test/v1, kind: Widget}}, customizations: {{{}}}}}}}",
        scripts.join(", ")
    )
}

impl Fleet {
    /// Installs a CRD of Widgets, and waits until the scheduler knows that all members serve them.
    async fn install(&self, crd: &str) {
        self.hub.apply(crd).await;
        let names: Vec<_> = self
            .members
            .iter()
            .map(|member| member.name.as_str())
            .collect();
        let kind = "apiextensions.k8s.io/v1/CustomResourceDefinition";
        self.hub
            .apply(&policy(
                "ClusterPropagationPolicy",
                "crds",
                kind,
                &names.join(", "),
                "",
                "",
            ))
            .await;
        self.hub
            .wait_for_condition(WIDGET_CRD, "Established", "True")
            .await;
        for member in &self.members {
            let cluster = format!("/cluster.karmada.io/v1alpha1/clusters/{}", member.name);
            self.hub
                .wait_for_text(&cluster, &format!("{}.test/v1", self.members[0].namespace))
                .await;
        }
    }
}

impl ApiServer {
    /// Writes the status of the Widget, as its controller would.
    async fn report(&self, mut status: Value) {
        status["observedGeneration"] = self.wait_for_object(WIDGET).await["metadata"]["generation"]
            .to_string()
            .into();
        self.patch(
            &format!("{WIDGET}/status"),
            serde_json::json!({"status": status}),
        )
        .await;
    }
}
