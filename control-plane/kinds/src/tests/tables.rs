use serde_json::{Value, json};

use super::{cells, kind};

#[test]
fn table_cells_match_upstream() {
    let now = "2024-01-01T00:01:05Z";
    let zone = "topology.kubernetes.io/zone";
    let table = [
        (
            "ClusterTopology",
            json!({"spec": {"cells": [
                {"name": "b-1", "labels": {zone: "b"}, "nodes": 3, "ready": 2},
                {"name": "a-1", "labels": {zone: "a"}, "nodes": 1, "ready": 1},
                {"name": "a-2", "labels": {zone: "a"}, "nodes": 1, "ready": 0}]}}),
            json!([3, 5, 3, "a,b"]),
        ),
        (
            "ConfigMap",
            json!({"data": {"a": "1"}, "binaryData": {"b": ""}}),
            json!([2]),
        ),
        (
            "Secret",
            json!({"type": "Opaque", "data": {"a": ""}}),
            json!(["Opaque", 1]),
        ),
        (
            "Deployment",
            json!({"spec": {"replicas": 3, "selector": {"matchLabels": {"app": "d1"}}, "template": {"spec": {"containers": [{"name": "c", "image": "i:1"}, {"name": "e", "image": "j:2"}]}}}}),
            json!(["0/3", 0, 0, "c,e", "i:1,j:2", "app=d1"]),
        ),
        (
            "Service",
            json!({"spec": {"type": "NodePort", "clusterIP": "10.0.0.1", "ports": [{"port": 80, "nodePort": 30080, "protocol": "TCP"}, {"port": 81, "protocol": "UDP"}]}}),
            json!([
                "NodePort",
                "10.0.0.1",
                "<none>",
                "80:30080/TCP,81/UDP",
                "<none>"
            ]),
        ),
        (
            "Service",
            json!({"spec": {"type": "ExternalName", "externalName": "x.example.com"}}),
            json!([
                "ExternalName",
                "<none>",
                "x.example.com",
                "<none>",
                "<none>"
            ]),
        ),
        (
            "Event",
            json!({
                "metadata": {"name": "e5"}, "involvedObject": {"kind": "Pod", "name": "p"}, "reason": "R", "message": "m\n", "type": "Normal",
                "firstTimestamp": "2024-01-01T00:00:00Z", "lastTimestamp": "2024-01-01T00:00:05Z", "source": {"component": "c"}, "reportingInstance": "i",
            }),
            json!([
                "60s", "Normal", "R", "pod/p", "", "c, i", "m", "65s", 1, "e5"
            ]),
        ),
        (
            "Pod",
            json!({
                "spec": {"nodeName": "n1", "containers": [{"name": "a"}, {"name": "b"}]},
                "status": {"phase": "Running", "podIP": "10.0.0.9", "containerStatuses": [
                    {"name": "a", "ready": true, "restartCount": 2, "state": {"running": {}}, "lastState": {"terminated": {"finishedAt": "2024-01-01T00:00:05Z"}}},
                    {"name": "b", "ready": false, "state": {"waiting": {"reason": "CrashLoopBackOff"}}},
                ]},
            }),
            json!([
                "1/2",
                "CrashLoopBackOff",
                "2 (60s ago)",
                "10.0.0.9",
                "n1",
                "<none>",
                "<none>"
            ]),
        ),
        (
            "Node",
            json!({
                "metadata": {"labels": {"node-role.kubernetes.io/worker": ""}}, "spec": {"unschedulable": true},
                "status": {"conditions": [{"type": "Ready", "status": "True"}], "nodeInfo": {"kubeletVersion": "v1"}, "addresses": [{"type": "InternalIP", "address": "10.0.0.1"}]},
            }),
            json!([
                "Ready,SchedulingDisabled",
                "worker",
                "v1",
                "10.0.0.1",
                "<none>",
                "<unknown>",
                "<unknown>",
                "<unknown>"
            ]),
        ),
        (
            "Job",
            json!({"spec": {"completions": 2, "selector": {"matchLabels": {"a": "b"}}}, "status": {"succeeded": 1, "startTime": "2024-01-01T00:00:05Z"}}),
            json!(["Running", "1/2", "60s", "", "", "a=b"]),
        ),
        (
            "HorizontalPodAutoscaler",
            json!({
                "spec": {"scaleTargetRef": {"kind": "Deployment", "name": "d"}, "maxReplicas": 3, "metrics": [
                    {"type": "Resource", "resource": {"name": "cpu", "target": {"type": "Utilization", "averageUtilization": 50}}},
                ]},
                "status": {"currentMetrics": [{"type": "Resource", "resource": {"name": "cpu", "current": {"averageUtilization": 20}}}]},
            }),
            json!(["Deployment/d", "cpu: 20%/50%", "<unset>", 3, 0]),
        ),
        (
            "CertificateSigningRequest",
            json!({"spec": {"signerName": "s/x", "username": "u", "expirationSeconds": 86400}, "status": {"certificate": "x", "conditions": [{"type": "Approved"}]}}),
            json!(["s/x", "u", "24h", "Approved,Issued"]),
        ),
        (
            "Cluster",
            json!({
                "spec": {"syncMode": "Pull", "zones": ["a", "b"], "region": "r", "apiEndpoint": "https://x"},
                "status": {"kubernetesVersion": "v1.36.2", "conditions": [{"type": "Ready", "status": "True", "lastTransitionTime": "2026-01-01T00:00:00Z"}]},
            }),
            json!([
                "v1.36.2",
                "Pull",
                "True",
                "a,b",
                "r",
                "<none>",
                "https://x",
                "<none>",
                "<none>",
                "<none>",
                "Active",
                "<none>",
                "<none>",
                "<unknown>"
            ]),
        ),
        // Hosted-Version and Hosted-Phase come from the cluster's HostedCluster.
        (
            "Cluster",
            json!({"metadata": {"annotations": {
                "hosted.evenkeel.io/provider": "EKS", "hosted.evenkeel.io/version": "1.34", "hosted.evenkeel.io/phase": "Active",
            }}}),
            json!([
                "",
                "",
                "Unknown",
                "<none>",
                "<none>",
                "EKS",
                "<none>",
                "<none>",
                "1.34",
                "Active",
                "Joining",
                "<none>",
                "<none>",
                "<unknown>"
            ]),
        ),
        (
            "Cluster",
            json!({}),
            json!([
                "",
                "",
                "Unknown",
                "<none>",
                "<none>",
                "<none>",
                "<none>",
                "<none>",
                "<none>",
                "<none>",
                "Joining",
                "<none>",
                "<none>",
                "<unknown>"
            ]),
        ),
        (
            "Work",
            json!({"spec": {"workload": {"manifests": [{"kind": "ConfigMap"}]}}, "status": {"conditions": [{"type": "Applied", "status": "True"}]}}),
            json!(["ConfigMap", "True", null, "", null]),
        ),
        (
            "ResourceBinding",
            json!({}),
            json!([null, null, 0, null, "0/0", "Progressing", "<none>", null]),
        ),
        (
            "PropagationPolicy",
            json!({"spec": {"conflictResolution": "Abort", "priority": 0}}),
            json!(["Abort", "0", null, "", "Duplicated"]),
        ),
    ];
    for (name, object, shown) in table {
        assert_eq!(
            Value::from(cells(&kind(name), &object, now)),
            shown,
            "{name}"
        );
    }
}

