# The violations that the product is known to have. `promises` fails on any other.
#
# An entry covers the violations of its `rule` that have all circumstances in `with`, and the words of `says` in their message. Keep
# it as narrow as its cause. `promises shrink SEED RULE` prints its history. Delete an entry together with its cause.
- rule: ServingReplicasRemoved
  with: [BrokenImage, CutOff, Removal, Timeout]
  seed: 5003
  cause: The eviction from an unreachable cluster times out while its replicas still serve and their replacements do not.
- rule: SimulationWrong
  with: [ByCapacity, HoldsFinalizer, TopologySpread]
  says: was predicted to be in
  seed: 5100
  cause: A simulation does not foresee the rebalancing that follows a scale-down.
- rule: QuotaExceeded
  with: [Autoscaler, CutOff, Quota, StaticAssignment]
  seed: 5149
  cause: A member's autoscaler grows a copy beyond the overall quota.
- rule: DependencyMissing
  with: [ApplicationFailover, Directly, NodeSelector, Strategy]
  seed: 5209
  cause: A copy under a staged rollout and an application failover serves without the ConfigMap of its revision. The cause is not traced.
- rule: FewerRunThanFit
  with: [CutOff, Duplicated, Gpu, Preempted]
  says: was preempted by
  seed: 5251
  cause: A duplicated victim stays unplaced although some of its replicas fit. The cause is not traced.
