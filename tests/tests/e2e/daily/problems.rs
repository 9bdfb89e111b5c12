//! `status`, `where`, `why` and `history`, and the tables and the gauge that show the same state.

use super::{FOUND, Person};
use crate::e2e::{
    delivery::fixture::{APP, DIVIDED, Fleet, deployment, policy, workload},
    operations::assert_has,
};

/// Returns the cells of the row of a table that begins with a name.
async fn row(fleet: &Fleet, arguments: &str, name: &str) -> Vec<String> {
    let table = fleet.hub.try_with(arguments, "").await.stdout;
    let line = table
        .lines()
        .find(|line| line.split(' ').next() == Some(name));
    line.unwrap_or_else(|| panic!("{name} is not in {table}"))
        .split_whitespace()
        .map(str::to_owned)
        .collect()
}

#[tokio::test(flavor = "multi_thread")]
async fn command_table_and_gauge_agree_on_each_state() {
    let fleet = Fleet::start(1).await;
    let (hub, admin, namespace) = (
        &fleet.hub,
        Person::admin(&fleet),
        &fleet.members[0].namespace,
    );
    // The members are shared, so other namespaces have the leftovers of other tests.
    let clean = admin
        .sees(
            "status -n $NS",
            &["Nothing needs attention. 1 of 1 clusters are Ready."],
        )
        .await;
    assert_eq!(clean.code, Some(0));

    hub.apply(&deployment("replicas: 1", APP)).await;
    hub.apply(&workload(
        "Deployment",
        "broken",
        "replicas: 1",
        "containers: [{name: app, image: missing}]",
    ))
    .await;
    hub.apply(&workload("StatefulSet", "forgotten", "replicas: 1", APP))
        .await;
    hub.run("create configmap nowhere").await;
    fleet.apply_policy("apps/v1/Deployment", "m1", "", "").await;
    hub.apply(&policy(
        "PropagationPolicy",
        "lost",
        "v1/ConfigMap",
        "m9",
        "",
        "",
    ))
    .await;

    let status = admin
        .sees(
            "status -n $NS",
            &[
                "broken: Degraded",
                "ImagePullBackOff",
                "nowhere: Unplaced",
                "forgotten: NoPolicy",
                "1 Healthy",
            ],
        )
        .await;
    assert_eq!(status.code, FOUND);
    assert_has(
        &admin.ask("status -A").await.stdout,
        &["broken: Degraded", "forgotten: NoPolicy"],
    );
    assert_has(
        &status.stdout,
        &[
            "3 problems need attention",
            &format!("Next: kubectl evenkeel why configmap/nowhere -n {namespace}"),
        ],
    );
    let metrics = hub.try_with("get --raw /metrics", "").await.stdout;
    for (template, binding, state) in [
        ("deploy/web", "web-deployment", "Healthy"),
        (
            "deployments.v1.apps/broken",
            "broken-deployment",
            "Degraded",
        ),
        ("cm/nowhere", "nowhere-configmap", "Unplaced"),
        ("sts/forgotten", "", "NoPolicy"),
    ] {
        let command = format!("where {template} -n $NS");
        assert_eq!(admin.json(&command).await["state"], state);
        assert_eq!(
            admin.ask(&command).await.code,
            if state == "Healthy" { Some(0) } else { FOUND }
        );
        assert_has(
            &metrics,
            &[&format!(
                "evenkeel_workloads{{workload_namespace=\"{namespace}\",state=\"{state}\"}} 1\n"
            )],
        );
        assert!(
            binding.is_empty()
                || row(&fleet, "get rb", binding)
                    .await
                    .contains(&state.to_owned()),
            "{binding}"
        );
    }
    assert!(
        row(&fleet, "get rb -o wide", "web-deployment")
            .await
            .contains(&"m1:1".to_owned())
    );
    assert!(row(&fleet, "get pp", "p").await.contains(&"2".to_owned()));
    assert_eq!(admin.json("status -n kube-system").await["problemCount"], 0);

    for (arguments, error) in [
        ("where deploy/none -n $NS", "none"),
        ("where gizmo/web -n $NS", "gizmo"),
        ("why deploy/web -n $NS --cluster m9", "m9"),
    ] {
        let printed = admin.ask(arguments).await;
        assert!(
            printed.code == Some(1) && printed.stderr.contains(error),
            "{arguments}: {printed:?}"
        );
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn a_dead_cluster_is_one_problem_and_its_failover_stays_in_the_history() {
    let mut fleet = Fleet::with_flags(2, &["--failover", "--failover-toleration=1s"]).await;
    let admin = Person::admin(&fleet);
    fleet.hub.apply(&deployment("replicas: 2", APP)).await;
    fleet.hub.run("create configmap settings").await;
    fleet
        .apply_policy("apps/v1/Deployment", "m1, m2", DIVIDED, "")
        .await;
    fleet
        .hub
        .apply(&policy(
            "PropagationPolicy",
            "settings",
            "v1/ConfigMap",
            "m2",
            "",
            "",
        ))
        .await;
    fleet.hub.apply(
        "{apiVersion: policy.karmada.io/v1alpha1, kind: OverridePolicy, metadata: {name: newer}, spec: {
            resourceSelectors: [{apiVersion: apps/v1, kind: Deployment}], overrideRules: [{targetCluster: {clusterNames: [m2]},
            overriders: {imageOverrider: [{component: Tag, operator: replace, value: v2}]}}]}}",
    ).await;
    admin
        .sees(
            "where deploy/web -n $NS",
            &["app:v2", "newer", "/p): Healthy"],
        )
        .await;
    admin
        .sees("status -n $NS", &["Nothing needs attention.", "2 Healthy"])
        .await;
    let copies = &admin.json("where deploy/web -n $NS").await["clusters"];
    assert_eq!(
        (
            &copies[0]["images"][0],
            &copies[0]["ready"],
            &copies[0]["wanted"]
        ),
        (&"app".into(), &1.into(), &1.into())
    );
    assert_has(
        &admin
            .ask("where deploy/web -n $NS --manifest m2")
            .await
            .stdout,
        &["\"image\": \"app:v2\""],
    );

    fleet.agents[1].kill();
    admin
        .sees("history deploy/web -n $NS", &["TaintUntolerated"])
        .await;
    admin
        .sees(
            "status -n $NS",
            &[
                "Cluster m2: NotReady",
                "Affects:",
                "settings",
                "1 problem needs attention. 1 of 2 clusters",
            ],
        )
        .await;
    // The template counts as being in m2 until its replacement is healthy.
    let why = admin.finds("why deploy/web -n $NS --cluster m2").await;
    assert_has(&why.stdout, &["taint"]);
    assert!(
        row(&fleet, "get clusters", "m2")
            .await
            .contains(&"NotReady".to_owned())
    );

    admin
        .sees(
            "history cm/settings -n $NS",
            &["Placed", "now in 1 cluster"],
        )
        .await;

    fleet.hub.run("delete events --all").await;
    fleet.control_plane.restart().await;
    admin
        .sees("history deploy/web -n $NS", &["TaintUntolerated", "m2"])
        .await;
}