#[test]
fn fleet_tables_show_replicas_health_and_errors() {
    let now = "2024-01-01T00:01:05Z";
    let scheduled = |status: &str, message: &str| json!({"type": "Scheduled", "status": status, "message": message});
    let statuses = json!([
        {"clusterName": "a", "health": "Healthy", "status": {"readyReplicas": 2}},
        {"clusterName": "b", "health": "Unhealthy", "status": {"replicas": 3}}]);
    let table = [
        (
            "ResourceBinding",
            json!({
                "spec": {"clusters": [{"name": "a", "replicas": 2}, {"name": "b", "replicas": 3}]},
                "status": {"aggregatedStatus": statuses, "conditions": [
                    scheduled("True", "x"), {"type": "Ready", "status": "False", "reason": "ApplyFailed"}, {"type": "FullyApplied", "status": "False", "message": "no room in b"}]},
            }),
            json!([
                "True",
                "False",
                2,
                "2/5",
                "1/2",
                "ApplyFailed",
                "a:2,b:3",
                "no room in b"
            ]),
        ),
        (
            "ClusterResourceBinding",
            json!({"status": {"conditions": [scheduled("False", "0/0 clusters")]}}),
            json!([
                "False",
                null,
                0,
                null,
                "0/0",
                "Progressing",
                "<none>",
                "0/0 clusters"
            ]),
        ),
        (
            "Work",
            json!({
                "spec": {"workload": {"manifests": [{"kind": "Deployment", "metadata": {"namespace": "n", "name": "w"}}]}},
                "status": {"manifestStatuses": [{"health": "Healthy"}], "conditions": [
                    {"type": "Applied", "status": "True", "message": "fine"}]},
            }),
            json!(["Deployment", "True", "Healthy", "n/w", null]),
        ),
        (
            "PropagationPolicy",
            json!({"spec": {
                "conflictResolution": "Abort", "priority": 2,
                "resourceSelectors": [{"kind": "Deployment", "name": "web"}, {"kind": "Service"},
                    {"kind": "ConfigMap", "labelSelector": {"matchLabels": {"a": "b"}}}],
                "placement": {"replicaScheduling": {"replicaSchedulingType": "Divided", "replicaDivisionPreference": "Aggregated"}},
            }}),
            json!([
                "Abort",
                "2",
                null,
                "Deployment/web,Service/*,ConfigMap/(by label)",
                "Aggregated"
            ]),
        ),
    ];
    for (name, object, expected) in table {
        let found = cells(&kind(name), &object, now);
        assert_eq!(json!(found), expected, "{name}");
    }
}
