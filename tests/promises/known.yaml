# The violations that the product is known to have. `promises` fails on any other.
#
# An entry covers the violations of its `rule` that have all circumstances in `with`, and the words of `says` in their message. Keep
# it as narrow as its cause. `promises shrink SEED RULE` prints its history. Delete an entry together with its cause.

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

# 9. Status is true
- rule: RemainingCopyUnreported
  with: [RejectsDeletion]
  seed: 0
  cause: The agent reports no status for a deletion that fails, and the binding's status skips terminating Works.
- rule: RemainingCopyUnreported
  with: [Hangs]
  seed: 96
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

# 10. Only what was written
- rule: MemberFieldOverwritten
  with: [HistoryLimit]
  seed: 9
  cause: A Work has the control plane's defaults, and the agent applies them by force.
- rule: MemberFieldOverwritten
  with: [Suspend]
  seed: 86
  cause: A Work has the control plane's defaults, and the agent applies them by force.

# 11. Quiet
- rule: NeverSettles
  with: [ApplicationFailover]
  seed: 6
  cause: An eviction's end forgets the failure, so the replicas return to the cluster in which they failed, and are evicted again.
- rule: RestartChangesMember
  with: [MutatesOnCreate]
  seed: 1
  cause: The agent knows only in memory what it has applied, so a restart applies everything again and undoes what webhooks did.

# 13. The plan is the deed
- rule: SimulationWrong
  with: [ByCapacity]
  says: predicted to be in
  seed: 58
  cause: A simulation evicts in a fixed order against one report of capacity, and the controller in another order against later reports.
