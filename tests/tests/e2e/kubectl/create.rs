//! The generators of `kubectl create`, `run` and `expose`, which send protobuf for all API groups.

use evenkeel_tests::harness::{Case, On};

pub const CASES: &[Case] = &[
    Case {
        name: "autoscale",
        on: On::Any,
        script: r#"
            $ kubectl create deployment web --image=registry.example/web:1
            deployment.apps/web created
            $ kubectl autoscale deployment web --min=2 --max=5 --cpu-percent=70
            horizontalpodautoscaler.autoscaling/web autoscaled
            $ kubectl get hpa web -o jsonpath='{.apiVersion} {.spec.minReplicas} {.spec.metrics[0].resource.target.averageUtilization}'
            autoscaling/v2 2 70
            $ kubectl get horizontalpodautoscalers.v1.autoscaling web -o jsonpath='{.apiVersion} {.spec.targetCPUUtilizationPercentage}'
            autoscaling/v1 70
            $ kubectl get horizontalpodautoscalers.v1.autoscaling web
            NAME REFERENCE TARGETS MINPODS MAXPODS REPLICAS AGE
            web Deployment/web cpu: <unknown>/70% 2 5 0 [..]
            $ kubectl patch hpa web --type=json -p='[{"op": "add", "path": "/spec/metrics/-", "value": {"type": "Pods", "pods": {"metric": {"name": "rps"}, "target": {"type": "AverageValue", "averageValue": "10"}}}}]'
            horizontalpodautoscaler.autoscaling/web patched
            $ kubectl get horizontalpodautoscalers.v1.autoscaling web -o jsonpath='{.metadata.annotations}' | grep -oE 'autoscaling.alpha.kubernetes.io/metrics|metricName.*10'
            autoscaling.alpha.kubernetes.io/metrics
            metricName\":\"rps\",\"targetAverageValue\":\"10
            $ kubectl patch horizontalpodautoscalers.v1.autoscaling web --type=merge -p='{"spec": {"maxReplicas": 9}}'
            horizontalpodautoscaler.autoscaling/web patched
            $ kubectl get hpa web -o jsonpath='{.spec.maxReplicas} {.spec.metrics[*].type}'
            9 Pods Resource
            $ kubectl autoscale deployment web --name=bad --min=3 --max=2
            ? 1
            error: --max=MAXPODS must be larger or equal to --min=MINPODS, max: 2, min: 3
            $ kubectl delete hpa web
            horizontalpodautoscaler.autoscaling "web" deleted
        "#,
    },
    Case {
        name: "workloads",
        on: On::Any,
        script: r#"
            $ kubectl create deployment gen --image=registry.example/web:1 --image=registry.example/side:1 --replicas=2 --dry-run=client -o jsonpath='{.spec.replicas} {.spec.template.spec.containers[*].name}'
            2 web side
            $ kubectl create deployment gen --image=registry.example/web:1 --replicas=2 --port=80
            deployment.apps/gen created
            $ kubectl create deployment gen --image=registry.example/web:1
            ? 1
            error: failed to create deployment: deployments.apps "gen" already exists
            $ kubectl create deployment gen2 --image=registry.example/web:1 --dry-run=server
            deployment.apps/gen2 created (server dry run)
            $ kubectl create deployment bad_name --image=registry.example/web:1
            ? 1
            error: failed to create deployment: Deployment.apps "bad_name" is invalid: metadata.name: Invalid value: "bad_name": a lowercase RFC 1123 subdomain must consist of [..]
            $ kubectl get deployment gen -o jsonpath='{.spec.replicas}{.spec.template.spec.containers[0].ports}'
            2[{"containerPort":80,"protocol":"TCP"}]
            $ kubectl create job gen --image=registry.example/web:1 -- true
            job.batch/gen created
            $ kubectl create cronjob gen --image=registry.example/web:1 --schedule=@daily --restart=Never
            cronjob.batch/gen created
            $ kubectl create cronjob bad --image=registry.example/web:1 --schedule='every day'
            ? 1
            error: failed to create cronjob: CronJob.batch "bad" is invalid: spec.schedule: Invalid value: "every day": expected exactly 5 fields, found 2: [every day]
            $ kubectl get cronjob gen -o jsonpath='{.spec.schedule} {.spec.jobTemplate.spec.template.spec.restartPolicy}'
            @daily Never
            $ kubectl create job from --from=cronjob/gen
            job.batch/from created
            $ kubectl get job from -o jsonpath='{.metadata.ownerReferences[0].kind} {.metadata.annotations}'
            CronJob {"cronjob.kubernetes.io/instantiate":"manual"}
            $ kubectl run pod --image=registry.example/web:1 --restart=Never --port=80 --env=A=1 --labels=app=pod
            pod/pod created
            $ kubectl get pod pod -o jsonpath='{.spec.containers[0].env} {.spec.restartPolicy} {.metadata.labels}'
            [{"name":"A","value":"1"}] Never {"app":"pod"}
            $ kubectl run pod --image=registry.example/web:1
            ? 1
            Error from server (AlreadyExists): pods "pod" already exists
            $ kubectl run bad --image='bad image'
            ? 1
            error: Invalid image name "bad image": invalid reference format
            $ kubectl run dry --image=registry.example/web:1 --dry-run=server
            pod/dry created (server dry run)
            $ kubectl create poddisruptionbudget gen --selector=app=gen --min-available=50%
            poddisruptionbudget.policy/gen created
            $ kubectl create priorityclass $NS --value=7 --description=some
            priorityclass.scheduling.k8s.io/$NS created
            $ kubectl create priorityclass $NS-2 --value=2000000000
            ? 1
            error: failed to create priorityclass: PriorityClass.scheduling.k8s.io "$NS-2" is invalid: value: Forbidden: maximum allowed value of a user defined priority is 1000000000
            $ kubectl get priorityclass $NS; kubectl delete priorityclass $NS
            NAME VALUE GLOBAL-DEFAULT AGE PREEMPTIONPOLICY
            $NS 7 false [..] PreemptLowerPriority
            priorityclass.scheduling.k8s.io "$NS" deleted
            $ kubectl create quota gen --hard=pods=3 --scopes=BestEffort
            resourcequota/gen created
            $ kubectl get quota gen -o jsonpath={.spec.hard}
            {"pods":"3"}
        "#,
    },
    Case {
        name: "config maps and secrets",
        on: On::Any,
        script: r#"
            $ printf 'A=1\nB=2\n' > env; printf 'x' > file.txt; mkdir d; echo 1 > d/one; echo 2 > d/two; printf '\377' > bin
            $ kubectl create configmap gen --from-file=file.txt --from-file=renamed=file.txt --from-literal=k=v --from-file=d --from-file=bin
            configmap/gen created
            $ kubectl get cm gen -o jsonpath='{.data} {.binaryData}'
            {"file.txt":"x","k":"v","one":"1\n","renamed":"x","two":"2\n"} {"bin":"/w=="}
            $ kubectl create configmap gen-env --from-env-file=env
            configmap/gen-env created
            $ kubectl get cm gen-env -o jsonpath={.data}
            {"A":"1","B":"2"}
            $ kubectl create configmap gen-hash --from-literal=k=v --append-hash
            configmap/gen-hash-[..] created
            $ kubectl create secret generic gen --from-literal=k=v --from-file=file.txt --type=example.com/own
            secret/gen created
            $ kubectl get secret gen -o jsonpath='{.type} {.data}'
            example.com/own {"file.txt":"eA==","k":"dg=="}
            $ kubectl get secrets
            NAME TYPE DATA AGE
            gen example.com/own 2 [..]
            $ kubectl create secret docker-registry gen-docker --docker-server=r.example --docker-username=u --docker-password=p
            secret/gen-docker created
            $ kubectl get secret gen-docker -o jsonpath={.type}
            kubernetes.io/dockerconfigjson
            $ openssl req -x509 -newkey rsa:2048 -nodes -keyout k.pem -out c.pem -subj /CN=x -days 2 2>/dev/null; kubectl create secret tls gen-tls --cert=c.pem --key=k.pem
            secret/gen-tls created
            $ kubectl get secret gen-tls
            NAME TYPE DATA AGE
            gen-tls kubernetes.io/tls 2 [..]
            $ kubectl create secret tls bad --cert=env --key=env
            ? 1
            error: tls: failed to find any PEM data in certificate input
            $ kubectl create secret generic bad --type=kubernetes.io/tls --from-literal=k=v
            ? 1
            error: failed to create secret Secret "bad" is invalid: [data[tls.crt]: Required value, data[tls.key]: Required value]
        "#,
    },
    Case {
        name: "services and ingresses",
        on: On::Any,
        script: r#"
            $ kubectl create service clusterip gen --tcp=80:8080
            service/gen created
            $ kubectl create service nodeport node --tcp=80:8080 --node-port=30080 --dry-run=server -o jsonpath='{.spec.ports[0].nodePort}'
            30080
            $ kubectl create service loadbalancer lb --tcp=443
            service/lb created
            $ kubectl create service externalname ext --external-name=web.example
            service/ext created
            $ kubectl create service clusterip headless --clusterip=None
            service/headless created
            $ kubectl get services --no-headers -o custom-columns=N:.metadata.name,T:.spec.type,E:.spec.externalName
            ext ExternalName web.example
            gen ClusterIP <none>
            headless ClusterIP <none>
            lb LoadBalancer <none>
            $ kubectl create deployment web --image=registry.example/web:1 --port=8080; kubectl expose deployment web --port=80 --target-port=8080
            deployment.apps/web created
            service/web exposed
            $ kubectl expose deployment web --port=80
            ? 1
            Error from server (AlreadyExists): services "web" already exists
            $ kubectl expose service web --name=web2 --port=81 --type=NodePort --dry-run=server -o jsonpath='{.spec.type} {.spec.selector}'
            NodePort {"app":"web"}
            $ kubectl create service clusterip bad --tcp=99999
            ? 1
            error: strconv.ParseUint: parsing "99999": value out of range
            $ kubectl create ingress gen --rule='a.example/*=gen:80,tls=cert' --annotation=a=b --class=c
            ingress.networking.k8s.io/gen created
            $ kubectl get ingress gen -o jsonpath='{.spec.rules[0].http.paths[0].backend} {.spec.tls} {.spec.ingressClassName}'
            {"service":{"name":"gen","port":{"number":80}}} [{"hosts":["a.example"],"secretName":"cert"}] c
            $ kubectl get ingress gen
            NAME CLASS HOSTS ADDRESS PORTS AGE
            gen c a.example 80, 443 [..]
            $ kubectl create ingress bad --rule='A_B/*=gen:80'
            ? 1
            error: failed to create ingress: Ingress.networking.k8s.io "bad" is invalid: spec.rules[0].host: Invalid value: "A_B": a lowercase RFC 1123 subdomain must consist of [..]
        "#,
    },
    Case {
        name: "namespaces, service accounts and RBAC",
        on: On::Any,
        script: r#"
            $ kubectl create namespace $NS
            ? 1
            Error from server (AlreadyExists): namespaces "$NS" already exists
            $ kubectl create namespace UPPER
            ? 1
            The Namespace "UPPER" is invalid: metadata.name: Invalid value: "UPPER": a lowercase RFC 1123 label must consist of [..]
            $ kubectl create namespace dry --dry-run=server -o jsonpath='{.status.phase}'
            Active
            $ kubectl create serviceaccount robot
            serviceaccount/robot created
            $ kubectl create token robot --duration=1h | tr -cd . | wc -c
            2
            $ kubectl create token robot --duration=1s
            ? 1
            error: failed to create token: TokenRequest.authentication.k8s.io "" is invalid: spec.expirationSeconds: Invalid value: 1: may not specify a duration less than 10 minutes
            $ kubectl create token nobody
            ? 1
            error: failed to create token: serviceaccounts "nobody" not found
            $ kubectl create role reader --verb=get,list --resource=configmaps,deployments.apps --resource-name=x
            role.rbac.authorization.k8s.io/reader created
            $ kubectl get role reader -o jsonpath={.rules}
            [{"apiGroups":[""],"resourceNames":["x"],"resources":["configmaps"],"verbs":["get","list"]},{"apiGroups":["apps"],"resourceNames":["x"],"resources":["deployments"],"verbs":["get","list"]}]
            $ kubectl create role bad --verb=get --resource=nothing
            ? 1
            the server doesn't have a resource type "nothing"
            $ kubectl create rolebinding reader --role=reader --user=u --group=g --serviceaccount=$NS:robot
            rolebinding.rbac.authorization.k8s.io/reader created
            $ kubectl get rolebinding reader -o jsonpath='{.roleRef.name} {.subjects[*].kind}'
            reader User Group ServiceAccount
            $ kubectl create clusterrole $NS --verb='*' --resource=pods/log
            clusterrole.rbac.authorization.k8s.io/$NS created
            $ kubectl create clusterrole $NS-urls --verb=get --non-resource-url=/healthz
            clusterrole.rbac.authorization.k8s.io/$NS-urls created
            $ kubectl create clusterrole $NS-all --aggregation-rule=example.com/set=yes
            clusterrole.rbac.authorization.k8s.io/$NS-all created
            $ kubectl create clusterrolebinding $NS --clusterrole=$NS --group=g
            clusterrolebinding.rbac.authorization.k8s.io/$NS created
            $ kubectl get clusterrolebinding $NS
            NAME ROLE AGE
            $NS ClusterRole/$NS [..]
            $ kubectl auth reconcile -f - <<END
            > apiVersion: rbac.authorization.k8s.io/v1
            > kind: Role
            > metadata: {name: reader, namespace: $NS}
            > rules: [{apiGroups: [""], resources: [secrets], verbs: [get]}]
            > END
            role.rbac.authorization.k8s.io/reader reconciled
            	reconciliation required update
            	missing rules added:
            		{Verbs:[get] APIGroups:[] Resources:[secrets] ResourceNames:[] NonResourceURLs:[]}
            $ kubectl delete clusterrole $NS $NS-urls $NS-all; kubectl delete clusterrolebinding $NS
            clusterrole.rbac.authorization.k8s.io "$NS" deleted
            clusterrole.rbac.authorization.k8s.io "$NS-urls" deleted
            clusterrole.rbac.authorization.k8s.io "$NS-all" deleted
            clusterrolebinding.rbac.authorization.k8s.io "$NS" deleted
        "#,
    },
];
