//! The objects that a member's controllers would create for a built-in workload, and their dry runs.

use evenkeel_interpreter::builtin;
use evenkeel_shared::quantity::Quantity;
use serde_json::{Value, json};

use super::object::manifest::ObjectKey;
use crate::{
    client::{ApiClient, RequestError},
    watcher::escape,
};

/// One object that a controller would create.
pub(super) struct Offspring {
    /// What a finding calls it.
    pub title: &'static str,
    /// The ServiceAccount of that controller in `kube-system`.
    author: &'static str,
    collection: String,
    object: Value,
}

/// Makes the offspring of one workload.
struct Parent<'a> {
    key: &'a ObjectKey,
}

impl Parent<'_> {
    /// Returns an object that is made from a template, which has `metadata` and a `spec`.
    fn child(&self, kind: &str, template: &Value, author: &'static str) -> Offspring {
        let (title, prefix, api_version, plural) = match kind {
            "ReplicaSet" => ("its ReplicaSet", "apis", "apps/v1", "replicasets"),
            "Job" => ("its Jobs", "apis", "batch/v1", "jobs"),
            "PersistentVolumeClaim" => ("its claims", "api", "v1", "persistentvolumeclaims"),
            _ => ("its pods", "api", "v1", "pods"),
        };
        let name = &self.key.name;
        let stem = name[..name.floor_char_boundary(52)].trim_end_matches(['.', '-']);
        let metadata = json!({
            "name": format!("{stem}-preflight"),
            "labels": template["metadata"]["labels"],
            "annotations": template["metadata"]["annotations"],
        });
        Offspring {
            title,
            author,
            collection: format!(
                "/{prefix}/{api_version}/namespaces/{}/{plural}",
                escape(&self.key.namespace)
            ),
            object: json!({"apiVersion": api_version, "kind": kind, "metadata": metadata, "spec": template["spec"]}),
        }
    }

    /// Returns a pod of the workload with this `spec`, and its claims.
    fn pod_with_claims(
        &self,
        spec: &Value,
        owner: (&str, &str),
        author: &'static str,
    ) -> Vec<Offspring> {
        let template = &spec["template"];
        if !template["spec"]["containers"].is_array() {
            return Vec::new();
        }
        let mut all = Vec::new();
        let mut volumes = template["spec"]["volumes"]
            .as_array()
            .cloned()
            .unwrap_or_default();
        for claim in volumes
            .iter()
            .filter_map(|volume| volume["ephemeral"].get("volumeClaimTemplate"))
        {
            all.push(self.child(
                "PersistentVolumeClaim",
                claim,
                "ephemeral-volume-controller",
            ));
        }
        for claim in spec["volumeClaimTemplates"]
            .as_array()
            .into_iter()
            .flatten()
        {
            let volume = claim["metadata"]["name"].as_str().unwrap_or_default();
            let name = format!(
                "{volume}-{}-{}",
                self.key.name,
                spec["ordinals"]["start"].as_i64().unwrap_or(0)
            );
            volumes.retain(|known| known["name"] != volume);
            volumes.push(json!({"name": volume, "persistentVolumeClaim": {"claimName": name}}));
            let mut first = self.child("PersistentVolumeClaim", claim, author);
            first.object["metadata"]["name"] = name.into();
            all.push(first);
        }
        let mut pod = self
            .child("Pod", template, author)
            .owned_by(owner, &self.key.name);
        pod.object["spec"]["volumes"] = volumes.into();
        all.push(pod);
        all
    }
}

/// Returns what the controllers of a workload would create, in their order. The operator of a custom resource is not known.
pub(super) fn of(key: &ObjectKey, workload: &Value) -> Vec<Offspring> {
    let parent = Parent { key };
    let spec = &workload["spec"];
    let itself = (key.api_version.as_str(), key.kind.as_str());
    match builtin::kind(workload) {
        Some("Deployment") => {
            let template = json!({
                "metadata": {"labels": spec["template"]["metadata"]["labels"]},
                "spec": {"replicas": spec["replicas"], "selector": spec["selector"], "template": spec["template"]},
            });
            let mut all = vec![
                parent
                    .child("ReplicaSet", &template, "deployment-controller")
                    .owned_by(itself, &key.name),
            ];
            all.extend(parent.pod_with_claims(
                spec,
                ("apps/v1", "ReplicaSet"),
                "replicaset-controller",
            ));
            all
        }
        Some("CronJob") => {
            let template = &spec["jobTemplate"];
            let mut all = vec![
                parent
                    .child("Job", template, "cronjob-controller")
                    .owned_by(itself, &key.name),
            ];
            all.extend(parent.pod_with_claims(
                &template["spec"],
                ("batch/v1", "Job"),
                "job-controller",
            ));
            all
        }
        Some("StatefulSet") => parent.pod_with_claims(spec, itself, "statefulset-controller"),
        Some("DaemonSet") => parent.pod_with_claims(spec, itself, "daemon-set-controller"),
        Some("Job") => parent.pod_with_claims(spec, itself, "job-controller"),
        Some("ReplicaSet") => parent.pod_with_claims(spec, itself, "replicaset-controller"),
        Some("ReplicationController") => {
            parent.pod_with_claims(spec, itself, "replication-controller")
        }
        _ => Vec::new(),
    }
}

