//! The output of `kubectl describe`.

use evenkeel_tests::harness::{Case, On};

pub const CASES: &[Case] = &[
    Case {
        name: "describe",
        on: On::Any,
        script: r#"
            $ kubectl create configmap d --from-literal=a=1; kubectl describe cm d
            configmap/d created
            Name: d
            Namespace: $NS
            Labels: <none>
            Annotations: <none>

            Data
            ====
            a:
            ----
            1


            BinaryData
            ====

            Events: <none>
            $ kubectl create secret generic d --from-literal=k=hidden; kubectl describe secret d
            secret/d created
            Name: d
            Namespace: $NS
            Labels: <none>
            Annotations: <none>

            Type: Opaque

            Data
            ====
            k: 6 bytes
            $ kubectl create job d --image=registry.example/web:1; kubectl describe job d | head -12
            job.batch/d created
            Name: d
            Namespace: $NS
            Selector: batch.kubernetes.io/controller-uid=[..]
            Labels: batch.kubernetes.io/controller-uid=[..]
                              batch.kubernetes.io/job-name=d
                              controller-uid=[..]
                              job-name=d
            Annotations: <none>
            Parallelism: 1
            Completions: 1
            Completion Mode: NonIndexed
            Suspend: false
            $ kubectl create cronjob d --image=registry.example/web:1 --schedule=@daily; kubectl describe cronjob d
            cronjob.batch/d created
            Name: d
            Namespace: $NS
            Labels: <none>
            Annotations: <none>
            Schedule: @daily
            Concurrency Policy: Allow
            Suspend: False
            Successful Job History Limit: 3
            Failed Job History Limit: 1
            Starting Deadline Seconds: <unset>
            Selector: <unset>
            Parallelism: <unset>
            Completions: <unset>
            Pod Template:
              Labels: <none>
              Containers:
               d:
                Image: registry.example/web:1
                Port: <none>
                Host Port: <none>
                Environment: <none>
                Mounts: <none>
              Volumes: <none>
              Node-Selectors: <none>
              Tolerations: <none>
            Last Schedule Time: <unset>
            Active Jobs: <none>
            Events: <none>
            $ kubectl create sa d; kubectl describe sa d
            serviceaccount/d created
            Name: d
            Namespace: $NS
            Labels: <none>
            Annotations: <none>
            Image pull secrets: <none>
            Mountable secrets: <none>
            Tokens: <none>
            Events: <none>
            $ kubectl create role d --verb=get --resource=pods; kubectl describe role d
            role.rbac.authorization.k8s.io/d created
            Name: d
            Labels: <none>
            Annotations: <none>
            PolicyRule:
              Resources Non-Resource URLs Resource Names Verbs
              --------- ----------------- -------------- -----
              pods [] [] [get]
            $ kubectl create rolebinding d --role=d --user=u; kubectl describe rolebinding d
            rolebinding.rbac.authorization.k8s.io/d created
            Name: d
            Labels: <none>
            Annotations: <none>
            Role:
              Kind: Role
              Name: d
            Subjects:
              Kind Name Namespace
              ---- ---- ---------
              User u
            $ kubectl describe cm none
            ? 1
            Error from server (NotFound): configmaps "none" not found
            $ kubectl describe cm -l none=here
            No resources found in $NS namespace.
        "#,
    },
    Case {
        name: "describe objects that a real cluster's controllers would modify",
        on: On::Evenkeel,
        script: r"
            $ kubectl create deployment d --image=registry.example/web:1 --port=80 | cat; kubectl describe deployment d
            deployment.apps/d created
            Name: d
            Namespace: $NS
            CreationTimestamp: [..]
            Labels: app=d
            Annotations: <none>
            Selector: app=d
            Replicas: 1 desired | 0 updated | 0 total | 0 available | 0 unavailable
            StrategyType: RollingUpdate
            MinReadySeconds: 0
            RollingUpdateStrategy: 25% max unavailable, 25% max surge
            Pod Template:
              Labels: app=d
              Containers:
               web:
                Image: registry.example/web:1
                Port: 80/TCP
                Host Port: 0/TCP
                Environment: <none>
                Mounts: <none>
              Volumes: <none>
              Node-Selectors: <none>
              Tolerations: <none>
            Events: <none>
            $ kubectl create service clusterip d --tcp=80:8080; kubectl describe service d
            service/d created
            Name: d
            Namespace: $NS
            Labels: app=d
            Annotations: <none>
            Selector: app=d
            Type: ClusterIP
            IP Families: <none>
            IP: 192.0.2.1
            IPs: 192.0.2.1
            Port: 80-8080 80/TCP
            TargetPort: 8080/TCP
            Endpoints: <none>
            Session Affinity: None
            Internal Traffic Policy: Cluster
            Events: <none>
            $ kubectl create ingress d --rule=a.example/*=d:80; kubectl describe ingress d
            ingress.networking.k8s.io/d created
            Name: d
            Labels: <none>
            Namespace: $NS
            Address:
            Ingress Class: <none>
            Default backend: <default>
            Rules:
              Host Path Backends
              ---- ---- --------
              a.example
                          / d:80 (<none>)
            Annotations: <none>
            Events: <none>
            $ kubectl create quota d --hard=pods=3; kubectl describe quota d
            resourcequota/d created
            Name: d
            Namespace: $NS
            Resource Used Hard
            -------- ---- ----
            $ kubectl create pdb d --selector=app=d --min-available=1; kubectl describe pdb d
            poddisruptionbudget.policy/d created
            Name: d
            Namespace: $NS
            Min available: 1
            Selector: app=d
            Status:
                Allowed disruptions: 0
                Current: 0
                Desired: 0
                Total: 0
            Events: <none>
            $ kubectl describe ns $NS
            Name: $NS
            Labels: kubernetes.io/metadata.name=$NS
            Annotations: <none>
            Status: Active

            Resource Quotas
              Name: d
              Resource Used Hard
              -------- --- ---

            No LimitRange resource.
            $ kubectl run d --image=registry.example/web:1; kubectl describe pod d
            pod/d created
            Name: d
            Namespace: $NS
            Priority: 0
            Node: <none>
            Labels: run=d
            Annotations: <none>
            Status: Pending
            IP:
            IPs: <none>
            Containers:
              d:
                Image: registry.example/web:1
                Port: <none>
                Host Port: <none>
                Environment: <none>
                Mounts: <none>
            Volumes: <none>
            QoS Class: BestEffort
            Node-Selectors: <none>
            Tolerations: node.kubernetes.io/not-ready:NoExecute op=Exists for 300s
                              node.kubernetes.io/unreachable:NoExecute op=Exists for 300s
            Events: <none>
            $ kubectl describe clusterrole admin | head -5
            Name: admin
            Labels: kubernetes.io/bootstrapping=rbac-defaults
            Annotations: <none>
            PolicyRule:
              Resources Non-Resource URLs Resource Names Verbs
        ",
    },
];
