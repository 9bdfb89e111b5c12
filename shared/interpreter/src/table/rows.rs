//! The rows of the table.

use evenkeel_shared::job::JobPhase;

use super::{
    Ending, Pods, Row,
    Sign::{Absent, All, Condition, Count, NotDenied, Word},
    argo, leader_worker_set,
    references::Target,
    spark, train_job,
};

const NAME: &str = "/metadata/name";
const JOB_SET_LABEL: &str = "jobset.sigs.k8s.io/jobset-name";
const RAY_CLUSTER_LABEL: &str = "ray.io/cluster";
const KUBEFLOW_LABEL: &str = "training.kubeflow.org/job-name";

const ROW: Row = Row {
    group: "",
    kinds: &[],
    pods: Pods::Templates,
    replica: None,
    pod_label: None,
    ending: None,
    references: &[],
};

const ENDING: Ending = Ending {
    failed: &[Condition("Failed")],
    succeeded: &[Condition("Complete")],
    running: &[],
    time_to_live: &[("/spec/ttlSecondsAfterFinished", None)],
    suspend: "/spec/suspend",
};

const KUBEFLOW_ENDING: Ending = Ending {
    succeeded: &[Condition("Succeeded")],
    running: &[Condition("Running"), Condition("Restarting")],
    time_to_live: &[("/spec/runPolicy/ttlSecondsAfterFinished", None)],
    suspend: "/spec/runPolicy/suspend",
    ..ENDING
};

const SPARK_REFERENCES: &[(Target, &str)] = &[
    (Target::ConfigMap, "/sparkConfigMap"),
    (Target::ConfigMap, "/hadoopConfigMap"),
    (Target::ConfigMap, "/*/configMaps/*/name"),
    (Target::Secret, "/*/secrets/*/name"),
    (Target::Secret, "/*/envSecretKeyRefs/*/name"),
    (Target::ServiceAccount, "/*/serviceAccount"),
];

const ARGO_REFERENCES: &[(Target, &str)] = &[
    (Target::ConfigMap, "/artifactRepositoryRef/configMap"),
    (Target::WorkflowTemplate, "/workflowTemplateRef"),
    (
        Target::WorkflowTemplate,
        "/templates/*/steps/*/*/templateRef",
    ),
    (
        Target::WorkflowTemplate,
        "/templates/*/dag/tasks/*/templateRef",
    ),
];

