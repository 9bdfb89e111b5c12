# The violations that the product is known to have. `promises` fails on any other.
#
# An entry covers the violations of its `rule` that have all circumstances in `with`, and the words of `says` in their message. Keep
# it as narrow as its cause. `promises shrink SEED RULE` prints its history. Delete an entry together with its cause.
#
# One fault has no entry, because its history does not end. With seed 517, the controller reconciles without a pause and without
# writing, so paused time stands still. The history has a quota, a rollout and a drain. The cause is not traced.

# 1. Data stays
- rule: ClaimDeleted
  with: [StatefulSet]
  seed: 4
  cause: A move deletes the old StatefulSet, and the member's garbage collector takes the claims that it owns.
- rule: CopyDeletedWithoutCause
  with: [Database, DropsVersion]
  seed: 13
  cause: The scheduler drops a cluster that stops serving the template's version, and the agent deletes the object there.

# 2. Service stays
- rule: ServingReplicasRemoved
  with: [Handover]
  seed: 66
  cause: At the timeout, a handover gives up its replicas, whatever serves elsewhere.
- rule: EvictedWhileServing
  with: [ApplicationFailover]
  seed: 40
  cause: The timer of application failover runs on rollout health, so a slow or stalled update counts as an outage.
- rule: ServingReplicasRemoved
  with: [Autoscaler, Removal]
  seed: 248
  cause: A replacement counts as enough once it is healthy, although a member's autoscaler ran more in the old cluster.

# 3. One writer
- rule: TwoWriters
  with: [Directly]
  seed: 55
  cause: The agent deletes in the background, so the Work is gone and the replacement starts while the old pods terminate.

# 4. Applications stay whole
- rule: ServiceMissing
  with: [ClusterSpread]
  seed: 5
  cause: A Service has a binding of its own, so a spread chooses other clusters for it than for the workload of its policy.
- rule: ServiceMissing
  with: [AffinityTerms]
  seed: 71
  cause: A Service stays in its affinity term when the workload of its policy goes to the next one.
- rule: DependencyMissing
  with: [SelectedDependencies]
  seed: 38
  cause: A ConfigMap or ServiceAccount that the policy selects is placed and moved on its own, like a Service.
- rule: DependencyMissing
  with: [Strategy]
  says: configmaps
  seed: 40
  cause: A deleted ConfigMap of the stable revision is kept where it is, and not delivered to a cluster that joins the placement.

# 5. A dead cluster costs only itself
- rule: DeadClusterGains
  with: [CurrentCluster]
  seed: 94
  cause: A cluster that has the workload passes the taint filter, and keeps its last reported capacity.
- rule: LiveClusterShrinksFirst
  seed: 94
  cause: Scaling down is proportional over all clusters, Ready or not.
- rule: EvictedAfterPartition
  with: [OutageEnded]
  seed: 0
  cause: The taints keep their time through a fleet-wide outage, so tolerations have run out when the hold ends.

# 6. Progress
- rule: ReplicasUnplaced
  with: [ByCapacity, EphemeralStorage]
  seed: 20
  cause: The default resource models know only CPU and memory, and any other resource fits 0 times.
- rule: ReplicasUnplaced
  with: [ByCapacity, LargePods]
  seed: 77
  cause: A node counts as the minimum of its grade in the resource models, which is half of it or less.
- rule: StaysInLostCluster
  with: [AffinityGroup]
  says: same affinity group
  seed: 57
  cause: The members of an affinity group each wait for the other to leave first.
- rule: StaysInLostCluster
  with: [MinGroups]
  seed: 10
  cause: The trial before an eviction has to satisfy the minGroups that the failure has broken.
- rule: MoveUnfinished
  with: [Drain]
  says: where it serves 0
  seed: 52
  cause: Without one healthy target an eviction never ends, even if its source serves nothing.
- rule: ScaleDownIgnored
  says: The previous placement is kept
  seed: 25
  cause: A placement that cannot be satisfied is kept with its replicas, even if the template has fewer.
- rule: ReplicasUnplaced
  with: [ByCapacity, AffinityTerms]
  says: The previous placement is kept
  seed: 235
  cause: Not traced. After an edit to dynamic weights over new affinity terms, idle clusters hold "only 0" replicas.
- rule: FewerRunThanFit
  with: [ByCapacity]
  says: insufficient capacity
  seed: 386
  cause: Scheduling by capacity places all replicas or none.
