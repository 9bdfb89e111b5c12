//! `kubectl edit`, `patch`, `scale`, `label`, `annotate` and `set`.

use evenkeel_tests::harness::{Case, On};

pub const CASES: &[Case] = &[
    Case {
        name: "edit with an editor",
        on: On::Any,
        script: r#"
            $ printf 'sed -i -E "s/(\\"?a\\"?: )\\"[0-9]\\"/\\1\\"$1\\"/" $2\n' > set.sh
            $ kubectl create configmap e --from-literal=a=1
            configmap/e created
            $ KUBE_EDITOR=true kubectl edit configmap e
            Edit cancelled, no changes made.
            $ KUBE_EDITOR='bash ./set.sh 2' kubectl edit configmap e
            configmap/e edited
            $ kubectl get cm e -o jsonpath={.data}
            {"a":"2"}
            $ KUBE_EDITOR='bash ./set.sh 3' kubectl edit configmap e -o json --save-config=false
            {
                "apiVersion": "v1",
                "data": {
                    "a": "3"
                },
                "kind": "ConfigMap",
                "metadata": {
                    "creationTimestamp": "[..]",
                    "name": "e",
                    "namespace": "$NS",
                    "resourceVersion": "[..]",
                    "uid": "[..]"
                }
            }
            $ KUBE_EDITOR=false kubectl edit configmap e
            ? 1
            error: there was a problem with the editor "false"
            $ KUBE_EDITOR='bash ./set.sh 4' kubectl edit configmap e --output-patch
            Patch: {"data":{"a":"4"}}
            configmap/e edited
            $ kubectl edit configmap missing
            ? 1
            Error from server (NotFound): configmaps "missing" not found
        "#,
    },
    Case {
        name: "a rejected edit is saved to a file",
        on: On::Any,
        script: r#"
            $ kubectl create deployment w --image=registry.example/web:1
            deployment.apps/w created
            $ printf 'if grep -q "not valid" $1; then sed -n 6,7p $1; else sed -i "0,/replicas: 1/s//replicas: -1/" $1; fi\n' > editor.sh
            $ KUBE_EDITOR='bash ./editor.sh' TMPDIR=. kubectl edit deployment w 2>&1 | grep -v "^# P\|^# and\|^# reop"
            error: deployments.apps "w" is invalid
            # * spec.replicas: Invalid value: -1: must be greater than or equal to 0
            #
            A copy of your changes has been stored to "./kubectl-edit-[..].yaml"
            error: Edit cancelled, no valid changes were saved.
            $ kubectl get deployment w -o jsonpath={.spec.replicas}
            1
            $ grep -h 'replicas: -1' kubectl-edit-*.yaml
              replicas: -1
              replicas: -1
            $ KUBE_EDITOR='sed -i s/app:\ w/app:\ x/' TMPDIR=. kubectl edit deployment w 2>&1 | grep -v "^# P\|^# and\|^# reop"
            error: deployments.apps "w" is invalid
            A copy of your changes has been stored to "./kubectl-edit-[..].yaml"
            error: Edit cancelled, no valid changes were saved.
        "#,
    },
    Case {
        name: "edit of the status",
        on: On::Evenkeel,
        script: r"
            $ kubectl create deployment w --image=registry.example/web:1
            deployment.apps/w created
            $ KUBE_EDITOR='sed -i s/^status:.*/status:\ {replicas:\ 7}/' kubectl edit deployment w --subresource=status
            deployment.apps/w edited
            $ kubectl get deployment w -o jsonpath={.status.replicas} --subresource=status
            7
        ",
    },
    Case {
        name: "create with an editor",
        on: On::Any,
        script: r#"
            $ printf 'sed -i "s/a: .*/a: \\"$1\\"/" $2\n' > set.sh
            $ kubectl create configmap c --from-literal=a=1 --dry-run=client -o yaml > c.yaml
            $ KUBE_EDITOR='bash ./set.sh 9' kubectl create -f c.yaml --edit
            configmap/c created
            $ kubectl get cm c -o jsonpath={.data}
            {"a":"9"}
        "#,
    },
    Case {
        name: "every patch type",
        on: On::Any,
        script: r#"
            $ kubectl create deployment p --image=registry.example/web:1
            deployment.apps/p created
            $ kubectl patch deployment p -p '{"spec":{"template":{"spec":{"containers":[{"name":"side","image":"registry.example/side:1"}]}}}}'
            deployment.apps/p patched
            $ kubectl get deployment p -o jsonpath='{.spec.template.spec.containers[*].name}'
            side web
            $ kubectl patch deployment p -p '{"spec":{"template":{"spec":{"containers":[{"name":"side","$patch":"delete"}]}}}}'
            deployment.apps/p patched
            $ kubectl get deployment p -o jsonpath='{.spec.template.spec.containers[*].name}'
            web
            $ kubectl patch deployment p --type=merge -p '{"spec":{"template":{"spec":{"containers":[{"name":"only","image":"registry.example/only:1"}]}}}}'
            deployment.apps/p patched
            $ kubectl get deployment p -o jsonpath='{.spec.template.spec.containers[*].name}'
            only
            $ kubectl patch deployment p --type=json -p '[{"op":"test","path":"/spec/replicas","value":1},{"op":"replace","path":"/spec/replicas","value":4}]'
            deployment.apps/p patched
            $ kubectl patch deployment p --type=json -p '[{"op":"test","path":"/spec/replicas","value":1}]'
            ? 1
            The request is invalid: the server rejected our request due to an error in our request
            $ kubectl patch deployment p --type=json -p '[{"op":"remove","path":"/spec/nothing"}]'
            ? 1
            The request is invalid: the server rejected our request due to an error in our request
            $ kubectl patch deployment p --type=json -p '[{"op":"bend","path":"/spec"}]'
            ? 1
            The request is invalid: the server rejected our request due to an error in our request
            $ kubectl patch deployment p --type=json -p '{"op":"remove"}'
            ? 1
            Error from server (BadRequest): error decoding patch: expected a list of operations, got object
            $ kubectl patch deployment p -p '{"spec":{"replicas":4}}'
            deployment.apps/p patched (no change)
            $ kubectl patch deployment p -p 'spec: {replicas: 5}'
            deployment.apps/p patched
            $ kubectl patch deployment p -p '{"spec":{"replicas":"many"}}'
            ? 1
            The request is invalid: patch: Invalid value: "[..]": spec.replicas: expected a 32-bit integer, got string
            $ kubectl patch deployment p --subresource=scale --type=merge -p '{"spec":{"replicas":6}}'
            scale.autoscaling/p patched
            $ kubectl patch deployment p --subresource=status --type=merge -p '{"spec":{"replicas":7},"status":{"conditions":[{"type":"Mine","status":"True"}]}}'
            deployment.apps/p patched
            $ kubectl get deployment p -o jsonpath='{.spec.replicas} {.status.conditions[?(@.type=="Mine")].status}'
            6 True
            $ kubectl patch deployment p -p '{"metadata":{"labels":{"app":null,"new":"1"}}}' -o jsonpath='{.metadata.labels}'
            {"new":"1"}
            $ kubectl patch deployment p --dry-run=server -p '{"spec":{"replicas":9}}' -o jsonpath='{.spec.replicas}'
            9
            $ echo '{"spec":{"paused":true}}' > patch.json; kubectl patch deployment p --patch-file=patch.json
            deployment.apps/p patched
            $ kubectl create deployment l --image=registry.example/web:1 --dry-run=client -o yaml > l.yaml; kubectl patch --local -f l.yaml -p '{"spec":{"replicas":3}}' -o jsonpath={.spec.replicas}
            3
            $ kubectl patch deployment missing -p '{"spec":{"replicas":4}}'
            ? 1
            Error from server (NotFound): deployments.apps "missing" not found
            $ kubectl patch deployment p -p '{"spec":{"selector":{"matchLabels":{"app":"q"}}}}'
            ? 1
            The Deployment "p" is invalid:
            * spec.template.metadata.labels: Invalid value: [..]: `selector` does not match template `labels`
            * spec.selector: Invalid value: [..]: field is immutable
            $ kubectl get deployment p --show-managed-fields -o jsonpath='{range .metadata.managedFields[*]}{.manager} {.operation} {.subresource}{"\n"}{end}' | grep kubectl | sort
            kubectl-create Update
            kubectl-patch Update
            kubectl-patch Update scale
            kubectl-patch Update status
        "#,
    },
    Case {
        name: "scale, with a precondition and by selector",
        on: On::Any,
        script: r#"
            $ kubectl create deployment s --image=registry.example/web:1 --replicas=2
            deployment.apps/s created
            $ kubectl create deployment t --image=registry.example/web:1
            deployment.apps/t created
            $ kubectl scale deployment s --replicas=3
            deployment.apps/s scaled
            $ kubectl scale deployment s --current-replicas=2 --replicas=4
            ? 1
            error: Expected replicas to be 2, was 3
            $ kubectl scale deployment s --current-replicas=3 --replicas=4
            deployment.apps/s scaled
            $ kubectl scale deployment s --resource-version=1 --replicas=5
            ? 1
            error: Expected resource version to be 1, was [..]
            $ kubectl scale deployment/s deployment/t --replicas=6
            deployment.apps/s scaled
            deployment.apps/t scaled
            $ kubectl scale deployment -l app=t --replicas=7
            deployment.apps/t scaled
            $ kubectl scale deployment --all --replicas=8 --dry-run=server
            deployment.apps/s scaled (server dry run)
            deployment.apps/t scaled (server dry run)
            $ kubectl get deployments -o 'custom-columns=N:.metadata.name,R:.spec.replicas' --no-headers
            s 6
            t 7
            $ kubectl scale deployment s --replicas=-2
            ? 1
            error: The --replicas=COUNT flag is required, and COUNT must be greater than or equal to 0
            $ kubectl create configmap c; kubectl scale configmap c --replicas=2
            ? 1
            configmap/c created
            Error from server (NotFound): the server could not find the requested resource
            $ kubectl scale deployment missing --replicas=1
            ? 1
            error: no objects passed to scale deployments.apps "missing" not found
            $ kubectl get deployment s --subresource=scale -o jsonpath='{.kind} {.spec.replicas} {.status.selector}'
            Scale 6 app=s
            $ kubectl get deployment s --subresource=scale
            NAME DESIRED AVAILABLE AGE
            s 6 [..] [..]
        "#,
    },
    Case {
        name: "label and annotate",
        on: On::Any,
        script: r#"
            $ kubectl create configmap a; kubectl create configmap b
            configmap/a created
            configmap/b created
            $ kubectl label configmap a tier=gold zone=eu
            configmap/a labeled
            $ kubectl label configmap a tier=gold
            configmap/a not labeled
            $ kubectl label configmap a tier=silver
            ? 1
            error: 'tier' already has a value (gold), and --overwrite is false
            $ kubectl label configmap a tier=silver --overwrite
            configmap/a labeled
            $ kubectl label configmap a zone-
            configmap/a unlabeled
            $ kubectl label configmap a zone-
            label "zone" not found.
            configmap/a not labeled
            $ kubectl label configmap a b set=1
            configmap/a labeled
            configmap/b labeled
            $ kubectl label configmap -l tier=silver found=1
            configmap/a labeled
            $ kubectl label configmap -l tier=none found=1
            $ kubectl label configmap a --list | sort
            found=1
            set=1
            tier=silver
            $ kubectl label configmap a --resource-version=1 x=y
            ? 1
            Error from server (Conflict): Operation cannot be fulfilled on configmaps "a": the object has been modified; please apply your changes to the latest version and try again
            $ kubectl label configmap a 'bad key=1'
            ? 1
            The ConfigMap "a" is invalid: metadata.labels: Invalid value: "bad key": name part must consist of [..]
            $ kubectl label configmap a bad='a value with spaces'
            ? 1
            error: invalid label value: "bad=a value with spaces": [..]
            $ kubectl label configmap a dry=1 --dry-run=server -o jsonpath={.metadata.labels.dry}
            1
            $ kubectl get configmap a -o jsonpath={.metadata.labels}
            {"found":"1","set":"1","tier":"silver"}
            $ kubectl annotate configmap a note='any text, with spaces'
            configmap/a annotated
            $ kubectl annotate configmap a note=other
            ? 1
            error: --overwrite is false but found the following declared annotation(s): 'note' already has a value (any text, with spaces)
            $ kubectl annotate configmap a note=other --overwrite
            configmap/a annotated
            $ kubectl annotate configmap a --list
            note=other
            $ kubectl annotate configmap a note-
            configmap/a annotated
            $ kubectl annotate configmap a b both=1 -o name
            configmap/a
            configmap/b
            $ kubectl annotate configmap missing x=y
            ? 1
            Error from server (NotFound): configmaps "missing" not found
            $ kubectl get configmap a -o jsonpath={.metadata.annotations}
            {"both":"1"}
        "#,
    },
    Case {
        name: "set",
        on: On::Any,
        script: r#"
            $ kubectl create deployment w --image=registry.example/web:1
            deployment.apps/w created
            $ kubectl set image deployment/w web=registry.example/web:2
            deployment.apps/w image updated
            $ kubectl set image deployment/w web=registry.example/web:2
            $ kubectl set image deployment/w nothing=registry.example/web:2
            ? 1
            error: unable [..]
            $ kubectl set image deployment --all '*=registry.example/web:3'
            deployment.apps/w image updated
            $ kubectl set env deployment/w A=1 B=2
            deployment.apps/w env updated
            $ kubectl set env deployment/w --list
            # Deployment w, container web
            A=1
            B=2
            $ kubectl set env deployment/w A-
            deployment.apps/w env updated
            $ kubectl create configmap c --from-literal=K=v; kubectl set env deployment/w --from=configmap/c
            configmap/c created
            deployment.apps/w env updated
            $ kubectl set resources deployment w --limits=cpu=200m,memory=512Mi --requests=cpu=100m
            deployment.apps/w resource requirements updated
            $ kubectl set serviceaccount deployment w robot
            deployment.apps/w serviceaccount updated
            $ kubectl set selector service none app=x
            ? 1
            Error from server (NotFound): services "none" not found
            $ kubectl expose deployment w --port=80 --target-port=8080 --name=w
            service/w exposed
            $ kubectl set selector service w app=x,zone=eu
            service/w selector updated
            $ kubectl create rolebinding rb --role=r --user=u; kubectl set subject rolebinding rb --user=v --group=g --serviceaccount=$NS:robot
            rolebinding.rbac.authorization.k8s.io/rb created
            rolebinding.rbac.authorization.k8s.io/rb subjects updated
            $ kubectl get rolebinding rb -o jsonpath='{.subjects[*].name}'
            u v g robot
            $ kubectl get service w -o jsonpath='{.spec.selector} {.spec.ports[0].targetPort}'
            {"app":"x","zone":"eu"} 8080
            $ kubectl get deployment w -o jsonpath='{.spec.template.spec.containers[0].image} {.spec.template.spec.containers[0].env} {.spec.template.spec.containers[0].resources} {.spec.template.spec.serviceAccountName}'
            registry.example/web:3 [{"name":"B","value":"2"},{"name":"K","valueFrom":{"configMapKeyRef":{"key":"K","name":"c"}}}] {"limits":{"cpu":"200m","memory":"512Mi"},"requests":{"cpu":"100m"}} robot
            $ kubectl set image deployment/w web=registry.example/web:4 --dry-run=server -o jsonpath='{.spec.template.spec.containers[0].image}'
            registry.example/web:4
            $ kubectl get deployment w --show-managed-fields -o jsonpath='{range .metadata.managedFields[*]}{.manager} {.operation} {.subresource}{"\n"}{end}' | grep kubectl | sort
            kubectl-create Update
            kubectl-set Update
        "#,
    },
];
