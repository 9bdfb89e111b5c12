//! What every answer has to show, and the forms in which it is asked for.

use std::{process::Stdio, time::Duration};

use evenkeel_tests::harness::{eventually, process::program};
use serde_json::{Value, json};

use super::Person;
use crate::e2e::{
    delivery::fixture::{DIVIDED, Fleet, WEB, deployment},
    operations::assert_has,
};

#[tokio::test(flavor = "multi_thread")]
async fn answers_hide_nothing_and_take_the_forms_of_kubectl() {
    let fleet = Fleet::start(1).await;
    let (hub, admin) = (&fleet.hub, Person::admin(&fleet));
    hub.apply(&deployment(
        "replicas: 1",
        "containers: [{name: app, image: app, env: [{name: FILE, value: \"a\\nb\\nc\"}]}]",
    ))
    .await;
    hub.run("create deployment sick --image=crash:1").await;
    hub.run("expose deployment web --name=storefront --port=80")
        .await;
    hub.run("create service clusterip unrelated --tcp=80").await;
    fleet
        .apply_policy("apps/v1/Deployment", "m1", DIVIDED, "")
        .await;
    let status = admin.sees("status -n $NS", &["storefront: NoPolicy"]).await;
    assert!(!status.stdout.contains("unrelated"), "{status:?}");

    let container = json!({"name": "app", "image": "app", "env": [{"name": "FILE", "value": "a\nb\u{202e}\nc"}]});
    hub.patch(
        WEB,
        json!({"spec": {"template": {"spec": {"containers": [container]}}}}),
    )
    .await;
    admin
        .sees(
            "diff deploy web -n $NS",
            &["      a\n    - b\n    + b\\u202e\n      c"],
        )
        .await;
    let json = admin.ask("diff deploy/web -n $NS -o json").await.stdout;
    assert_has(&json, &["+b\\u202e"]);
    let yaml = admin.ask("diff deploy web -n $NS -o yaml").await.stdout;
    assert_eq!(
        serde_saphyr::from_str::<Value>(&yaml).unwrap(),
        serde_json::from_str::<Value>(&json).unwrap()
    );

    let weights =
        json!({"staticWeightList": [{"targetCluster": {}, "weight": 3}], "dynamicWeight": null});
    let place = async |placement: Value| {
        let patch = json!({"spec": {"placement": placement}});
        hub.run(&format!(
            "patch propagationpolicy p --type=merge -p {patch}"
        ))
        .await;
    };
    place(json!({"replicaScheduling": {"replicaDivisionPreference": "Weighted", "weightPreference": weights}})).await;
    admin
        .sees(
            "why deploy web -n $NS",
            &["chosen (1 of 1 replicas, weight 3)"],
        )
        .await;

    for command in [
        "survivability",
        "doctor",
        "drain m1 --dry-run",
        "token list",
    ] {
        let (reader, writer) = std::io::pipe().unwrap();
        drop(reader);
        let child = tokio::process::Command::new(program("evenkeel-control-plane"))
            .args(command.split(' '))
            .arg("--kubeconfig")
            .arg(&admin.kubeconfig)
            .stdout(writer)
            .stderr(Stdio::piped())
            .spawn();
        let said = child.unwrap().wait_with_output().await.unwrap().stderr;
        let said = String::from_utf8_lossy(&said);
        assert!(
            !said.contains("pipe") && !said.contains("Usage"),
            "{command}: {said}"
        );
    }

    eventually(
        "the unready pod is named",
        Duration::from_mins(2),
        async || {
            let answer = admin.ask("where deploy/sick -n $NS").await.stdout;
            answer.contains("pod sick-").then_some(()).ok_or(answer)
        },
    )
    .await;

    hub.run("label cluster m1 env=production").await;
    place(json!({"clusterAffinity": {"labelSelector": {"matchLabels": {"env": "prod"}}}})).await;
    hub.run("create deployment new --image=app").await;
    admin
        .sees(
            "why deploy new -n $NS",
            &["needs env=prod, has env=production"],
        )
        .await;
}
