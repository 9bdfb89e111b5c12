//! Says in at most two sentences why a policy is not satisfied. The `Scheduled` condition has the whole account.

use std::{collections::BTreeMap, fmt};

use evenkeel_placement::{candidates::Rejection, decision::offers::Limit, fleet::ClusterView};
use evenkeel_render::text::listed;
use evenkeel_shared::{
    binding::ResourceBindingSpec,
    moves::TAINT_OUT_OF_SERVICE,
    taint,
    well_known::{TAINT_DRAIN, TAINT_NOT_READY, TAINT_UNREACHABLE, TAINT_UNSCHEDULABLE},
};

use super::{decision::NO_FAILOVER, mismatch::Mismatch, shortages::shortages};
use crate::{
    input::Snapshot,
    objects::binding::is_placed_in,
    observe::{
        Facts,
        intent::Source,
        policy::{given_tolerations, is_allowed, open_clusters},
    },
    place::{Goal, Placed},
    wait::Wait,
};

const STABLE_REQUESTS: &str = "No cluster has the capacity for the requests of the stable revision, which count until a rollout has proven the template's. Without the rollout strategy, all clusters would get the template at once.";

/// The main reason why replicas have no cluster, or cannot leave theirs.
#[derive(Debug)]
enum Unplaced {
    Quota(String),
    EmptyFleet,
    /// The policy names only these clusters, which do not exist.
    Unknown(String),
    /// What the most clusters lack, and those clusters.
    NoMatch(Option<(Mismatch, String)>),
    Restricted(String),
    /// The clusters that the policy allows, and the keys of their taints.
    Tainted(Vec<(String, String)>),
    NoApi(String),
    Group,
    /// The replicas that fit nowhere, the preemptions that have caused that, and what the most clusters lack.
    Capacity {
        replicas: Option<i64>,
        preempted: String,
        shortage: Option<(String, String)>,
    },
    /// The clusters that it is due to leave, and what the solver says of the others.
    Pinned(String, String),
    StableRequests,
    /// The solver's own sentence.
    Solver(String),
}

fn condition_of(taint: &str) -> String {
    match taint {
        TAINT_UNREACHABLE => "unreachable".to_owned(),
        TAINT_NOT_READY => "not Ready".to_owned(),
        TAINT_DRAIN => "being drained".to_owned(),
        TAINT_UNSCHEDULABLE => "cordoned".to_owned(),
        TAINT_OUT_OF_SERVICE => "out of service".to_owned(),
        key => format!("tainted with {key}"),
    }
}

impl fmt::Display for Unplaced {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            Self::Quota(why) => write!(f, "{why}. The change is blocked until it fits."),
            Self::EmptyFleet => f.write_str("No cluster has joined the fleet."),
            Self::Unknown(names) => write!(
                f,
                "Its policy names only {names}, which the fleet does not have."
            ),
            Self::NoMatch(Some((Mismatch::Label { needs, has }, clusters))) => {
                write!(
                    f,
                    "No cluster matches its policy, which needs {needs}. It finds {has} in {clusters}."
                )
            }
            Self::NoMatch(Some((Mismatch::Fields(has), clusters))) => {
                write!(
                    f,
                    "No cluster matches the fieldSelector of its policy. It finds {has} in {clusters}."
                )
            }
            Self::NoMatch(_) => f.write_str("No cluster matches its policy."),
            Self::Restricted(names) => write!(
                f,
                "PlacementRestriction {names} does not allow the clusters of its policy."
            ),
            Self::Tainted(all) => {
                let mut conditions: Vec<_> = all.iter().map(|(_, key)| condition_of(key)).collect();
                conditions.sort();
                conditions.dedup();
                let clusters = listed(all.iter().map(|(name, _)| &**name));
                let verb = if all.len() == 1 { "is" } else { "are" };
                write!(
                    f,
                    "Its policy allows only {clusters}, which {verb} {}.",
                    conditions[..conditions.len().min(5)].join(" or ")
                )
            }
            Self::NoApi(kind) => write!(
                f,
                "No cluster that its policy allows has the API of {kind}."
            ),
            Self::Group => f.write_str("Its workloadAffinity leaves it no cluster."),
            Self::Capacity {
                replicas,
                preempted,
                shortage,
            } => {
                let what = replicas.map_or_else(
                    || "it".to_owned(),
                    |count| format!("{count} of its replicas"),
                );
                match preempted.as_str() {
                    "" => write!(f, "No cluster has the capacity for {what}.")?,
                    by => write!(f, "It is {by}, and no cluster has the capacity for {what}.")?,
                }
                shortage
                    .iter()
                    .try_for_each(|(cause, clusters)| write!(f, " In {clusters}: {cause}."))
            }
            Self::Pinned(clusters, why) => write!(
                f,
                "It cannot leave {clusters}: {}.",
                why.trim_end_matches('.')
            ),
            Self::StableRequests => f.write_str(STABLE_REQUESTS),
            Self::Solver(sentence) => f.write_str(sentence),
        }
    }
}

