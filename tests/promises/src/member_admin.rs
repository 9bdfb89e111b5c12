//! Acts as a member's administrator and as its third-party controllers, through the member's API.

use evenkeel_simulate::real::objects::{ObjectError, Objects};
use serde_json::{Value, json};

use crate::{
    checker::world::Held,
    fleet::Member,
    history::{
        Action, Behaviour, Cluster, Nodes,
        app::App,
        intent::Intent,
        manifests::{self, DELETE_VOLUMES, INSTANCE_TYPE_LABEL, ZONE_LABEL},
    },
};

const FINALIZER: &str = "example.com/hold";

/// Gives a new member its nodes and its CRD.
pub async fn prepare(objects: &Objects, cluster: Cluster, nodes: Nodes) -> Result<(), ObjectError> {
    add_nodes(objects, cluster, nodes).await?;
    serve_beta(objects, true).await
}

async fn add_nodes(objects: &Objects, cluster: Cluster, nodes: Nodes) -> Result<(), ObjectError> {
    for index in 0..nodes.count {
        let name = format!("node-{index}");
        let labels = json!({
            "kubernetes.io/hostname": name, "topology.kubernetes.io/region": cluster.region(), ZONE_LABEL: cluster.zone(index),
            INSTANCE_TYPE_LABEL: format!("t{}", cluster.instance_type()),
        });
        let node = json!({"apiVersion": "v1", "kind": "Node", "metadata": {"name": name, "labels": labels}});
        let resources = json!({"cpu": nodes.cpus.to_string(), "memory": format!("{}Gi", nodes.cpus * 8), "ephemeral-storage": "100Gi", "pods": "110",
            manifests::GPU: nodes.gpus(index).to_string()});
        let status = json!({"capacity": resources, "allocatable": resources, "conditions": [{"type": "Ready", "status": "True"}]});
        let path = manifests::path(&node);
        objects.apply(&path, &node).await?;
        objects
            .merge(&format!("{path}/status"), &json!({"status": status}))
            .await?;
    }
    Ok(())
}

async fn serve_beta(objects: &Objects, is_served: bool) -> Result<(), ObjectError> {
    let crd = manifests::crd(is_served);
    objects.apply(&manifests::path(&crd), &crd).await.map(drop)
}

fn copy_path(app: &App) -> String {
    let (version, plural) = (app.kind.stable_api_version(), app.kind.plural());
    format!(
        "/apis/{version}/namespaces/{}/{plural}/{}",
        app.team(),
        app.name
    )
}

/// Takes a step that happens in a member. A step on an object that the member lacks has no effect.
pub async fn take(
    member: &Member,
    nodes: Nodes,
    intent: &Intent,
    action: &Action,
) -> Result<(), ObjectError> {
    let objects = &member.objects;
    let result = match action {
        Action::Begin(_, behaviour) => {
            member
                .behaviours
                .send_if_modified(|all| all.insert(behaviour.clone()));
            match behaviour {
                Behaviour::DropsVersion => serve_beta(objects, false).await,
                Behaviour::LosesNodes => {
                    for index in 1..nodes.count {
                        objects
                            .delete(&format!("/api/v1/nodes/node-{index}"), "Background")
                            .await?;
                    }
                    Ok(())
                }
                _ => Ok(()),
            }
        }
        Action::End(cluster, behaviour) => {
            member
                .behaviours
                .send_if_modified(|all| all.remove(behaviour));
            match behaviour {
                Behaviour::DropsVersion => serve_beta(objects, true).await,
                Behaviour::LosesNodes => add_nodes(objects, *cluster, nodes).await,
                _ => Ok(()),
            }
        }
        Action::Autoscale(name, _, replicas) => {
            autoscale(objects, &intent.apps[name].app, *replicas).await
        }
        Action::SetInMember(name, _, field) => objects
            .merge(&copy_path(&intent.apps[name].app), &field.patch())
            .await
            .map(drop),
        Action::EditPort(name, _) => {
            let path = format!(
                "/api/v1/namespaces/{}/services/{name}",
                intent.apps[name].app.team()
            );
            (objects
                .merge(&path, &json!({"spec": {"ports": [{"port": 8080}]}}))
                .await)
                .map(drop)
        }
        Action::DeleteInMember(name, _) => {
            objects
                .delete(&copy_path(&intent.apps[name].app), "Background")
                .await
        }
        _ => Ok(()),
    };
    result.or_else(|error| {
        if error.is_not_found() {
            Ok(())
        } else {
            Err(error)
        }
    })
}

