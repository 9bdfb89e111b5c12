# The violations that the product is known to have. `promises` fails on any other.
#
# An entry covers the violations of its `rule` that have all circumstances in `with`, and the words of `says` in their message. Keep
# it as narrow as its cause. `promises shrink SEED RULE` prints its history. Delete an entry together with its cause.
- rule: ReplicasUnplaced
  with: [AffinityGroup, ClusterSpread, Duplicated, Gpu, Preempted]
  says: The workload was preempted
  seed: 12510
  cause: >-
    A preempted member of an affinity group stays without a cluster, although the checker finds one that holds its replicas. It has
    not been traced whether the scheduler or the checker is wrong.
- rule: ServingReplicasRemoved
  with: [AffinityTerms, Duplicated, LosesNodes, RejectsDeletion, Removal]
  seed: 12596
  cause: >-
    A cancelled failover gives up a replacement that serves nothing, and its member rejects the deletion. The copy begins to serve
    meanwhile. The deletion is not judged again when the member allows it.
- rule: ReplicasPending
  with: [ByCapacity, NodeSelector, StatefulSet, TopologySpread]
  seed: 12738
  cause: >-
    An edit of the node selector leaves a StatefulSet's pods pending. After a scale-down its last replica stays in a cluster where no
    node fits, and is not moved as stuck. The code that keeps it there has not been traced.
- rule: StaysInLostCluster
  with: [AffinityTerms, Duplicated, Quota]
  says: FederatedResourceQuota
  seed: 12773
  cause: >-
    The next affinity term of a duplicated workload has two clusters, so a failover would double its usage. The quota holds the whole
    move back, and does not admit one copy of the size that last ran.
