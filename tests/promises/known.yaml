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
