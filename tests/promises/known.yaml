# The violations that the product is known to have. `promises` fails on any other.
#
# An entry covers the violations of its `rule` that have all circumstances in `with`, and the words of `says` in their message. Keep
# it as narrow as its cause. `promises shrink SEED RULE` prints its history. Delete an entry together with its cause.
- rule: RemainingCopyUnreported
  with: [Deleted, Hangs]
  seed: 14116
  cause: >-
    A member's webhook hangs while many ConfigMaps of the same team wait for it. A deleted workload's copy is reported as blocked only
    after 105 s, most likely because the agent tries its deletion after those ConfigMaps.
- rule: PreemptedWithoutCause
  with: [Directly, Preempted]
  says: again, although nothing has changed
  seed: 9255
  cause: >-
    A victim with `Directly` is assigned to another cluster that its preemptor needs too. Most likely the preemptor gives up its
    reservation while that replacement has no pod yet, so the victim returns, and is preempted once more.
- rule: SimulationWrong
  with: [CutOff, Quota, WaitedForQuota]
  says: and was predicted to be in {}
  seed: 17162
  cause: >-
    A failover places fewer replicas than were lost, which frees quota for another workload that was waiting. The simulation does not
    predict that the other workload starts.
- rule: SimulationWrong
  with: [ByCapacity, CutOff, Gpu]
  says: is in {m1, m2, m3, m4, m5, m6}, and was predicted to be in {m2, m3, m4, m5, m6}
  seed: 17228
  cause: >-
    Two preemptors of equal priority lose the same cluster. The simulation plans them in another order than the controller, so each
    gets the capacity that was predicted for the other.
