//! `kubectl apply`, `diff`, `create -f` and `replace`.

use evenkeel_tests::harness::{Case, On};

pub const CASES: &[Case] = &[
    Case {
        name: "client-side apply creates, updates and removes fields, and keeps those of others",
        on: On::Any,
        script: r#"
            $ cat > web.yaml <<END
            > apiVersion: apps/v1
            > kind: Deployment
            > metadata:
            >   name: web
            >   labels: {app: web}
            > spec:
            >   replicas: 2
            >   selector: {matchLabels: {app: web}}
            >   template:
            >     metadata: {labels: {app: web}}
            >     spec:
            >       containers:
            >       - name: main
            >         image: registry.example/web:1
            >         env: [{name: A, value: "1"}]
            > END
            $ kubectl apply -f web.yaml
            deployment.apps/web created
            $ kubectl apply -f web.yaml
            deployment.apps/web unchanged
            $ kubectl annotate deployment web kept=yes
            deployment.apps/web annotated
            $ kubectl set env deployment web B=2
            deployment.apps/web env updated
            $ kubectl apply view-last-applied deployment web -o json | tr -d ' \n'
            {"apiVersion":"apps/v1","kind":"Deployment","metadata":{"annotations":{},"labels":{"app":"web"},"name":"web","namespace":"$NS"},"spec":{"replicas":2,"selector":{"matchLabels":{"app":"web"}},"template":{"metadata":{"labels":{"app":"web"}},"spec":{"containers":[{"env":[{"name":"A","value":"1"}],"image":"registry.example/web:1","name":"main"}]}}}}
            $ sed -i 's/web:1/web:2/; /replicas/d; /env:/d' web.yaml
            $ kubectl apply -f web.yaml --dry-run=server
            deployment.apps/web configured (server dry run)
            $ kubectl apply -f web.yaml
            deployment.apps/web configured
            $ kubectl get deployment web -o jsonpath='{.spec.replicas} {.metadata.annotations.kept} {.spec.template.spec.containers[0].image} {.spec.template.spec.containers[0].env}'
            1 yes registry.example/web:2
            $ kubectl apply -f web.yaml
            deployment.apps/web unchanged
            $ kubectl apply -f web.yaml --dry-run=client -o name
            deployment.apps/web
            $ kubectl apply set-last-applied -f web.yaml
            deployment.apps/web configured
            $ KUBE_EDITOR='sed -i s/web:2/web:9/' kubectl apply edit-last-applied deployment web
            deployment.apps/web edited
            $ kubectl apply view-last-applied deployment web | grep image
                  - image: registry.example/web:9
            $ kubectl apply view-last-applied cm missing
            ? 1
            Error from server (NotFound): configmaps "missing" not found
        "#,
    },
    Case {
        name: "an object that apply did not create is adopted with a warning",
        on: On::Any,
        script: r#"
            $ kubectl create configmap raw --from-literal=a=1
            configmap/raw created
            $ kubectl create configmap raw --from-literal=b=2 --dry-run=client -o yaml > raw.yaml
            $ kubectl apply -f raw.yaml
            Warning: resource configmaps/raw is missing the kubectl.kubernetes.io/last-applied-configuration annotation [..]
            configmap/raw configured
            $ kubectl get cm raw -o jsonpath={.data}
            {"a":"1","b":"2"}
            $ kubectl apply -f raw.yaml
            configmap/raw configured
            $ kubectl apply set-last-applied -f raw.yaml
            configmap/raw configured
        "#,
    },
    Case {
        name: "errors in a manifest are reported",
        on: On::Any,
        script: r#"
            $ cat > typo.yaml <<END
            > apiVersion: v1
            > kind: ConfigMap
            > metadata: {name: typo}
            > dada: {b: "2"}
            > END
            $ kubectl apply -f typo.yaml
            ? 1
            Error from server (BadRequest): error when creating "typo.yaml": ConfigMap in version "v1" cannot be handled as a ConfigMap: strict decoding error: unknown field "dada"
            $ kubectl apply --validate=warn -f typo.yaml
            Warning: unknown field "dada"
            configmap/typo created
            $ kubectl apply --validate=ignore -f typo.yaml
            configmap/typo configured
            $ sed 's/name: typo/name: UPPER/; /dada/d' typo.yaml | kubectl apply -f -
            ? 1
            The ConfigMap "UPPER" is invalid: metadata.name: Invalid value: "UPPER": a lowercase RFC 1123 subdomain must consist of [..]
            $ sed 's/ConfigMap/Nothing/' typo.yaml | kubectl apply -f -
            ? 1
            error: resource mapping not found for name: "typo" namespace: "" from "STDIN": no matches for kind "Nothing" in version "v1"
            ensure CRDs are installed first
            $ sed 's/dada: .*/data: {b: 2}/' typo.yaml | kubectl apply -f -
            ? 1
            The request is invalid: patch: Invalid value: "[..]": data.b: expected a string, got number
            $ kubectl apply -f missing.yaml
            ? 1
            error: the path "missing.yaml" does not exist
            $ printf 'apiVersion: v1\nkind: ConfigMap\ndata: [' | kubectl apply -f -
            ? 1
            error: error parsing STDIN: error converting YAML to JSON: yaml: line 3: did not find expected node content
            $ kubectl apply -f typo.yaml -n other --validate=ignore
            ? 1
            Error from server (NotFound): error when creating "typo.yaml": namespaces "other" not found
            $ kubectl create deployment web --image=registry.example/web:1 --dry-run=client -o json | sed 's/"replicas": 1/"replicas": -1/' | kubectl apply -f -
            ? 1
            The Deployment "web" is invalid: spec.replicas: Invalid value: -1: must be greater than or equal to 0
        "#,
    },
    Case {
        name: "server-side apply: ownership, conflict, force, release",
        on: On::Any,
        script: r#"
            $ cat > web.yaml <<END
            > apiVersion: apps/v1
            > kind: Deployment
            > metadata: {name: web, labels: {app: web, tier: gold}}
            > spec:
            >   replicas: 2
            >   selector: {matchLabels: {app: web}}
            >   template:
            >     metadata: {labels: {app: web}}
            >     spec: {containers: [{name: main, image: "registry.example/web:1"}]}
            > END
            $ kubectl apply --server-side -f web.yaml
            deployment.apps/web serverside-applied
            $ kubectl apply --server-side -f web.yaml
            deployment.apps/web serverside-applied
            $ sed 's/web:1/web:2/' web.yaml | kubectl apply --server-side --field-manager=other -f -
            ? 1
            error: Apply failed with 1 conflict: conflict with "kubectl": .spec.template.spec.containers[name="main"].image
            ...
            $ sed 's/web:1/web:2/; s/replicas: 2/replicas: 3/' web.yaml | kubectl apply --server-side --field-manager=other -f -
            ? 1
            error: Apply failed with 2 conflicts: conflicts with "kubectl":
            - .spec.replicas
            - .spec.template.spec.containers[name="main"].image
            ...
            $ sed 's/web:1/web:2/' web.yaml | kubectl apply --server-side --field-manager=other --force-conflicts -f -
            deployment.apps/web serverside-applied
            $ kubectl get deployment web --show-managed-fields -o jsonpath='{range .metadata.managedFields[*]}{.manager} {.operation}{"\n"}{end}' | grep -v kube-controller-manager
            kubectl Apply
            other Apply
            $ kubectl apply --server-side -f web.yaml --dry-run=server
            ? 1
            error: Apply failed with 1 conflict: conflict with "other": .spec.template.spec.containers[name="main"].image
            ...
            $ kubectl scale deployment web --replicas=5
            deployment.apps/web scaled
            $ sed '/replicas/d; s/, tier: gold//; s/web:1/web:2/' web.yaml | kubectl apply --server-side -f -
            deployment.apps/web serverside-applied
            $ kubectl get deployment web -o jsonpath='{.spec.replicas} {.metadata.labels}'
            5 {"app":"web","tier":"gold"}
            $ kubectl apply --server-side --field-manager=other -f - <<END
            > apiVersion: apps/v1
            > kind: Deployment
            > metadata: {name: web}
            > END
            deployment.apps/web serverside-applied
            $ kubectl get deployment web -o jsonpath='{.spec.replicas} {.metadata.labels} {.spec.template.spec.containers[0].image}'
            5 {"app":"web"} registry.example/web:2
        "#,
    },
    Case {
        name: "from client-side to server-side apply and back",
        on: On::Any,
        script: r#"
            $ kubectl create configmap moved --from-literal=a=1 --from-literal=b=2 --dry-run=client -o yaml > moved.yaml
            $ kubectl apply -f moved.yaml
            configmap/moved created
            $ kubectl apply --server-side -f moved.yaml
            configmap/moved serverside-applied
            $ kubectl get cm moved --show-managed-fields -o jsonpath='{range .metadata.managedFields[*]}{.manager} {.operation}{"\n"}{end}'
            kubectl-last-applied Apply
            kubectl Apply
            $ sed -i '/b:/d' moved.yaml
            $ kubectl apply --server-side -f moved.yaml
            configmap/moved serverside-applied
            $ kubectl get cm moved -o jsonpath={.data}
            {"a":"1"}
            $ sed -i 's/a: .*/c: "3"/' moved.yaml
            $ kubectl apply -f moved.yaml
            configmap/moved configured
            $ kubectl get cm moved -o jsonpath={.data}
            {"c":"3"}
        "#,
    },
    Case {
        name: "diff reports a difference in its exit code",
        on: On::Any,
        script: r#"
            $ kubectl create configmap d --from-literal=a=1 --dry-run=client -o yaml > d.yaml
            $ kubectl diff -f d.yaml | grep '^[+-] '
            + a: "1"
            + creationTimestamp: "[..]"
            + name: d
            + namespace: $NS
            + uid: [..]
            $ kubectl diff -f d.yaml > /dev/null
            ? 1
            $ kubectl apply -f d.yaml
            configmap/d created
            $ kubectl diff -f d.yaml
            $ sed -i 's/a: "1"/a: "2"/' d.yaml
            $ kubectl diff -f d.yaml | grep '^[+-] '
            - a: "1"
            + a: "2"
            $ KUBECTL_EXTERNAL_DIFF='false' kubectl diff -f d.yaml
            ? 1
            $ kubectl diff --server-side -f d.yaml
            ? 1
            ...
            - a: "1"
            + a: "2"
            ...
            $ kubectl diff --server-side --force-conflicts -f d.yaml | grep '^[+-] '
            - a: "1"
            + a: "2"
            - {"apiVersion":"v1","data":{"a":"1"},"kind":"ConfigMap","metadata":{"annotations":{},"creationTimestamp":null,"name":"d","namespace":"$NS"}}
            + {"apiVersion":"v1","data":{"a":"2"},"kind":"ConfigMap","metadata":{"creationTimestamp":null,"name":"d","namespace":"$NS"}}
            $ kubectl get cm d -o jsonpath={.data}
            {"a":"1"}
            $ echo 'kind: Secret' | sed 's/^/apiVersion: v1\n/; s/$/\nmetadata: {name: s}\nstringData: {k: hidden}/' > s.yaml
            $ kubectl diff -f s.yaml | grep -c hidden
            ? 1
            0
            $ kubectl diff -f missing.yaml
            ? 2
            error: the path "missing.yaml" does not exist
        "#,
    },
    Case {
        name: "create and replace",
        on: On::Any,
        script: r#"
            $ kubectl create configmap r --from-literal=a=1 --dry-run=client -o yaml > r.yaml
            $ kubectl replace -f r.yaml
            ? 1
            Error from server (NotFound): error when replacing "r.yaml": configmaps "r" not found
            $ kubectl create -f r.yaml
            configmap/r created
            $ kubectl create -f r.yaml
            ? 1
            Error from server (AlreadyExists): error when creating "r.yaml": configmaps "r" already exists
            $ sed -i 's/a: "1"/a: "2"/' r.yaml
            $ kubectl replace -f r.yaml
            configmap/r replaced
            $ kubectl get cm r -o jsonpath={.data}
            {"a":"2"}
            $ kubectl get cm r -o yaml > stale.yaml
            $ kubectl label cm r moved=on
            configmap/r labeled
            $ kubectl replace -f stale.yaml
            ? 1
            Error from server (Conflict): error when replacing "stale.yaml": Operation cannot be fulfilled on configmaps "r": the object has been modified; please apply your changes to the latest version and try again
            $ uid=$(kubectl get cm r -o jsonpath={.metadata.uid}); kubectl replace --force -f r.yaml; [ $uid != $(kubectl get cm r -o jsonpath={.metadata.uid}) ]
            configmap "r" deleted
            configmap/r replaced
            $ kubectl create --save-config configmap saved
            configmap/saved created
            $ kubectl apply view-last-applied cm saved -o json | tr -d ' \n'
            {"kind":"ConfigMap","apiVersion":"v1","metadata":{"name":"saved","creationTimestamp":null}}
            $ kubectl create --raw /api/v1/namespaces/$NS/configmaps -f r.yaml
            ? 1
            Error from server (BadRequest): the object provided is unrecognized (must be of type ConfigMap): couldn't get version/kind; json parse error: [..]
            $ kubectl create -f r.yaml --dry-run=server
            ? 1
            Error from server (AlreadyExists): error when creating "r.yaml": configmaps "r" already exists
            $ sed 's/name: r/name: r2/' r.yaml | kubectl create -f - --dry-run=server -o name
            configmap/r2
            $ sed 's/name: r/name: r2/' r.yaml | kubectl replace -f - --dry-run=server
            ? 1
            Error from server (NotFound): error when replacing "STDIN": configmaps "r2" not found
            $ kubectl get cm -o name | grep -v -e -ca
            configmap/r
            configmap/saved
        "#,
    },
    Case {
        name: "apply --prune deletes objects that are not in the manifests",
        on: On::Any,
        script: r"
            $ kubectl create configmap one -o json --dry-run=client > one.json
            $ kubectl create configmap two -o json --dry-run=client > two.json
            $ for f in one two; do kubectl label --local -f $f.json -o json set=a > $f.labelled.json; done
            $ kubectl apply --prune -l set=a -f one.labelled.json -f two.labelled.json
            configmap/one created
            configmap/two created
            W[..] Deprecated: kubectl apply will no longer prune [..]
            Warning: v1 Endpoints is deprecated in v1.33+; use discovery.k8s.io/v1 EndpointSlice
            $ kubectl create configmap alien
            configmap/alien created
            $ kubectl apply --prune -l set=a --prune-allowlist=core/v1/ConfigMap -f one.labelled.json --dry-run=server
            configmap/one configured (server dry run)
            configmap/two pruned (server dry run)
            $ kubectl apply --prune -l set=a -f one.labelled.json
            configmap/one configured
            W[..] Deprecated: kubectl apply will no longer prune [..]
            configmap/two pruned
            Warning: v1 Endpoints is deprecated in v1.33+; use discovery.k8s.io/v1 EndpointSlice
            $ kubectl get cm -o name -l 'set'
            configmap/one
            $ kubectl apply --prune --all -n $NS -f two.labelled.json --prune-allowlist=core/v1/ConfigMap
            configmap/two created
            configmap/one pruned
            $ kubectl get cm -o name | grep -v -e -ca
            configmap/alien
            configmap/two
        ",
    },
    Case {
        name: "apply --prune with an apply set",
        on: On::Any,
        script: r#"
            $ for f in one two; do kubectl create configmap $f -o json --dry-run=client > $f.json; done
            $ KUBECTL_APPLYSET=true kubectl apply --prune -n $NS --applyset=set -f one.json -f two.json
            configmap/one created
            configmap/two created
            $ kubectl get secret set -o jsonpath='{.metadata.annotations}'
            {"applyset.kubernetes.io/additional-namespaces":"","applyset.kubernetes.io/contains-group-kinds":"ConfigMap","applyset.kubernetes.io/tooling":"kubectl/[..]"}
            $ KUBECTL_APPLYSET=true kubectl apply --prune -n $NS --applyset=set -f one.json
            configmap/one configured
            configmap/two pruned
            $ KUBECTL_APPLYSET=true kubectl apply --prune -n $NS --applyset=configmaps/own -f two.json
            configmap/two created
            $ kubectl get cm -o name | grep -v -e -ca
            configmap/one
            configmap/own
            configmap/two
        "#,
    },
    Case {
        name: "kustomize",
        on: On::Any,
        script: r#"
            $ mkdir base over; printf 'resources: [cm.yaml]\n' > base/kustomization.yaml; kubectl create configmap cm --from-literal=a=1 --dry-run=client -o yaml > base/cm.yaml
            $ printf 'resources: [../base]\nnamePrefix: eu-\nlabels: [{pairs: {zone: eu}}]\nconfigMapGenerator: [{name: made, literals: [k=v]}]\n' > over/kustomization.yaml
            $ kubectl kustomize over | grep -c '^kind'
            2
            $ kubectl diff -k over > /dev/null
            ? 1
            $ kubectl apply -k over
            configmap/eu-cm created
            configmap/eu-made-bdg947hgcc created
            $ kubectl apply -k over
            configmap/eu-cm configured
            configmap/eu-made-bdg947hgcc unchanged
            $ kubectl diff -k over
            $ kubectl get -k over
            NAME DATA AGE
            eu-cm 1 [..]
            eu-made-bdg947hgcc 1 [..]
            $ kubectl delete -k over
            configmap "eu-cm" deleted
            configmap "eu-made-bdg947hgcc" deleted
        "#,
    },
];
