use super::*;

fn plan_of(manifests: &[&str]) -> Plan {
    let mut objects = BTreeMap::<_, Vec<_>>::new();
    for manifest in manifests {
        let object: Value = serde_saphyr::from_str(manifest).unwrap();
        let resource = Resource {
            api_version: text(&object["apiVersion"]).into(),
            kind: text(&object["kind"]).into(),
            plural: String::new(),
        };
        objects.entry(resource).or_default().push(object);
    }
    let served: Vec<_> = objects
        .keys()
        .filter(|resource| !["Herd", "Remedy"].contains(&&*resource.kind))
        .cloned()
        .collect();
    plan(objects, &served)
}

const CRD: &str = "{apiVersion: apiextensions.k8s.io/v1, kind: CustomResourceDefinition, metadata: {name: herds.x.io},
    spec: {group: x.io, names: {kind: Herd}, versions: [{name: v1, storage: true, subresources: {}}]}}";
const HERD: &str = "{apiVersion: x.io/v1, kind: Herd, metadata: {namespace: shop, name: web}}";
const BINDING: &str = "{apiVersion: work.karmada.io/v1alpha2, kind: ResourceBinding, metadata: {namespace: shop, name: web-herd},
    spec: {resource: {apiVersion: x.io/v1, kind: Herd, namespace: shop, name: web, uid: old}, replicas: 6,
           placement: {replicaScheduling: {replicaSchedulingType: Divided}}, clusters: [{name: a, replicas: 2}, {name: b, replicas: 4}]}}";

#[test]
fn a_division_that_evenkeel_would_not_repeat_is_reported() {
    let plan = plan_of(&[CRD, HERD, BINDING]);
    assert!(
        plan.left_behind[0].contains("bundled script"),
        "{:?}",
        plan.left_behind
    );
    assert_eq!(plan.unplaceable, [["x.io", "Herd", "shop", "web"]]);

    let scaled = CRD.replace("subresources: {}", "subresources: {scale: {}}");
    let plan = plan_of(&[&scaled, HERD, BINDING]);
    assert_eq!(
        plan.items.iter().map(|item| item.stage).collect::<Vec<_>>(),
        [Stage::Bindings, Stage::Crds, Stage::Templates]
    );
    assert!(plan.notes.is_empty() && plan.left_behind.is_empty());
    let undivided = BINDING.replace("replicas: 6,", "");
    assert!(plan_of(&[&scaled, HERD, &undivided]).notes[0].contains("Evenkeel will divide them"));
}

#[test]
fn karmadas_own_objects_and_credentials_stay_behind() {
    let plan = plan_of(&[
        "{apiVersion: v1, kind: Secret, metadata: {namespace: karmada-cluster, name: a}}",
        "{apiVersion: rbac.authorization.k8s.io/v1, kind: ClusterRole, metadata: {name: 'system:karmada:a:agent'}}",
        "{apiVersion: remedy.karmada.io/v1alpha1, kind: Remedy, metadata: {name: dns}}",
        "{apiVersion: cluster.karmada.io/v1alpha1, kind: Cluster, metadata: {name: a, finalizers: [karmada.io/cluster-controller, x.io/own]},
          spec: {syncMode: Push, secretRef: {name: a}, taints: [{key: cluster.karmada.io/not-ready}, {key: gpu}]}}",
    ]);
    assert_eq!(
        plan.left_behind,
        ["Remedy dns: Evenkeel does not serve this kind"]
    );
    let [cluster] = &plan.items[..] else {
        panic!("one object is imported")
    };
    assert_eq!(
        cluster.object["spec"],
        json!({"syncMode": "Pull", "taints": [{"key": "gpu"}]})
    );
    assert_eq!(
        cluster.object["metadata"]["finalizers"],
        json!(["x.io/own"])
    );
}
