//! The phases, the pods and the dependencies of jobs, from the table, the conventions and scripts.

use evenkeel_interpreter::{
    Interpreter, builtin::prune::prune, jobs::abridged_status, pod_sets::PodCount,
    script::Operation,
};
use evenkeel_shared::job::JobPhase;
use jiff::SignedDuration;
use serde_json::{Value, json};

use crate::{
    conventions::scaled,
    sandbox::{now, script},
    yaml,
};

const JOB: &str = "batch/v1/Job";
const JOB_SET: &str = "jobset.x-k8s.io/v1alpha2/JobSet";
const GROUPS: &str = "leaderworkerset.x-k8s.io/v1/LeaderWorkerSet";
const RAY_JOB: &str = "ray.io/v1/RayJob";
const PYTORCH: &str = "kubeflow.org/v1/PyTorchJob";
const TRAIN_JOB: &str = "trainer.kubeflow.org/v1alpha1/TrainJob";
const SPARK: &str = "sparkoperator.k8s.io/v1beta2/SparkApplication";
const WORKFLOW: &str = "argoproj.io/v1alpha1/Workflow";
const VOLCANO: &str = "batch.volcano.sh/v1alpha1/Job";
const UNKNOWN: &str = "example.com/v1/Herd";

/// Builds an object. In its spec, `GPU` stands for the resources of one GPU, and `POD` for a pod template with them.
fn object(type_: &str, spec: &str) -> Value {
    let (api_version, kind) = type_.rsplit_once('/').unwrap();
    let spec = spec
        .replace("POD", "{spec: {containers: [{resources: GPU}]}}")
        .replace("GPU", "{limits: {x.io/gpu: 1}}");
    json!({"apiVersion": api_version, "kind": kind, "metadata": {"name": "a", "namespace": "n"}, "spec": yaml(&format!("{{{spec}}}"))})
}

/// Builds a status. In it, `+Type` and `-Type` stand for conditions.
fn status(text: &str) -> Value {
    let mut conditions = Vec::new();
    let mut fields = Vec::new();
    for part in text.split("; ") {
        match part.split_at_checked(1) {
            Some(("+", type_)) => conditions.push(json!({"type": type_, "status": "True"})),
            Some(("-", type_)) => conditions.push(json!({"type": type_, "status": "False"})),
            _ => fields.push(part),
        }
    }
    let mut status = yaml(&format!("{{{}}}", fields.join(", ")));
    if !conditions.is_empty() {
        status["conditions"] = conditions.into();
    }
    status
}

