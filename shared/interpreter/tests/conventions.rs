//! Replicas and dependencies of custom resources that have no script.

use evenkeel_interpreter::{Interpreter, Scale, builtin::prune::prune, script::Operation};
use serde_json::{Value, json};

use crate::{
    sandbox::{now, script},
    yaml,
};

const POD: &str = "{spec: {containers: [{resources: {requests: {cpu: 500m}}, envFrom: [{secretRef: {name: token}}]}]}}";

fn scale(field: &str) -> Scale {
    Scale {
        spec_replicas: format!("/spec/{field}"),
        status_replicas: format!("/status/{field}"),
    }
}

pub fn scaled(field: &str) -> Interpreter {
    Interpreter::new(Vec::new(), Some(scale(field)), true, now())
}

fn dependencies(object: &Value) -> Vec<String> {
    let found = Interpreter::default().dependencies(object).unwrap();
    found
        .iter()
        .map(|one| format!("{} {}/{}", one.kind, one.namespace, one.name))
        .collect()
}

#[test]
fn the_scale_subresource_and_the_pod_template_describe_a_workload() {
    let mut herd = yaml(&format!(
        "{{apiVersion: x.io/v1, kind: Herd, metadata: {{namespace: shop}}, spec: {{size: 6, worker: {POD}}}}}"
    ));
    let replicas = scaled("size").replicas(&herd).unwrap().unwrap();
    assert_eq!(
        (replicas.count, json!(replicas.requirements)),
        (6, json!({"resourceRequest": {"cpu": "500m"}}))
    );
    assert_eq!(dependencies(&herd), ["Secret shop/token"]);
    scaled("size").revise_replicas(&mut herd, 2).unwrap();
    assert_eq!(herd["spec"]["size"], 2);
    assert_eq!(scaled("replicas").replicas(&herd), Ok(None));

    herd["spec"]["groups"] = json!([{"template": yaml(&POD.replace("token", "other"))}]);
    assert_eq!(
        scaled("size")
            .replicas(&herd)
            .unwrap()
            .unwrap()
            .requirements,
        None
    );
    assert_eq!(
        dependencies(&herd),
        ["Secret shop/other", "Secret shop/token"]
    );
}

#[test]
fn replicas_that_a_script_counts_are_not_written_to_the_scale_subresource() {
    let counts = script(
        Operation::GetReplicas,
        "function GetReplicas(o) return o.spec.size + 1 end",
    );
    let interpreter = Interpreter::new(vec![counts], Some(scale("size")), true, now());
    let mut herd = yaml("{apiVersion: x.io/v1, kind: Herd, spec: {size: 2}}");
    interpreter.revise_replicas(&mut herd, 3).unwrap();
    assert_eq!(herd["spec"]["size"], 2);
    assert!(!interpreter.can_divide(&herd));
}

#[test]
fn a_custom_kind_does_not_get_the_rules_of_its_namesake() {
    let mut job = yaml(
        "{apiVersion: example.com/v1, kind: Job, spec: {parallelism: 3, ttlSecondsAfterFinished: 5}}",
    );
    assert_eq!(Interpreter::default().replicas(&job), Ok(None));
    prune(&mut job);
    assert_eq!(job["spec"]["ttlSecondsAfterFinished"], 5);
}

#[test]
fn a_helm_release_depends_on_its_source_and_its_values() {
    let release = yaml(
        "{apiVersion: helm.toolkit.fluxcd.io/v2, kind: HelmRelease, metadata: {namespace: shop}, spec: {serviceAccountName: flux,
          chart: {spec: {sourceRef: {kind: HelmRepository, name: charts}}}, valuesFrom: [{kind: Secret, name: values}]}}",
    );
    assert_eq!(
        dependencies(&release),
        [
            "HelmRepository shop/charts",
            "Secret shop/values",
            "ServiceAccount shop/flux"
        ]
    );
}
