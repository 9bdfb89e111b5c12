use std::{collections::BTreeMap, sync::Arc};

use evenkeel_placement::fleet::ClusterView;
use evenkeel_shared::{
    rollout::StageApproval,
    upgrade::{Block, ClusterUpgrade, FleetUpgrade, NodeReport},
};
use evenkeel_stages::{clock::Health, strategy::Strategy};
use jiff::{SignedDuration, Timestamp};
use serde_json::{Value, json};

use super::{hosted, upgrade};
use crate::{
    events,
    fleet::{Check, Fleet, Member, Workload},
    hosted::Hosted,
    plan::{Hold, Inputs, holds, plan},
};

const CLUSTERS: [&str; 3] = ["a", "b", "c"];

/// Three clusters that their owners upgrade, with at most one workload.
struct World {
    upgrade: FleetUpgrade,
    strategy: Strategy,
    members: BTreeMap<String, Member>,
    workload: Option<Workload>,
    blocks: Vec<Block>,
    checks: BTreeMap<String, Check>,
    holds: BTreeMap<String, Hold>,
    now: Timestamp,
}

impl Fleet for World {
    fn member(&self, cluster: &str) -> Option<Member> {
        self.members.get(cluster).cloned()
    }

    fn workloads(&self, cluster: &str) -> Vec<Workload> {
        (self
            .workload
            .iter()
            .filter(|one| one.clusters.iter().any(|name| name == cluster))
            .cloned())
        .collect()
    }

    fn workload(&self, _: &str, _: &str) -> Option<Workload> {
        self.workload.clone()
    }

    fn check(&self, cluster: &str) -> Option<Check> {
        self.checks.get(cluster).cloned()
    }
}

impl World {
    /// `stage` has further fields of the only stage, which is approved.
    fn new(mut stage: Value) -> Self {
        (stage["name"], stage["labelSelector"]) = ("all".into(), json!({}));
        let member = |name: &str| {
            let view = Arc::new(ClusterView {
                name: name.into(),
                ready: true,
                ..ClusterView::default()
            });
            (
                name.to_owned(),
                Member {
                    view,
                    version: "v1.34.0".into(),
                    nodes: Some(NodeReport::default()),
                    is_trusted: true,
                    silence: Some(0),
                    ..Member::default()
                },
            )
        };
        let mut upgrade = upgrade("u", &json!({"others": CLUSTERS}));
        (upgrade.status.get_or_insert_default().approvals).push(StageApproval {
            stage: "all".into(),
            ..StageApproval::default()
        });
        Self {
            upgrade,
            strategy: Strategy::new(
                &serde_json::from_value(json!({"stages": [stage], "progressDeadline": "60s"}))
                    .unwrap(),
            ),
            members: CLUSTERS.map(member).into(),
            workload: None,
            blocks: Vec::new(),
            checks: BTreeMap::new(),
            holds: BTreeMap::new(),
            now: "2027-01-04T12:00:00Z".parse().unwrap(),
        }
    }

    fn with_workload(mut self, clusters: &[&str]) -> Self {
        let clusters = clusters.iter().map(|name| (*name).to_owned()).collect();
        self.workload = Some(Workload {
            key: "shop/web".into(),
            title: "web".into(),
            clusters,
            health: Health::Healthy,
            moving: None,
            is_down: false,
        });
        self
    }

    /// Plans once in each of some seconds, and returns the clusters' states.
    fn run(&mut self, seconds: usize) -> String {
        for _ in 0..seconds {
            self.now += SignedDuration::from_secs(1);
            let plan = plan(Inputs {
                upgrade: &self.upgrade,
                strategy: Some(&self.strategy),
                fleet: self,
                holds: &self.holds,
                now: self.now,
            });
            let checked = (plan.checks.into_iter()).map(|(name, request)| {
                (
                    name,
                    Check {
                        request,
                        at: self.now,
                        blocks: self.blocks.clone(),
                        lowest_supported: None,
                    },
                )
            });
            self.checks.extend(checked);
            self.upgrade.status = Some(plan.status);
        }
        let clusters = self
            .upgrade
            .status
            .iter()
            .flat_map(|status| &status.clusters);
        clusters
            .map(|one| one.state.as_ref().unwrap().as_str())
            .collect::<Vec<_>>()
            .join(" ")
    }