#[test]
fn each_kind_shows_its_phase_in_its_own_words() {
    const NEVER: &str = "template: {spec: {restartPolicy: Never, containers: []}}";
    const PLAIN: &str = "template: POD";
    let table = [
        (JOB, "", "active: 1; ready: 0", "Waiting"),
        (JOB, "", "active: 1", "Running"),
        (JOB, "", "+FailureTarget; ready: 1", "Running"),
        (JOB, "", "+Complete", "Succeeded"),
        (
            JOB_SET,
            "",
            "replicatedJobsStatus: [{active: 1, ready: 0}]",
            "Waiting",
        ),
        (
            JOB_SET,
            "",
            "replicatedJobsStatus: [{ready: 0}, {ready: 1}]",
            "Running",
        ),
        (JOB_SET, "", "terminalState: Failed", "Failed"),
        (
            RAY_JOB,
            "",
            "jobDeploymentStatus: Retrying; jobStatus: FAILED",
            "Waiting",
        ),
        (
            RAY_JOB,
            "",
            "jobDeploymentStatus: Complete; jobStatus: STOPPED",
            "Failed",
        ),
        (
            RAY_JOB,
            "",
            "jobDeploymentStatus: Complete; jobStatus: SUCCEEDED",
            "Succeeded",
        ),
        (PYTORCH, "", "+Created", "Waiting"),
        (PYTORCH, "", "-Running; +Succeeded", "Succeeded"),
        (
            TRAIN_JOB,
            "",
            "jobsStatus: [{ready: 1, failed: 1}]",
            "Running",
        ),
        (
            SPARK,
            "",
            "applicationState: {state: SUBMISSION_FAILED}",
            "Waiting",
        ),
        (SPARK, "", "applicationState: {state: FAILING}", "Running"),
        (SPARK, "", "applicationState: {state: FAILED}", "Failed"),
        (WORKFLOW, "", "phase: Running; -PodRunning", "Waiting"),
        (
            WORKFLOW,
            "",
            "phase: Running; -PodRunning; nodes: {a: {phase: Succeeded}}",
            "Running",
        ),
        (WORKFLOW, "", "phase: Error; +Completed", "Failed"),
        (VOLCANO, "", "state: {phase: Restarting}", "Waiting"),
        (VOLCANO, "", "state: {phase: Completed}", "Succeeded"),
        ("ray.io/v1/RayCluster", PLAIN, "+Failed", "no job"),
        (UNKNOWN, NEVER, "", "Waiting"),
        (UNKNOWN, NEVER, "phase: Pending", "Waiting"),
        (UNKNOWN, NEVER, "phase: Running", "Running"),
        (UNKNOWN, NEVER, "phase: Failed", "Failed"),
        (UNKNOWN, PLAIN, "phase: Running", "no job"),
        (UNKNOWN, PLAIN, "phase: Failed", "no job"),
        (UNKNOWN, PLAIN, "+Completed", "Succeeded"),
        (UNKNOWN, PLAIN, "+Completed; +Available", "no job"),
        (UNKNOWN, "", "+Completed", "no job"),
        (UNKNOWN, "", "-Succeeded; completionTime: noon", "Failed"),
        (
            UNKNOWN,
            &format!("schedule: daily, {NEVER}"),
            "+Complete",
            "no job",
        ),
        ("example.com/v1/HerdJob", PLAIN, "", "Waiting"),
        ("example.com/v1/HerdTemplate", NEVER, "", "no job"),
    ];
    for (type_, spec, reported, expected) in table {
        let phase = Interpreter::default().job_phase(&object(type_, spec), &status(reported));
        let phase = phase.as_ref().map_or("no job", JobPhase::as_str);
        assert_eq!(phase, expected, "{type_} with {spec} and {reported}");
    }
    let herd = object(UNKNOWN, NEVER);
    assert_eq!(scaled("size").job_phase(&herd, &status("+Failed")), None);
}

#[test]
fn a_script_makes_any_kind_a_job() {
    let source = "function InterpretJobPhase(o) return o.status.result end";
    let scripts = vec![script(Operation::InterpretJobPhase, source)];
    let interpreter = Interpreter::new(scripts, None, true, now());
    let mut herd = object(UNKNOWN, "");
    assert!(interpreter.is_whole_job(&herd) && !interpreter.has_finished(&herd));
    herd["status"] = status("result: Succeeded");
    assert!(interpreter.has_finished(&herd));
    herd["status"] = status("result: Done");
    assert!(!interpreter.has_finished(&herd));
    let error = interpreter.health(&herd).unwrap_err().to_string();
    assert!(error.contains("it must return Waiting, Running"), "{error}");
}

/// Describes each set as `NAME COUNT × REQUESTS`, with a question mark if its GPUs are unknown.
fn pods(interpreter: &Interpreter, object: &Value) -> String {
    let mut described = Vec::new();
    for set in interpreter.pod_sets(object).unwrap() {
        let requests = set
            .requirements
            .iter()
            .flat_map(|pod| &pod.resource_request);
        let requests: Vec<_> = requests
            .map(|(name, amount)| format!(" {amount} {}", name.trim_start_matches("x.io/")))
            .collect();
        let count = match set.count {
            PodCount::Fixed(count) => count.to_string(),
            other => format!("{other:?}"),
        };
        let gap = if set.remedy("x.io/gpu").is_some() {
            "?"
        } else {
            ""
        };
        described.push(format!("{} {count} ×{}{gap}", set.name, requests.concat()));
    }
    described.join(", ")
}

