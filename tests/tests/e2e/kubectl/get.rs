//! `kubectl get`, `get --watch` and `events`.

use evenkeel_tests::harness::{Case, On};

pub const CASES: &[Case] = &[
    Case {
        name: "every output format",
        on: On::Any,
        script: r#"
            $ kubectl create configmap one --from-literal=a=1; kubectl create configmap two --from-literal=a=2 --from-literal=b.c=3; kubectl label cm one two set=1; kubectl label cm one tier=gold
            configmap/one created
            configmap/two created
            configmap/one labeled
            configmap/two labeled
            configmap/one labeled
            $ kubectl get cm -l set
            NAME DATA AGE
            one 1 [..]
            two 2 [..]
            $ kubectl get cm -l set --no-headers
            one 1 [..]
            two 2 [..]
            $ kubectl get cm one two -o wide
            NAME DATA AGE
            one 1 [..]
            two 2 [..]
            $ kubectl get cm -l set -o name
            configmap/one
            configmap/two
            $ kubectl get cm one -o yaml
            apiVersion: v1
            data:
              a: "1"
            kind: ConfigMap
            metadata:
              creationTimestamp: "[..]"
              labels:
                set: "1"
                tier: gold
              name: one
              namespace: $NS
              resourceVersion: [..]
              uid: [..]
            $ kubectl get cm one -o json
            {
                "apiVersion": "v1",
                "data": {
                    "a": "1"
                },
                "kind": "ConfigMap",
                "metadata": {
                    "creationTimestamp": "[..]",
                    "labels": {
                        "set": "1",
                        "tier": "gold"
                    },
                    "name": "one",
                    "namespace": "$NS",
                    "resourceVersion": "[..]",
                    "uid": "[..]"
                }
            }
            $ kubectl get cm -l set -o json | grep -A3 -m1 '"kind": "List"'
                "kind": "List",
                "metadata": {
                    "resourceVersion": ""
                }
            $ kubectl get cm -l set -o jsonpath='{range .items[*]}{.metadata.name}={.data.a}{"\n"}{end}'
            one=1
            two=2
            $ kubectl get cm two -o 'jsonpath={.data.b\.c} {.items}'
            3
            $ kubectl get cm one -o jsonpath-as-json={.metadata.labels}
            [
                {
                    "set": "1",
                    "tier": "gold"
                }
            ]
            $ echo '{.data.a}' > path; kubectl get cm one -o jsonpath-file=path
            1
            $ kubectl get cm -l set -o go-template='{{range .items}}{{.metadata.name}} {{end}}'
            one two
            $ echo '{{.metadata.name}}' > t; kubectl get cm one -o go-template-file=t
            one
            $ kubectl get cm one -o go-template='{{.data.none}}' --allow-missing-template-keys=false 2>&1 | tail -1
            error: error executing template "{{.data.none}}": template: output:1:7: executing "output" at <.data.none>: map has no entry for key "none"
            $ kubectl get cm -l set -o custom-columns=N:.metadata.name,A:.data.a,NONE:.data.none
            N A NONE
            one 1 <none>
            two 2 <none>
            $ printf 'NAME A\nmetadata.name data.a\n' > cols; kubectl get cm -l set -o custom-columns-file=cols
            NAME A
            one 1
            two 2
            $ kubectl get cm one -o bad
            ? 1
            error: unable to match a printer suitable for the output format "bad", allowed formats are: custom-columns,custom-columns-file,go-template,go-template-file,json,jsonpath,jsonpath-as-json,jsonpath-file,name,template,templatefile,wide,yaml
            $ kubectl get cm,secret -l set --show-kind
            NAME DATA AGE
            configmap/one 1 [..]
            configmap/two 2 [..]
            $ kubectl get cm one --show-labels
            NAME DATA AGE LABELS
            one 1 [..] set=1,tier=gold
            $ kubectl get cm -l set -L tier
            NAME DATA AGE TIER
            one 1 [..] gold
            two 2 [..]
            $ kubectl get cm -l set --label-columns tier,set --sort-by=.metadata.name
            NAME DATA AGE TIER SET
            one 1 [..] gold 1
            two 2 [..] 1
            $ kubectl get cm -l set --sort-by='{.data.a}' -o name
            configmap/one
            configmap/two
            $ kubectl get cm one --show-managed-fields -o jsonpath='{.metadata.managedFields[*].manager}'
            kubectl-create kubectl-label
            $ kubectl get cm/one cm/two -o name
            configmap/one
            configmap/two
            $ kubectl get cm one three
            ? 1
            NAME DATA AGE
            one 1 [..]
            Error from server (NotFound): configmaps "three" not found
            $ kubectl get cm three --ignore-not-found
            $ kubectl get cm one -o yaml --output-watch-events
            ? 1
            error: --output-watch-events option can only be used with --watch or --watch-only
            $ kubectl get --raw /api/v1/namespaces/$NS/configmaps/one | grep -o '"name":"one"'
            "name":"one"
            $ kubectl get --raw /apis/none
            ? 1
            Error from server (NotFound): the server could not find the requested resource
        "#,
    },
    Case {
        name: "selectors, pages, all namespaces",
        on: On::Any,
        script: r#"
            $ for n in a b c d e f g; do kubectl create configmap $n; done > /dev/null; kubectl label cm a b c set=x > /dev/null; kubectl label cm a b tier=1 > /dev/null; kubectl label cm d tier=2 > /dev/null
            $ kubectl get cm -l 'set=x,tier!=1' -o name
            configmap/c
            $ kubectl get cm -l 'tier in (1,2)' -o name
            configmap/a
            configmap/b
            configmap/d
            $ kubectl get cm -l 'tier notin (1),tier' -o name
            configmap/d
            $ kubectl get cm -l '!tier,set' -o name
            configmap/c
            $ kubectl get cm -l 'tier==1' -o name
            configmap/a
            configmap/b
            $ kubectl get cm -l 'tier in (' -o name
            ? 1
            Error from server (BadRequest): Unable to find "/v1, Resource=configmaps" that match label selector "tier in (", field selector "": invalid labelSelector "tier in (": unable to parse requirement: found '', expected: ',', ')' or identifier
            $ kubectl get cm --field-selector metadata.name=a -o name
            configmap/a
            $ kubectl get cm --field-selector metadata.name=a,metadata.namespace!=$NS -o name
            $ kubectl get cm --field-selector data.a=1
            ? 1
            Error from server (BadRequest): Unable to find "/v1, Resource=configmaps" that match label selector "", field selector "data.a=1": "data.a" is not a known field selector: only "metadata.name", "metadata.namespace"
            $ kubectl get cm --chunk-size=2 -o name | grep -v -e -ca
            configmap/a
            configmap/b
            configmap/c
            configmap/d
            configmap/e
            configmap/f
            configmap/g
            $ kubectl get cm --chunk-size=2 | grep -v -e -ca | wc -l
            8
            $ kubectl get cm -A -l set=x | grep $NS
            $NS a 0 [..]
            $NS b 0 [..]
            $NS c 0 [..]
            $ kubectl get cm -n none
            No resources found in none namespace.
            $ kubectl get cm -n none -o json | tr -d ' \n'
            {"apiVersion":"v1","items":[],"kind":"List","metadata":{"resourceVersion":""}}
            $ kubectl get deployments,secrets -l set=x
            No resources found in $NS namespace.
            $ kubectl get nothing
            ? 1
            error: the server doesn't have a resource type "nothing"
            $ kubectl get cm a --subresource=status
            ? 1
            Error from server (NotFound): the server could not find the requested resource
            $ kubectl get deploy,sts,ds,rs,po,svc,ing,cj,job,hpa,pvc,netpol,pdb,quota,limits,sa,ep,ev -l set=none
            Warning: short name "ev" could also match lower priority resource events.events.k8s.io
            Warning: v1 Endpoints is deprecated in v1.33+; use discovery.k8s.io/v1 EndpointSlice
            No resources found in $NS namespace.
            $ kubectl get cm a; kubectl get configmap a -o name; kubectl get configmaps.v1. a -o name
            NAME DATA AGE
            a 0 [..]
            configmap/a
            configmap/a
            $ kubectl get deployments.v1.apps -l none; kubectl get deployments.apps -l none
            No resources found in $NS namespace.
            No resources found in $NS namespace.
        "#,
    },
    Case {
        name: "watches",
        on: On::Any,
        script: r#"
            $ kubectl create configmap a
            configmap/a created
            $ kubectl get cm -w --output-watch-events --field-selector metadata.name=a > seen & until grep -qs ADDED seen; do sleep 0.05; done
            > kubectl label cm a x=1; kubectl delete cm a; until grep -q DELETED seen; do sleep 0.05; done; kill %1; cat seen
            configmap/a labeled
            configmap "a" deleted
            EVENT NAME DATA AGE
            ADDED a 0 [..]
            MODIFIED a 0 [..]
            DELETED a 0 [..]
            $ : > seen; kubectl get cm --watch-only --field-selector metadata.name=b --no-headers > seen & pid=$!
            > until grep -q b seen; do kubectl create configmap b > /dev/null 2>&1 || kubectl delete cm b > /dev/null; done; kill $pid; head -1 seen
            b 0 [..]
            $ : > seen; kubectl create configmap c; kubectl get cm c -w -o jsonpath='{.metadata.name} {.metadata.labels}{"\n"}' > seen & until grep -q c seen; do sleep 0.05; done; kubectl label cm c k=1; until grep -q k seen; do sleep 0.05; done; kill %1; cat seen
            configmap/c created
            configmap/c labeled
            c
            c {"k":"1"}
            $ kubectl get cm --watch --request-timeout=1s -l none=here
        "#,
    },
    Case {
        name: "events",
        on: On::Any,
        script: r"
            $ kubectl create configmap about
            configmap/about created
            $ kubectl create -f - <<END
            > apiVersion: v1
            > kind: Event
            > metadata: {name: e1}
            > involvedObject: {apiVersion: v1, kind: ConfigMap, name: about, namespace: $NS}
            > reason: Tried
            > message: it was tried
            > type: Normal
            > firstTimestamp: 2026-01-01T00:00:00Z
            > lastTimestamp: 2026-01-01T00:00:00Z
            > count: 3
            > source: {component: tests}
            > END
            event/e1 created
            $ kubectl create -f - <<END
            > apiVersion: events.k8s.io/v1
            > kind: Event
            > metadata: {name: e2}
            > regarding: {apiVersion: v1, kind: ConfigMap, name: about, namespace: $NS}
            > reason: Failed
            > note: it failed
            > type: Warning
            > action: Trying
            > eventTime: 2026-01-01T00:00:01.000000Z
            > reportingController: example.com/tests
            > reportingInstance: tests-1
            > END
            event.events.k8s.io/e2 created
            $ kubectl get events -o wide
            LAST SEEN TYPE REASON OBJECT SUBOBJECT SOURCE MESSAGE FIRST SEEN COUNT NAME
            [..] Normal Tried configmap/about tests it was tried [..] 3 e1
            [..] Warning Failed configmap/about example.com/tests, tests-1 it failed [..] 1 e2
            $ kubectl get events --sort-by=.reason -o name
            event/e2
            event/e1
            $ kubectl events
            LAST SEEN TYPE REASON OBJECT MESSAGE
            [..] (x3 over [..]) Normal Tried ConfigMap/about it was tried
            [..] Warning Failed ConfigMap/about it failed
            $ kubectl events --for configmap/about
            LAST SEEN TYPE REASON OBJECT MESSAGE
            [..] (x3 over [..]) Normal Tried ConfigMap/about it was tried
            [..] Warning Failed ConfigMap/about it failed
            $ kubectl events --for configmap/other
            No events found in $NS namespace.
            $ kubectl events --types=Warning --no-headers
            [..] Warning Failed ConfigMap/about it failed
            $ kubectl get events --field-selector reason=Tried,involvedObject.name=about -o name
            event/e1
            $ kubectl get events.events.k8s.io --field-selector type=Warning
            LAST SEEN TYPE REASON OBJECT MESSAGE
            [..] Warning Failed configmap/about it failed
            $ kubectl describe cm about
            Name: about
            Namespace: $NS
            Labels: <none>
            Annotations: <none>

            Data
            ====

            BinaryData
            ====

            Events: <none>
        ",
    },
];
