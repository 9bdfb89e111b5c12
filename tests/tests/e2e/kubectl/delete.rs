//! `kubectl delete` and `wait`. A timeout leaves a busy machine the time for kubectl's first list, before which its error is another.

use evenkeel_tests::harness::{Case, On};

pub const CASES: &[Case] = &[
    Case {
        name: "delete by name, file, selector, and all",
        on: On::Any,
        script: r#"
            $ for n in a b c d e; do kubectl create configmap $n; done > /dev/null; kubectl label cm c d set=1 > /dev/null
            $ kubectl delete configmap a
            configmap "a" deleted
            $ kubectl delete configmap a
            ? 1
            Error from server (NotFound): configmaps "a" not found
            $ kubectl delete configmap a --ignore-not-found
            $ kubectl delete configmap/b configmap/nope
            ? 1
            configmap "b" deleted
            Error from server (NotFound): configmaps "nope" not found
            $ kubectl delete configmap -l set=1 --dry-run=server
            configmap "c" deleted (server dry run)
            configmap "d" deleted (server dry run)
            $ kubectl delete configmap -l set=1
            configmap "c" deleted
            configmap "d" deleted
            $ kubectl delete configmap -l set=1
            No resources found
            $ kubectl delete configmap e -o name
            configmap/e
            $ kubectl create secret generic s; kubectl create configmap s
            secret/s created
            configmap/s created
            $ kubectl delete configmap,secret s --wait=false
            configmap "s" deleted
            secret "s" deleted
            $ kubectl create secret generic s --dry-run=client -o yaml > s.yaml; kubectl create -f s.yaml
            secret/s created
            $ kubectl delete -f s.yaml
            secret "s" deleted
            $ kubectl delete -f s.yaml
            ? 1
            Error from server (NotFound): error when deleting "s.yaml": secrets "s" not found
            $ kubectl delete -f s.yaml --ignore-not-found
            $ kubectl create secret generic one; kubectl create secret generic two
            secret/one created
            secret/two created
            $ kubectl delete secret --all
            secret "one" deleted
            secret "two" deleted
            $ kubectl delete secret --all
            No resources found
            $ kubectl create secret generic one; kubectl delete secret --field-selector metadata.name=one
            secret/one created
            secret "one" deleted
            $ kubectl delete configmap
            ? 1
            error: resource(s) were provided, but no name was specified
            $ kubectl delete nothing x
            ? 1
            error: the server doesn't have a resource type "nothing"
            $ kubectl delete --raw /api/v1/namespaces/$NS/configmaps/none
            ? 1
            Error from server (NotFound): configmaps "none" not found
            $ kubectl create configmap now; kubectl delete cm now --now
            configmap/now created
            configmap "now" deleted
            $ kubectl create configmap force; kubectl delete cm force --force --grace-period=0
            configmap/force created
            Warning: Immediate deletion does not wait [..]
            configmap "force" force deleted
            $ kubectl create configmap grace; kubectl delete cm grace --grace-period=5
            configmap/grace created
            configmap "grace" deleted
        "#,
    },
    Case {
        name: "finalizers block deletion until they are removed",
        on: On::Any,
        script: r#"
            $ kubectl create configmap f; kubectl patch cm f --type=merge -p '{"metadata":{"finalizers":["example.com/wait"]}}'
            configmap/f created
            configmap/f patched
            $ kubectl delete cm f --wait=false
            configmap "f" deleted
            $ kubectl get cm f -o jsonpath='{.metadata.finalizers} {.metadata.deletionGracePeriodSeconds}'
            ["example.com/wait"] 0
            $ kubectl delete cm f --timeout=5s
            ? 1
            configmap "f" deleted
            error: timed out waiting for the condition on configmaps/f
            $ kubectl create configmap f
            ? 1
            error: failed to create configmap: object is being deleted: configmaps "f" already exists
            $ kubectl patch cm f --type=merge -p '{"metadata":{"finalizers":["example.com/wait","example.com/more"]}}'
            ? 1
            The ConfigMap "f" is invalid: metadata.finalizers: Forbidden: no new finalizers can be added if the object is being deleted, found new finalizers []string{"example.com/more"}
            $ kubectl delete cm f > deleted & pid=$!; until [ -s deleted ]; do sleep 0.05; done; kubectl patch cm f --type=json -p '[{"op":"remove","path":"/metadata/finalizers"}]'; wait $pid; cat deleted
            configmap/f patched
            configmap "f" deleted
            $ kubectl get cm f
            ? 1
            Error from server (NotFound): configmaps "f" not found
        "#,
    },
    Case {
        name: "background, foreground and orphan cascading",
        on: On::Any,
        script: r#"
            $ cat > owned.sh <<'END'
            > kubectl create configmap owner
            > kubectl create -f - <<YAML
            > apiVersion: v1
            > kind: ConfigMap
            > metadata:
            >   name: $1
            >   ownerReferences:
            >   - apiVersion: v1
            >     kind: ConfigMap
            >     name: owner
            >     uid: $(kubectl get cm owner -o jsonpath={.metadata.uid})
            >     blockOwnerDeletion: true
            > YAML
            > kubectl delete cm owner --cascade=$1
            > END
            $ bash ./owned.sh background
            configmap/owner created
            configmap/background created
            configmap "owner" deleted
            $ kubectl wait --for=delete cm/background --timeout=30s > /dev/null
            $ bash ./owned.sh foreground
            configmap/owner created
            configmap/foreground created
            configmap "owner" deleted
            $ kubectl get cm foreground
            ? 1
            Error from server (NotFound): configmaps "foreground" not found
            $ bash ./owned.sh orphan
            configmap/owner created
            configmap/orphan created
            configmap "owner" deleted
            $ kubectl get cm orphan -o jsonpath='{.metadata.name} {.metadata.ownerReferences}'
            orphan
            $ kubectl delete cm orphan --cascade=sideways
            ? 1
            error: invalid cascade value (sideways). Must be "background", "foreground", or "orphan"
        "#,
    },
    Case {
        name: "deleting a namespace deletes its contents",
        on: On::Any,
        script: r#"
            $ kubectl create ns $NS-2; kubectl create configmap c -n $NS-2; kubectl create deployment d -n $NS-2 --image=registry.example/web:1
            namespace/$NS-2 created
            configmap/c created
            deployment.apps/d created
            $ kubectl delete ns $NS-2 --timeout=50s
            namespace "$NS-2" deleted
            $ kubectl get cm -n $NS-2
            No resources found in $NS-2 namespace.
            $ kubectl create configmap late -n $NS-2
            ? 1
            error: failed to create configmap: namespaces "$NS-2" not found
            $ kubectl delete ns default
            ? 1
            Error from server (Forbidden): namespaces "default" is forbidden: this namespace may not be deleted
        "#,
    },
    Case {
        name: "wait for a condition, a field, a creation, a deletion",
        on: On::Any,
        script: r#"
            $ kubectl create deployment w --image=registry.example/web:1; kubectl create configmap c --from-literal=a=1
            deployment.apps/w created
            configmap/c created
            $ kubectl wait --for=jsonpath='{.data.a}'=1 cm/c --timeout=30s
            configmap/c condition met
            $ kubectl wait --for=jsonpath='{.data.a}' cm/c
            configmap/c condition met
            $ kubectl wait --for=jsonpath='{.data.a}'=2 cm/c --timeout=5s
            ? 1
            error: timed out waiting for the condition on configmaps/c
            $ kubectl wait --for=condition=Nothing cm/c --timeout=0
            ? 1
            error: condition not met for configmaps/c
            $ kubectl wait --for=delete cm/none
            $ kubectl wait --for=create cm/none --timeout=5s
            ? 1
            error: timed out waiting for the condition
            $ kubectl wait --for=create cm/later --timeout=30s > waited & pid=$!; kubectl create configmap later; wait $pid; cat waited
            configmap/later created
            configmap/later condition met
            $ kubectl wait --for=jsonpath='{.data.a}'=3 cm/c --timeout=30s > waited & pid=$!; kubectl patch cm c -p '{"data":{"a":"3"}}'; wait $pid; cat waited
            configmap/c patched
            configmap/c condition met
            $ kubectl wait --for=delete cm/c --timeout=30s > waited & pid=$!; kubectl delete cm c; wait $pid
            configmap "c" deleted
            $ kubectl wait --for=condition=Ready pod -l app=none --timeout=1s
            ? 1
            error: no matching resources found
            $ kubectl wait --for=create namespace/$NS
            namespace/$NS condition met
        "#,
    },
];
