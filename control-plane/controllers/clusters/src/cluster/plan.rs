//! Plans the reconcile of one Cluster, without I/O.

use evenkeel_control_plane_common::cache::readiness::Ready;
use jiff::Timestamp;
use k8s_openapi::api::core::v1::Taint;

use super::{
    departure::{Departure, Fate},
    taints::{self, TaintChanges},
};
use crate::cluster_health::conditions;

/// The state of a cluster's execution namespace, which holds its Works.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum NamespaceState {
    Absent,
    /// The namespace lacks the label that marks it as managed by the control plane.
    Unlabelled,
    Active,
    Terminating,
}

/// A Work in the execution namespace.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct WorkState {
    pub name: String,
    /// Whether the Work has the execution finalizer, which the agent removes after it has cleaned up the member.
    pub has_finalizer: bool,
}

/// The input of the planner for one cluster.
#[derive(Clone, Debug, PartialEq)]
pub struct State {
    /// Whether the cluster gets a `NoExecute` taint while it is not Ready. One that only lacks a credential may be healthy.
    pub may_evict: bool,
    pub ready: Ready,
    pub terminating: bool,
    /// Whether an emergency stop holds the cluster.
    pub is_stopped: bool,
    /// Whether the deletion has taken longer than `--cluster-removal-timeout`.
    pub is_overdue: bool,
    /// Whether the agent's credentials have been revoked since the deletion began.
    pub is_revoked: bool,
    /// Whether the Cluster has the control plane's finalizer.
    pub has_finalizer: bool,
    pub taints: Vec<Taint>,
    /// The taint changes that ClusterTaintPolicies request.
    pub taint_changes: TaintChanges,
    pub namespace: NamespaceState,
    /// The cluster's Works. Set only while the cluster is terminating.
    pub works: Vec<WorkState>,
    /// What becomes of the objects of its live Works. It is `None` in the first seconds of the deletion, in which one command may
    /// delete further Clusters.
    pub departures: Option<Vec<Departure>>,
    /// Whether a binding still lists the cluster. Set only while the cluster is terminating.
    pub bound: bool,
    /// The cluster's remaining Lease and Secrets. Set only while the cluster is terminating.
    pub leftovers: Vec<Leftover>,
}

/// An object that belongs to a cluster but is outside its execution namespace.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum Leftover {
    Lease,
    Secret(String),
}

/// One write to the API server.
#[derive(Clone, Debug, PartialEq)]
pub enum Action {
    CreateNamespace,
    LabelNamespace,
    DeleteNamespace,
    /// Adds the finalizer to the Cluster, and replaces its taints if `taints` is set.
    Update {
        taints: Option<Vec<Taint>>,
    },
    /// Revokes the agent's credentials before it has cleaned up.
    Revoke,
    /// Tells the agent to leave the object of the named Work in the member.
    PreserveWork(String),
    DeleteWork(String),
    /// Removes the execution finalizer from the named Work.
    RemoveWorkFinalizer(String),
    Delete(Leftover),
    /// Removes the finalizer from the Cluster, which completes its deletion.
    RemoveFinalizer,
}

/// An action and the reason for it.
#[derive(Clone, Debug, PartialEq)]
pub(crate) struct PlannedAction {
    pub action: Action,
    pub reason: &'static str,
}

/// Returns the actions that a cluster needs now. A terminating cluster is planned again periodically until it is gone.
///
/// A live cluster gets its execution namespace, the taints that its conditions imply, and the finalizer. On deletion:
///
/// 1. Once every [departure](super::departure) is decided, the execution namespace is deleted with its Works. If the cluster is Ready,
///    its agent (or the control plane in push mode) deletes or orphans the member objects, and then removes each Work's finalizer.
/// 2. If the cluster is not Ready, this controller removes those finalizers and the member objects are orphaned. So it does once
///    the deletion is overdue, and then it first revokes the agent's credentials.
/// 3. Once the namespace is gone and no binding lists the cluster, its Lease and Secrets are deleted, and then its finalizer.
pub(crate) fn plan_cluster(state: &State, now: Timestamp) -> Vec<PlannedAction> {
    if state.terminating {
        return plan_deletion(state);
    }
    let mut steps = Vec::new();
    match state.namespace {
        NamespaceState::Absent => steps.push(step(
            Action::CreateNamespace,
            "the execution namespace is missing",
        )),
        NamespaceState::Unlabelled => steps.push(step(
            Action::LabelNamespace,
            "the namespace lacks the system label",
        )),
        NamespaceState::Active | NamespaceState::Terminating => {}
    }
    let implied = conditions::taints(&state.taints, state.ready, state.may_evict, now);
    let mut taints = implied.unwrap_or_else(|| state.taints.clone());
    taints::apply(&mut taints, &state.taints, &state.taint_changes, now);
    let taints = (taints != state.taints).then_some(taints);
    if taints.is_some() {
        steps.push(step(
            Action::Update { taints },
            "the taints do not match the conditions",
        ));
    } else if !state.has_finalizer {
        steps.push(step(
            Action::Update { taints: None },
            "the finalizer is missing",
        ));
    }
    steps
}

