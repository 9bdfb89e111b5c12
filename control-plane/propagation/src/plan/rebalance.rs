//! Rebalancing: moves replicas when the running pods violate the policy's topology spread constraints.
//!
//! 1. Only a stable workload is examined: it is rolled out everywhere, has no evictions, and its placement is unchanged.
//! 2. The constraints have to stay violated for `--rebalance-after`.
//! 3. Few replicas move at a time. The target clusters scale up first, and the sources scale down once those are healthy.
//! 4. Any other change of the placement cancels the move, and so does the deletion of a target cluster.
//! 5. The next move starts only if the last one improved the spread. Otherwise, or if no improving move is found, nothing moves
//!    until the template or the fleet's nodes change. This prevents oscillation.
//!
//! The state is stored on the binding, so a restart of the control plane neither loses nor repeats a move.

use std::collections::BTreeMap;

use evenkeel_placement::decision::balance::{Balance, Excess, Violation};
use evenkeel_shared::{
    binding::{ResourceBinding, TargetCluster},
    condition,
    placement::Rebalance,
};
use jiff::Timestamp;
use serde::{Deserialize, Serialize};

use super::scheduler::Scheduler;
use crate::failover::{
    Gate, SPREAD_REASON, Situation,
    eviction::{Move, Moved, Stage, What},
    observed::Scene,
};

/// On a binding: the [`RebalanceState`] as JSON.
pub const ANNOTATION: &str = "placement.evenkeel.io/rebalance";

/// Replicas by cluster.
type Shares = BTreeMap<String, i32>;

/// The rebalancing state of a binding.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "camelCase", default)]
pub struct Memory {
    /// When the violation was first seen, or when the last move ended.
    #[serde(skip_serializing_if = "Option::is_none")]
    since: Option<Timestamp>,
    /// The move in progress.
    #[serde(skip_serializing_if = "Option::is_none")]
    moving: Option<Moving>,
    /// The last attempt. Another move starts only if the violation is smaller, or the cells or the template changed.
    #[serde(skip_serializing_if = "Option::is_none")]
    tried: Option<Tried>,
}

#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
struct Moving {
    begun: Timestamp,
    from: Shares,
    to: Shares,
    tried: Tried,
}

#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
struct Tried {
    excess: Excess,
    /// A hash of the cells, the constraints and the replica count at the time of the attempt.
    cells: u64,
    generation: i64,
}

fn shares(clusters: &[TargetCluster]) -> Shares {
    let shares = clusters.iter();
    shares
        .map(|target| (target.name.clone(), target.replicas))
        .collect()
}

fn targets(shares: &Shares) -> Vec<TargetCluster> {
    let given = shares.iter().filter(|(_, replicas)| **replicas > 0);
    given
        .map(|(name, &replicas)| TargetCluster {
            name: name.clone(),
            replicas,
            ..TargetCluster::default()
        })
        .collect()
}

impl Moving {
    /// Returns the replicas during the move: the targets have scaled up, and the sources have not scaled down.
    fn surge(&self) -> Shares {
        let mut all = self.from.clone();
        for (name, &replicas) in &self.to {
            let share = all.entry(name.clone()).or_default();
            *share = replicas.max(*share);
        }
        all
    }

    fn gaining(&self) -> impl Iterator<Item = &str> {
        let has = |name: &String| self.from.get(name).copied().unwrap_or(0);
        let gaining = self.to.iter();
        gaining
            .filter(move |(name, replicas)| **replicas > has(name))
            .map(|(name, _)| name.as_str())
    }

    fn giving(&self) -> String {
        let gets = |name: &String| self.to.get(name).copied().unwrap_or(0);
        let giving = self.from.iter();
        let names: Vec<&str> = giving
            .filter(|(name, replicas)| **replicas > gets(name))
            .map(|(name, _)| name.as_str())
            .collect();
        names.join(", ")
    }

    fn told(&self, stage: Stage, message: String) -> Move {
        Move {
            cluster: self.giving(),
            what: What::Rebalance(stage),
            reason: SPREAD_REASON.to_owned(),
            message,
        }
    }
}