    fn reason(&self) -> &str {
        events::reason(self.upgrade.status.as_ref().unwrap())
    }

    fn cluster(&self, index: usize) -> &ClusterUpgrade {
        &self.upgrade.status.as_ref().unwrap().clusters[index]
    }

    /// Confirms the blocks of a cluster, and returns their IDs.
    fn confirm(&mut self, index: usize) -> Vec<String> {
        let ids: Vec<_> = (self.cluster(index).blocks.iter())
            .map(|one| one.id.clone())
            .collect();
        self.upgrade.spec.confirmed_blocks.extend(ids.clone());
        ids
    }

    fn report(&mut self, cluster: &str, nodes: Value) {
        self.members.get_mut(cluster).unwrap().nodes = Some(serde_json::from_value(nodes).unwrap());
    }

    /// Makes `a` the canary, and upgrades it. The stage after it is not approved.
    fn after_canary(mut self) -> Self {
        let stages = json!([{"name": "all", "labelSelector": {"matchLabels": {"ring": "canary"}}}, {"name": "rest", "labelSelector": {}, "requireApproval": true}]);
        self.strategy = Strategy::new(
            &serde_json::from_value(json!({"stages": stages, "progressDeadline": "60s"})).unwrap(),
        );
        let view = Arc::make_mut(&mut self.members.get_mut("a").unwrap().view);
        view.labels.insert("ring".into(), "canary".into());
        self.run(10);
        self.raise("a");
        assert_eq!(self.run(10), "Upgraded Pending Pending");
        self
    }

    fn approve_rest(&mut self) {
        (self.upgrade.status.as_mut().unwrap().approvals).push(StageApproval {
            stage: "rest".into(),
            ..StageApproval::default()
        });
    }

    fn raise(&mut self, cluster: &str) {
        self.members.get_mut(cluster).unwrap().version = "v1.35.1".into();
    }
}

#[test]
fn the_first_cluster_needs_an_approval_whatever_the_strategy_says() {
    let mut world = World::new(json!({}));
    world.upgrade.status = None;
    assert_eq!(world.run(10), "Pending Pending Pending");
    assert_eq!(world.reason(), "NeedsApproval");
}

#[test]
fn the_only_two_copies_are_never_upgraded_at_once() {
    let mut world = World::new(json!({"maxConcurrency": 3})).with_workload(&["a", "b"]);
    assert_eq!(world.run(10), "Upgrading Pending Upgrading");
    world.raise("a");
    assert_eq!(world.run(10), "Upgraded Upgrading Upgrading");
}

#[test]
fn two_upgrades_never_hold_one_cluster_or_the_only_two_copies() {
    let mut first = World::new(json!({}));
    assert_eq!(first.run(10), "Upgrading Pending Pending");
    let mut second = World::new(json!({})).with_workload(&["a", "b"]);
    second.holds = holds(&first.upgrade).collect();
    assert_eq!(second.run(10), "Pending Pending Upgrading");
}

#[test]
fn a_block_that_appears_after_the_plan_holds_until_it_is_named() {
    let mut world = World::new(json!({}));
    assert_eq!(world.run(60), "Upgrading Pending Pending");
    world.blocks.push(Block {
        id: "new".into(),
        ..Block::default()
    });
    world.upgrade.spec.confirmed_blocks.push("other".into());
    world.raise("a");
    assert_eq!(world.run(10), "Upgraded Blocked Blocked");
    assert_eq!(world.reason(), "Blocked");
    world.upgrade.spec.confirmed_blocks.push("new".into());
    assert_eq!(world.run(10), "Upgraded Upgrading Pending");
}

#[test]
fn a_workload_that_stays_unhealthy_pauses_the_upgrade() {
    let mut world = World::new(json!({"soak": "20s"})).with_workload(&["a"]);
    world.run(10);
    world.raise("a");
    world.workload.as_mut().unwrap().health = Health::Unhealthy("it crashes".into());
    assert_eq!(world.run(50), "Verifying Pending Pending");
    assert_eq!(world.run(20), "Failed Pending Pending");
    assert_eq!(world.reason(), "Failed");
    world
        .upgrade
        .spec
        .confirmed_blocks
        .push("a-unhealthy".into());
    assert_eq!(world.run(10), "Upgraded Upgrading Pending");
}

