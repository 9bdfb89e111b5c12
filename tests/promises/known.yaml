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
- rule: PreemptedWithoutCause
  with: [Autoscaler, CutOff, Preempted]
  says: again, although nothing has changed
  seed: 46006
  cause: >-
    A preemptor with `purgeMode: Directly` is placed, and waits for its old copy in an unreachable cluster. Its victim returns ten seconds
    later, and the member's autoscaler grows it into the reserved capacity. When the preemptor starts, it evicts the victim once more.
- rule: SimulationWrong
  with: [CutOff, Gpu, Preempted, StaticWeights, Strategy]
  says: and was predicted to be in
  seed: 45988
  cause: >-
    Two workloads leave a lost cluster, and one has to preempt. The other has static weights, which ignore reservations, so its pod takes
    the freed GPU first. The preemptor then evicts it in another cluster. The simulation assumes that the preemptor gets that GPU.
- rule: SimulationWrong
  with: [AddsPullSecret, ApplicationFailover, ByCapacity, CutOff, Lazy, Strategy]
  says: and was predicted to be in
  seed: 46486
  cause: >-
    Two packed workloads leave a lost cluster, and each gets the cluster that was predicted for the other. Just before, members' autoscalers
    have shrunk a third workload that moved there, which a simulation does not count. That this is the cause is not confirmed.
- rule: ReplicasPending
  with: [ByCapacity, Drain, Gpu, LosesNodes, SlowTermination]
  seed: 46356
  cause: >-
    A replica that needs a GPU stays pending after its cluster has lost nodes and got them back, although all replicas would fit in the
    fleet. Its binding says that no other cluster can take it. The cause is not known.