impl Memory {
    /// Reads the state from a binding. A missing or malformed annotation yields the default.
    pub fn read(binding: &ResourceBinding) -> Self {
        let notes = binding.metadata.annotations.as_ref();
        notes
            .and_then(|notes| notes.get(ANNOTATION))
            .and_then(|text| serde_json::from_str(text).ok())
            .unwrap_or_default()
    }

    fn write(&self, binding: &mut ResourceBinding) {
        let notes = &mut binding.metadata.annotations;
        if *self != Self::default() {
            if let Ok(text) = serde_json::to_string(self) {
                let notes = notes.get_or_insert_default();
                notes.insert(ANNOTATION.to_owned(), text);
            }
        } else if let Some(all) = notes {
            all.remove(ANNOTATION);
            // The store drops an empty map, and the binding must equal what is read back.
            if all.is_empty() {
                *notes = None;
            }
        }
    }

    /// Clamps the timestamps to `now`, in case the clock was set back.
    fn no_later(&mut self, now: Timestamp) {
        self.since = self.since.map(|since| since.min(now));
        if let Some(moving) = &mut self.moving {
            moving.begun = moving.begun.min(now);
        }
    }

    /// Restores the clusters from before a move, so that scheduling and failover ignore the surge replicas.
    pub fn set_aside(&self, binding: &mut ResourceBinding) {
        if let Some(moving) = &self.moving {
            binding.spec.clusters = targets(&moving.from);
        }
    }
}

/// Cancels a move and clears the state, for a binding that is not scheduled again.
pub fn call_off(binding: &mut ResourceBinding) {
    Memory::read(binding).set_aside(binding);
    Memory::default().write(binding);
}

/// Returns whether a move is in progress.
pub fn moves(binding: &ResourceBinding) -> bool {
    Memory::read(binding).moving.is_some()
}

/// Returns how many replicas move at a time: a tenth of them, but between 1 and 20.
fn few(replicas: i32) -> u64 {
    u64::try_from(replicas / 10).unwrap_or(0).clamp(1, 20)
}

/// Adjusts a decision for rebalancing. The binding must have its clusters without surge replicas.
pub(super) fn decide(
    binding: &mut ResourceBinding,
    mut memory: Memory,
    mut moved: Moved,
    asked_anew: bool,
    scene: Scene<'_>,
    situation: Situation,
    scheduler: &Scheduler<'_>,
) -> Moved {
    let wanted = binding.spec.placement.as_ref().is_some_and(|placement| {
        let spreads = !placement.topology_spread_constraints.is_empty()
            || placement.inherit_topology_spread_constraints;
        spreads && placement.rebalance != Some(Rebalance::Never)
    });
    let settling = situation.rules.rebalance.filter(|_| wanted);
    let at_rest = !asked_anew
        && moved.begun == 0
        && moved.decision.scheduled
        && moved.decision.clusters == binding.spec.clusters
        && binding.spec.graceful_eviction_tasks.is_empty();
    memory.no_later(condition::whole_second(scene.now));
    if let Some(moving) = memory.moving.take() {
        let stays = |name: &str| scene.cluster(name).is_some_and(|view| !view.terminating);
        if settling.is_none() || !at_rest || !moving.to.keys().all(|name| stays(name)) {
            let why = "the placement changed during the move".to_owned();
            moved.moves.push(moving.told(Stage::CalledOff, why));
            memory = Memory::default();
        } else {
            go_on(&mut memory, moving, &mut moved, scene, situation);
        }
    } else if let Some(settling) = settling {
        let mut names = binding.spec.clusters.iter().map(|target| &*target.name);
        if at_rest && names.all(|name| scene.is_well(name)) {
            begin(
                &mut memory,
                &mut moved,
                binding,
                settling,
                scene,
                situation,
                scheduler,
            );
        }
    } else {
        memory = Memory::default();
    }
    // No watch event marks the moment when the reports of these clusters start to count.
    let waited_for = moved
        .decision
        .clusters
        .iter()
        .filter(|_| settling.is_some());
    let left = waited_for.filter_map(|target| scene.returned.left(&target.name));
    if let Some(left) = left.min() {
        moved.after(left);
    }
    memory.write(binding);
    moved
}

