use evenkeel_shared::agent_upgrade::TrialState;
use serde_json::{Value, json};

use super::*;

const OLD: &str = "r.io/agent:1";
const NEW: &str = "r.io/agent:2";

/// An upgrade of clusters whose names start with the letter of their stage: `a`, then `b`.
struct Story {
    upgrade: AgentUpgrade,
    strategy: Strategy,
    agents: Agents,
    now: Timestamp,
}

fn upgrade(name: &str) -> AgentUpgrade {
    let metadata = json!({"name": name, "uid": name});
    serde_json::from_value(json!({"apiVersion": AgentUpgrade::API_VERSION, "kind": AgentUpgrade::KIND, "metadata": metadata, "spec": {"image": NEW}})).unwrap()
}

impl Story {
    fn new(clusters: &[&str], second_stage: &Value) -> Self {
        let mut second = second_stage.clone();
        second["name"] = "b".into();
        let first =
            json!({"name": "a", "labelSelector": {"matchLabels": {"stage": "a"}}, "soak": "30s"});
        let spec =
            serde_json::from_value(json!({"stages": [first, second], "progressDeadline": "5m"}))
                .unwrap();
        let agent = |name: &str| Agent {
            view: Arc::new(ClusterView {
                ready: true,
                labels: BTreeMap::from([("stage".to_owned(), name[..1].to_owned())]),
                ..ClusterView::default()
            }),
            report: Some(Report {
                image: OLD.to_owned(),
                ..Report::default()
            }),
            silence: Some(0),
        };
        let mut story = Self {
            upgrade: upgrade("own"),
            strategy: Strategy::new(&spec),
            agents: clusters
                .iter()
                .map(|name| ((*name).to_owned(), agent(name)))
                .collect(),
            now: "2027-01-04T12:00:00Z".parse().unwrap(),
        };
        story.pass(0);
        story
    }

    fn plan(&self, later: &[&AgentUpgrade]) -> FleetUpgradeStatus {
        plan(Inputs {
            upgrade: &self.upgrade,
            strategy: Some(&self.strategy),
            agents: &self.agents,
            earlier: &[],
            later,
            now: self.now,
        })
    }

    fn pass(&mut self, seconds: i64) {
        self.upgrade.status = Some(self.plan(&[]));
        self.now += jiff::SignedDuration::from_secs(seconds);
        self.upgrade.status = Some(self.plan(&[]));
    }

    fn report(&mut self, cluster: &str, state: TrialState) {
        self.agents.get_mut(cluster).unwrap().report = Some(Report {
            image: if state == TrialState::Upgraded {
                NEW
            } else {
                OLD
            }
            .to_owned(),
            upgrade: "own".to_owned(),
            state: Some(state),
            message: "what it saw".to_owned(),
            ..Report::default()
        });
        self.pass(0);
    }

    fn pass_canary(&mut self) {
        self.report("a1", TrialState::Upgraded);
        self.pass(30);
    }

    fn set_ready(&mut self, cluster: &str, is_ready: bool) {
        Arc::make_mut(&mut self.agents.get_mut(cluster).unwrap().view).ready = is_ready;
        self.pass(0);
    }

    fn ordered(&self) -> Vec<String> {
        orders(&self.upgrade, &self.strategy).into_keys().collect()
    }

    fn reason(&self) -> &str {
        crate::events::reason(self.upgrade.status.as_ref().unwrap())
    }

    fn state_of(&self, name: &str) -> State {
        let mut clusters = self
            .upgrade
            .status
            .iter()
            .flat_map(|status| &status.clusters);
        clusters
            .find(|cluster| cluster.name == name)
            .unwrap()
            .state
            .clone()
            .unwrap()
    }
}

#[test]
fn a_stage_opens_after_the_soak_of_the_one_before_and_keeps_its_concurrency() {
    let mut story = Story::new(&["a1", "b1", "b2", "b3"], &json!({"maxConcurrency": 2}));
    assert_eq!(story.ordered(), ["a1"]);
    story.report("a1", TrialState::Upgraded);
    story.pass(29);
    assert!(story.ordered().is_empty());
    story.pass(1);
    assert_eq!(story.ordered(), ["b1", "b2"]);
    story.report("b2", TrialState::Upgraded);
    assert_eq!(story.ordered(), ["b1", "b3"]);
    story.report("b1", TrialState::Upgraded);
    story.report("b3", TrialState::Upgraded);
    assert_eq!(story.reason(), "Succeeded");
}