/// Returns why the policy and the restrictions leave no cluster, if they leave none.
fn without_cluster(snapshot: &Snapshot<'_>, spec: &ResourceBindingSpec) -> Option<Unplaced> {
    let placement = spec.placement.as_ref()?;
    let fleet = snapshot.fleet.iter().map(AsRef::as_ref);
    let allowed: Vec<&ClusterView> = fleet
        .clone()
        .filter(|view| is_allowed(snapshot, spec, view))
        .collect();
    if !allowed.is_empty() {
        let tainted = |view: &&ClusterView| {
            // A drain also cordons, and says more.
            let taints = view
                .taints
                .iter()
                .filter(|taint| taint.key == TAINT_DRAIN)
                .chain(&view.taints);
            let mut untolerated = taints.filter(|taint| {
                taint::first_untolerated(std::slice::from_ref(*taint), given_tolerations(spec))
                    .is_some()
            });
            Some((view.name.clone(), untolerated.next()?.key.clone()))
        };
        return allowed
            .iter()
            .map(tainted)
            .collect::<Option<_>>()
            .map(Unplaced::Tainted);
    }
    let forbidding = |view: &ClusterView| {
        snapshot
            .restrictions
            .forbidding(view, spec)
            .map(str::to_owned)
    };
    if let Some(name) = fleet
        .clone()
        .filter(|view| is_placed_in(placement, view))
        .find_map(forbidding)
    {
        return Some(Unplaced::Restricted(name));
    }
    if snapshot.fleet.is_empty() {
        return Some(Unplaced::EmptyFleet);
    }
    let affinity = placement.cluster_affinity.as_ref().or(placement
        .cluster_affinities
        .first()
        .map(|term| &term.affinity))?;
    let mut groups = BTreeMap::<_, Vec<&str>>::new();
    for view in fleet {
        groups
            .entry(Mismatch::of(affinity, view)?)
            .or_default()
            .push(&view.name);
    }
    if groups.keys().eq([&Mismatch::Unnamed]) {
        return Some(Unplaced::Unknown(listed(
            affinity.cluster_names.iter().map(String::as_str),
        )));
    }
    let commonest = groups
        .into_iter()
        .filter(|(why, _)| !matches!(why, Mismatch::Excluded | Mismatch::Unnamed))
        .max_by_key(|(_, names)| names.len());
    Some(Unplaced::NoMatch(
        commonest.map(|(why, names)| (why, listed(names))),
    ))
}

/// Says why a workload stays in clusters that have failed, although it has all its replicas.
fn staying(goal: &Goal) -> Option<String> {
    if goal.causes.lacks_failover {
        return Some(NO_FAILOVER.to_owned());
    }
    let (due, wait) = goal.causes.held.first()?;
    if *wait == Wait::Data {
        return Some(format!("In {}, it {wait}.", due.cluster));
    }
    let why = wait.to_string();
    let same = goal
        .causes
        .held
        .iter()
        .filter(|(_, obstacle)| obstacle.to_string() == why);
    Some(
        Unplaced::Pinned(
            listed(same.map(|(due, _)| due.cluster.as_str())),
            why.clone(),
        )
        .to_string(),
    )
}

