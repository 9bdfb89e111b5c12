//! The rows of changes that concern many objects, or a cluster.

use std::time::Duration;

use evenkeel_load::hosted::HOSTED;
use evenkeel_tests::fleet::objects::CLUSTERS;
use serde_json::json;

use super::{Growth, MEMBER, PLAN_ALL, ROLLOUT_API, Row, Step, TEAM, change, get, kinds, read};
use crate::objects::{
    self, CLUSTERS_PER_TEAM, clusters_of, deployment, label_rules, object, policy_object, selectors,
};

const DEFINITIONS_PER_TEAM: usize = 5;
const READERS_PER_TEAM: usize = 2;
const HOSTED_PER_TEAM: usize = 3;

/// Returns the changes that are ten times as large in the larger fleet.
pub(super) fn bulk(teams: usize) -> Vec<Row> {
    let mut rules = label_rules("1");
    rules[0]["targetCluster"] = json!({"clusterNames": ["absent"]});
    let for_all = policy_object(
        "ClusterOverridePolicy",
        "",
        "all",
        &json!({"overrideRules": rules}),
    );
    let resync = Step::Delete(objects::path(&for_all));
    let edit = json!({"spec": {"replicas": 77}});
    let binding = format!(
        "/apis/work.karmada.io/v1alpha2/namespaces/{TEAM}/resourcebindings/web-2-deployment"
    );
    let edit = vec![
        Step::Patch(
            format!("/apis/apps/v1/namespaces/{TEAM}/deployments/web-2"),
            edit,
        ),
        Step::Await(binding, r#""replicas":77"#),
    ];
    let of_add_ons = objects::path(&objects::config_map("platform", "settings", "add-on"));
    let definitions = (0..teams * DEFINITIONS_PER_TEAM).map(objects::definition);
    vec![
        change(PLAN_ALL, Growth::Fleet, Step::Create(vec![for_all])),
        Row {
            bulk: Some(resync),
            ..read("Plan an edit beside every workload", Growth::Question, edit)
        },
        change(
            "Edit a ConfigMap in every cluster",
            Growth::Fleet,
            Step::Patch(of_add_ons, json!({"data": {"mode": "maintenance"}})),
        ),
        change(
            "Install the CRDs",
            Growth::Fleet,
            Step::Create(definitions.collect()),
        ),
        read(
            "OpenAPI v2 with those CRDs",
            Growth::Fleet,
            get(&["/openapi/v2"]),
        ),
        read(
            "OpenAPI v3 of one group",
            Growth::Question,
            get(&["/openapi/v3", "/openapi/v3/apis/group0.example.com/v1"]),
        ),
    ]
}

/// Returns the rows of a ConfigMap that has ten times as many staged readers in the larger fleet.
pub(super) fn rollouts(teams: usize) -> Vec<Row> {
    let stages = |needs_approval: bool| json!({"spec": {"stages": [{"name": "all", "labelSelector": {}, "maxConcurrency": 5, "requireApproval": needs_approval}]}});
    let strategy = object(ROLLOUT_API, "RolloutStrategy", "", "shared", stages(false));
    let require_approval = Step::Patch(objects::path(&strategy), stages(true));
    let policy = json!({
        "resourceSelectors": selectors("shape", "staged"), "propagateDeps": true, "rolloutStrategyName": "shared",
        "placement": {"clusterAffinity": clusters_of(TEAM)},
    });
    let shared = objects::config_map(TEAM, "shared", "dependency");
    let path = objects::path(&shared);
    let edit = |mode: &str| Step::Patch(path.clone(), json!({"data": {"mode": mode}}));
    let mut staged = vec![
        strategy,
        policy_object("PropagationPolicy", TEAM, "staged", &policy),
        shared,
    ];
    for number in 0..teams * READERS_PER_TEAM {
        staged.push(deployment(
            TEAM,
            &format!("reader-{number}"),
            "staged",
            1,
            "shared",
        ));
    }
    let approve = Step::Command(format!("approve --all --namespace {TEAM} --yes"));
    vec![
        Row {
            preparation: vec![Step::EndWarmUp, Step::Create(staged), Step::ReportTeam],
            steps: vec![edit("maintenance"), Step::ReportTeam],
            ..change(
                "Rollouts: a shared ConfigMap, with all reports",
                Growth::Fleet,
                Step::Settle,
            )
        },
        Row {
            preparation: vec![require_approval, Step::Settle, edit("production")],
            ..change("Rollouts: `approve --all`", Growth::Fleet, approve)
        },
    ]
}

/// A cluster concerns its team and the add-ons, whose bindings grow with the fleet.
pub(super) fn clusters(teams: usize) -> Vec<Row> {
    let cluster =
        |name: &str, step: Step| change(&format!("A cluster {name}"), Growth::Fleet, step);
    let command = |words: &str| Step::Command(words.to_owned());
    let drain =
        json!({"spec": {"taints": [{"key": "cluster.evenkeel.io/drain", "effect": "NoExecute"}]}});
    let not_ready = json!({"status": {"conditions": [
        {"type": "Ready", "status": "False", "reason": "ClusterNotReachable", "message": "", "lastTransitionTime": "2026-01-01T00:00:00Z"},
    ]}});
    vec![
        cluster(
            "is relabelled",
            Step::Patch(
                format!("{CLUSTERS}/c0011"),
                json!({"metadata": {"labels": {"rack": "7"}}}),
            ),
        ),
        cluster("is cordoned", command("cordon c0012")),
        cluster("is uncordoned", command("uncordon c0012")),
        cluster("is paused", command("pause c0012")),
        cluster("is resumed", command("resume c0012")),
        Row {
            preparation: vec![Step::EndWarmUp],
            ..cluster(
                "is drained",
                Step::Patch(format!("{CLUSTERS}/c0013"), drain),
            )
        },
        Row {
            preparation: vec![Step::EndWarmUp],
            settles_after: Some(Duration::from_secs(3)),
            ..cluster(
                "fails",
                Step::Patch(format!("{CLUSTERS}/c0014/status"), not_ready),
            )
        },
        cluster("is deleted", Step::Delete(format!("{CLUSTERS}/c0015"))),
        // It comes last, because its workloads go on waiting for a report.
        cluster(
            "joins",
            Step::Join(objects::cluster(teams * CLUSTERS_PER_TEAM, 1)),
        ),
    ]
}

/// The larger fleet has ten times as many hosted clusters.
pub(super) fn hosted(teams: usize) -> Vec<Row> {
    let count = teams * HOSTED_PER_TEAM;
    let path = format!("{HOSTED}/aks-{count}");
    let list = format!("{HOSTED}?view=summary");
    let tags = json!({"spec": {"aksConfig": {"tags": {"a": "c"}}}});
    let upgrade = json!({"clusterSelector": {"matchLabels": {"team": "team-1"}}, "kubernetesVersion": "1.37", "paused": true});
    let upgrade = kinds::spec("hosted.evenkeel.io/v1alpha1", "FleetUpgrade", "", &upgrade);
    let mut rows = vec![
        change(
            "HostedClusters: import all",
            Growth::Fleet,
            Step::Import(0..count),
        ),
        change(
            "HostedCluster: create",
            Growth::OneObject,
            Step::Import(count..count + 1),
        ),
        change(
            "HostedCluster: edit",
            Growth::OneObject,
            Step::Patch(path.clone(), tags),
        ),
        change(
            "HostedCluster: delete",
            Growth::OneObject,
            Step::Delete(path),
        ),
        read(
            "Page: hosted clusters and upgrades",
            Growth::Question,
            get(&[
                &list,
                "/evenkeel/reports/hosted",
                "/evenkeel/reports/upgrades",
            ]),
        ),
    ];
    rows.extend(kinds::life(upgrade, json!({"spec": {"evacuate": true}})));
    rows
}

pub(super) fn operations() -> Vec<Row> {
    let command = |words: &str| Step::Command(words.to_owned());
    let pods = format!("{CLUSTERS}/{MEMBER}/proxy/api/v1/pods");
    let policy = json!({"resourceSelectors": selectors("shape", "checked"), "placement": {"clusterAffinity": {"clusterNames": [MEMBER]}}});
    let manifest = vec![
        policy_object("PropagationPolicy", TEAM, "checked", &policy),
        objects::config_map(TEAM, "checked", "checked"),
    ];
    vec![
        read(
            "Store: `backup`",
            Growth::Fleet,
            vec![command("backup --to backup")],
        ),
        read("Store: `restore`", Growth::Fleet, vec![Step::Restore]),
        change(
            "Store: `encryption rotate`",
            Growth::Fleet,
            command("encryption rotate"),
        ),
        Row {
            // The first request opens the tunnel.
            preparation: vec![Step::StartMember, Step::Get(pods.clone())],
            ..read(
                "Member: list its pods through the proxy",
                Growth::OneObject,
                get(&[&pods]),
            )
        },
        Row {
            preparation: vec![Step::Save(manifest)],
            ..read(
                "Member: `preflight`",
                Growth::OneObject,
                vec![command("preflight --filename manifest.json")],
            )
        },
    ]
}
