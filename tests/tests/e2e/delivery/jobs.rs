//! A propagated Job runs only once.

use serde_json::{Value, json};

use super::fixture::{ApiServer, DIVIDED, Fleet, binding, broken_in, renaming_policy};
use crate::e2e::operations::{assert_has, remote};

const JOB: &str = "batch/v1/jobs/task";

fn job(spec: &str, image: &str) -> String {
    format!(
        "{{apiVersion: batch/v1, kind: Job, metadata: {{name: task}}, spec: {{
          template: {{spec: {{restartPolicy: Never, containers: [{{name: c, image: {image}}}]}}}}, {spec}}}}}"
    )
}

async fn resume(server: &ApiServer) {
    server.patch(JOB, json!({"spec": {"suspend": false}})).await;
}

#[tokio::test(flavor = "multi_thread")]
async fn a_finished_job_is_never_restarted_and_is_deleted_after_its_ttl() {
    let mut fleet = Fleet::start(2).await;
    fleet.apply_policy("batch/v1/Job", "m1", "", "").await;
    fleet.hub.apply(&job("suspend: true", "work")).await;
    fleet.m[0].wait_for_object(JOB).await;
    resume(&fleet.hub).await;
    fleet.hub.wait_for_condition(JOB, "Complete", "True").await;

    fleet.m[0].run("delete job task").await;
    fleet.agents[0].restart();
    fleet.hub.run("label job task edit=one").await;
    fleet.m[0].assert_stays(JOB, "", Value::Null).await;
    fleet.apply_policy("batch/v1/Job", "m1, m2", "", "").await;
    // kubectl's own wait can take the next binding of the same name for the deleted one.
    let (hub, own) = (&fleet.hub, binding("task-job"));
    let deleted = hub.field(&own, "/metadata/uid").await;
    hub.run("delete resourcebinding task-job --wait=false")
        .await;
    hub.wait_until(&own, "the binding is deleted", |binding| {
        binding["metadata"]["uid"] != deleted
    })
    .await;
    tokio::join!(
        fleet.m[0].assert_stays(JOB, "", Value::Null),
        fleet.m[1].assert_stays(JOB, "", Value::Null)
    );

    fleet
        .hub
        .patch(JOB, json!({"spec": {"ttlSecondsAfterFinished": 1}}))
        .await;
    fleet.hub.wait_for_deletion(JOB).await;
    fleet
        .hub
        .apply(&job("ttlSecondsAfterFinished: 4", "work"))
        .await;
    fleet.m[1].wait_for_condition(JOB, "Complete", "True").await;
    fleet.hub.wait_for_condition(JOB, "Complete", "True").await;
    fleet.hub.wait_for_deletion(JOB).await;
    fleet.m[1].wait_for_deletion(JOB).await;
}

#[tokio::test(flavor = "multi_thread")]
async fn a_deleted_job_is_recreated_only_if_it_is_known_to_be_unfinished() {
    let mut fleet = Fleet::start(1).await;
    fleet.apply_policy("batch/v1/Job", "m1", "", "").await;
    fleet.hub.apply(&job("", "endless")).await;
    fleet.hub.wait_for_value(JOB, "/status/active", 1).await;
    let first = fleet.m[0].field(JOB, "/metadata/uid").await;
    fleet.m[0].run("delete job task --wait=false").await;
    fleet.m[0]
        .wait_until(JOB, "it is recreated", |job| {
            job["status"]["active"] == 1 && job["metadata"]["uid"] != first
        })
        .await;

    fleet.agents[0].kill();
    fleet.m[0].run("delete job task").await;
    fleet.agents[0].restart();
    fleet
        .hub
        .wait_for_event("Job", "ApplyFailed", "may have finished")
        .await;
    fleet.agents[0].restart();
    fleet.m[0].assert_stays(JOB, "", Value::Null).await;
}

#[tokio::test(flavor = "multi_thread")]
async fn completions_assigned_to_a_cluster_never_change() {
    let fleet = Fleet::start(2).await;
    fleet
        .apply_policy("batch/v1/Job", "m1, m2", DIVIDED, "")
        .await;
    fleet
        .hub
        .apply(&job(
            "suspend: true, completions: 8, parallelism: 4",
            "work",
        ))
        .await;
    for member in &fleet.m {
        member.wait_for_value(JOB, "/spec/completions", 4).await;
    }
    // The new placement does not divide the Job, but each cluster keeps the completions that it was assigned.
    fleet.apply_policy("batch/v1/Job", "m1", "", "").await;
    fleet
        .hub
        .wait_for_text(
            &binding("task-job"),
            "No cluster takes over the completions of m2",
        )
        .await;
    resume(&fleet.hub).await;
    fleet.hub.wait_for_condition(JOB, "Complete", "True").await;
    assert_eq!(fleet.hub.field(JOB, "/status/succeeded").await, 8);
    assert_eq!(fleet.m[0].field(JOB, "/status/succeeded").await, 4);
}