fn plan_deletion(state: &State) -> Vec<PlannedAction> {
    // This controller's cleanup is complete, and only other finalizers keep the object.
    if !state.has_finalizer {
        return Vec::new();
    }
    let mut steps = Vec::new();
    if state.is_overdue && !state.is_revoked {
        steps.push(step(Action::Revoke, "the deletion is overdue"));
    }
    if state.ready != Ready::True || state.is_overdue {
        for work in state.works.iter().filter(|work| work.has_finalizer) {
            steps.push(step(
                Action::RemoveWorkFinalizer(work.name.clone()),
                "the cluster is being deleted, and is not Ready or overdue",
            ));
        }
    }
    let has_agent = state.ready == Ready::True && !state.is_overdue;
    let permit = evenkeel_planner::permit::for_deleted_cluster(state.is_stopped, has_agent);
    match state.namespace {
        NamespaceState::Active | NamespaceState::Unlabelled if permit.is_err() => {}
        NamespaceState::Active | NamespaceState::Unlabelled => {
            let departures = state.departures.iter().flatten();
            let is_decided = state.departures.is_some()
                && departures.clone().all(|one| one.fate != Fate::Undecided);
            steps.extend(departures.filter_map(|one| match one.fate {
                Fate::Stay if is_decided && !one.is_preserved => Some(step(
                    Action::PreserveWork(one.work.clone()),
                    "its object stays",
                )),
                Fate::DeleteAtOnce => Some(step(
                    Action::DeleteWork(one.work.clone()),
                    "its replacement waits",
                )),
                _ => None,
            }));
            if is_decided {
                let earlier = if has_agent {
                    before_add_ons(state)
                } else {
                    None
                };
                let last = || {
                    vec![step(
                        Action::DeleteNamespace,
                        "the cluster is being deleted",
                    )]
                };
                steps.extend(earlier.unwrap_or_else(last));
            }
        }
        NamespaceState::Terminating => {}
        NamespaceState::Absent if state.bound => {}
        NamespaceState::Absent if !state.leftovers.is_empty() => {
            for left in &state.leftovers {
                steps.push(step(
                    Action::Delete(left.clone()),
                    "the cluster is being deleted",
                ));
            }
        }
        NamespaceState::Absent => {
            steps.push(step(Action::RemoveFinalizer, "cluster cleanup is complete"));
        }
    }
    steps
}

/// Returns the deletions that precede those of the add-ons, or `None` once the add-ons wait for nothing.
fn before_add_ons(state: &State) -> Option<Vec<PlannedAction>> {
    let departures = state.departures.as_deref().unwrap_or_default();
    let deleted = || {
        departures
            .iter()
            .filter(|departure| departure.fate != Fate::Stay)
    };
    if !deleted().any(|departure| departure.is_add_on) {
        return None;
    }
    // Only a Work that is not being deleted yet has a departure.
    let is_underway = state.works.len() > departures.len();
    if !is_underway && !deleted().any(|departure| departure.goes_first) {
        return None;
    }
    let first =
        deleted().filter(|departure| departure.goes_first && departure.fate == Fate::Delete);
    let delete = |departure: &Departure| {
        step(
            Action::DeleteWork(departure.work.clone()),
            "it goes before the add-ons",
        )
    };
    Some(first.map(delete).collect())
}

