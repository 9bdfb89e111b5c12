//! Objects without pods in a cluster that they have only because a workload is there.

use crate::fleet::*;

/// Places the object `manifest` of `kind` in `m1`, and a Deployment of the same policy in `m2`. The object follows it there.
async fn place_apart(fleet: &Fleet, kind: &str, (manifest, address): (&str, &str)) {
    let kinds = format!("apps/v1/Deployment {kind}");
    fleet.hub.cordon(M2).await;
    fleet.hub.apply(manifest).await;
    fleet.apply_policy(&kinds, "m1, m2", ONE_CLUSTER, "").await;
    fleet.m[0].wait_for_object(address).await;
    fleet.hub.cordon(M1).await;
    fleet.hub.uncordon(M2).await;
    fleet.hub.apply(&deployment("replicas: 1", APP)).await;
    fleet.m[1].wait_for_object(address).await;
}

#[test]
fn a_follower_stays_for_a_workload_of_another_policy_that_names_it() {
    const MAP: &str = "v1/configmaps/a";
    case(2, &[], async |fleet| {
        let (hub, member) = (&fleet.hub, &fleet.m[1]);
        let map = "{apiVersion: v1, kind: ConfigMap, metadata: {name: a}}";
        place_apart(&fleet, "v1/ConfigMap", (map, MAP)).await;
        let pod = "containers: [{name: app, image: app, envFrom: [{configMapRef: {name: a}}]}]";
        hub.apply(&workload("StatefulSet", "db", "replicas: 1", pod))
            .await;
        let kind = "apps/v1/StatefulSet";
        hub.apply(&policy("PropagationPolicy", "q", kind, "m2", "", ""))
            .await;
        member.wait_for_object("apps/v1/statefulsets/db").await;

        let uid = member.field(MAP, "/metadata/uid").await;
        hub.delete(WEB).await;
        member.wait_for_deletion(WEB).await;
        member.assert_stays(MAP, "/metadata/uid", uid).await;
        hub.delete("apps/v1/statefulsets/db").await;
        member.wait_for_deletion(MAP).await;
    });
}

#[test]
fn objects_stay_for_a_workload_of_another_policy_that_they_select() {
    const KINDS: &str = "policy/v1/PodDisruptionBudget networking.k8s.io/v1/NetworkPolicy autoscaling/v2/HorizontalPodAutoscaler";
    case(2, &[], async |fleet| {
        let (hub, member) = (&fleet.hub, &fleet.m[0]);
        let addresses = |name: &str| {
            [
                "policy/v1/poddisruptionbudgets",
                "networking.k8s.io/v1/networkpolicies",
                "autoscaling/v2/horizontalpodautoscalers",
            ]
            .map(|kind| format!("{kind}/{name}"))
        };
        for name in ["web", "other"] {
            let (metadata, pods) = (
                format!("metadata: {{name: {name}}}"),
                format!("{{matchLabels: {{app: {name}}}}}"),
            );
            hub.apply(&format!(
            "{{apiVersion: policy/v1, kind: PodDisruptionBudget, {metadata}, spec: {{maxUnavailable: 1, selector: {pods}}}}}\n---\n\
             {{apiVersion: networking.k8s.io/v1, kind: NetworkPolicy, {metadata}, spec: {{podSelector: {pods}}}}}\n---\n\
             {{apiVersion: autoscaling/v2, kind: HorizontalPodAutoscaler, {metadata},
               spec: {{maxReplicas: 3, scaleTargetRef: {{apiVersion: apps/v1, kind: Deployment, name: {name}}}}}}}"
        )).await;
        }
        hub.apply(&deployment("replicas: 1", APP)).await;
        fleet.apply_policy("apps/v1/Deployment", "m1", "", "").await;
        hub.apply(&policy("PropagationPolicy", "q", KINDS, "m1", "", ""))
            .await;
        member.wait_for_object(WEB).await;
        for address in [addresses("web"), addresses("other")].concat() {
            member.wait_for_object(&address).await;
        }

        hub.apply(&policy("PropagationPolicy", "q", KINDS, "m2", "", ""))
            .await;
        for address in addresses("other") {
            member.wait_for_deletion(&address).await;
        }
        for address in addresses("web") {
            member.assert_stays(&address, "/metadata/name", "web").await;
        }
        hub.delete(WEB).await;
        for address in addresses("web") {
            member.wait_for_deletion(&address).await;
        }
    });
}

#[test]
fn a_follower_stays_with_its_workload_when_their_policy_is_deleted() {
    const ROLE: &str = "rbac.authorization.k8s.io/v1/roles/a";
    case(2, &[], async |fleet| {
        let (hub, member) = (&fleet.hub, &fleet.m[1]);
        let role = "{apiVersion: rbac.authorization.k8s.io/v1, kind: Role, metadata: {name: a}}";
        place_apart(&fleet, "rbac.authorization.k8s.io/v1/Role", (role, ROLE)).await;

        let uid = member.field(ROLE, "/metadata/uid").await;
        hub.delete("policy.karmada.io/v1alpha1/propagationpolicies/p")
            .await;
        hub.wait_for_text(&binding("a-role"), "No policy claims")
            .await;
        member.assert_stays(ROLE, "/metadata/uid", uid).await;
        hub.delete(WEB).await;
        member.wait_for_deletion(ROLE).await;
    });
}

#[test]
fn a_dependency_stays_when_a_policy_selects_it_and_cannot_place_it() {
    const MAP: &str = "v1/configmaps/a";
    case(2, &[], async |fleet| {
        fleet
            .apply_policy("apps/v1/Deployment", "m1, m2", "", "propagateDeps: true")
            .await;
        fleet.hub.apply(&config_map("a", 1)).await;
        let pod = format!("{APP}, volumes: [{{name: a, configMap: {{name: a}}}}]");
        fleet.hub.apply(&deployment("", &pod)).await;
        let mut uids = Vec::new();
        for member in &fleet.m {
            member.wait_for_object(MAP).await;
            uids.push(member.field(MAP, "/metadata/uid").await);
        }

        let two = "spreadConstraints: [{spreadByField: cluster, minGroups: 2, maxGroups: 2}]";
        fleet
            .apply_policy("apps/v1/Deployment v1/ConfigMap", "m1", two, "")
            .await;
        fleet
            .hub
            .wait_for_condition(&binding("a-configmap"), "Scheduled", "False")
            .await;
        for (member, uid) in fleet.m.iter().zip(uids) {
            member.assert_stays(MAP, "/metadata/uid", uid).await;
        }
    });
}