/// Returns the sentences, or `None` if the `Scheduled` condition has nothing to shorten. The decision is still the solver's own.
pub(super) fn describe(Facts { snapshot, info, .. }: Facts<'_>, placed: &Placed) -> Option<String> {
    let Placed { binding, goal, .. } = placed;
    let decision = placed.decision();
    if let Some(why) = &goal.quota.refusal {
        return Some(Unplaced::Quota(why.clone()).to_string());
    }
    let pinned: Vec<_> = goal
        .causes
        .held
        .iter()
        .filter_map(|(due, obstacle)| match obstacle {
            Wait::NoRoom(_, why) => Some((due.cluster.as_str(), why)),
            _ => None,
        })
        .collect();
    let shortfall = goal.solution.shortfall;
    let limit = shortfall.map(|shortfall| shortfall.limit);
    if goal.source != Source::Policy || limit == Some(Limit::Postponed) {
        return None;
    }
    if limit.is_none() && pinned.is_empty() {
        return staying(goal);
    }
    let is_rejected = |why: Rejection| {
        limit == Some(Limit::NoCluster) && decision.tally.rejected.contains_key(&why)
    };
    let cause = if let Some(cause) = without_cluster(snapshot, &binding.spec) {
        cause
    } else if let Some((_, why)) = pinned.first() {
        Unplaced::Pinned(
            listed(pinned.iter().map(|(cluster, _)| *cluster)),
            (*why).clone(),
        )
    } else if is_rejected(Rejection::NotNear) || is_rejected(Rejection::NotAway) {
        Unplaced::Group
    } else if is_rejected(Rejection::Api) {
        Unplaced::NoApi(format!("{} {}", info.api_version, info.kind))
    } else if limit == Some(Limit::Capacity) || !goal.causes.memory.preempted.is_empty() {
        let preempted = goal.causes.memory.preempted.iter().next();
        let lacking = shortages(snapshot, binding, open_clusters(snapshot, &binding.spec));
        let commonest = lacking.into_iter().max_by_key(|(_, names)| names.len());
        Unplaced::Capacity {
            replicas: shortfall
                .map(|shortfall| shortfall.replicas)
                .filter(|count| (1..i64::from(binding.spec.replicas)).contains(count)),
            preempted: preempted.map_or_default(|(cluster, cause)| format!("{cause} in {cluster}")),
            shortage: commonest
                .map(|(cause, names)| (cause, listed(names.iter().map(String::as_str)))),
        }
    } else {
        Unplaced::Solver(decision.message.clone())
    };
    let is_unproven = snapshot.has_unproven_requirements()
        && matches!(cause, Unplaced::Capacity { .. } | Unplaced::Pinned(..));
    Some(
        if is_unproven {
            Unplaced::StableRequests
        } else {
            cause
        }
        .to_string(),
    )
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn every_cause_has_its_sentence() {
        use Unplaced::*;
        let label = Mismatch::Label {
            needs: "env=prod".into(),
            has: "env=production".into(),
        };
        let tainted = |all: &[(&str, &str)]| {
            Tainted(
                all.iter()
                    .map(|(name, key)| ((*name).into(), (*key).into()))
                    .collect(),
            )
        };
        for (cause, expected) in [
            (
                Quota("The quota has no cpu left".into()),
                "The quota has no cpu left. The change is blocked until it fits.",
            ),
            (StableRequests, STABLE_REQUESTS),
            (EmptyFleet, "No cluster has joined the fleet."),
            (
                Unknown("pariss".into()),
                "Its policy names only pariss, which the fleet does not have.",
            ),
            (
                NoMatch(Some((label, "a and b".into()))),
                "No cluster matches its policy, which needs env=prod. It finds env=production in a and b.",
            ),
            (
                NoMatch(Some((Mismatch::Fields("region \"eu\"".into()), "a".into()))),
                "No cluster matches the fieldSelector of its policy. It finds region \"eu\" in a.",
            ),
            (NoMatch(None), "No cluster matches its policy."),
            (
                Restricted("eu".into()),
                "PlacementRestriction eu does not allow the clusters of its policy.",
            ),
            (
                tainted(&[("ohio", TAINT_UNREACHABLE)]),
                "Its policy allows only ohio, which is unreachable.",
            ),
            (
                tainted(&[("a", TAINT_DRAIN), ("b", "gpu"), ("c", TAINT_DRAIN)]),
                "Its policy allows only a, b and c, which are being drained or tainted with gpu.",
            ),
            (
                NoApi("farm/v1 Herd".into()),
                "No cluster that its policy allows has the API of farm/v1 Herd.",
            ),
            (Group, "Its workloadAffinity leaves it no cluster."),
            (
                Capacity {
                    replicas: Some(2),
                    preempted: String::new(),
                    shortage: Some(("insufficient cpu".into(), "a".into())),
                },
                "No cluster has the capacity for 2 of its replicas. In a: insufficient cpu.",
            ),
            (
                Capacity {
                    replicas: None,
                    preempted: "preempted by Job big in a".into(),
                    shortage: None,
                },
                "It is preempted by Job big in a, and no cluster has the capacity for it.",
            ),
            (
                Pinned("a".into(), "too few groups are left.".into()),
                "It cannot leave a: too few groups are left.",
            ),
            (
                Solver("The skew is too high.".into()),
                "The skew is too high.",
            ),
        ] {
            assert_eq!(cause.to_string(), expected);
        }
    }
}