fn step(action: Action, reason: &'static str) -> PlannedAction {
    PlannedAction { action, reason }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn now() -> Timestamp {
        "2026-01-02T03:04:05Z".parse().unwrap()
    }

    fn reconciled() -> State {
        State {
            may_evict: false,
            ready: Ready::True,
            terminating: false,
            is_stopped: false,
            is_overdue: false,
            is_revoked: false,
            has_finalizer: true,
            taints: Vec::new(),
            taint_changes: TaintChanges::default(),
            namespace: NamespaceState::Active,
            works: Vec::new(),
            bound: false,
            departures: Some(Vec::new()),
            leftovers: Vec::new(),
        }
    }

    fn actions(state: &State) -> Vec<Action> {
        plan_cluster(state, now())
            .into_iter()
            .map(|step| step.action)
            .collect()
    }

    #[test]
    fn a_reconciled_cluster_needs_no_action() {
        assert!(actions(&reconciled()).is_empty());
    }

    #[test]
    fn a_new_cluster_gets_its_namespace_taint_and_finalizer() {
        let state = State {
            ready: Ready::Never,
            has_finalizer: false,
            namespace: NamespaceState::Absent,
            ..reconciled()
        };
        let actions = actions(&state);
        assert_eq!(actions[0], Action::CreateNamespace);
        let Action::Update {
            taints: Some(taints),
        } = &actions[1]
        else {
            panic!("{actions:?}");
        };
        assert_eq!(taints[0].key, "cluster.karmada.io/not-ready");
        assert_eq!(actions.len(), 2);
    }

    /// Karmada issues 1847, 1035, 3740 and 4431: the finalizers of Works must not block the deletion of an unreachable cluster.
    #[test]
    fn deletion_proceeds_in_order() {
        let work = |has_finalizer| {
            vec![WorkState {
                name: "w".into(),
                has_finalizer,
            }]
        };
        let end = State {
            terminating: true,
            ..reconciled()
        };
        let table = [
            ("starts", end.clone(), vec![Action::DeleteNamespace]),
            (
                "waits for the agent of a Ready cluster",
                State {
                    namespace: NamespaceState::Terminating,
                    works: work(true),
                    ..end.clone()
                },
                vec![],
            ),
            (
                "revokes an agent that takes too long",
                State {
                    is_overdue: true,
                    namespace: NamespaceState::Terminating,
                    works: work(true),
                    ..end.clone()
                },
                vec![Action::Revoke, Action::RemoveWorkFinalizer("w".into())],
            ),
            (
                "does not wait for an Unknown cluster",
                State {
                    ready: Ready::Unknown,
                    namespace: NamespaceState::Terminating,
                    works: work(true),
                    ..end.clone()
                },
                vec![Action::RemoveWorkFinalizer("w".into())],
            ),
            (
                "does not wait for a cluster that was never Ready",
                State {
                    ready: Ready::Never,
                    works: work(true),
                    ..end.clone()
                },
                vec![
                    Action::RemoveWorkFinalizer("w".into()),
                    Action::DeleteNamespace,
                ],
            ),
            (
                "a Work without the finalizer needs no action",
                State {
                    ready: Ready::False,
                    namespace: NamespaceState::Terminating,
                    works: work(false),
                    ..end.clone()
                },
                vec![],
            ),
            (
                "waits for bindings to drop the cluster",
                State {
                    namespace: NamespaceState::Absent,
                    bound: true,
                    leftovers: vec![Leftover::Lease],
                    ..end.clone()
                },
                vec![],
            ),
            (
                "then lease and secrets",
                State {
                    namespace: NamespaceState::Absent,
                    leftovers: vec![Leftover::Lease, Leftover::Secret("m1".into())],
                    ..end.clone()
                },
                vec![
                    Action::Delete(Leftover::Lease),
                    Action::Delete(Leftover::Secret("m1".into())),
                ],
            ),
            (
                "then the cluster",
                State {
                    namespace: NamespaceState::Absent,
                    ..end.clone()
                },
                vec![Action::RemoveFinalizer],
            ),
            (
                "no action without the finalizer",
                State {
                    has_finalizer: false,
                    ..end
                },
                vec![],
            ),
        ];
        for (name, state, expected) in table {
            assert_eq!(actions(&state), expected, "{name}");
        }
    }
}
