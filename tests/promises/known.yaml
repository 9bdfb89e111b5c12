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