#[tokio::test(flavor = "multi_thread")]
async fn finished_completions_count_after_their_cluster_is_deleted() {
    let mut fleet = Fleet::start(2).await;
    // m1 gets its part, and does not run it yet.
    fleet.agents[0].kill();
    fleet
        .apply_policy("batch/v1/Job", "m1, m2", DIVIDED, "")
        .await;
    fleet
        .hub
        .apply(&job("completions: 4, parallelism: 2", "work"))
        .await;
    fleet.m[1].wait_for_condition(JOB, "Complete", "True").await;
    fleet
        .hub
        .wait_for_text(&binding("task-job"), "completionTime")
        .await;
    fleet.hub.run("delete cluster m2").await;
    fleet.apply_policy("batch/v1/Job", "m1", DIVIDED, "").await;
    fleet.agents[0].restart();
    fleet.hub.wait_for_condition(JOB, "Complete", "True").await;
    assert_eq!(fleet.hub.field(JOB, "/status/succeeded").await, 4);
    assert_eq!(fleet.m[0].field(JOB, "/status/succeeded").await, 2);
}

#[tokio::test(flavor = "multi_thread")]
async fn an_indexed_job_runs_each_index_once() {
    let fleet = Fleet::start(2).await;
    fleet
        .apply_policy("batch/v1/Job", "m1, m2", DIVIDED, "")
        .await;
    fleet
        .hub
        .apply(&job(
            "completionMode: Indexed, completions: 4, parallelism: 4",
            "work",
        ))
        .await;
    fleet.hub.wait_for_condition(JOB, "Complete", "True").await;
    let mut indexes = Vec::new();
    for member in &fleet.m {
        indexes.extend(
            member
                .field(JOB, "/status/completedIndexes")
                .await
                .as_str()
                .map(str::to_owned),
        );
    }
    assert_eq!(indexes, ["0-3"]);
}

#[tokio::test(flavor = "multi_thread")]
async fn a_finished_job_survives_a_renaming_override_and_its_ttl_if_it_is_protected() {
    let fleet = Fleet::start(1).await;
    fleet
        .hub
        .apply(&job("ttlSecondsAfterFinished: 0", "work"))
        .await;
    fleet
        .hub
        .run("label job task resourcetemplate.karmada.io/deletion-protected=Always")
        .await;
    fleet.apply_policy("batch/v1/Job", "m1", "", "").await;
    fleet.hub.wait_for_condition(JOB, "Complete", "True").await;
    fleet.hub.run("label job task edit=one").await;
    fleet.m[0]
        .wait_for_value(JOB, "/metadata/labels/edit", "one")
        .await;
    fleet.hub.apply(&renaming_policy("batch/v1", "Job")).await;
    fleet.m[0]
        .assert_stays("batch/v1/jobs/renamed", "", Value::Null)
        .await;
    fleet
        .hub
        .run("label job task resourcetemplate.karmada.io/deletion-protected-")
        .await;
    fleet.m[0].wait_for_deletion(JOB).await;
}

#[tokio::test(flavor = "multi_thread")]
async fn a_recreated_job_does_not_report_the_result_of_its_terminating_namesake() {
    let fleet = Fleet::start(1).await;
    fleet.apply_policy("batch/v1/Job", "m1", "", "").await;
    fleet.hub.apply(&job("", "work")).await;
    fleet.hub.wait_for_condition(JOB, "Complete", "True").await;
    fleet.m[0]
        .patch(
            JOB,
            json!({"metadata": {"finalizers": ["example.test/hold"]}}),
        )
        .await;
    fleet.hub.run("delete job task").await;
    fleet.hub.apply(&job("", "endless")).await;
    fleet
        .hub
        .wait_for_text(&binding("task-job"), "is being deleted")
        .await;
    fleet.m[0]
        .patch(JOB, json!({"metadata": {"finalizers": null}}))
        .await;
    fleet.hub.wait_for_value(JOB, "/status/active", 1).await;
}

#[tokio::test(flavor = "multi_thread")]
async fn a_job_says_that_it_is_suspended_and_which_cluster_it_has_missed() {
    let fleet = Fleet::start(2).await;
    let (hub, job) = (&fleet.hub, "batch/v1/jobs/task");
    fleet.control_plane.command(&["cordon", "m2"]);
    fleet.apply_policy("batch/v1/Job", "m1, m2", "", "").await;
    hub.apply("{apiVersion: batch/v1, kind: Job, metadata: {name: task},
        spec: {suspend: true, template: {spec: {restartPolicy: Never, containers: [{name: app, image: app}]}}}}").await;
    hub.wait_for_condition(job, "Suspended", "True").await;
    hub.patch(job, serde_json::json!({"spec": {"suspend": false}}))
        .await;
    hub.wait_for_condition(job, "Complete", "True").await;
    fleet.control_plane.command(&["uncordon", "m2"]);
    hub.wait_for_text(&binding("task-job"), "It did not run in m2")
        .await;
}

