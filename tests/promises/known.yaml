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
- rule: HealthyWithoutPods
  with: [Hangs, LosesNodes]
  seed: 55406
  cause: >-
    A report shares the slots of its namespace with the applies that a webhook hangs, and gets one about once a minute. Its write fails
    if the control plane is down just then, so the binding stays Healthy for minutes.
- rule: RolloutUnfinished
  with: [Restriction, Strategy]
  says: does not allow this cluster) to become healthy
  seed: 64157
  cause: >-
    A restriction forbids the only cluster that the policy allows. The copy stays, gets no revision and holds its stage, as the manual
    says. The checker expects the rollout to finish.
- rule: SimulationWrong
  with: [ApplicationFailover, ByCapacity, ClusterSpread, CutOff, Drain]
  says: "is in {m0}, and was predicted to be in {m4}"
  seed: 64168
  cause: >-
    A topology spread holds the drain of another workload until a cluster without that workload is lost. The simulation does not predict
    that move, and the workload of the lost cluster then goes to another one than predicted. The cause is not traced further.
