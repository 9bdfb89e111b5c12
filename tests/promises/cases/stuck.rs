//! Replicas that cannot run in their cluster move after a while.

use crate::fleet::*;

const FLAGS: [&str; 1] = ["--rebalance-after=20s"];

/// Returns an override with which no pod of a workload finds a node in a cluster. The estimate does not see that.
fn strand(name: &str, cluster: &str) -> String {
    format!(
        "{{apiVersion: policy.karmada.io/v1alpha1, kind: OverridePolicy, metadata: {{name: {name}-{cluster}}}, spec: {{
          resourceSelectors: [{{apiVersion: '*', kind: '*', name: {name}}}], overrideRules: [{{targetCluster: {{clusterNames: [{cluster}]}},
          overriders: {{plaintext: [{{operator: add, path: /spec/template/spec/nodeSelector, value: {{node.kubernetes.io/instance-type: none}}}}]}}}}]}}}}"
    )
}

#[test]
fn stuck_replicas_move_once_if_the_policy_leaves_a_choice() {
    case(2, &FLAGS, async |fleet| {
        let (hub, [m1, m2]) = (&fleet.hub, &fleet.m[..]) else {
            unreachable!()
        };
        let backup = "clusterAffinities: [{affinityName: a, clusterNames: [m2]}, {affinityName: b, clusterNames: [m1]}]";
        let weights = "replicaScheduling: {replicaSchedulingType: Divided, replicaDivisionPreference: Weighted}";
        let never = format!("{backup}, rebalance: Never");
        let placements = [
            ("web", DYNAMIC),
            ("whole", backup),
            ("job", backup),
            ("fixed", weights),
            ("never", &never),
        ];
        let policies = placements
            .map(|(name, placement)| [strand(name, "m2"), own_policy(name, placement, "")]);
        hub.apply(&policies.concat().join("\n---\n")).await;
        let mut workloads = ["web", "whole", "fixed", "never"]
            .map(|name| workload("Deployment", name, "replicas: 4", APP))
            .to_vec();
        workloads.push(format!("{{apiVersion: batch/v1, kind: Job, metadata: {{name: job}}, spec: {{template: {{metadata: {{labels: {{app: job}}}}, spec: {{restartPolicy: Never, {APP}}}}}}}}}"));
        hub.apply(&workloads.join("\n---\n")).await;

        for name in ["web", "whole"] {
            m1.wait_for_available(name, 4).await;
            hub.wait_for_shares(&format!("{name}-deployment"), json!({"m1": 4}))
                .await;
            m2.wait_for_deletion(&format!("apps/v1/deployments/{name}"))
                .await;
        }
        hub.wait_for_event("Deployment", "Rebalancing", "cannot run in m2")
            .await;
        hub.wait_for_value("batch/v1/jobs/job", "/status/succeeded", 1)
            .await;
        m2.wait_for_deletion("batch/v1/jobs/job").await;
        hub.wait_for_shares("fixed-deployment", json!({"m1": 2, "m2": 2}))
            .await;
        hub.wait_for_shares("never-deployment", json!({"m2": 4}))
            .await;

        // The estimate for m2 is as high as ever. Neither new replicas nor stuck ones go there.
        hub.scale(WEB, 6).await;
        m1.wait_for_available("web", 6).await;
        hub.apply(&strand("web", "m1")).await;
        hub.wait_for_event(
            "Deployment",
            "RebalanceHeld",
            "cannot run in m1, and no other cluster can take them",
        )
        .await;
        m2.assert_stays(WEB, "/spec/replicas", Value::Null).await;
    });
}

#[test]
fn stuck_replicas_return_to_a_cluster_that_was_only_full() {
    case(2, &FLAGS, async |fleet| {
        let (hub, [m1, m2]) = (&fleet.hub, &fleet.m[..]) else {
            unreachable!()
        };
        hub.apply(
            &[
                own_policy("web", DYNAMIC, ""),
                deployment("replicas: 2", &requesting(1, "app")),
            ]
            .join("\n---\n"),
        )
        .await;
        for member in [m1, m2] {
            member.wait_for_available("web", 1).await;
        }
        let wait_for_report = async |index: usize, has_quota: bool| {
            let quota = format!("\"name\":\"q\",\"namespace\":\"{}\"", hub.namespace);
            hub.wait_until(&topology(index), "the quotas are reported", |object| {
                object.to_string().contains(&quota) == has_quota
            })
            .await;
        };
        let close = async |index: usize| {
            let member = &fleet.m[index];
            member.apply(&quota(0)).await;
            wait_for_report(index, true).await;
            member
                .objects
                .delete(&member.path("v1/pods"), "Background")
                .await
                .unwrap();
        };
        for (full, other) in [(0, 1), (1, 0), (0, 1), (1, 0)] {
            close(full).await;
            fleet.m[other].wait_for_available("web", 2).await;
            fleet.m[full].wait_for_deletion(WEB).await;
            fleet.m[full].delete("v1/resourcequotas/q").await;
            wait_for_report(full, false).await;
        }
    });
}

#[test]
fn replicas_move_at_once_after_an_edit_with_which_they_do_not_fit() {
    case(2, &["--rebalance-after=1h"], async |fleet| {
        let (hub, [m1, m2]) = (&fleet.hub, &fleet.m[..]) else {
            unreachable!()
        };
        let packed = "replicaScheduling: {replicaSchedulingType: Divided, replicaDivisionPreference: Aggregated}";
        hub.apply(&own_policy("web", packed, "")).await;
        hub.apply(&deployment("replicas: 4", &requesting(1, "app")))
            .await;
        hub.wait_for_value(WEB, "/status/availableReplicas", 4)
            .await;
        // The pods are in the next report of their cluster's capacity.
        hub.assert_stays(WEB, "/status/availableReplicas", 4).await;
        hub.apply(&deployment("replicas: 4", &requesting(3, "app")))
            .await;
        hub.wait_for_shares("web-deployment", json!({"m1": 2, "m2": 2}))
            .await;
        for member in [m1, m2] {
            member.wait_for_available("web", 2).await;
        }
    });
}
