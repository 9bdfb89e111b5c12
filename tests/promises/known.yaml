# The violations that the product is known to have. `promises` fails on any other.
#
# An entry covers the violations of its `rule` that have all circumstances in `with`, and the words of `says` in their message. Keep
# it as narrow as its cause. `promises shrink SEED RULE` prints its history. Delete an entry together with its cause.
- rule: RolloutUnfinished
  with: [AffinityTerms, Strategy]
  says: which it left before the revision had passed
  seed: 14011
  cause: >-
    A policy edit moves a workload out of its open stage. The rollout does not know why the workload has left, and the revision could be
    the cause, so it waits until a user relabels a cluster or edits the strategy or the template.
- rule: ScaleDownIgnored
  with: [Autoscaler, BrokenImage, StaticWeights]
  seed: 14165
  cause: >-
    After a scale-down, a cluster keeps a replica in place of another cluster that serves more than its share, but fewer than its
    autoscaler wants. The handover counts that difference as lacking, although that cluster has taken nothing over.
- rule: RemainingCopyUnreported
  with: [Deleted, Hangs]
  seed: 14116
  cause: >-
    A member's webhook hangs while many ConfigMaps of the same team wait for it. A deleted workload's copy is reported as blocked only
    after 105 s, most likely because the agent tries its deletion after those ConfigMaps.
