# Limits the agent to common application kinds. Apply this in a member cluster, after the agent's manifest: it replaces the rules of
# the roles that allow every kind and every user. See docs/operations/agent.md.
apiVersion: rbac.authorization.k8s.io/v1
kind: ClusterRole
metadata:
  name: evenkeel-agent-deliver
rules:
  - apiGroups: [""]
    resources: [namespaces, configmaps, secrets, services, serviceaccounts, persistentvolumeclaims]
    verbs: [get, list, watch, create, patch, delete]
  - apiGroups: [apps]
    resources: [deployments, statefulsets, daemonsets]
    verbs: [get, list, watch, create, patch, delete]
  - apiGroups: [batch]
    resources: [jobs, cronjobs]
    verbs: [get, list, watch, create, patch, delete]
  - apiGroups: [autoscaling]
    resources: [horizontalpodautoscalers]
    verbs: [get, list, watch, create, patch, delete]
  - apiGroups: [networking.k8s.io]
    resources: [ingresses, networkpolicies]
    verbs: [get, list, watch, create, patch, delete]
  - apiGroups: [policy]
    resources: [poddisruptionbudgets]
    verbs: [get, list, watch, create, patch, delete]
  # The context `fleet` finds the owners of pods and shows their logs. For exec and port-forward, add get and create on pods/exec and
  # pods/portforward.
  - apiGroups: ["", apps]
    resources: [pods/log, replicasets]
    verbs: [get]
  # A preflight tries a pod, which needs create on pods. A MetricProvider with a Service needs get on services/proxy in its namespace.
---
# An agent that may impersonate anyone is an administrator too. To allow the cluster proxy for some, give this role a rule with
# resourceNames.
apiVersion: rbac.authorization.k8s.io/v1
kind: ClusterRole
metadata:
  name: evenkeel-agent-proxy
rules: []
