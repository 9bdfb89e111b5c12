# The violations that the product is known to have. `promises` fails on any other.
#
# An entry covers the violations of its `rule` that have all circumstances in `with`, and the words of `says` in their message. Keep
# it as narrow as its cause. `promises shrink SEED RULE` prints its history. Delete an entry together with its cause.
- rule: CapacityOverbooked
  with: [Gpu, LargePods]
  seed: 40718
  cause: >-
    Two workloads that are placed together fit only if their pods go to certain nodes. The member's scheduler gives a small pod the only
    GPU of a node that a large pod needed. The large one stays pending, and its binding says so.
- rule: RestartChangesMember
  with: [AffinityTerms, Duplicated]
  says: persistentvolumeclaims
  seed: 53392
  cause: >-
    A claim's eviction from a cluster that an upgrade had drained is cancelled only after a restart of the control plane. The claim is then
    placed anew. Why no earlier reconcile cancels the eviction is not known.
- rule: RollbackIncomplete
  with: [BrokenImage, Deployment, SlowImage]
  seed: 53598
  cause: >-
    The rule allows 80 s, and a Deployment needs longer to replace three broken pods by slow ones. The rollout says all that time that
    the rollback is not complete, so the rule is at fault.
- rule: SimulationWrong
  with: [ByCapacity, CutOff, Preempted]
  says: predicted to be in {}
  seed: 53791
  cause: >-
    A victim has its other replicas in the lost cluster, and no cluster has room for them. It keeps that share, whereas the simulation
    evicts it from both clusters.
