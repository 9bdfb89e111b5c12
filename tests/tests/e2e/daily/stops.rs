//! Stops of several people in one fleet, and what `where` says runs while changes are held.

use serde_json::json;

use super::Person;
use crate::e2e::{
    delivery::fixture::{Fleet, WEB, deployment},
    operations::assert_has,
    rollouts::IMAGE,
};

#[tokio::test(flavor = "multi_thread")]
async fn a_stop_outlasts_a_colleagues_and_where_shows_the_image_that_runs() {
    let mut fleet = Fleet::start(2).await;
    let admin = Person::admin(&fleet);
    let ann = Person::named(&fleet, "ann");
    let hub = &fleet.hub;
    hub.run(
        "create clusterrole clusters --verb=get,list,patch --resource=clusters.cluster.karmada.io",
    )
    .await;
    hub.run("create clusterrolebinding ann --clusterrole=clusters --user=ann")
        .await;
    hub.apply(&deployment(
        "replicas: 1",
        "containers: [{name: app, image: 'app:1'}]",
    ))
    .await;
    fleet
        .apply_policy("apps/v1/Deployment", "m1, m2", "", "")
        .await;
    admin.sees("where deploy/web -n $NS", &[": Healthy"]).await;

    ann.ask("pause m2 --reason disk").await;
    admin.ask("pause --reason override").await;
    ann.ask("pause --reason drill").await;
    let own = ann.ask("resume").await.stdout;
    assert_has(
        &own,
        &[
            "Lifts the stop of all clusters: ann",
            "Leaves the stop of all clusters: evenkeel-admin",
            "0 cluster(s) resumed.",
        ],
    );
    let stops = [
        "ann has paused all changes: disk.",
        "evenkeel-admin has paused all changes in the fleet: override.",
    ];
    admin.sees("status -n $NS", &stops).await;
    for stop in stops {
        hub.wait_for_event("Cluster", "Paused", stop).await;
    }
    assert_has(
        &hub.try_with("get cluster m2", "").await.stdout,
        &[" Paused "],
    );
    hub.run("set image deployment/web app=app:2").await;
    admin
        .sees(
            "resume --dry-run",
            &["Leaves the stop of m2: ann", "m1", "image app:1 -> app:2"],
        )
        .await;
    let limited = ann.ask("resume --dry-run").await.stdout;
    assert!(
        limited.contains("This list is incomplete") && !limited.contains("Nothing would change"),
        "{limited}"
    );

    assert_has(
        &admin.ask("resume").await.stdout,
        &["1 cluster(s) resumed."],
    );
    hub.wait_for_event("Cluster", "Resumed", "override").await;
    fleet.m[0].wait_for_value(WEB, IMAGE, "app:2").await;
    let refused = admin.ask("resume").await;
    assert!(
        refused.code == Some(1) && refused.stderr.contains(stops[0]),
        "{refused:?}"
    );

    // An edit in a paused member shows too.
    fleet.m[1]
        .run("set image deployment/web app=app:by-hand")
        .await;
    admin
        .sees(
            "where deploy/web -n $NS",
            &["app:by-hand", "Sent, and not there: app:2"],
        )
        .await;
    assert_has(
        &admin.ask("resume m2").await.stdout,
        &["Lifts the stop of m2: ann", "1 cluster(s) resumed."],
    );
    fleet.m[1].wait_for_value(WEB, IMAGE, "app:2").await;
    admin.sees("where deploy/web -n $NS", &[": Healthy"]).await;

    fleet.agents[1].kill();
    fleet.hub.run("set image deployment/web app=app:3").await;
    admin
        .sees(
            "where deploy/web -n $NS",
            &["It is more than", "Sent, and not there: app:3"],
        )
        .await;
    let report = admin.json("where deploy/web -n $NS").await;
    assert_eq!(report["clusters"][1]["images"], json!(["app:2"]));

    fleet.hub.run("rollout restart deployment/web").await;
    admin
        .sees("history deploy/web -n $NS", &["Restarted"])
        .await;
}
