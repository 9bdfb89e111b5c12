//! Finds the agent's own pod and Deployment, says what forbids a change of its image, and makes that change.

use evenkeel_member::{
    client::{ApiClient, RequestError},
    watcher::escape,
};
use evenkeel_shared::well_known::{AGENT_MANAGER, MANAGED_LABEL};
use serde_json::{Value, json};

use super::{
    rights,
    trial::{Trial, agent_container},
};

const HASH_LABEL: &str = "pod-template-hash";
/// The tools that would undo a change of the image: each with its labels or annotations, and with its field managers.
const GITOPS_TOOLS: [(&str, &[&str], &[&str]); 6] = [
    (
        "Argo CD",
        &[
            "argocd.argoproj.io/tracking-id",
            "argocd.argoproj.io/instance",
        ],
        &["argocd-controller", "argocd-application-controller"],
    ),
    (
        "Flux",
        &[
            "kustomize.toolkit.fluxcd.io/name",
            "helm.toolkit.fluxcd.io/name",
        ],
        &["kustomize-controller", "helm-controller"],
    ),
    (
        "Rancher Fleet",
        &["objectset.rio.cattle.io/hash"],
        &["fleetagent"],
    ),
    (
        "Config Sync",
        &["configmanagement.gke.io/managed"],
        &["configsync.gke.io"],
    ),
    ("kapp", &["kapp.k14s.io/app"], &[]),
    ("a Work of the fleet", &[MANAGED_LABEL], &[]),
];

pub(super) struct OwnWorkload {
    pub member: ApiClient,
    namespace: String,
    pod: String,
}

/// The pod template that this pod was made from.
pub(super) struct Revision {
    pub deployment: String,
    pub hash: String,
    /// The image in the template. A webhook may have given the pod that of a mirror.
    pub image: String,
}

/// Returns the image of a Deployment or of a ReplicaSet.
pub(super) fn image_of(workload: &Value) -> &str {
    let container = agent_container(&workload["spec"]["template"]["spec"]["containers"]);
    container["image"].as_str().unwrap_or_default()
}

fn hash_of(pod: &Value) -> &str {
    pod["metadata"]["labels"][HASH_LABEL]
        .as_str()
        .unwrap_or_default()
}

fn owner<'a>(object: &'a Value, kind: &str) -> Option<&'a str> {
    let mut owners = object["metadata"]["ownerReferences"].as_array()?.iter();
    owners.find(|owner| owner["kind"] == kind)?["name"].as_str()
}

/// Returns the field managers that own the image.
pub(super) fn image_managers(deployment: &Value) -> Vec<&str> {
    let entries = deployment["metadata"]["managedFields"]
        .as_array()
        .into_iter()
        .flatten();
    let owns_image = |entry: &&Value| {
        let containers = &entry["fieldsV1"]["f:spec"]["f:template"]["f:spec"]["f:containers"];
        let mut all = containers.as_object().into_iter().flatten();
        all.any(|(_, fields)| fields.get("f:image").is_some())
    };
    entries
        .filter(owns_image)
        .filter_map(|entry| entry["manager"].as_str())
        .collect()
}

/// Returns why a Deployment is no place for a trial.
fn unfit(deployment: &Value) -> Option<String> {
    let metadata = &deployment["metadata"];
    let managers = image_managers(deployment);
    for (tool, marks, tool_managers) in GITOPS_TOOLS {
        let is_marked = |mark: &&str| {
            metadata["labels"][mark].is_string() || metadata["annotations"][mark].is_string()
        };
        if marks.iter().any(is_marked)
            || managers
                .iter()
                .any(|manager| tool_managers.contains(manager))
        {
            return Some(format!("{tool} owns the agent's image, so change it there"));
        }
    }
    let unavailable = &deployment["spec"]["strategy"]["rollingUpdate"]["maxUnavailable"];
    if *unavailable != 0 && *unavailable != "0%" {
        return Some("the agent's Deployment needs maxUnavailable: 0, so that the old pod stays until the new one works".to_owned());
    }
    if deployment["spec"]["paused"] == true {
        return Some("the agent's Deployment is paused".to_owned());
    }
    None
}

impl OwnWorkload {
    pub(super) fn new(member: ApiClient, namespace: &str) -> Self {
        Self {
            member,
            namespace: namespace.to_owned(),
            pod: std::env::var("HOSTNAME").unwrap_or_default(),
        }
    }

    fn apps_path(&self, resource: &str, name: &str) -> String {
        format!(
            "/apis/apps/v1/namespaces/{}/{resource}/{name}",
            self.namespace
        )
    }

    async fn own_pod(&self) -> Result<Value, RequestError> {
        let path = format!(
            "/api/v1/namespaces/{}/pods/{}",
            self.namespace,
            escape(&self.pod)
        );
        Ok(self.member.find(&path).await?.unwrap_or_default())
    }

