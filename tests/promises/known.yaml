# The violations that the product is known to have. `promises` fails on any other.
#
# An entry covers the violations of its `rule` that have all circumstances in `with`, and the words of `says` in their message. Keep
# it as narrow as its cause. Its `history` is a file in the folder `known`. Delete an entry together with its cause.

# Promise 6: Progress.
- rule: ReplicasPending
  with: [Gpu, TopologySpread]
  history: update-chases-surge-pods
  cause: >-
    The surge pods of an update find no free GPU, so replicas move at once, and the new shares are stuck in turn. They stay so after a
    leaving cluster has become unreachable.
- rule: ReplicasPending
  with: [Directly, FederatedHPA, Preemption]
  history: victim-outgrows-preemptor
  cause: >-
    A victim returns beside its preemptor, and an autoscaler in the member raises it before the preemptor's pods have their nodes.

# Promise 8: Limits hold.
- rule: CapacityOverbooked
  with: [Gpu, LargePods]
  history: pods-need-certain-nodes
  cause: >-
    Two workloads that are placed together fit only if their pods go to certain nodes. The member's scheduler gives a small pod the only
    GPU of a node that a large pod needed. The large one stays pending, and its binding says so.

# Promise 13: Plans come true. A simulation gives one outcome, and at most warns that it may be another.
- rule: SimulationWrong
  with: [ApplicationFailover]
  says: Application failover moves it
  history: simulation-misses-failover
  cause: >-
    The replacements do not all fit, so application failover moves them again.
- rule: SimulationWrong
  says: may be stuck in
  history: simulation-hedges-stuck-pods
  cause: >-
    The pods of several workloads fit only on certain nodes, and those that are stuck move on.
- rule: SimulationWrong
  with: [ByCapacity]
  says: More of its replicas may fit
  history: simulation-misses-packing
  cause: >-
    The free capacity depends on the nodes that the pods of other workloads get, and the real placement sees those.
- rule: SimulationWrong
  with: [TopologySpread]
  says: Rebalancing moves replicas
  history: simulation-misses-rebalancing
  cause: >-
    Rebalancing changes the shares after the failover.
- rule: SimulationWrong
  with: [Preemption]
  says: preempt
  history: simulation-misses-preemption
  cause: >-
    A victim's pods count until its agent has reported them as gone, so other workloads see less capacity than the simulation did.
- rule: SimulationWrong
  says: gets more replicas than fit
  history: simulation-misses-reservation
  cause: >-
    Replicas that do not fit reserve capacity until their agent has reported them, so other workloads choose another cluster.

# These faults are open too. They have no entry, because no history is known in which a rule reports them.
#
# Packing and prediction:
# - A preemptor's update has evicted a victim in one cluster when that cluster reported a pending pod before the other did. The
#   end-to-end test orders the two reports. The cause is suspected to be that race, and has not been confirmed.
# - `resume --dry-run` says Update for an object that a suspension has kept from ever reaching its cluster.
#
# Upgrades:
# - An upgrade judges disruption budgets by their status alone. It misses two budgets over one pod, which refuse every eviction. It blocks
#   on a budget whose pods are finished, have no node, or are in a pool that no step replaces.
# - A step of the clock shifts the soak of a FleetUpgrade.
#
# Batch jobs:
# - A finished Job that is deleted and created again during an emergency stop takes over the old result, even with another image.
