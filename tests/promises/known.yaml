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
- rule: SimulationWrong
  with: [AffinityTerms, ByCapacity, CutOff, Deployment, LargePods, SlowImage, Strategy]
  says: was predicted to have no unplaced replica
  seed: 51898
  cause: >-
    As above, three workloads that fail over together fit only if their pods go to certain nodes. The simulation counts no unplaced
    replica, and only warns that the pods may be stuck.

# These faults are open too. They have no entry, because no seed is known in which a rule reports them.
#
# - A divided Job loses parallelism when a cluster becomes eligible after its start. With equal weights, cordon m2, create a Job with
#   `completions: 80` and `parallelism: 4`, and uncordon m2. The binding then gives each cluster 2, but m2 gets no part, and m1's Job
#   controller deletes running pods. The placement divides the parallelism again, although `jobs::assign` divides the completions once.
# - A preemptor's update has evicted a victim in one cluster when that cluster reported a pending pod before the other did. The
#   end-to-end test orders the two reports. The cause is suspected to be that race, and has not been confirmed.
# - A Work's report shares the slots of its namespace with the applies that a webhook hangs, and gets one about once a minute. Its write
#   fails if the control plane is down just then, so the binding stays Healthy for minutes (`HealthyWithoutPods`).

# - A step of the clock shifts the waits of workloads only, and not a FleetUpgrade's soak, the hosted timers or a Cluster's removal timeout.
# - An agent's certificate that was issued while the clock was ahead becomes valid again at its start time, despite a removal in between.
# - A Cluster that is deleted with `--cascade=orphan` keeps a workload with `purgeMode: Directly`, whose replacement starts beside it.
# - A restore of etcd without `--bump-revision` is not noticed, so the members follow it at once.

# - A namespace that is deleted during an emergency stop stays Terminating, so its templates cannot be applied again before `resume`.
# - A finished Job that is orphaned and applied again unchanged is adopted, and does not run again.
# - A drain that is cancelled during an emergency stop takes a canary cluster back to the earlier revision until its stage reopens.
# - Deleting an override policy just before its propagation policy, in one command, removes the override from the members.