    /// Returns whether this pod is another than those that have begun a trial.
    pub(super) async fn is_new(&self, trial: &Trial) -> Result<bool, RequestError> {
        Ok(hash_of(&self.own_pod().await?) != trial.previous_hash)
    }

    /// Returns `None` for a pod that is of no Deployment.
    pub(super) async fn revision(&self) -> Result<Option<Revision>, RequestError> {
        let pod = self.own_pod().await?;
        let Some(name) = owner(&pod, "ReplicaSet") else {
            return Ok(None);
        };
        let replica_set: Value = self
            .member
            .get(&self.apps_path("replicasets", name))
            .await?;
        Ok(
            owner(&replica_set, "Deployment").map(|deployment| Revision {
                deployment: deployment.to_owned(),
                hash: hash_of(&pod).to_owned(),
                image: image_of(&replica_set).to_owned(),
            }),
        )
    }

    pub(super) async fn deployment(&self, name: &str) -> Result<Value, RequestError> {
        self.member.get(&self.apps_path("deployments", name)).await
    }

    /// Returns why the agent may not change the image of its Deployment.
    pub(super) async fn obstacle(&self, name: &str) -> Result<Option<String>, RequestError> {
        let attributes = json!({"namespace": self.namespace, "verb": "patch", "group": "apps", "resource": "deployments", "name": name});
        if !rights::is_allowed(&self.member, json!({"resourceAttributes": attributes})).await? {
            return Ok(Some(format!(
                "its agent may not patch the Deployment {}/{name}",
                self.namespace
            )));
        }
        Ok(unfit(&self.deployment(name).await?))
    }

    /// Returns the pods that the Deployment has made since a trial began. Those of an earlier trial are being deleted.
    pub(super) async fn new_pods(&self, trial: &Trial) -> Result<Vec<Value>, RequestError> {
        let selector = escape(&format!(
            "{HASH_LABEL},{HASH_LABEL}!={}",
            trial.previous_hash
        ));
        let path = format!(
            "/api/v1/namespaces/{}/pods?labelSelector={selector}",
            self.namespace
        );
        let list: Value = self.member.get(&path).await?;
        let is_new = |pod: &&Value| {
            let replica_set = format!("{}-{}", trial.deployment, hash_of(pod));
            owner(pod, "ReplicaSet") == Some(&replica_set)
                && pod["metadata"]["deletionTimestamp"].is_null()
                // An evicted pod says nothing about its image, and stays for a long time.
                && pod["status"]["phase"] != "Failed"
        };
        let pods = list["items"].as_array().into_iter().flatten();
        Ok(pods.filter(is_new).cloned().collect())
    }

    /// Sets the image of a Deployment, or fails with a conflict if that has changed since it was read.
    pub(super) async fn set_image(
        &self,
        deployment: &Value,
        image: &str,
    ) -> Result<(), RequestError> {
        let containers = &deployment["spec"]["template"]["spec"]["containers"];
        let own = agent_container(containers);
        let index = containers
            .as_array()
            .and_then(|all| all.iter().position(|container| container == own));
        let field = format!(
            "/spec/template/spec/containers/{}/image",
            index.unwrap_or(0)
        );
        // A failed `test` operation would have the status code with which admission refuses an image.
        let version = &deployment["metadata"]["resourceVersion"];
        let patch = json!([
            {"op": "replace", "path": "/metadata/resourceVersion", "value": version},
            {"op": "replace", "path": field, "value": image},
        ]);
        let name = deployment["metadata"]["name"].as_str().unwrap_or_default();
        let path = format!(
            "{}?fieldManager={AGENT_MANAGER}",
            self.apps_path("deployments", name)
        );
        self.member.json_patch(&path, &patch).await.map(drop)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_deployment_of_a_gitops_tool_or_without_a_surge_is_left_alone() {
        let managed_by = |manager: &str, field: &str| {
            let fields = json!({"f:spec": {"f:template": {"f:spec": {"f:containers": {"k:{}": {field: {}}}}}}});
            json!({"managedFields": [{"manager": manager, "fieldsV1": fields}]})
        };
        for (metadata, unavailable, expected) in [
            (json!({}), json!(0), ""),
            (managed_by("helm", "f:image"), json!(0), ""),
            (managed_by("argocd-controller", "f:args"), json!(0), ""),
            (
                managed_by("argocd-controller", "f:image"),
                json!(0),
                "Argo CD",
            ),
            (
                json!({"labels": {"helm.toolkit.fluxcd.io/name": "a"}}),
                json!(0),
                "Flux",
            ),
            (json!({}), json!("25%"), "maxUnavailable"),
            (json!({}), Value::Null, "maxUnavailable"),
        ] {
            let spec = json!({"strategy": {"rollingUpdate": {"maxUnavailable": unavailable}}});
            let found = unfit(&json!({"metadata": metadata, "spec": spec})).unwrap_or_default();
            assert!(
                found.contains(expected) && found.is_empty() == expected.is_empty(),
                "{metadata}: {found}"
            );
        }
    }
}
