# The violations that the product is known to have. `promises` fails on any other.
#
# An entry covers the violations of its `rule` that have all circumstances in `with`, and the words of `says` in their message. Keep
# it as narrow as its cause. Its `history` is a file in the folder `known`. Delete an entry together with its cause.

# Promise 4: Applications stay whole.
- rule: ServiceSelectsNothing
  with: [Recreated, RejectsDeletion, ReleaseSelectors]
  history: service-leaves-refused-copy
  cause: >-
    A workload is created again with other pod labels, and a member refuses to delete the old copy. Its Service there gets the new selector.

# Promise 6: Progress.
- rule: ReplicasPending
  with: [Gpu, TopologySpread]
  history: update-chases-surge-pods
  cause: >-
    The surge pods of an update find no free GPU, so replicas move at once, and the new shares are stuck in turn. They stay so after a
    leaving cluster has become unreachable.
- rule: ReplicasPending
  with: [Directly, FederatedHPA, Preemption]
  history: victim-outgrows-preemptor
  cause: >-
    A victim returns beside its preemptor, and an autoscaler in the member raises it before the preemptor's pods have their nodes.

# Promise 7: Gates hold.
- rule: CanarySkipped
  with: [AffinityTerms, ApplicationFailover, Drain, NewCopy, ThreeStages]
  history: new-copy-skips-canary
  cause: >-
    A new cluster gets a revision that has never served fully in an earlier stage. The cause is not known.

# Promise 8: Limits hold.
- rule: CapacityOverbooked
  with: [Gpu, LargePods]
  history: pods-need-certain-nodes
  cause: >-
    Two workloads that are placed together fit only if their pods go to certain nodes. The member's scheduler gives a small pod the only
    GPU of a node that a large pod needed. The large one stays pending, and its binding says so.

# Promise 10: Only what was written.
- rule: AutoscalerOverruled
  says: whose autoscaler wants 1
  history: autoscaler-is-content
  cause: >-
    An autoscaler that is content with the count has never written it. A larger share is then applied, even beyond that autoscaler's
    maximum.
- rule: MemberFieldOverwritten
  with: [CronJob, Suspend]
  says: the field Suspend
  history: cancelled-move-resumes-cron-job
  cause: >-
    A move suspends a CronJob that its member has suspended too. When the move is cancelled, the member's value goes with ours.

# Promise 11: Quiet. These writes change nothing in a member.
- rule: WritesAtRest
  with: [ApplicationFailover]
  says: written by a restart
  history: restart-pauses-failover-timer
  cause: >-
    The timer of an unhealthy workload pauses while reports do not count after a start, and the binding records that.
- rule: WritesAtRest
  with: [Fights]
  says: written by a restart
  history: restart-forgets-fight
  cause: >-
    An agent forgets at a restart that a field is contested, and withdraws the Work's condition until it has seen the fight again.

# Promise 13: Plans come true. A simulation gives one outcome, and at most warns that it may be another.
- rule: SimulationWrong
  with: [ApplicationFailover]
  says: Application failover moves it
  history: simulation-misses-failover
  cause: >-
    The replacements do not all fit, so application failover moves them again.
- rule: SimulationWrong
  says: may be stuck in
  history: simulation-hedges-stuck-pods
  cause: >-
    The pods of several workloads fit only on certain nodes, and those that are stuck move on.
- rule: SimulationWrong
  with: [ByCapacity]
  says: More of its replicas may fit
  history: simulation-misses-packing
  cause: >-
    The free capacity depends on the nodes that the pods of other workloads get, and the real placement sees those.
- rule: SimulationWrong
  with: [TopologySpread]
  says: Rebalancing moves replicas
  history: simulation-misses-rebalancing
  cause: >-
    Rebalancing changes the shares after the failover.
- rule: SimulationWrong
  with: [Preemption]
  says: preempt
  history: simulation-misses-preemption
  cause: >-
    A victim's pods count until its agent has reported them as gone, so other workloads see less capacity than the simulation did.
- rule: SimulationWrong
  says: gets more replicas than fit
  history: simulation-misses-reservation
  cause: >-
    Replicas that do not fit reserve capacity until their agent has reported them, so other workloads choose another cluster.

# Promise 15: Our accidents stay ours.
- rule: AccidentReachedMember
  with: [PoliciesDeleted, ServicePolicies]
  says: /api/v1/services
  history: second-policy-takes-over
  cause: >-
    Two policies match a Service, and are deleted one after the other. The second takes the Service over in between, and removes it
    from the clusters that only the first allowed.

