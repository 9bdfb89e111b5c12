use serde_json::{Value, json};

use super::kind;

#[test]
fn warnings_match_kube_apiserver() {
    let pod = |spec: Value| json!({"metadata": {"name": "p"}, "spec": spec});
    let table: [(&str, Value, &[&str]); 13] = [
        (
            "Ingress",
            json!({"metadata": {"annotations": {"kubernetes.io/ingress.class": "x"}}}),
            &[
                "annotation \"kubernetes.io/ingress.class\" is deprecated, please use 'spec.ingressClassName' instead",
            ],
        ),
        (
            "Ingress",
            json!({"metadata": {"annotations": {"kubernetes.io/ingress.class": "x"}}, "spec": {"ingressClassName": "x"}}),
            &[],
        ),
        (
            "NetworkPolicy",
            json!({"spec": {"egress": [{"to": [{"ipBlock": {"cidr": "2001:DB8::/32", "except": ["2001:db8::/64"]}}]}]}}),
            &[
                "spec.egress[0].to[0].ipBlock.cidr: IPv6 CIDR value \"2001:DB8::/32\" should be in RFC 5952 canonical format (\"2001:db8::/32\")",
            ],
        ),
        (
            "Node",
            json!({"spec": {"externalID": "x"}}),
            &["spec.externalID: this field is deprecated, and is unused by Kubernetes"],
        ),
        (
            "EndpointSlice",
            json!({"addressType": "FQDN", "endpoints": [{"addresses": ["a.b"]}]}),
            &["spec.addressType: FQDN endpoints are deprecated"],
        ),
        (
            "PersistentVolume",
            json!({"spec": {"persistentVolumeReclaimPolicy": "Recycle", "rbd": {}}}),
            &[
                "spec.persistentVolumeReclaimPolicy: The Recycle reclaim policy is deprecated. Instead, the recommended approach is to use dynamic provisioning.",
                "spec.rbd: deprecated in v1.28, non-functional in v1.31+",
            ],
        ),
        (
            "PersistentVolumeClaim",
            json!({"spec": {"resources": {"requests": {"storage": "100m"}}}}),
            &[
                "spec.resources.requests[storage]: fractional byte value \"100m\" is invalid, must be an integer",
            ],
        ),
        (
            "ServiceAccount",
            json!({"metadata": {"annotations": {"kubernetes.io/enforce-mountable-secrets": "true"}}}),
            &[
                "metadata.annotations[kubernetes.io/enforce-mountable-secrets]: deprecated in v1.32+; prefer separate namespaces to isolate access to mounted secrets",
            ],
        ),
        (
            "RuntimeClass",
            json!({"scheduling": {"nodeSelector": {"beta.kubernetes.io/os": "linux"}}}),
            &["scheduling.nodeSelector: deprecated since v1.14; use \"kubernetes.io/os\" instead"],
        ),
        (
            "StorageClass",
            json!({"allowedTopologies": [{"matchLabelExpressions": [{"key": "beta.kubernetes.io/arch"}]}]}),
            &[
                "allowedTopologies[0].matchLabelExpressions[0].key: deprecated since v1.14; use \"kubernetes.io/arch\" instead",
            ],
        ),
        (
            "Service",
            json!({"spec": {"type": "LoadBalancer", "clusterIP": "2001:DB8::1", "clusterIPs": ["2001:DB8::1"], "loadBalancerIP": "x"}}),
            &[
                "spec.clusterIPs[0]: IPv6 address \"2001:DB8::1\" should be in RFC 5952 canonical format (\"2001:db8::1\")",
            ],
        ),
        (
            "Pod",
            pod(
                json!({"containers": [{"name": "c", "ports": [{"containerPort": 80, "protocol": "TCP", "hostIP": "1.2.3.4"}]}]}),
            ),
            &[
                "spec.containers[0].ports[0]: hostIP set without hostPort: {Name: HostPort:0 ContainerPort:80 Protocol:TCP HostIP:1.2.3.4}",
            ],
        ),
        (
            "Pod",
            json!({
                "metadata": {"name": "p", "annotations": {"seccomp.security.alpha.kubernetes.io/pod": "x"}},
                "spec": {"hostAliases": [{"ip": "2001:DB8::1"}]},
            }),
            &[
                "metadata.annotations[seccomp.security.alpha.kubernetes.io/pod]: non-functional in v1.27+; use the \"seccompProfile\" field instead",
                "spec.hostAliases[0].ip: IPv6 address \"2001:DB8::1\" should be in RFC 5952 canonical format (\"2001:db8::1\")",
            ],
        ),
    ];
    for (name, object, texts) in table {
        let actual = kind(name).strategy.warnings(&object, None);
        assert_eq!(actual, texts, "{name}");
    }
}
