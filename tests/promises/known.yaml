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
- rule: CopyDeletedWithoutCause
  with: [Autoscaler, Duplicated, Preempted]
  seed: 56851
  cause: >-
    A victim that fits nowhere is forced back into a cluster in which it was preempted, and leaves that again when the forced eviction
    ends. The rule excuses this only while the copy lacks pods, and an autoscaler has shrunk it to the one pod that runs.
- rule: ScaleDownIgnored
  with: [CutOff, Strategy]
  says: a staged rollout keeps an earlier revision
  seed: 56996
  cause: >-
    A cluster returns while the first revision is paused, and its eviction is cancelled. The rollout then keeps its Work as it is,
    replicas included. `Keep::RolloutUndecided` lets no scale-down pass, unlike a quota's hold.
- rule: LoadNotFollowed
  with: [CutOff, FederatedHPA, LosesNodes, Strategy]
  seed: 56996
  cause: >-
    The FederatedHPA stays one replica short, in the history in which a paused rollout keeps a scale-down from one cluster. Whether that
    is the cause is not known.