#[test]
fn pod_sets_have_the_counts_on_their_path() {
    const STEPS: &str = "{name: gpu, container: {resources: GPU}}, {name: cpu, script: {resources: {requests: {cpu: 8}}}}";
    let workflow = |main: &str, more: &str| {
        format!("entrypoint: main, templates: [{{name: main, {main}}}, {STEPS}], {more}")
    };
    let table = [
        (
            JOB_SET,
            "replicatedJobs: [{name: a, replicas: 3, template: {spec: {parallelism: 4, completions: 2, template: POD}}}]",
            "a 6 × 1 gpu",
        ),
        (
            RAY_JOB,
            "rayClusterSpec: {headGroupSpec: {template: POD}, workerGroupSpecs: [{groupName: g, replicas: 0, minReplicas: 2, numOfHosts: 4, template: POD}]}",
            "headGroupSpec 1 × 1 gpu, g 8 × 1 gpu",
        ),
        (
            PYTORCH,
            "pytorchReplicaSpecs: {Master: {template: POD}, Worker: {replicas: 8, template: POD}}",
            "Master 1 × 1 gpu, Worker 8 × 1 gpu",
        ),
        (
            VOLCANO,
            "tasks: [{name: a, replicas: many, template: POD}]",
            "a 1 × 1 gpu?",
        ),
        (
            GROUPS,
            "replicas: 2, leaderWorkerTemplate: {size: 4, workerTemplate: POD}",
            "leader 2 × 1 gpu, worker 6 × 1 gpu",
        ),
        (
            TRAIN_JOB,
            "trainer: {numNodes: 4, resourcesPerNode: GPU}",
            "node 4 × 1 gpu",
        ),
        (TRAIN_JOB, "trainer: {numNodes: 4}", "node 4 ×?"),
        (
            TRAIN_JOB,
            "trainer: {resourcesPerNode: GPU}",
            "node 1 × 1 gpu?",
        ),
        (
            SPARK,
            "type: Scala, driver: {coreRequest: 500m}, executor: {instances: 3, cores: 2, memory: 10g, gpu: {name: x.io/gpu, quantity: 2}}",
            "driver 1 × 500m cpu 1408Mi memory, executor 3 × 2 cpu 11Gi memory 2 gpu",
        ),
        (
            SPARK,
            "type: Python, dynamicAllocation: {enabled: true, minExecutors: 2}, sparkConf: {spark.executor.memory: 5G}",
            "driver 1 × 1 cpu 1433Mi memory, executor 2 × 1 cpu 7Gi memory",
        ),
        (
            WORKFLOW,
            &workflow(
                "steps: [[{template: cpu}], [{template: gpu}], [{template: gpu}]]",
                "",
            ),
            "gpu 1 × 1 gpu",
        ),
        (
            WORKFLOW,
            &workflow(
                "steps: [[{template: cpu}, {template: gpu, withItems: [1, 2, 3]}]]",
                "",
            ),
            "cpu 1 × 8 cpu, gpu 3 × 1 gpu",
        ),
        (
            WORKFLOW,
            &workflow(
                "steps: [[{template: gpu, withSequence: {count: '50'}}]]",
                "parallelism: 4",
            ),
            "gpu 4 × 1 gpu",
        ),
        (
            WORKFLOW,
            &workflow(
                "steps: [[{template: gpu, withParam: x}], [{template: main}]]",
                "",
            ),
            "gpu 1 × 1 gpu?",
        ),
        (
            WORKFLOW,
            &workflow(
                "dag: {tasks: [{name: a, template: gpu}, {name: b, template: gpu, depends: a.Succeeded}, {name: c, template: gpu, dependencies: [a]}]}",
                "",
            ),
            "gpu 2 × 1 gpu",
        ),
        (
            WORKFLOW,
            "workflowTemplateRef: {name: t}",
            "workflowTemplateRef 1 ×?",
        ),
        (
            UNKNOWN,
            "schedule: daily, jobTemplate: {spec: {parallelism: 2, template: POD}}",
            "jobTemplate EachRun(2) × 1 gpu",
        ),
        (
            "trainer.kubeflow.org/v1alpha1/TrainingRuntime",
            "template: POD",
            "",
        ),
    ];
    for (type_, spec, expected) in table {
        assert_eq!(
            pods(&Interpreter::default(), &object(type_, spec)),
            expected,
            "{spec}"
        );
    }
    assert_eq!(
        pods(&scaled("size"), &object(UNKNOWN, "size: 3")),
        "main 3 ×?"
    );
    assert_eq!(
        pods(&scaled("size"), &object(UNKNOWN, "size: 3, resources: GPU")),
        "main 3 × 1 gpu"
    );
}