# These faults are open too. They have no entry, because no history is known in which a rule reports them.
#
# - A preemptor's update has evicted a victim in one cluster when that cluster reported a pending pod before the other did. The
#   end-to-end test orders the two reports. The cause is suspected to be that race, and has not been confirmed.
# - A NetworkPolicy or a Service that a staged release creates reaches all clusters at once, and stays after a rollback.
# - A revision that has passed its stages at zero replicas is not judged when its first pods start, so a bad image stays everywhere.
# - A CronJob's `suspend` is staged like any other edit, so it may wait for an approval while runs go on.
# - A workload without a strategy whose edit a quota holds moves without a ConfigMap that was deleted with that edit.
# - A Work's report shares the slots of its namespace with the applies that a webhook hangs, and gets one about once a minute. Its write
#   fails if the control plane is down just then, so the binding stays Healthy for minutes (`HealthyWithoutPods`).
# - Scaling undoes what a webhook changed when the object was created, which replaces every pod. No simulation predicts that.
# - A step of the clock shifts the waits of workloads only, and not a FleetUpgrade's soak, the hosted timers or a Cluster's removal timeout.
# - An agent's certificate that was issued while the clock was ahead becomes valid again at its start time, despite a removal in between.
# - A Cluster that is deleted with `--cascade=orphan` keeps a workload with `purgeMode: Directly`, whose replacement starts beside it.
# - A namespace that is deleted during an emergency stop stays Terminating, so its templates cannot be applied again before `resume`.
# - A finished Job that is deleted and created again during an emergency stop takes over the old result, even with another image.
# - A drain that is cancelled during an emergency stop takes a canary cluster back to the earlier revision until its stage reopens.
# - Deleting an override policy just before its propagation policy, in one command, removes the override from the members.
# - Once a replacement has changed a container's default `imagePullPolicy`, a cluster whose override sets another tag gets that policy too.
# - A `fieldOverrider` that appends to a YAML file which ends in a block scalar without a line break adds that break to the scalar.
# - Four edits of one member object within 90 s count as a fight, even by different managers, and the last one is named as its cause.
# - An upgrade judges disruption budgets by their status alone. It misses two budgets over one pod, which refuse every eviction. It blocks
#   on a budget whose pods are finished, have no node, or are in a pool that no step replaces.
# - An agent that is refused the write of its report about nodes only logs that, and an upgrade believes the last report.
# - A drain's plan names the claims of the pods that move, and only mentions those that an earlier scale-down has left.
# - After a restart, a control plane that is short of processor time may serve the agents' first lists of Works before their heartbeats.
#   Clusters then turn Unknown and Ready again, which breaks promise 11. A million Works on a third of two cores have shown it. Lists
#   now take turns with heartbeats, but no run has confirmed that as the cure.
# - A rollout under way may write its status at a restart, because reports do not count for 45 s. The checker exempts such a rollout.
# - In those 45 s a move says that it waits for its replacement to be available, also if that is reported available.
# - `resume --dry-run` says Update for an object that a suspension has kept from ever reaching its cluster.
# - A simulation and a drain's plan do not foresee that a workload will wait for a policy of its `dependsOn` which its new cluster lacks.
# - A preflight checks nothing in a namespace that a member does not have yet, accepts a pod that is larger than a whole ResourceQuota,
#   and misses a cycle of `dependsOn` that only its files close.
# - A FederatedHPA of a StatefulSet with a quota and a partition alternates between 1 and 6 replicas for good (`NeverSettles` in seed 315).
#   The cause is not known.
# - An edit of a shared Secret does not reach a cluster in which one of its workloads is suspended and another is not (`EditUndelivered` in
#   seed 307). The suspension is suspected as the cause, and has not been confirmed.
# - If a measurement or a dry run cannot be stored, only the log says so. The rollout goes on saying that it waits for its soak or preflight.
# - A stage's checks are left out without a warning for a template that runs no pods.
# - A workload that waits for a rolled-back dependency stays `RollingOut`, so `status` lists only the dependency.
# - DNS records whose GlobalEndpoint a restore or a lost store has forgotten stay in their zone, and nothing reports them.
# - A GlobalEndpoint that is deleted during a move lets the pods go at once, although resolvers may still have their address.
# - A record's TTL that is changed in the zone is neither noticed nor restored, so a move may wait too briefly.
# - A write that external-dns fails to make counts as confirmed, because it sets `observedGeneration` before it writes.
# - If the status of a GlobalEndpoint cannot be stored, only the log says so. Its records and its moves then stand still.
# - A DNSZone without GlobalEndpoints is Ready even if its server cannot be reached or rejects its key.
