//! An agent that restarts without the control plane.

use evenkeel_tests::harness::{Shape, eventually};
use serde_json::json;

use super::{DOWN, deliver, noise, shop};
use crate::e2e::ARRIVES;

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
