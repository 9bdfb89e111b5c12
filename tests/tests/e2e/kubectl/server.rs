//! `kubectl explain`, `api-resources`, `auth`, `version`, `rollout` and `certificate`, node and pod commands, and CRDs.

use evenkeel_tests::harness::{Case, On};

pub const CASES: &[Case] = &[
    Case {
        name: "explain",
        on: On::Any,
        script: r#"
            $ kubectl explain deployment
            GROUP: apps
            KIND: Deployment
            VERSION: v1

            DESCRIPTION:
                Deployment enables declarative updates for Pods and ReplicaSets.

            FIELDS:
              apiVersion	<string>
                APIVersion defines the versioned schema of this representation of an object.
                Servers should convert recognized schemas to the latest internal value, and
                may reject unrecognized values. More info:
                https://git.k8s.io/community/contributors/devel/sig-architecture/api-conventions.md#resources

              kind	<string>
                Kind is a string value representing the REST resource this object
                represents. Servers may infer this from the endpoint the client submits
                requests to. Cannot be updated. In CamelCase. More info:
                https://git.k8s.io/community/contributors/devel/sig-architecture/api-conventions.md#types-kinds

              metadata	<ObjectMeta>
                Standard object's metadata. More info:
                https://git.k8s.io/community/contributors/devel/sig-architecture/api-conventions.md#metadata

              spec	<DeploymentSpec> -required-
                Specification of the desired behavior of the Deployment.

              status	<DeploymentStatus>
                Most recently observed status of the Deployment.
            $ kubectl explain deployment.spec.replicas
            GROUP: apps
            KIND: Deployment
            VERSION: v1

            FIELD: replicas <integer>


            DESCRIPTION:
                Number of desired pods. This is a pointer to distinguish between explicit
                zero and not specified. Defaults to 1.
            $ kubectl explain deploy.spec.template.spec.containers.image
            GROUP: apps
            KIND: Deployment
            VERSION: v1

            FIELD: image <string>


            DESCRIPTION:
                Container image name. More info:
                https://kubernetes.io/docs/concepts/containers/images This field is optional
                to allow higher level config management to default or override container
                images in workload controllers like Deployments and StatefulSets.
            $ kubectl explain deployment --recursive | head -20
            GROUP: apps
            KIND: Deployment
            VERSION: v1

            DESCRIPTION:
                Deployment enables declarative updates for Pods and ReplicaSets.

            FIELDS:
              apiVersion	<string>
              kind	<string>
              metadata	<ObjectMeta>
                annotations	<map[string]string>
                creationTimestamp	<string>
                deletionGracePeriodSeconds	<integer>
                deletionTimestamp	<string>
                finalizers	<[]string>
                generateName	<string>
                generation	<integer>
                labels	<map[string]string>
                managedFields	<[]ManagedFieldsEntry>
            $ kubectl explain cm --api-version=v1 | head -3
            KIND: ConfigMap
            VERSION: v1
            $ kubectl explain deployment.spec.nothing
            ? 1
            GROUP: apps
            KIND: Deployment
            VERSION: v1

            error: field "nothing" does not exist
            $ kubectl explain nothing
            ? 1
            the server doesn't have a resource type "nothing"
            $ kubectl explain ns.metadata.labels
            KIND: Namespace
            VERSION: v1

            FIELD: labels <map[string]string>


            DESCRIPTION:
                Map of string keys and values that can be used to organize and categorize
                (scope and select) objects. May match selectors of replication controllers
                and services. More info:
                https://kubernetes.io/docs/concepts/overview/working-with-objects/labels
            $ kubectl explain deployment.spec.replicas -o plaintext-openapiv2
            KIND: Deployment
            VERSION: apps/v1

            FIELD: replicas <integer>

            DESCRIPTION:
                 Number of desired pods. This is a pointer to distinguish between explicit
                 zero and not specified. Defaults to 1.
            $ kubectl explain crd.spec | head -8
            GROUP: apiextensions.k8s.io
            KIND: CustomResourceDefinition
            VERSION: v1

            FIELD: spec <CustomResourceDefinitionSpec>


            DESCRIPTION:
        "#,
    },
    Case {
        name: "resources and versions",
        on: On::Any,
        script: r"
            $ kubectl api-resources -o wide | grep '^deployments '
            deployments deploy apps/v1 true Deployment create,delete,deletecollection,get,list,patch,update,watch all
            $ kubectl api-resources --api-group=apps -o name | sort
            controllerrevisions.apps
            daemonsets.apps
            deployments.apps
            replicasets.apps
            statefulsets.apps
            $ kubectl api-resources --namespaced=false --api-group=rbac.authorization.k8s.io --no-headers
            clusterrolebindings rbac.authorization.k8s.io/v1 false ClusterRoleBinding
            clusterroles rbac.authorization.k8s.io/v1 false ClusterRole
            $ kubectl api-resources --verbs=list,create --api-group=batch --sort-by=name
            NAME SHORTNAMES APIVERSION NAMESPACED KIND
            cronjobs cj batch/v1 true CronJob
            jobs batch/v1 true Job
            $ kubectl api-resources --categories=all --api-group=batch -o name
            cronjobs.batch
            jobs.batch
            $ kubectl api-resources --api-group=none
            NAME SHORTNAMES APIVERSION NAMESPACED KIND
            $ kubectl api-versions | grep -c '^apps/v1$'
            1
            $ kubectl api-resources -o name | grep -c '^pods$'
            1
        ",
    },
    Case {
        name: "auth",
        on: On::Any,
        script: r#"
            $ kubectl auth whoami -o jsonpath='{.status.userInfo.groups}' | grep -o system:authenticated
            system:authenticated
            $ kubectl auth can-i create deployments
            yes
            $ kubectl auth can-i '*' '*' --all-namespaces
            yes
            $ kubectl auth can-i get /healthz
            yes
            $ kubectl auth can-i delete pods/log --quiet
            $ kubectl auth can-i get nothing
            Warning: the server doesn't have a resource type 'nothing'

            yes
            $ kubectl auth can-i list pods --as=nobody
            ? 1
            no
            $ kubectl auth can-i list pods --as=nobody --as-group=system:masters
            yes
            $ kubectl create sa robot; kubectl create role r --verb=get,list --resource=configmaps; kubectl create rolebinding r --role=r --serviceaccount=$NS:robot
            serviceaccount/robot created
            role.rbac.authorization.k8s.io/r created
            rolebinding.rbac.authorization.k8s.io/r created
            $ kubectl auth can-i list cm --as=system:serviceaccount:$NS:robot
            yes
            $ kubectl auth can-i list cm --as=system:serviceaccount:$NS:robot -n default
            ? 1
            no
            $ kubectl auth can-i delete cm/x --as=system:serviceaccount:$NS:robot
            ? 1
            no
            $ kubectl auth can-i --list --as=system:serviceaccount:$NS:robot | grep configmaps
            configmaps [] [] [get list]
            $ kubectl auth can-i --list | grep '^\*\.\*'
            *.* [] [] [*]
            $ kubectl auth whoami --as=system:serviceaccount:$NS:robot
            ATTRIBUTE VALUE
            Username system:serviceaccount:$NS:robot
            Groups [system:serviceaccounts system:serviceaccounts:$NS system:authenticated]
            $ kubectl get cm --as=system:serviceaccount:$NS:robot -n default
            ? 1
            Error from server (Forbidden): configmaps is forbidden: User "system:serviceaccount:$NS:robot" cannot list resource "configmaps" in API group "" in the namespace "default"
            $ kubectl delete cm x --as=system:serviceaccount:$NS:robot
            ? 1
            Error from server (Forbidden): configmaps "x" is forbidden: User "system:serviceaccount:$NS:robot" cannot delete resource "configmaps" in API group "" in the namespace "$NS"
            $ kubectl --token=$(kubectl create token robot) --kubeconfig=/dev/null --server=$(kubectl config view --minify -o jsonpath='{.clusters[0].cluster.server}') --insecure-skip-tls-verify auth whoami -o jsonpath={.status.userInfo.username}
            system:serviceaccount:$NS:robot
        "#,
    },
    Case {
        name: "version, cluster-info, config",
        on: On::Any,
        script: r#"
            $ kubectl version -o json 2>/dev/null | grep -c gitVersion
            2
            $ kubectl cluster-info | head -1 | grep -o 'is running at https://'
            is running at https://
            $ kubectl cluster-info dump --namespaces=$NS -o json | grep -c '"kind": "DeploymentList"'
            1
            $ kubectl config view -o jsonpath='{.contexts[0].context.namespace}'
            $NS
            $ kubectl config current-context | wc -l
            1
            $ kubectl config get-contexts --no-headers | wc -l
            2
            $ kubectl get --raw /readyz
            ok
            $ kubectl get --raw '/readyz?verbose' | tail -1
            readyz check passed
            $ kubectl get --raw /metrics | grep -m1 -o '^# TYPE'
            # TYPE
        "#,
    },
    Case {
        name: "commands that need nodes or running pods",
        on: On::Evenkeel,
        script: r#"
            $ kubectl get nodes
            No resources found
            $ kubectl cordon n1
            ? 1
            Error from server (NotFound): nodes "n1" not found
            $ kubectl drain n1
            ? 1
            Error from server (NotFound): nodes "n1" not found
            $ kubectl taint node n1 a=b:NoSchedule
            ? 1
            Error from server (NotFound): nodes "n1" not found
            $ kubectl top node
            ? 1
            error: Metrics API not available
            $ kubectl top pod
            ? 1
            error: Metrics API not available
            $ kubectl run p --image=registry.example/web:1
            pod/p created
            $ kubectl logs p
            $ kubectl exec p -- true
            ? 1
            Error from server (BadRequest): pod p does not have a host assigned
            $ kubectl port-forward p 8080:80
            ? 1
            error: unable to forward port because pod is not running. Current status=Pending
            $ kubectl cp p:/x /tmp/x
            ? 1
            Error from server (BadRequest): pod p does not have a host assigned
            $ kubectl debug p --image=registry.example/web:1 --container=look --profile=general
            $ kubectl get pod p -o 'jsonpath={.spec.ephemeralContainers[*].name}{"\n"}'
            look
            $ kubectl proxy --port=0 --api-prefix=x > out & until [ -s out ]; do sleep 0.05; done; kill %1; grep -o 'Starting to serve on' out
            Starting to serve on
        "#,
    },
    Case {
        name: "rollout",
        on: On::Evenkeel,
        script: r#"
            $ kubectl create deployment w --image=registry.example/web:1
            deployment.apps/w created
            $ kubectl rollout status deployment w --timeout=1s
            ? 1
            Waiting for deployment spec update to be observed...
            error: timed out waiting for the condition
            $ kubectl rollout history deployment w
            deployment.apps/w
            No rollout history found.
            $ kubectl rollout pause deployment w
            deployment.apps/w paused
            $ kubectl rollout resume deployment w
            deployment.apps/w resumed
            $ kubectl rollout restart deployment w
            deployment.apps/w restarted
            $ kubectl get deployment w -o jsonpath='{.spec.template.metadata.annotations}' | grep -o restartedAt
            restartedAt
            $ kubectl rollout undo deployment w
            ? 1
            error: no rollout history found for deployment "w"
            $ kubectl rollout history deployment none
            ? 1
            Error from server (NotFound): deployments.apps "none" not found
            $ kubectl rollout status cm none
            ? 1
            Error from server (NotFound): configmaps "none" not found
        "#,
    },
    Case {
        name: "certificates",
        on: On::Any,
        script: r#"
            $ openssl req -newkey rsa:2048 -nodes -keyout k.pem -subj /CN=jane/O=dev -out r.pem 2>/dev/null
            $ kubectl create -f - <<END
            > apiVersion: certificates.k8s.io/v1
            > kind: CertificateSigningRequest
            > metadata: {name: $NS}
            > spec:
            >   request: $(base64 -w0 r.pem)
            >   signerName: kubernetes.io/kube-apiserver-client
            >   usages: [client auth]
            > END
            certificatesigningrequest.certificates.k8s.io/$NS created
            $ kubectl get csr $NS --no-headers
            $NS [..] kubernetes.io/kube-apiserver-client [..] <none> Pending
            $ kubectl certificate approve $NS
            certificatesigningrequest.certificates.k8s.io/$NS approved
            $ kubectl wait --for=condition=Approved csr/$NS
            certificatesigningrequest.certificates.k8s.io/$NS condition met
            $ kubectl get csr $NS -o jsonpath='{.status.conditions[0].reason}'
            KubectlApprove
            $ kubectl certificate deny $NS
            ? 1
            error: certificate signing request "$NS" is already Approved
            $ kubectl describe csr $NS | grep -A5 Subject
            Subject:
                     Common Name: jane
                     Serial Number:
                     Organization: dev
            Events: <none>
            $ kubectl certificate deny none
            ? 1
            Error from server (NotFound): certificatesigningrequests.certificates.k8s.io "none" not found
            $ kubectl delete csr $NS
            certificatesigningrequest.certificates.k8s.io "$NS" deleted
        "#,
    },
    Case {
        name: "CRDs",
        on: On::Any,
        script: r#"
            $ cat > crd.yaml <<END
            > apiVersion: apiextensions.k8s.io/v1
            > kind: CustomResourceDefinition
            > metadata: {name: things.$NS.example.org}
            > spec:
            >   group: $NS.example.org
            >   scope: Namespaced
            >   names: {plural: things, singular: thing, kind: Thing, shortNames: [th], categories: [all]}
            >   versions:
            >   - name: v1
            >     served: true
            >     storage: true
            >     subresources:
            >       status: {}
            >       scale: {specReplicasPath: .spec.replicas, statusReplicasPath: .status.replicas}
            >     additionalPrinterColumns: [{name: Color, type: string, jsonPath: .spec.color}]
            >     schema:
            >       openAPIV3Schema:
            >         type: object
            >         properties:
            >           spec:
            >             type: object
            >             description: What is wanted.
            >             properties:
            >               color: {type: string, enum: [red, blue], default: blue, description: Its color.}
            >               replicas: {type: integer, minimum: 0}
            >             x-kubernetes-validations: [{rule: "!has(self.replicas) || self.replicas < 10", message: too many}]
            >           status: {type: object, x-kubernetes-preserve-unknown-fields: true}
            > END
            $ kubectl apply -f crd.yaml
            customresourcedefinition.apiextensions.k8s.io/things.$NS.example.org created
            $ kubectl wait --for=condition=Established -f crd.yaml --timeout=30s
            customresourcedefinition.apiextensions.k8s.io/things.$NS.example.org condition met
            $ cat > t.yaml <<END
            > apiVersion: $NS.example.org/v1
            > kind: Thing
            > metadata: {name: t}
            > spec: {replicas: 2}
            > END
            $ until kubectl api-resources --api-group=$NS.example.org -o name | grep -q things; do sleep 0.1; done; kubectl apply -f t.yaml
            thing.$NS.example.org/t created
            $ kubectl get th
            NAME COLOR
            t blue
            $ kubectl explain things.spec.color
            GROUP: $NS.example.org
            KIND: Thing
            VERSION: v1

            FIELD: color <string>
            ENUM:
                red
                blue

            DESCRIPTION:
                Its color.
            $ kubectl scale thing t --replicas=3
            thing.$NS.example.org/t scaled
            $ kubectl scale thing t --replicas=30
            ? 1
            The Thing "t" is invalid: spec: Invalid value:[..] too many
            $ kubectl patch th t --type=merge -p '{"spec":{"color":"green"}}'
            ? 1
            The Thing "t" is invalid:
            * spec.color: Unsupported value: "green": supported values: "red", "blue"
            * <nil>: Invalid value: null: some validation rules were not checked because the object was invalid; correct the existing errors to complete validation
            $ kubectl patch th t -p '{"spec":{"color":"red"}}'
            ? 1
            error: application/strategic-merge-patch+json is not supported by $NS.example.org/v1, Kind=Thing: the body of the request was in an unknown format - accepted media types include: application/json-patch+json, application/merge-patch+json, application/apply-patch+yaml
            $ kubectl patch th t --type=merge -p '{"spec":{"color":"red"}}'
            thing.$NS.example.org/t patched
            $ kubectl apply --server-side --field-manager=x -f t.yaml
            ? 1
            error: Apply failed with 1 conflict: conflict with "kubectl" with subresource "scale" using $NS.example.org/v1: .spec.replicas
            ...
            $ sed 's/replicas/replcas/' t.yaml | kubectl apply -f - 2>&1 | grep -o 'unknown field.*'
            unknown field "spec.replcas"
            $ kubectl diff -f t.yaml | grep '^[-+] '
            - generation: 3
            + generation: 4
            - replicas: 3
            + replicas: 2
            $ kubectl get all | grep thing
            thing.$NS.example.org/t red
            $ kubectl delete -f crd.yaml
            customresourcedefinition.apiextensions.k8s.io "things.$NS.example.org" deleted
            $ kubectl get th 2>&1 | grep -o NotFound
            NotFound
        "#,
    },
];
