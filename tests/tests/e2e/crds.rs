//! kubectl with a CustomResourceDefinition, and with the OpenAPI schemas of the built-in kinds.

use evenkeel_tests::harness::{ControlPlane, Timings};

const CRD: &str = r"
apiVersion: apiextensions.k8s.io/v1
kind: CustomResourceDefinition
metadata: {name: crons.example.org}
spec:
  group: example.org
  scope: Namespaced
  names: {plural: crons, kind: Cron, shortNames: [cr]}
  versions:
  - name: v1
    served: true
    storage: true
    subresources:
      status: {}
      scale: {specReplicasPath: .spec.replicas, statusReplicasPath: .status.replicas}
    additionalPrinterColumns:
    - {name: Spec, type: string, jsonPath: .spec.cronSpec}
    - {name: Replicas, type: integer, jsonPath: .spec.replicas}
    schema:
      openAPIV3Schema:
        type: object
        description: Runs something now and then.
        properties:
          spec:
            type: object
            required: [cronSpec]
            x-kubernetes-validations:
            - {rule: self.replicas <= 5, message: at most five}
            properties:
              cronSpec: {type: string, description: When it runs.}
              replicas: {type: integer, default: 1, description: How many run.}
          status: {type: object, x-kubernetes-preserve-unknown-fields: true}
";

fn cron(spec: &str) -> String {
    format!(
        "apiVersion: example.org/v1\nkind: Cron\nmetadata: {{name: c, namespace: default}}\nspec: {spec}\n"
    )
}

#[tokio::test(flavor = "multi_thread")]
async fn a_custom_resource_works_like_a_built_in_one() {
    let control_plane = ControlPlane::start_with(Timings::DEFAULT, &[]).await;
    let kubectl = control_plane.kubectl();
    kubectl.ok_with(&["apply", "-f", "-"], CRD).await;
    let wait = [
        "wait",
        "--for=condition=Established",
        "crd/crons.example.org",
        "--timeout=20s",
    ];
    kubectl.ok(&wait).await;

    let explained = kubectl.ok(&["explain", "crons.spec.cronSpec"]).await;
    assert!(explained.contains("When it runs."), "{explained}");
    let valid = cron("{cronSpec: '* * * * *'}");
    kubectl.ok_with(&["apply", "-f", "-"], &valid).await;
    let table = kubectl.ok(&["get", "cr", "c", "--no-headers"]).await;
    let cells = table.split_whitespace().collect::<Vec<_>>();
    assert_eq!(cells[..7], ["c", "*", "*", "*", "*", "*", "1"], "{table}");

    // An invalid object is rejected, and the error names the field or the rule.
    for (spec, expected) in [
        (
            "{cronSpec: x, replica: 2}",
            "unknown field \"spec.replica\"",
        ),
        (
            "{cronSpec: 5}",
            "spec.cronSpec in body must be of type string",
        ),
        ("{cronSpec: x, replicas: 6}", "at most five"),
    ] {
        let command = kubectl.run_with(&["apply", "-f", "-"], &cron(spec)).await;
        assert_ne!(command.code, Some(0), "{spec}");
        assert!(
            command.stderr.contains(expected),
            "{spec}: {}",
            command.stderr
        );
    }
    let changed = cron("{cronSpec: '@daily'}");
    let shown = kubectl.run_with(&["diff", "-f", "-"], &changed).await;
    assert_eq!(shown.code, Some(1), "{}", shown.stderr);
    assert!(
        shown.stdout.contains("+  cronSpec: '@daily'"),
        "{}",
        shown.stdout
    );
    kubectl.ok(&["scale", "cron", "c", "--replicas=3"]).await;
    let replicas = kubectl
        .ok(&["get", "cr", "c", "-o", "jsonpath={.spec.replicas}"])
        .await;
    assert_eq!(replicas, "3");

    kubectl.ok(&["delete", "crd", "crons.example.org"]).await;
    let gone = kubectl.fails(&["get", "crons.example.org"]).await;
    assert!(
        gone.contains("the server doesn't have a resource type"),
        "{gone}"
    );
}

#[tokio::test(flavor = "multi_thread")]
async fn kubectl_explains_kubernetes_and_karmada_kinds() {
    let control_plane = ControlPlane::start_with(Timings::DEFAULT, &[]).await;
    let kubectl = control_plane.kubectl();
    for (path, expected) in [
        ("deployment.spec.replicas", "Number of desired pods"),
        ("cronjob.spec.schedule", "The schedule in Cron format"),
        ("crd.spec.names.kind", "kind"),
        ("cluster.spec.syncMode", "Push"),
        ("propagationpolicy.spec.placement", "clusterAffinity"),
        ("work.spec.workload", "manifests"),
    ] {
        let explained = kubectl.ok(&["explain", path]).await;
        assert!(explained.contains(expected), "{path}: {explained}");
    }
    let deployment = "apiVersion: apps/v1\nkind: Deployment\nmetadata: {name: d}\nspec: {replica: 1, \
        selector: {matchLabels: {a: b}}, template: {metadata: {labels: {a: b}}, spec: {containers: [{name: c, image: i}]}}}\n";
    let rejected = kubectl.run_with(&["apply", "-f", "-"], deployment).await;
    assert!(
        rejected.stderr.contains("unknown field \"spec.replica\""),
        "{}",
        rejected.stderr
    );
}
