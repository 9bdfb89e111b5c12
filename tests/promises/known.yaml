# The violations that the product is known to have. `promises` fails on any other.
#
# An entry covers the violations of its `rule` that have all circumstances in `with`, and the words of `says` in their message. Keep
# it as narrow as its cause. `promises shrink SEED RULE` prints its history. Delete an entry together with its cause.
- rule: TwoWriters
  with: [ByCapacity, Directly, FederatedHPA, Preempted, SlowTermination]
  seed: 9255
  cause: >-
    A copy is delivered to a further cluster just before another cluster's copy is preempted, and its pods start while those end. The
    member has the new copy before the binding has the eviction, but in the same second, so the checker counts it as the replacement.