#[test]
fn a_stage_does_not_pass_because_its_only_cluster_is_deleted() {
    let mut world = World::new(json!({}));
    world.strategy = Strategy::new(&serde_json::from_value(json!({"stages": [{"name": "all", "labelSelector": {"matchLabels": {"ring": "canary"}}}]})).unwrap());
    let label = |world: &mut World, name: &str| {
        let view = Arc::make_mut(&mut world.members.get_mut(name).unwrap().view);
        view.labels.insert("ring".into(), "canary".into());
    };
    label(&mut world, "a");
    assert_eq!(world.run(10), "Upgrading Pending Pending");
    world.members.remove("a");
    assert_eq!(world.run(10), "Skipped Pending Pending");
    assert_eq!(world.reason(), "Blocked");
    label(&mut world, "b");
    assert_eq!(world.run(10), "Skipped Upgrading Pending");
}

#[test]
fn a_restore_holds_a_cluster_with_its_steps_until_it_is_confirmed() {
    let mut world = World::new(json!({}));
    world.upgrade = FleetUpgrade {
        status: world.upgrade.status,
        ..upgrade("u", &json!({"hosted": ["a"]}))
    };
    let mut object = hosted("eks", &json!({}), &json!({"kubernetesVersion": "1.34"}));
    let set = |world: &mut World, object: &Value| {
        world.members.get_mut("a").unwrap().hosted = Hosted::of(object).map(Arc::new);
    };
    set(&mut world, &object);
    assert_eq!(world.run(10), "Upgrading");
    object["status"]["restoreTime"] = "2027-01-04T12:00:10Z".into();
    set(&mut world, &object);
    assert_eq!(world.run(100), "Failed");
    world.upgrade.spec.confirmed_blocks =
        vec!["a-unhealthy".into(), "restored-2027-01-04-1200".into()];
    assert_eq!(world.run(10), "Upgrading");
}

#[test]
fn no_cluster_starts_outside_a_window() {
    let mut world = World::new(
        json!({"windows": [{"startTime": "13:01", "endTime": "13:02"}], "timeZone": "Europe/Paris"}),
    );
    assert_eq!(world.run(55), "Pending Pending Pending");
    assert_eq!(world.reason(), "WaitingForWindow");
    assert_eq!(world.run(70), "Upgrading Pending Pending");
    world.raise("a");
    assert_eq!(world.run(10), "Upgraded Pending Pending");
}

#[test]
fn a_pause_says_which_clusters_stay_drained() {
    let mut world = World::new(json!({}));
    world.upgrade.spec.evacuate = true;
    assert_eq!(world.run(10), "Draining Pending Pending");
    world.upgrade.spec.paused = true;
    world.run(1);
    let message = &world.upgrade.status.as_ref().unwrap().message;
    assert!(
        message.ends_with("stay drained, unless spec.evacuate is set to false: a."),
        "{message}"
    );
}

#[test]
fn no_stage_starts_after_the_canary_has_broken() {
    let mut world = World::new(json!({})).with_workload(&["a"]).after_canary();
    world.workload.as_mut().unwrap().health = Health::Unhealthy("it crashes".into());
    world.approve_rest();
    assert_eq!(world.run(30), "Verifying Pending Pending");
    world.workload.as_mut().unwrap().health = Health::Healthy;
    assert_eq!(world.run(10), "Upgraded Upgrading Pending");
}

#[test]
fn a_version_that_falls_pauses_the_upgrade_until_it_is_confirmed() {
    let mut world = World::new(json!({})).after_canary();
    world.members.get_mut("a").unwrap().version = "v1.34.0".into();
    world.approve_rest();
    assert_eq!(world.run(30), "Failed Pending Pending");
    assert!(world.confirm(0)[0].starts_with("a-fell-"));
    assert_eq!(world.run(10), "Upgrading Pending Pending");
}

#[test]
fn old_nodes_hold_a_cluster_until_they_are_confirmed() {
    let mut world = World::new(json!({}));
    world.report(
        "a",
        json!({"kubelets": [{"minor": 34, "nodes": ["old-1"]}]}),
    );
    world.run(10);
    world.raise("a");
    assert_eq!(world.run(100), "Upgrading Pending Pending");
    assert!(world.cluster(0).message.contains("old-1"));
    world.confirm(0);
    world.report(
        "a",
        json!({"kubelets": [{"minor": 34, "nodes": ["old-1", "old-2"]}]}),
    );
    assert_eq!(world.run(10), "Upgrading Pending Pending");
    world.confirm(0);
    assert_eq!(world.run(10), "Upgraded Upgrading Pending");
}

