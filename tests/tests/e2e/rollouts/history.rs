//! `kubectl rollout history` and `undo`.

use serde_json::json;

use super::IMAGE;
use crate::e2e::{
    delivery::fixture::{APP, Fleet, workload},
    operations::assert_has,
};

#[tokio::test(flavor = "multi_thread")]
async fn history_and_undo_work_are_bounded_and_reach_no_member() {
    let fleet = Fleet::start(1).await;
    let (hub, member) = (&fleet.hub, &fleet.m[0]);
    fleet.apply_policy("*/*", "m1", "", "").await;
    for (kind, records) in [
        ("Deployment", "replicasets"),
        ("StatefulSet", "controllerrevisions"),
        ("DaemonSet", "controllerrevisions"),
    ] {
        let name = kind.to_lowercase();
        let (address, object) = (format!("apps/v1/{name}s/{name}"), format!("{name}/{name}"));
        let wait_for_history = async |revisions: &str| {
            evenkeel_tests::harness::eventually(
                "the history is recorded",
                crate::e2e::ARRIVES,
                async || {
                    let printed = hub
                        .try_with(&format!("rollout history {object}"), "")
                        .await
                        .stdout;
                    let rows: Vec<_> = printed
                        .lines()
                        .skip(2)
                        .flat_map(str::split_whitespace)
                        .collect();
                    (rows.join(" ") == revisions).then_some(()).ok_or(printed)
                },
            )
            .await;
        };
        hub.apply(&workload(kind, &name, "revisionHistoryLimit: 2", APP))
            .await;
        wait_for_history("1 <none>").await;
        hub.run(&format!("set image {object} app=app:2")).await;
        wait_for_history("1 <none> 2 <none>").await;
        hub.run(&format!(
            "annotate {object} kubernetes.io/change-cause=second"
        ))
        .await;
        wait_for_history("1 <none> 2 second").await;
        hub.run(&format!("set env {object} MODE=third")).await;
        wait_for_history("1 <none> 2 second 3 second").await;
        assert_has(
            &hub.try_with(&format!("rollout history {object} --revision=2"), "")
                .await
                .stdout,
            &["app:2"],
        );

        hub.run(&format!("rollout undo {object}")).await;
        wait_for_history("1 <none> 3 second 4 second").await;
        assert_eq!(
            hub.field(&address, "/spec/template/spec/containers/0/env")
                .await,
            json!(null)
        );
        member.wait_for_value(&address, IMAGE, "app:2").await;
        hub.run(&format!("set image {object} app=app:5")).await;
        wait_for_history("3 second 4 second 5 second").await;
        hub.run(&format!("rollout undo {object} --to-revision=3"))
            .await;
        member.wait_for_text(&address, "third").await;

        let (selected, all) = (
            format!("get {records} -l rollout.evenkeel.io/history -o name"),
            format!("apps/v1/{records}"),
        );
        assert_eq!(member.try_with(&selected, "").await.stdout, "");
        assert_eq!(
            hub.try_with("get resourcebindings -o name", "")
                .await
                .stdout
                .lines()
                .count(),
            1
        );
        hub.run(&format!("delete {object}")).await;
        hub.wait_for_value(&all, "/items", json!([])).await;
        hub.wait_for_value(
            "work.karmada.io/v1alpha2/resourcebindings",
            "/items",
            json!([]),
        )
        .await;
    }
}