pub(super) static ROWS: &[Row] = &[
    Row {
        group: "batch",
        kinds: &["Job"],
        ending: Some(Ending {
            running: &[
                Count("/ready"),
                Count("/succeeded"),
                // Karmada's agent does not report the Ready pods.
                All(&[Absent("/ready"), Count("/active")]),
            ],
            ..ENDING
        }),
        ..ROW
    },
    Row {
        group: "jobset.x-k8s.io",
        kinds: &["JobSet"],
        pod_label: Some((JOB_SET_LABEL, NAME)),
        ending: Some(Ending {
            failed: &[Condition("Failed"), Word("/terminalState", &["Failed"])],
            succeeded: &[
                Condition("Completed"),
                Condition("Complete"),
                Word("/terminalState", &["Completed", "Complete"]),
            ],
            running: &[
                Count("/replicatedJobsStatus/*/ready"),
                Count("/replicatedJobsStatus/*/succeeded"),
                Count("/replicatedJobsStatus/*/complete"),
            ],
            ..ENDING
        }),
        ..ROW
    },
    Row {
        group: "leaderworkerset.x-k8s.io",
        kinds: &["LeaderWorkerSet"],
        pods: Pods::Fields("/spec", leader_worker_set::pod_sets),
        replica: Some(leader_worker_set::group),
        ..ROW
    },
    Row {
        group: "ray.io",
        kinds: &["RayJob"],
        pod_label: Some((RAY_CLUSTER_LABEL, "/status/rayClusterName")),
        // `jobStatus` alone is not final, because the operator may try again.
        ending: Some(Ending {
            failed: &[
                Word("/jobDeploymentStatus", &["Failed", "ValidationFailed"]),
                All(&[
                    Word("/jobDeploymentStatus", &["Complete"]),
                    Word("/jobStatus", &["FAILED", "STOPPED"]),
                ]),
            ],
            succeeded: &[Word("/jobDeploymentStatus", &["Complete"])],
            running: &[Word("/jobDeploymentStatus", &["Running"])],
            // Its `ttlSecondsAfterFinished` shuts down the Ray cluster, and leaves the RayJob.
            time_to_live: &[],
            ..ENDING
        }),
        references: &[(Target::Secret, "/rayClusterSpec/authOptions/secretName")],
        ..ROW
    },
    Row {
        group: "ray.io",
        kinds: &["RayCluster"],
        pod_label: Some((RAY_CLUSTER_LABEL, NAME)),
        references: &[(Target::Secret, "/authOptions/secretName")],
        ..ROW
    },
    Row {
        group: "ray.io",
        kinds: &["RayService"],
        references: &[(Target::Secret, "/rayClusterConfig/authOptions/secretName")],
        ..ROW
    },
    Row {
        group: "kubeflow.org",
        kinds: &["PyTorchJob", "TFJob", "XGBoostJob", "PaddleJob", "JAXJob"],
        pod_label: Some((KUBEFLOW_LABEL, NAME)),
        ending: Some(KUBEFLOW_ENDING),
        ..ROW
    },
    Row {
        group: "kubeflow.org",
        kinds: &["MPIJob"],
        pod_label: Some((KUBEFLOW_LABEL, NAME)),
        // The MPI operator gives the time to the launcher's Job, and leaves the MPIJob.
        ending: Some(Ending {
            time_to_live: &[],
            ..KUBEFLOW_ENDING
        }),
        ..ROW
    },
    Row {
        group: "trainer.kubeflow.org",
        kinds: &["TrainJob"],
        pods: Pods::Fields("/spec", train_job::pod_sets),
        pod_label: Some((JOB_SET_LABEL, NAME)),
        ending: Some(Ending {
            running: &[
                Count("/jobsStatus/*/ready"),
                Count("/jobsStatus/*/succeeded"),
            ],
            time_to_live: &[],
            ..ENDING
        }),
        references: &[(Target::TrainingRuntime, "/runtimeRef")],
        ..ROW
    },
    Row {
        group: "trainer.kubeflow.org",
        kinds: &["TrainingRuntime", "ClusterTrainingRuntime"],
        pods: Pods::None,
        ..ROW
    },
    Row {
        group: "sparkoperator.k8s.io",
        kinds: &["SparkApplication"],
        pods: Pods::Fields("/spec", spark::pod_sets),
        pod_label: Some(("sparkoperator.k8s.io/app-name", NAME)),
        // After SUBMISSION_FAILED and FAILING, the operator may try again.
        ending: Some(Ending {
            failed: &[Word("/applicationState/state", &["FAILED"])],
            succeeded: &[Word("/applicationState/state", &["COMPLETED"])],
            running: &[Word(
                "/applicationState/state",
                &["RUNNING", "SUCCEEDING", "FAILING", "UNKNOWN"],
            )],
            time_to_live: &[("/spec/timeToLiveSeconds", None)],
            ..ENDING
        }),
        references: SPARK_REFERENCES,
        ..ROW
    },
    Row {
        group: "sparkoperator.k8s.io",
        kinds: &["ScheduledSparkApplication"],
        pods: Pods::Fields("/spec/template", spark::pod_sets),
        references: SPARK_REFERENCES,
        ..ROW
    },
    Row {
        group: "argoproj.io",
        kinds: &["Workflow"],
        pods: Pods::Fields("/spec", argo::pod_sets),
        pod_label: Some(("workflows.argoproj.io/workflow", NAME)),
        // The phase is Running also while the first pod has no node.
        ending: Some(Ending {
            failed: &[Word("/phase", &["Failed", "Error"])],
            succeeded: &[Word("/phase", &["Succeeded"])],
            running: &[
                All(&[Word("/phase", &["Running"]), NotDenied("PodRunning")]),
                Word("/nodes/*/phase", &["Succeeded", "Failed"]),
            ],
            time_to_live: &[
                (
                    "/spec/ttlStrategy/secondsAfterSuccess",
                    Some(JobPhase::Succeeded),
                ),
                (
                    "/spec/ttlStrategy/secondsAfterFailure",
                    Some(JobPhase::Failed),
                ),
                ("/spec/ttlStrategy/secondsAfterCompletion", None),
            ],
            ..ENDING
        }),
        references: ARGO_REFERENCES,
        ..ROW
    },
    Row {
        group: "argoproj.io",
        kinds: &["CronWorkflow"],
        pods: Pods::Fields("/spec/workflowSpec", argo::pod_sets),
        references: ARGO_REFERENCES,
        ..ROW
    },
    Row {
        group: "argoproj.io",
        kinds: &["WorkflowTemplate", "ClusterWorkflowTemplate"],
        pods: Pods::None,
        references: ARGO_REFERENCES,
        ..ROW
    },
    Row {
        group: "batch.volcano.sh",
        kinds: &["Job"],
        pod_label: Some(("volcano.sh/job-name", NAME)),
        // An aborted Job can be resumed where it is, but no other cluster may start it.
        ending: Some(Ending {
            failed: &[Word("/state/phase", &["Failed", "Terminated", "Aborted"])],
            succeeded: &[Word("/state/phase", &["Completed"])],
            running: &[Word(
                "/state/phase",
                &["Running", "Completing", "Terminating", "Aborting"],
            )],
            ..ENDING
        }),
        references: &[(Target::Claim, "/volumes/*/volumeClaimName")],
        ..ROW
    },
];