- rule: ReplicasPending
  with: [NodeSelector]
  seed: 863
  cause: An unchanged total keeps its division, and nothing moves replicas that stay unschedulable.
- rule: StaysInLostCluster
  with: [AffinityTerms]
  says: did not match the placement cluster affinity
  seed: 227
  cause: The terms before the one in use are never tried again.
- rule: MoveUnfinished
  with: [Autoscaler]
  seed: 260
  cause: A replacement has to have the manifest's replicas available, even if its autoscaler wants fewer.
- rule: GoodRevisionRolledBack
  with: [Autoscaler]
  seed: 371
  cause: A revision has to have the manifest's replicas available, even if its autoscaler wants fewer.
- rule: EditUndelivered
  with: [SelectedDependencies, Drain]
  says: ConfigMap
  seed: 198
  cause: A Work that is being evicted is not updated, even while pods that cannot leave still use it.
- rule: PolicyUnsatisfied
  with: [AffinityGroup]
  says: (Apart)
  seed: 339
  cause: Not traced. A placed workload that joins an affinity group stays where it is, and so does the group.

# 7. Gates hold
- rule: ApprovalSkipped
  with: [Recreated]
  seed: 111
  cause: The first revision of a re-created template is not staged.
- rule: CanarySkipped
  with: [Recreated]
  seed: 111
  cause: The first revision of a re-created template is not staged.
- rule: CanarySkipped
  with: [EmptyCanary]
  seed: 27
  cause: A stage that holds no replica is left out without a warning.
- rule: CanarySkipped
  with: [ScaledToZero, NewCopy]
  seed: 139
  cause: A revision passes all stages while no cluster has a replica, and scaling up then delivers it everywhere.
- rule: DependencyUnapproved
  says: its next ConfigMap
  seed: 146
  cause: A ConfigMap that only the next revision names is delivered to all clusters of the workload, with its edits.

# 9. Status is true
- rule: RemainingCopyUnreported
  with: [RejectsDeletion]
  seed: 143
  cause: The agent reports no status for a deletion that fails, and the binding's status skips terminating Works.
- rule: RemainingCopyUnreported
  with: [Hangs]
  seed: 908
  cause: The agent reports no status for a deletion that fails, and the binding's status skips terminating Works.
- rule: RemainingCopyUnreported
  with: [HoldsFinalizer]
  seed: 127
  cause: The agent counts a deletion as done once it is sent.
- rule: NamespaceLabelUnreported
  with: [RejectsNamespaceLabel]
  seed: 14
  cause: If the Namespace's Work fails, the workload's apply creates a bare namespace, and no binding reports that Work.
- rule: FightUnreported
  with: [AddsPullSecret]
  seed: 33
  cause: The agent detects a drift loop and reports nothing, and imagePullSecrets has no retention rule.
- rule: RollbackIncomplete
  with: [StatefulSet]
  seed: 51
  cause: Nothing is watched after a rollback, and Kubernetes does not replace a StatefulSet's pod that is not Ready.
- rule: FrozenCopyUnreported
  seed: 336
  cause: The copy that serves during a stalled move gets no edits, and no condition says so.

# 10. Only what was written
- rule: MemberFieldOverwritten
  with: [HistoryLimit]
  seed: 9
  cause: A Work has the control plane's defaults, and the agent applies them by force.

# 11. Quiet
- rule: NeverSettles
  with: [ApplicationFailover]
  seed: 6
  cause: An eviction's end forgets the failure, so the replicas return to the cluster in which they failed, and are evicted again.
- rule: RestartChangesMember
  with: [MutatesOnCreate]
  seed: 355
  cause: The agent knows only in memory what it has applied, so a restart applies everything again and undoes what webhooks did.

# 13. The plan is the deed
- rule: ExplanationIncomplete
  with: [CutOff]
  seed: 8
  cause: A cluster whose NoExecute taint is not tolerated is taken out of the fleet before scheduling, so no reason is recorded for it.
- rule: ExplanationIncomplete
  with: [Drain]
  seed: 5
  cause: A cluster whose NoExecute taint is not tolerated is taken out of the fleet before scheduling, so no reason is recorded for it.
- rule: ExplanationIncomplete
  says: The Job has finished
  seed: 22
  cause: A finished Job is not scheduled, so its explanation has only the clusters that it ran in.
- rule: ExplanationIncomplete
  says: is held back until it fits
  seed: 63
  cause: A change that a quota holds is not scheduled, so its explanation has only the clusters that it runs in.
