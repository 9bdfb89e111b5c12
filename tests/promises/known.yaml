# The violations that the product is known to have. `promises` fails on any other.
#
# An entry covers the violations of its `rule` that have all circumstances in `with`, and the words of `says` in their message. Keep
# it as narrow as its cause. `promises shrink SEED RULE` prints its history. Delete an entry together with its cause.
- rule: StaysInLostCluster
  with: [Autoscaler, ByCapacity, CutOff]
  says: insufficient capacity
  seed: 8401
  cause: >-
    The estimate counts the pods that a member's autoscaler has added to the workload as used capacity, although they could stand for a
    larger share. The share stays in the dead cluster while those pods fill the other one and serve.
- rule: TwoWriters
  with: [Directly, Drain, Recreated, SlowTermination]
  seed: 8540
  cause: >-
    Not traced. A template is re-created while the pods of its drained copy still terminate, and the new binding's copies start at once.
- rule: ServingReplicasRemoved
  with: [CutOff, Drain, Handover, LosesNodes, StaticWeights]
  says: from 8 serving replicas to 4
  seed: 8545
  cause: >-
    Not traced. Two clusters return within a second, so the replicas are divided twice, and the only serving copy shrinks to its first
    new share before any replacement serves.
- rule: ServingReplicasRemoved
  with: [AffinityTerms, ApplicationFailover, Removal, SlowImage, Timeout]
  seed: 8632
  cause: >-
    Not traced. An application failover returns to the cluster that a policy edit has just left. When the evictions time out, the
    placement turns round once more, and that cluster's serving copy is deleted at once.
