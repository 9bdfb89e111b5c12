# The violations that the product is known to have. `promises` fails on any other.
#
# An entry covers the violations of its `rule` that have all circumstances in `with`, and the words of `says` in their message. Keep
# it as narrow as its cause. `promises shrink SEED RULE` prints its history. Delete an entry together with its cause.

# 6. Progress
- rule: ReplicasUnplaced
  with: [ByCapacity, EphemeralStorage]
  seed: 20
  cause: The default resource models know only CPU and memory, and any other resource fits 0 times.
- rule: ReplicasUnplaced
  with: [ByCapacity, LargePods]
  seed: 1089
  cause: A node counts as the minimum of its grade in the resource models, which is half of it or less.
- rule: StaysInLostCluster
  with: [ByCapacity, LargePods]
  says: insufficient capacity
  seed: 1089
  cause: A node counts as the minimum of its grade, so the trial before an eviction finds no capacity for a large pod.
- rule: FewerRunThanFit
  with: [TopologySpread, LargePods]
  says: no free capacity
  seed: 2279
  cause: The scheduler finds no capacity for a large pod that a node could take, probably because a node counts as the minimum of its grade.
- rule: StaysInLostCluster
  with: [TopologySpread, LargePods]
  says: no free capacity
  seed: 2340
  cause: The scheduler finds no capacity for a large pod that a node could take, probably because a node counts as the minimum of its grade.
- rule: FewerRunThanFit
  with: [ByCapacity]
  says: insufficient capacity
  seed: 386
  cause: Scheduling by capacity places all replicas or none.
- rule: ReplicasPending
  with: [NodeSelector]
  seed: 863
  cause: An unchanged total keeps its division, and nothing moves replicas that stay unschedulable.
- rule: ReplicasPending
  with: [ByCapacity, LargePods]
  seed: 2022
  cause: Nothing moves replicas that stay unschedulable.
- rule: ReplicasPending
  with: [TopologySpread, LargePods]
  seed: 1097
  cause: Nothing moves replicas that stay unschedulable.

# 13. The plan is the deed
- rule: SimulationWrong
  with: [TopologySpread]
  seed: 1097
  cause: A simulation does not know in which zones the members will run new pods, so it cannot predict the rebalancing that follows.
- rule: SimulationWrong
  with: [StaticAssignment]
  says: lacks pods
  seed: 2160
  cause: Scheduling and simulations do not count the ResourceQuota of a member.
- rule: SimulationWrong
  with: [ApplicationFailover, SlowImage]
  seed: 2172
  cause: A simulation does not know that new pods take longer to start than the policy's toleration, so it cannot predict that failover.
- rule: SimulationWrong
  with: [ApplicationFailover, Autoscaler]
  seed: 2281
  cause: A simulation does not know that an autoscaler wants more replicas than fit, so it cannot predict that failover.
- rule: SimulationWrong
  with: [AffinityGroup]
  seed: 2134
  cause: A node counts as the minimum of its grade, so a few new pods halve the capacity that a simulation has only reduced by their requests.
