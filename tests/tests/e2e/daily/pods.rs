//! What `where` and a drain's plan say about workloads goes by their own pods.

use serde_json::json;

use super::Person;
use crate::e2e::delivery::fixture::{Fleet, workload};

#[tokio::test(flavor = "multi_thread")]
async fn a_workload_is_judged_by_its_own_pods_and_shows_their_images() {
    let fleet = Fleet::start(2).await;
    let hub = &fleet.hub;
    let admin = Person::admin(&fleet);
    let running = |image: &str| format!("containers: [{{name: app, image: '{image}'}}]");
    for (name, image) in [("bad", "missing:1"), ("good", "app:1")] {
        let manifest = workload("Deployment", name, "minReadySeconds: 500", &running(image));
        hub.apply(&manifest.replace(&format!("app: {name}"), "app: shop"))
            .await;
    }
    hub.apply(&workload("Deployment", "paused", "", &running("app:1")))
        .await;
    hub.run("create cronjob nightly --image=missing:1 --schedule=@yearly")
        .await;
    fleet
        .apply_policy("apps/v1/Deployment batch/v1/CronJob", "m1, m2", "", "")
        .await;

    admin
        .sees("where deploy/paused -n $NS", &[": Healthy"])
        .await;
    hub.run("rollout pause deployment/paused").await;
    hub.run("set image deployment/paused app=app:2").await;
    let held = ["m1  ", "Updating", "Sent, and not there: app:2"];
    admin.sees("where deploy/paused -n $NS", &held).await;
    assert_eq!(
        admin.json("where deploy/paused -n $NS").await["clusters"][0]["images"],
        json!(["app:1"])
    );
    let plan = admin.ask("drain m2 --dry-run").await.stdout;
    assert!(
        plan.lines()
            .any(|row| row.contains("/paused ") && !row.contains("block")),
        "{plan}"
    );

    // The CronJob's controller counts only the Jobs that it has started itself as active.
    let member = &fleet.m[0];
    member.wait_for_object("batch/v1/cronjobs/nightly").await;
    member.run("create job run --from=cronjob/nightly").await;
    let uid = member.field("batch/v1/jobs/run", "/metadata/uid").await;
    let active = json!([{"kind": "Job", "namespace": fleet.members[0].namespace, "name": "run", "uid": uid}]);
    member
        .patch(
            "batch/v1/cronjobs/nightly/status",
            json!({"status": {"active": active}}),
        )
        .await;
    admin
        .sees(
            "where cronjob/nightly -n $NS",
            &[": Degraded", "ImagePullBackOff"],
        )
        .await;

    admin.sees("where deploy/bad -n $NS", &[": Degraded"]).await;
    assert_eq!(
        admin.json("where deploy/good -n $NS").await["state"],
        "Progressing"
    );
}
