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
- rule: QuotaExceeded
  with: [Autoscaler, Drain, NodeSelector]
  seed: 48861
  cause: >-
    A replacement starts with the replicas that an autoscaler had added, and its move does not end. They are in its manifest, so they count
    neither as its share nor as an autoscaler's, and the binding stops saying that they exceed the quota.
