//! An agent that restarts without the control plane.

use evenkeel_tests::harness::{Shape, eventually};
use serde_json::json;

use super::{DOWN, deliver, noise, shop};
use crate::e2e::{ARRIVES, delivery::fixture::binding};

const KEPT: &str = "v1/configmaps/kept";

#[tokio::test(flavor = "multi_thread")]
async fn drift_is_repaired_from_an_encrypted_file_and_a_damaged_one_costs_only_a_list() {
    let (mut fleet, link) = shop().await;
    let text = noise(30);
    deliver(&fleet, "kept", &text).await;
    link.set(DOWN);
    fleet.agents[0].kill();
    fleet.m[0].run("delete configmap kept").await;
    fleet.agents[0].restart();
    fleet.m[0].wait_for_value(KEPT, "/data/text", &*text).await;

    fleet.agents[0].kill();
    let file = fleet.agents[0].folder.path().join("identity/works.redb");
    let mut stored = std::fs::read(&file).unwrap();
    for plain in [&*text, "ConfigMap", "resourceVersion"] {
        assert!(!String::from_utf8_lossy(&stored).contains(plain), "{plain}");
    }
    for byte in stored.iter_mut().skip(4096).step_by(97) {
        *byte ^= 0x55;
    }
    std::fs::write(&file, stored).unwrap();
    fleet.agents[0].restart();
    fleet.m[0].assert_stays(KEPT, "/data/text", &*text).await;
    link.set(Shape::default());
    fleet.m[0].run("delete configmap kept").await;
    fleet.m[0].wait_for_value(KEPT, "/data/text", &*text).await;
}

#[tokio::test(flavor = "multi_thread")]
async fn a_stop_holds_after_a_restart_without_the_control_plane() {
    let (mut fleet, link) = shop().await;
    deliver(&fleet, "kept", "declared").await;
    fleet.control_plane.command(&["pause", "--reason=test"]);
    let by_hand = json!({"data": {"text": "by hand"}});
    eventually("the agent has stopped", ARRIVES, async || {
        fleet.m[0].patch(KEPT, by_hand.clone()).await;
        tokio::time::sleep(std::time::Duration::from_secs(2)).await;
        let text = fleet.m[0].field(KEPT, "/data/text").await;
        (text == "by hand").then_some(()).ok_or(text)
    })
    .await;
    link.set(DOWN);
    fleet.agents[0].restart();
    fleet.m[0].assert_stays(KEPT, "/data/text", "by hand").await;
    fleet.control_plane.command(&["resume"]);
    link.set(Shape::default());
    fleet.m[0]
        .wait_for_value(KEPT, "/data/text", "declared")
        .await;
}

#[tokio::test(flavor = "multi_thread")]
async fn a_job_that_ends_without_the_link_keeps_its_result_across_a_restart() {
    const JOB: &str = "batch/v1/jobs/once";
    let (mut fleet, link) = shop().await;
    fleet
        .apply_policy("batch/v1/Job v1/ConfigMap", "m1", "", "")
        .await;
    // The member's own controller leaves this Job to the test.
    let pod = "{restartPolicy: Never, containers: [{name: a, image: a}]}";
    fleet.hub.apply(&format!("{{apiVersion: batch/v1, kind: Job, metadata: {{name: once}}, spec: {{managedBy: example.com/test, template: {{spec: {pod}}}}}}}")).await;
    fleet
        .hub
        .wait_for_condition(&binding("once-job"), "FullyApplied", "True")
        .await;
    link.set(DOWN);
    let time = "2027-01-01T00:00:00Z";
    let conditions =
        ["SuccessCriteriaMet", "Complete"].map(|type_| json!({"type": type_, "status": "True"}));
    let status = json!({"succeeded": 1, "startTime": time, "completionTime": time, "conditions": conditions});
    fleet.m[0]
        .patch(&format!("{JOB}/status"), json!({"status": status}))
        .await;
    fleet.m[0].run("delete job once").await;
    fleet.m[0]
        .assert_stays(JOB, "/kind", serde_json::Value::Null)
        .await;
    fleet.agents[0].restart();
    link.set(Shape::default());
    fleet.hub.wait_for_condition(JOB, "Complete", "True").await;
    assert!(fleet.m[0].get(JOB).await.is_null());
}