#[test]
fn a_budget_that_allows_no_eviction_shows_in_the_plan() {
    let mut world = World::new(json!({}));
    world.report("a", json!({"budgets": [{"name": "shop/db"}]}));
    world.members.get_mut("b").unwrap().nodes = None;
    assert_eq!(world.run(10), "Blocked Blocked Upgrading");
    assert_eq!(world.confirm(0), ["a-budget-shop-db"]);
    assert_eq!(world.confirm(1), ["b-unchecked-nodes"]);
}

#[test]
fn a_drain_that_does_not_end_is_reported_with_a_next_step() {
    let mut world = World::new(json!({})).with_workload(&["a"]);
    world.upgrade.spec.evacuate = true;
    world.run(50);
    assert_eq!(world.reason(), "Progressing");
    assert_eq!(world.run(20), "Draining Pending Pending");
    assert_eq!(world.reason(), "Stalled");
    assert!(world.cluster(0).next_step.contains("spec.evacuate"));
}

#[test]
fn a_cluster_passes_only_once_its_nodes_are_ready() {
    let mut world = World::new(json!({}));
    world.run(10);
    world.raise("a");
    world.members.get_mut("a").unwrap().unready_nodes = 1;
    assert_eq!(world.run(30), "Verifying Pending Pending");
    world.members.get_mut("a").unwrap().unready_nodes = 0;
    assert_eq!(world.run(10), "Upgraded Upgrading Pending");
}

#[test]
fn a_kubelet_that_would_fall_too_far_behind_blocks_before_the_drain() {
    let mut world = World::new(json!({}));
    world.report("a", json!({"kubelets": [{"minor": 31, "nodes": ["old"]}]}));
    world.report("b", json!({"kubelets": [{"minor": 32, "nodes": ["old"]}]}));
    assert_eq!(world.run(10), "Blocked Upgrading Pending");
}

#[test]
fn what_a_drain_has_not_solved_blocks_the_next_step() {
    let mut world = World::new(json!({})).with_workload(&["a", "b"]);
    world.upgrade = FleetUpgrade {
        status: world.upgrade.status,
        ..upgrade("u", &json!({"hosted": ["a"]}))
    };
    world.upgrade.spec.evacuate = true;
    let upstream = json!({"kubernetesVersion": "1.34", "nodeGroups": [{"nodegroupName": "p", "version": "1.34"}]});
    world.members.get_mut("a").unwrap().hosted =
        Hosted::of(&hosted("eks", &json!({}), &upstream)).map(Arc::new);
    world.report(
        "a",
        json!({"budgets": [{"name": "shop/addon", "delivered": true}]}),
    );
    assert_eq!(world.run(10), "Draining");
    world.members.get_mut("a").unwrap().is_drained = true;
    world.workload.as_mut().unwrap().is_down = true;
    world.run(10);
    assert_eq!(
        (world.reason(), &*world.cluster(0).cleared_step),
        ("Blocked", "")
    );
    let ids = world.confirm(0);
    assert!(
        ids[0] == "a-budget-shop-addon" && ids[1].starts_with("a-kept-away-"),
        "{ids:?}"
    );
    world.run(10);
    assert_eq!(world.cluster(0).cleared_step, "control plane to 1.35");
}

#[test]
fn the_checks_of_a_stage_judge_an_upgraded_cluster() {
    for (answer, expected) in [
        (Ok("0"), "Upgraded"),
        (Ok("1"), "Failed"),
        (Err("no series"), "Soaking"),
    ] {
        let mut world = World::new(
            json!({"soak": "5s", "checks": [{"name": "errors", "provider": "p", "query": "up", "max": 0.1}]}),
        );
        world.run(10);
        world.raise("a");
        assert!(world.run(20).starts_with("Soaking"));
        let records = &mut world.upgrade.status.as_mut().unwrap().checks;
        world.strategy.stages[0].checks()[0].record(records, ("a", 0), answer, world.now);
        assert!(world.run(2).starts_with(expected), "{answer:?}");
        assert_eq!(
            world.cluster(0).message.contains("the check errors"),
            answer != Ok("0")
        );
    }
}