#[tokio::test(flavor = "multi_thread")]
async fn old_pods_and_what_blocks_a_drain_are_named() {
    let mut fleet = Fleet::start(2).await;
    let admin = Person::admin(&fleet);
    let manual = workload(
        "StatefulSet",
        "db",
        "replicas: 2, updateStrategy: {type: OnDelete}",
        APP,
    );
    fleet.hub.apply(&manual).await;
    fleet
        .apply_policy("apps/v1/StatefulSet", "m1, m2", "", "")
        .await;
    admin.sees("where sts/db -n $NS", &["/p): Healthy"]).await;
    fleet.hub.run("set image statefulset/db app=app:2").await;
    admin
        .sees(
            "where sts/db -n $NS",
            &[
                "app:2",
                "2 of 2 pods run an earlier version until they are deleted",
            ],
        )
        .await;

    fleet.agents[1].kill();
    admin.sees("status", &["Cluster m2: NotReady"]).await;
    admin
        .sees(
            "drain m1 --dry-run",
            &["/db ", "would block the drain: The replacement in m2"],
        )
        .await;
    assert_eq!(admin.ask("drain m1 --timeout 1s").await.code, Some(1));
    admin
        .sees(
            "status",
            &[
                "Cluster m1: DrainBlocked",
                "db: it waits for a Ready cluster",
            ],
        )
        .await;
}

#[tokio::test(flavor = "multi_thread")]
async fn a_report_has_only_what_its_reader_may_read() {
    let fleet = Fleet::start(1).await;
    let (hub, ann, eve) = (
        &fleet.hub,
        Person::named(&fleet, "ann"),
        Person::named(&fleet, "eve"),
    );
    hub.grant("ann", "view").await;
    hub.apply(&deployment(
        "replicas: 1",
        "containers: [{name: app, image: missing}]",
    ))
    .await;
    hub.run("create secret generic key --from-literal=password=hunter22")
        .await;
    fleet
        .apply_policy("apps/v1/Deployment v1/Secret", "m1", "", "")
        .await;

    ann.sees("status", &["web: Degraded"]).await;
    assert!(ann.json("status").await["clusters"].is_null());
    assert_has(
        &ann.ask("where deploy/web -n $NS").await.stdout,
        &["m1", "missing", "ImagePullBackOff"],
    );
    for person in [&ann, &Person::admin(&fleet)] {
        let printed = format!(
            "{:?}",
            person.ask("where secret/key -n $NS --manifest m1").await
        );
        assert!(
            !printed.contains("hunter22") && !printed.contains("aHVudGVyMjI"),
            "{printed}"
        );
    }

    let admin = Person::admin(&fleet);
    for (person, arguments, error) in [
        (
            &eve,
            "status",
            "may not read the workloads of any namespace",
        ),
        (
            &ann,
            "status -n default",
            "may not read the workloads of the namespace",
        ),
        (&admin, "status -n none", "not found"),
    ] {
        let printed = person.ask(arguments).await;
        assert!(
            printed.code == Some(1) && printed.stderr.contains(error),
            "{arguments}: {printed:?}"
        );
    }
    for command in ["where", "why", "diff", "history"] {
        let [known, unknown] = [
            eve.ask(&format!("{command} deploy/web -n $NS")).await,
            eve.ask(&format!("{command} deploy/bew -n $NS")).await,
        ];
        assert_eq!((known.code, known.stdout.as_str()), (Some(1), ""));
        assert_eq!(known.stderr.replace("web", "bew"), unknown.stderr);
    }

    hub.assert_rejects("--as=ann get clusters", "Forbidden")
        .await;
    hub.run("create clusterrolebinding authors --clusterrole=evenkeel:policy-author --user=ann")
        .await;
    ann.sees("status", &["1 of 1 clusters"]).await;
    hub.run("--as=ann get clusters,rolloutstrategies").await;
    assert_has(
        &hub.try_with("--context fleet get pods", "").await.stdout,
        &["web-"],
    );
}