/// Makes a member report the load of an application. A list of custom resources has the path and the shape of an external metric.
pub async fn report_load(objects: &Objects, app: &App, pods: u32) -> Result<(), ObjectError> {
    let group = "external.metrics.k8s.io";
    let schema = json!({"openAPIV3Schema": {"type": "object", "x-kubernetes-preserve-unknown-fields": true}});
    let crd = json!({
        "apiVersion": "apiextensions.k8s.io/v1", "kind": "CustomResourceDefinition",
        "metadata": {"name": format!("loads.{group}"), "annotations": {"api-approved.kubernetes.io": "unapproved"}},
        "spec": {"group": group, "scope": "Namespaced", "names": {"kind": "Load", "plural": "loads"},
            "versions": [{"name": "v1beta1", "served": true, "storage": true, "schema": schema}]},
    });
    let team = app.team().to_string();
    let namespace = json!({"apiVersion": "v1", "kind": "Namespace", "metadata": {"name": team}});
    let load = json!({
        "apiVersion": format!("{group}/v1beta1"), "kind": "Load", "value": pods.to_string(),
        "metadata": {"name": app.name, "namespace": team, "labels": {"app": app.name}},
    });
    for object in [crd, namespace, load] {
        objects.apply(&manifests::path(&object), &object).await?;
    }
    Ok(())
}

/// An autoscaler whose bounds are equal needs no metrics.
async fn autoscale(objects: &Objects, app: &App, replicas: Option<u32>) -> Result<(), ObjectError> {
    let autoscaler = json!({
        "apiVersion": "autoscaling/v2", "kind": "HorizontalPodAutoscaler",
        "metadata": {"name": app.name, "namespace": app.team().to_string()},
        "spec": {"minReplicas": replicas, "maxReplicas": replicas, "scaleTargetRef": {"apiVersion": "apps/v1", "kind": app.kind, "name": app.name}},
    });
    let path = manifests::path(&autoscaler);
    match replicas {
        Some(_) => objects.apply(&path, &autoscaler).await.map(drop),
        None => objects.delete(&path, "Background").await,
    }
}

/// Reconciles the controllers that keep a finalizer or a pull secret. The next call repeats a write that fails.
pub async fn run_controllers(member: &Member, held: &Held) {
    let has = |behaviour| member.behaviours.borrow().contains(&behaviour);
    let mut patches = Vec::new();
    for copy in held.copies.values() {
        let before = copy.object["metadata"]["finalizers"]
            .as_array()
            .cloned()
            .unwrap_or_default();
        let (mut finalizers, holds) = (before.clone(), has(Behaviour::HoldsFinalizer));
        finalizers.retain(|name| {
            (name != FINALIZER || holds) && (name != DELETE_VOLUMES || !copy.is_terminating)
        });
        if holds && !copy.is_terminating && !finalizers.contains(&FINALIZER.into()) {
            finalizers.push(FINALIZER.into());
        }
        if finalizers != before {
            let mut object = copy.object.clone();
            object["apiVersion"] = copy.kind.stable_api_version().into();
            patches.push((
                manifests::path(&object),
                json!({"metadata": {"finalizers": finalizers, "resourceVersion": object["metadata"]["resourceVersion"]}}),
            ));
        }
    }
    for account in held
        .all("serviceaccounts")
        .filter(|_| has(Behaviour::AddsPullSecret))
    {
        if account["automountServiceAccountToken"] == false {
            patches.push((
                manifests::path(account),
                json!({"automountServiceAccountToken": true}),
            ));
        }
        let secrets = &account["imagePullSecrets"];
        if !secrets[0].is_null() && secrets[1].is_null() {
            let patch: Value = json!({"imagePullSecrets": [secrets[0], {"name": "member"}]});
            patches.push((manifests::path(account), patch));
        }
    }
    for (path, patch) in patches {
        drop(member.objects.merge(&path, &patch).await);
    }
}
