# The violations that the product is known to have. `promises` fails on any other.
#
# An entry covers the violations of its `rule` that have all circumstances in `with`, and the words of `says` in their message. Keep
# it as narrow as its cause. `promises shrink SEED RULE` prints its history. Delete an entry together with its cause.
- rule: CopyDeletedWithoutCause
  with: [Duplicated, Preempted]
  seed: 9318
  cause: >-
    A duplicated workload fails over into a cluster from which it was preempted earlier. When the failover is cancelled, that copy is
    deleted again, although no new preemption has named it.
- rule: ServingReplicasRemoved
  with: [AffinityTerms, Autoscaler, Duplicated, Removal]
  seed: 9363
  cause: >-
    A policy edit moves a cluster into a later affinity term. Its copy goes at once, because the other copies serve, although the
    member's own autoscaler had made it larger than those together.
- rule: StaysInLostCluster
  with: [LargePods, Restriction, TopologySpread]
  says: insufficient capacity
  seed: 9526
  cause: >-
    The remaining cluster has room for the replicas in total, and the scheduler finds none under the strict zone spread. It has not
    been traced whether the scheduler or the checker's search is wrong.
- rule: TwoWriters
  with: [ByCapacity, Directly, FederatedHPA, Preempted, SlowTermination]
  seed: 9255
  cause: >-
    The checker takes a new copy for the replacement in an earlier eviction from the same cluster, which was cancelled. The copy is older
    than the eviction that is running.
- rule: SimulationWrong
  with: [Gpu, Preempted, StaticWeights]
  seed: 8414
  cause: >-
    A simulation reserves nothing for a pod that finds no node, and then predicts that a preempted workload returns to that cluster. The
    workload does not return.