/// Returns whether a quota has refused an object only for what others use. The object replaces one of those.
fn is_quota_used_up(message: &str) -> bool {
    let amounts = |label: &str| -> Vec<(&str, Option<Quantity>)> {
        let list = message
            .split_once(label)
            .and_then(|(_, rest)| rest.split_whitespace().next());
        let pairs = list
            .unwrap_or_default()
            .split(',')
            .filter_map(|pair| pair.split_once('='));
        pairs
            .map(|(resource, amount)| (resource, amount.parse().ok()))
            .collect()
    };
    let limits = amounts(" limited: ");
    let fits_alone = |(resource, amount): (&str, Option<Quantity>)| {
        limits
            .iter()
            .all(|(limited, limit)| *limited != resource || amount <= *limit)
    };
    message.contains("exceeded quota") && amounts(" requested: ").into_iter().all(fits_alone)
}

impl Offspring {
    /// Admission policies may treat an object without an owner otherwise.
    fn owned_by(mut self, (api_version, kind): (&str, &str), name: &str) -> Self {
        let uid = "00000000-0000-0000-0000-000000000000";
        self.object["metadata"]["ownerReferences"] = json!([{"apiVersion": api_version, "kind": kind, "name": name, "uid": uid, "controller": true}]);
        self
    }

    /// Makes the dry run.
    pub(super) async fn try_in(&self, member: &ApiClient) -> Result<(), RequestError> {
        let Err(failure) = self.create(member, &self.object).await else {
            return Ok(());
        };
        // Admission also refuses a claim that exists, although no controller creates that again.
        let name = self.object["metadata"]["name"].as_str().unwrap_or_default();
        if self.object["kind"] == "PersistentVolumeClaim"
            && member
                .get::<Value>(&format!("{}/{}", self.collection, escape(name)))
                .await
                .is_ok()
        {
            return Ok(());
        }
        // The ServiceAccount may come with the revision, and its admission precedes Pod Security. So any other rejection counts first.
        if failure
            .to_string()
            .contains("error looking up service account")
        {
            let mut pod = self.object.clone();
            pod["spec"]["serviceAccountName"] = "default".into();
            pod["spec"]["serviceAccount"] = "default".into();
            self.create(member, &pod).await?;
        }
        Err(failure)
    }

    async fn create(&self, member: &ApiClient, object: &Value) -> Result<(), RequestError> {
        let path = format!("{}?dryRun=All", self.collection);
        let author = format!("system:serviceaccount:kube-system:{}", self.author);
        let mut created = member.create_as(&author, &path, object).await;
        // An agent with narrow rights may not act as a controller.
        let lacks_right = |failure: &RequestError| {
            ["cannot impersonate", "cannot create resource"]
                .iter()
                .any(|text| failure.to_string().contains(text))
        };
        if created.as_ref().is_err_and(lacks_right) {
            created = member.create::<_, Value>(&path, object).await.map(drop);
        }
        match created {
            Err(failure) if failure.is_conflict() || is_quota_used_up(&failure.to_string()) => {
                Ok(())
            }
            created => created,
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_quota_refuses_only_what_is_larger_than_all_of_it() {
        let refusal = |memory: &str| {
            format!(
                "pods \"a\" is forbidden: exceeded quota: q, requested: requests.cpu=500m,requests.memory={memory}, \
                used: requests.cpu=1,requests.memory=1Gi, limited: requests.cpu=1,requests.memory=1Gi (403 Forbidden)"
            )
        };
        assert!(is_quota_used_up(&refusal("1024Mi")));
        assert!(!is_quota_used_up(&refusal("1025Mi")));
        assert!(!is_quota_used_up(
            "pods \"a\" is forbidden: failed quota: q: must specify requests.cpu"
        ));
    }
}