#[test]
fn a_job_has_no_replicas_to_divide_and_a_group_is_one_replica() {
    let interpreter = scaled("replicas");
    let job = object(PYTORCH, "replicas: 2, template: POD");
    assert_eq!(interpreter.replicas(&job), Ok(None));
    assert_eq!(interpreter.components(&job).unwrap()[0].replicas, 2);
    for (leader, expected) in [("", 4), ("leaderTemplate: {spec: {containers: []}}", 3)] {
        let spec = format!(
            "replicas: 2, leaderWorkerTemplate: {{size: 4, workerTemplate: POD, {leader}}}"
        );
        let replicas = interpreter
            .replicas(&object(GROUPS, &spec))
            .unwrap()
            .unwrap();
        assert_eq!(
            replicas.requirements.unwrap().pods_per_replica,
            Some(expected)
        );
    }
}

#[test]
fn dependencies_are_found_outside_pod_templates() {
    let table = [
        (
            SPARK,
            "imagePullSecrets: [pull], sparkConfigMap: conf, driver: {serviceAccount: spark, secrets: [{name: key}], envFrom: [{secretRef: {name: env}}]}",
            "ConfigMap conf, Secret env, Secret key, Secret pull, ServiceAccount spark",
        ),
        (
            WORKFLOW,
            "workflowTemplateRef: {name: base}, templates: [{inputs: {artifacts: [{s3: {accessKeySecret: {name: s3, key: k}}}]},
              memoize: {cache: {configMap: {name: cache}}}, volumes: [{secret: {secretName: '{{inputs.name}}'}}],
              steps: [[{templateRef: {name: shared, clusterScope: true}}]]}]",
            "WorkflowTemplate base, Secret s3",
        ),
        (
            TRAIN_JOB,
            "runtimeRef: {name: torch, kind: TrainingRuntime}, initializer: {model: {secretRef: {name: hub}}}",
            "TrainingRuntime torch, Secret hub",
        ),
        (TRAIN_JOB, "runtimeRef: {name: torch}", ""),
        (
            JOB,
            "template: {spec: {resourceClaims: [{resourceClaimTemplateName: one}]}}",
            "ResourceClaimTemplate one",
        ),
    ];
    for (type_, spec, expected) in table {
        let found = Interpreter::default()
            .dependencies(&object(type_, spec))
            .unwrap();
        let found: Vec<_> = found
            .iter()
            .map(|named| format!("{} {}", named.kind, named.name))
            .collect();
        assert_eq!(found.join(", "), expected, "{spec}");
    }
}

#[test]
fn the_control_plane_acts_on_a_time_to_live_that_deletes_the_job() {
    const ARGO: &str = "ttlStrategy: {secondsAfterCompletion: 100, secondsAfterFailure: 900}";
    let table = [
        (
            JOB_SET,
            "ttlSecondsAfterFinished: 60",
            "+Completed",
            Some(60),
        ),
        (
            JOB_SET,
            "ttlSecondsAfterFinished: 0",
            "+Completed",
            Some(30),
        ),
        (WORKFLOW, ARGO, "phase: Succeeded", Some(100)),
        (WORKFLOW, ARGO, "phase: Failed", Some(900)),
        (
            RAY_JOB,
            "ttlSecondsAfterFinished: 60",
            "jobDeploymentStatus: Complete",
            None,
        ),
    ];
    for (type_, spec, reported, seconds) in table {
        let mut job = object(type_, spec);
        assert_eq!(Interpreter::default().expiry(&job, Some(now())), None);
        job["status"] = status(reported);
        let expected = seconds.map(|seconds| now() + SignedDuration::from_secs(seconds));
        assert_eq!(
            Interpreter::default().expiry(&job, Some(now())),
            expected,
            "{type_}"
        );
        prune(&mut job);
        assert_eq!(
            job.to_string().contains("econds"),
            seconds.is_none(),
            "{job}"
        );
    }
}

#[test]
fn an_abridged_status_keeps_the_phase() {
    let large = json!({"phase": "Failed", "nodes": "x".repeat(100_000)});
    assert_eq!(abridged_status(&large), json!({"phase": "Failed"}));
}
