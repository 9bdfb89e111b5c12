# The violations that the product is known to have. `promises` fails on any other.
#
# An entry covers the violations of its `rule` that have all circumstances in `with`, and the words of `says` in their message. Keep
# it as narrow as its cause. `promises shrink SEED RULE` prints its history. Delete an entry together with its cause.
- rule: FewerRunThanFit
  with: [ByCapacity, LargePods, Restriction]
  says: the eligible clusters hold only 0
  seed: 11749
  cause: >-
    A restriction sends a workload away and then back, while its old copy still runs. The scheduler counts that copy's capacity as the
    workload's own only if all replicas then fit (`with_outgoing_copies`), so a workload that fits in part does not return.
- rule: DependencyMissing
  with: [CutOff, Drain, Lazy, SlowImage, Strategy]
  says: without configmaps/
  seed: 11914
  cause: >-
    A canary joins the placement with the stable revision, and gets the next one a moment later. The ConfigMap that only the stable
    revision names never reaches it, although pods of that revision were created. The code that leaves it out has not been traced.