#[tokio::test(flavor = "multi_thread")]
async fn a_drain_says_that_it_cannot_move_the_part_of_a_job() {
    let fleet = Fleet::start(2).await;
    let run = async |arguments| remote(&fleet.control_plane, arguments).await;
    (fleet
        .hub
        .apply(&job("parallelism: 2, completions: 2", "endless")))
    .await;
    (fleet.apply_policy("batch/v1/Job", "m1, m2", DIVIDED, "")).await;
    (fleet.hub.wait_for_value(JOB, "/status/active", 2)).await;

    let why = "takes over";
    assert_has(
        &run("drain m1 --dry-run").await.unwrap(),
        &["would block", why],
    );
    // No eviction starts while the control plane warms up.
    run("drain m1 --timeout=1s").await.unwrap_err();
    (fleet.hub.wait_for_text(&binding("task-job"), why)).await;
    (fleet.hub.wait_for_event("Job", "Evicting", "m1")).await;
    assert_has(&run("drain m1 --timeout=2s").await.unwrap_err(), &[why]);
    run("drain m1 --force").await.unwrap();
    fleet.m[0].wait_for_deletion(JOB).await;
}

#[tokio::test(flavor = "multi_thread")]
async fn a_finished_job_that_is_orphaned_and_applied_again_runs_again() {
    let fleet = Fleet::start(1).await;
    let (hub, member) = (&fleet.hub, &fleet.m[0]);
    fleet.apply_policy("batch/v1/Job", "m1", "", "").await;
    let mut runs = Vec::new();
    for _ in 0..2 {
        hub.apply(&job("", "work")).await;
        hub.wait_for_condition(JOB, "Complete", "True").await;
        runs.push(member.field(JOB, "/metadata/uid").await);
        hub.objects.delete(&hub.path(JOB), "Orphan").await.unwrap();
        hub.wait_for_deletion(JOB).await;
        member.wait_for_release(JOB).await;
    }
    assert_ne!(runs[0], runs[1]);
}

#[tokio::test(flavor = "multi_thread")]
async fn a_job_that_finishes_during_its_move_loses_its_replacement() {
    let fleet = Fleet::start(2).await;
    let (hub, [m1, m2]) = (&fleet.hub, &fleet.m[..]) else {
        unreachable!()
    };
    hub.apply(&broken_in("m2").replace("apps/v1, kind: Deployment", "batch/v1, kind: Job"))
        .await;
    hub.apply(&job("", "endless")).await;
    fleet.apply_policy("batch/v1/Job", "m1", "", "").await;
    m1.wait_for_value(JOB, "/status/ready", 1).await;
    fleet.apply_policy("batch/v1/Job", "m2", "", "").await;
    m2.wait_for_value(JOB, "/status/active", 1).await;

    let pod = m1.field("v1/pods", "/items/0/metadata/name").await;
    let status = format!("v1/pods/{}/status", pod.as_str().unwrap());
    m1.patch(&status, json!({"status": {"phase": "Succeeded"}}))
        .await;
    hub.wait_for_condition(JOB, "Complete", "True").await;
    m2.wait_for_deletion(JOB).await;
    assert_eq!(hub.field(JOB, "/status/succeeded").await, 1);
}

#[tokio::test(flavor = "multi_thread")]
async fn a_finished_job_keeps_its_pod_template_and_takes_other_edits() {
    let fleet = Fleet::start(1).await;
    let (hub, member) = (&fleet.hub, &fleet.m[0]);
    hub.apply(&job("", "work")).await;
    fleet.apply_policy("batch/v1/Job", "m1", "", "").await;
    hub.wait_for_condition(JOB, "Complete", "True").await;
    let image = "/spec/template/spec/containers/0/image";
    hub.apply(
        &super::fixture::replacing("m1", image, "mirror")
            .replace("apps/v1, kind: Deployment", "batch/v1, kind: Job"),
    )
    .await;
    hub.patch(JOB, serde_json::json!({"spec": {"parallelism": 0}}))
        .await;
    member.wait_for_value(JOB, "/spec/parallelism", 0).await;
    hub.wait_for_condition(&binding("task-job"), "Ready", "True")
        .await;
    assert_eq!(member.field(JOB, image).await, "work");
}
