//! The rows of commands, pages and lists.

use evenkeel_tests::fleet::objects::CLUSTERS;
use serde_json::json;

use super::{Growth, Row, Step, TEAM, get, read};
use crate::objects::object;

pub(super) fn commands() -> Vec<Row> {
    let command = |words: &str, growth: Growth| {
        read(
            &format!("`{words}`"),
            growth,
            vec![Step::Command(words.to_owned())],
        )
    };
    vec![
        command("status --all-namespaces", Growth::Question),
        command("status --namespace team-0", Growth::Question),
        command("where deploy/web-1 --namespace team-0", Growth::Question),
        command(
            "where deploy/ingress --namespace platform",
            Growth::Question,
        ),
        command("why deploy/web-1 --namespace team-0", Growth::Question),
        command("diff deploy/web-1 --namespace team-0", Growth::Question),
        command("history deploy/web-1 --namespace team-0", Growth::Question),
        command("drain c0001 --dry-run", Growth::Question),
        command("confirm --all --dry-run", Growth::Question),
        command("resume --dry-run", Growth::Question),
        command(
            "upgrade-agents --image registry.example/agent:2 --dry-run",
            Growth::Question,
        ),
        command("doctor c0001", Growth::Question),
        command("doctor", Growth::Question),
        command("ca status", Growth::Question),
        command("encryption status", Growth::Question),
        command("token list", Growth::Question),
        command("token create --cluster-name new", Growth::OneObject),
        command("kubeconfig --user alice", Growth::OneObject),
        command("revoke --user alice", Growth::OneObject),
        command("ui", Growth::OneObject),
        command("survivability", Growth::Survey),
    ]
}

/// A page is the requests that it needs for its first view.
pub(super) fn pages() -> Vec<Row> {
    let page =
        |name: &str, paths: &[&str]| read(&format!("Page: {name}"), Growth::Question, get(paths));
    let clusters = format!("{CLUSTERS}?view=summary");
    let loss = json!({"spec": {"without": {"clusters": ["c0001"]}}});
    let simulation = object(
        "placement.evenkeel.io/v1alpha1",
        "PlacementSimulation",
        "",
        "loss",
        loss,
    );
    let of_workload = ["where", "why", "history"]
        .map(|report| format!("/evenkeel/reports/{report}?namespace={TEAM}&name=deploy%2Fweb-1"));
    vec![
        page(
            "overview",
            &["/evenkeel/reports/status", "/evenkeel/reports/stops"],
        ),
        page("fleet", &[&clusters]),
        page(
            "a cluster",
            &["/apis/work.karmada.io/v1alpha2/resourcebindings?view=summary&cluster=c0001"],
        ),
        page("all workloads", &["/evenkeel/reports/workloads?limit=200"]),
        page(
            "a namespace",
            &["/evenkeel/reports/application?namespace=team-0"],
        ),
        page("a workload", &of_workload.each_ref().map(String::as_str)),
        page("a release", &["/evenkeel/reports/release?namespace=team-0"]),
        read(
            "Page: what if a cluster is lost",
            Growth::Question,
            vec![Step::Create(vec![simulation])],
        ),
    ]
}

pub(super) fn lists() -> Vec<Row> {
    let list = |name: &str, growth: Growth, path: &str| read(name, growth, get(&[path]));
    let works = "/apis/work.karmada.io/v1alpha1/works";
    let of_cluster = "/apis/work.karmada.io/v1alpha1/namespaces/karmada-es-c0001/works";
    vec![
        list("List the clusters", Growth::Fleet, CLUSTERS),
        list(
            "List all Deployments",
            Growth::Fleet,
            "/apis/apps/v1/deployments",
        ),
        list("List a cluster's Works", Growth::OneObject, of_cluster),
        list(
            "List the first 500 Works",
            Growth::OneObject,
            &format!("{works}?limit=500"),
        ),
        read(
            "Watch all Works, until the first",
            Growth::Question,
            vec![Step::Watch(works.to_owned())],
        ),
        list("Scrape the metrics", Growth::Fleet, "/metrics"),
    ]
}