/// Completes a move once all new replicas are healthy, and cancels it after the timeout.
fn go_on(
    memory: &mut Memory,
    moving: Moving,
    moved: &mut Moved,
    scene: Scene<'_>,
    situation: Situation,
) {
    let passed = scene.now.as_second() - moving.begun.as_second();
    let left = situation.rules.timeout - passed.max(0);
    // No replicas are removed while the health reports cannot be trusted.
    let is_shut = matches!(situation.gate, Gate::Braked | Gate::Settling);
    if !is_shut && moving.gaining().all(|name| scene.is_well(name)) {
        moved.decision.clusters = targets(&moving.to);
        let message = "all new replicas are healthy".to_owned();
        moved.moves.push(moving.told(Stage::Done, message));
        memory.since = Some(condition::whole_second(scene.now));
        memory.tried = Some(moving.tried);
    } else if !is_shut && left <= 0 {
        let message = "the new replicas did not become healthy in time".to_owned();
        moved.moves.push(moving.told(Stage::CalledOff, message));
        memory.since = None;
        memory.tried = Some(Tried {
            excess: Excess::default(),
            ..moving.tried
        });
    } else {
        moved.decision.clusters = targets(&moving.surge());
        moved.gated |= is_shut;
        if left > 0 {
            moved.after(left);
        }
        memory.moving = Some(moving);
    }
}

/// Checks the spread, and starts a move if the constraints have been violated for long enough.
fn begin(
    memory: &mut Memory,
    moved: &mut Moved,
    binding: &ResourceBinding,
    settling: i64,
    scene: Scene<'_>,
    situation: Situation,
    scheduler: &Scheduler<'_>,
) {
    let violation = match scheduler.balance(binding, 0) {
        Balance::Violated(violation) => violation,
        Balance::Kept => {
            *memory = Memory::default();
            return;
        }
        // This is usual right after a move, so the last attempt is kept.
        Balance::Unknown => return,
    };
    let Violation { excess, cells, .. } = violation;
    let tried = Tried {
        excess,
        cells,
        generation: scene.generation,
    };
    let in_vain = |before: &Tried| {
        let same = (before.cells, before.generation) == (tried.cells, tried.generation);
        same && before.excess <= tried.excess
    };
    if memory.tried.as_ref().is_some_and(in_vain) {
        // Right after a move, the agents may not have reported the new pod locations yet.
        if let Some(since) = memory.since {
            let left = settling - (scene.now.as_second() - since.as_second()).max(0);
            if left > 0 {
                moved.after(left);
            } else {
                memory.since = None;
                let why = "the last move did not improve the spread";
                moved.moves.push(held(binding, &violation, why));
            }
        }
        return;
    }
    let since = memory
        .since
        .get_or_insert_with(|| condition::whole_second(scene.now));
    let left = settling - (scene.now.as_second() - since.as_second()).max(0);
    if left > 0 {
        moved.after(left);
        return;
    }
    if situation.gate != Gate::Open {
        moved.gated = true;
        return;
    }
    let better = match scheduler.balance(binding, few(binding.spec.replicas)) {
        Balance::Violated(Violation { better, .. }) => better,
        Balance::Unknown | Balance::Kept => return,
    };
    let Some(better) = better else {
        let why = "found no move that improves the spread";
        moved.moves.push(held(binding, &violation, why));
        memory.since = None;
        memory.tried = Some(tried);
        return;
    };
    let moving = Moving {
        begun: condition::whole_second(scene.now),
        from: shares(&binding.spec.clusters),
        to: shares(&better),
        tried,
    };
    moved.decision.clusters = targets(&moving.surge());
    moved
        .moves
        .push(moving.told(Stage::Begun, violation.message));
    moved.begun += 1;
    moved.after(situation.rules.timeout);
    memory.moving = Some(moving);
}

/// Returns the event for a violation that stays until the template or the nodes change. It is recorded once.
fn held(binding: &ResourceBinding, violation: &Violation, why: &str) -> Move {
    let names = binding.spec.clusters.iter();
    let names: Vec<&str> = names.map(|target| target.name.as_str()).collect();
    Move {
        cluster: names.join(", "),
        what: What::Rebalance(Stage::Held),
        reason: SPREAD_REASON.to_owned(),
        message: format!("{}; {why}", violation.message),
    }
}