#[test]
fn an_approval_and_a_window_hold_a_stage() {
    let night = json!({"windows": [{"startTime": "22:00", "endTime": "04:00"}]});
    for (gate, reason) in [
        (json!({"requireApproval": true}), "NeedsApproval"),
        (night, "WaitingForWindow"),
    ] {
        let mut story = Story::new(&["a1", "b1"], &gate);
        story.pass_canary();
        assert_eq!(story.reason(), reason);
        assert!(story.ordered().is_empty());
    }
}

#[test]
fn a_cluster_that_is_offline_loses_its_order_blocks_no_other_and_catches_up() {
    let mut story = Story::new(&["a1", "b1", "b2"], &json!({}));
    story.pass_canary();
    story.set_ready("b1", false);
    assert_eq!(story.ordered(), ["b2"]);
    story.report("b2", TrialState::Upgraded);
    story.pass(86_400);
    assert_eq!(story.reason(), "CatchingUp");
    story.set_ready("b1", true);
    assert_eq!(story.ordered(), ["b1"]);
}

#[test]
fn an_image_that_silences_agents_does_not_spread() {
    let mut story = Story::new(&["a1", "b1", "b2", "b3"], &json!({}));
    story.report("a1", TrialState::Upgraded);
    story.set_ready("a1", false);
    story.pass(3600);
    assert!(story.ordered().is_empty());
    story.set_ready("a1", true);
    story.pass(30);
    for cluster in ["b1", "b2"] {
        story.report(cluster, TrialState::Running);
        story.set_ready(cluster, false);
    }
    assert_eq!(story.state_of("b3"), State::Pending);
}

#[test]
fn a_failure_pauses_the_upgrade_even_if_its_cluster_is_deleted() {
    let mut story = Story::new(&["a1", "a2", "b1"], &json!({}));
    story.report("a1", TrialState::Failed);
    story.agents.remove("a1");
    story.pass(3600);
    assert_eq!(story.reason(), "Failed");
    assert!(story.ordered().is_empty());
}

#[test]
fn an_order_that_is_not_taken_up_fails_and_a_long_download_does_not() {
    let mut story = Story::new(&["a1"], &json!({}));
    story.report("a1", TrialState::Downloading);
    story.pass(3600);
    assert_eq!(story.state_of("a1"), State::Upgrading);
    let mut story = Story::new(&["a1"], &json!({}));
    story.pass(300);
    assert_eq!(story.state_of("a1"), State::Failed);
}

#[test]
fn a_release_that_needs_rights_keeps_its_order_and_one_that_is_overruled_loses_it() {
    let mut story = Story::new(&["a1", "b1", "b2", "b3"], &json!({}));
    story.pass_canary();
    story.report("b1", TrialState::NeedsRights);
    story.report("b2", TrialState::Overruled);
    story.pass(200);
    assert_eq!(story.ordered(), ["b1", "b3"]);
    assert_eq!(story.state_of("b1"), State::Blocked);
    assert_eq!(story.state_of("b2"), State::Blocked);
    story.upgrade.spec.paused = true;
    story.pass(0);
    assert!(story.ordered().is_empty());
}

#[test]
fn an_agent_that_was_given_another_image_is_not_taken_back() {
    let mut story = Story::new(&["a1", "b1"], &json!({}));
    story.agents.get_mut("b1").unwrap().report = Some(Report {
        image: "r.io/agent:3".to_owned(),
        ..Report::default()
    });
    story.pass_canary();
    assert_eq!(story.state_of("b1"), State::Skipped);
    assert_eq!(story.reason(), "Succeeded");
}

#[test]
fn a_later_upgrade_supersedes_one_only_if_they_share_a_cluster() {
    let mut story = Story::new(&["a1"], &json!({}));
    let mut later = upgrade("later");
    later.spec.cluster_selector =
        serde_json::from_value(json!({"matchLabels": {"stage": "b"}})).unwrap();
    assert_eq!(story.plan(&[&later]).phase, Some(Phase::Progressing));
    story.upgrade.status = Some(story.plan(&[&upgrade("later")]));
    story.pass(0);
    assert_eq!(story.reason(), "Superseded");
    assert!(story.ordered().is_empty());
}
