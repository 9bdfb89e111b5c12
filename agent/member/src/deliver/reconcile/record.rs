//! Records what a Work leaves in the member. That precedes the removal of its finalizer, so the control plane always has one of the two.

use evenkeel_interpreter::{Interpreter, builtin};
use evenkeel_shared::{
    condition,
    moves::{CLAIMS_DETACHED, Deletion},
    record::{
        DETACHED_FROM_ANNOTATION, MemberObject, Outcome, WorkRecord, WorkRecordSpec, is_made_by,
    },
    well_known::{RELEASED, RELEASED_FROM_ANNOTATION},
    work::Work,
};
use serde_json::Value;

use super::{reconciler::Reconciler, removal_decision::RemovalCause};
use crate::{
    client::RequestError,
    deliver::{
        member::{
            claims,
            rest::{self, with_effective_namespace},
        },
        object::{
            manifest::ObjectKey, ownership::is_managed, versions::work_version, workload::runs_pods,
        },
    },
    watcher::escape,
};

impl Reconciler {
    /// Stores the record of a Work whose object has been removed, if it leaves anything to remember.
    pub(crate) async fn leave_record(&self, work: &Work) -> Result<(), RequestError> {
        let Some(spec) = self.describe_end(work).await? else {
            return Ok(());
        };
        match self.store_record(work, spec).await {
            // A cluster that is being removed keeps no records, and an earlier control plane has no such kind.
            Err(failure) if matches!(failure.code(), Some(403 | 404)) => Ok(()),
            stored => stored,
        }
    }

    async fn describe_end(&self, work: &Work) -> Result<Option<WorkRecordSpec>, RequestError> {
        let cause = RemovalCause::WorkDeleted(work);
        if !cause.is_bound() {
            return Ok(None);
        }
        let Some(manifest) = cause.manifest() else {
            return Ok(None);
        };
        let Ok(key) = ObjectKey::of(manifest) else {
            return Ok(None);
        };
        let key = with_effective_namespace(&self.catalogue, key);
        let mut spec = WorkRecordSpec {
            object: key.clone().into(),
            outcome: Some(Outcome::Deleted),
            single_writer: is_single_writer(work, manifest),
            replicas: manifest["spec"]["replicas"]
                .as_i64()
                .and_then(|count| count.try_into().ok()),
            ended_at: work.metadata.deletion_timestamp.clone(),
            revision: work_version(work).try_into().unwrap_or(i64::MAX),
            ..WorkRecordSpec::default()
        };
        let may_be_orphaned =
            work.spec.preserve_resources_on_deletion || key.kind == "CustomResourceDefinition";
        if (may_be_orphaned || spec.single_writer)
            && let Some(live) = rest::find(&self.member, &self.catalogue, &key).await?
        {
            // Somebody else's object of this name is not ours to list, or to delete.
            if is_managed(&live)
                || !live["metadata"]["annotations"][RELEASED_FROM_ANNOTATION].is_string()
            {
                return Ok(None);
            }
            spec.outcome = Some(Outcome::Orphaned);
            spec.single_writer = false;
        }
        self.add_claims(work, manifest, &mut spec).await?;
        Ok(spec.is_needed().then_some(spec))
    }

    async fn add_claims(
        &self,
        work: &Work,
        manifest: &Value,
        spec: &mut WorkRecordSpec,
    ) -> Result<(), RequestError> {
        let mounted = mounted_claims(manifest);
        let released = work
            .status
            .as_ref()
            .and_then(|status| condition::find(&status.conditions, RELEASED));
        let has_detached = released.is_some_and(|released| released.reason == CLAIMS_DETACHED);
        let has_templates = manifest["spec"]["volumeClaimTemplates"][0].is_object();
        if !has_detached && !has_templates && mounted.is_empty() {
            return Ok(());
        }
        for claim in claims::list_claims(&self.member, &spec.object.namespace).await? {
            let metadata = &claim["metadata"];
            let name = metadata["name"].as_str().unwrap_or_default();
            let object = MemberObject {
                api_version: "v1".to_owned(),
                kind: "PersistentVolumeClaim".to_owned(),
                namespace: metadata["namespace"]
                    .as_str()
                    .unwrap_or_default()
                    .to_owned(),
                name: name.to_owned(),
            };
            if !metadata["deletionTimestamp"].is_null() {
                continue;
            }
            let is_own = metadata["annotations"][DETACHED_FROM_ANNOTATION] == work.name()
                || is_made_by(manifest, name);
            // The garbage collector is about to delete a claim whose owner is gone.
            let goes_with_owner = spec.outcome == Some(Outcome::Deleted)
                && metadata["ownerReferences"][0].is_object();
            if is_own && !goes_with_owner {
                spec.claims.push(object);
            } else if mounted.contains(&name) {
                spec.mounted_claims.push(object);
            }
        }
        Ok(())
    }

    async fn store_record(&self, work: &Work, spec: WorkRecordSpec) -> Result<(), RequestError> {
        let record = WorkRecord::new(work.name(), spec);
        match self
            .control
            .create::<_, Value>(&collection(work.namespace()), &record)
            .await
        {
            Err(failure) if failure.is_conflict() => {
                let patch =
                    serde_json::json!([{"op": "replace", "path": "/spec", "value": record.spec}]);
                self.control
                    .json_patch(&path(work.namespace(), work.name()), &patch)
                    .await
                    .map(drop)
            }
            created => created.map(drop),
        }
    }
}

/// Returns whether a second instance of a deleted object would do harm: it has a state, or its policy has `purgeMode: Directly`.
fn is_single_writer(work: &Work, manifest: &Value) -> bool {
    // Nobody has ordered its deletion, even if the member lacks it now.
    if work.spec.preserve_resources_on_deletion {
        return false;
    }
    let is_marked = work
        .metadata
        .annotations
        .as_ref()
        .is_some_and(|all| all.contains_key(evenkeel_shared::record::SINGLE_WRITER_ANNOTATION));
    let is_purged = is_marked || RemovalCause::WorkDeleted(work).asks_for(&Deletion::Foreground);
    match builtin::kind(manifest) {
        Some("StatefulSet") => true,
        Some(_) => is_purged && runs_pods(manifest),
        None => is_purged,
    }
}

/// Returns the claims that the pods of a lasting workload name. Each run of a Job may have a name of its own, and none returns.
fn mounted_claims(manifest: &Value) -> Vec<&str> {
    if builtin::kind(manifest) == Some("Pod") || Interpreter::default().is_job(manifest) {
        return Vec::new();
    }
    Interpreter::pod_templates(manifest)
        .into_iter()
        .filter_map(|pod| pod["spec"]["volumes"].as_array())
        .flatten()
        .filter_map(|volume| volume["persistentVolumeClaim"]["claimName"].as_str())
        .collect()
}

pub(crate) fn collection(namespace: &str) -> String {
    format!(
        "/apis/{}/namespaces/{namespace}/workrecords",
        WorkRecord::API_VERSION
    )
}

pub(crate) fn path(namespace: &str, name: &str) -> String {
    format!("{}/{}", collection(namespace), escape(name))
}

impl From<ObjectKey> for MemberObject {
    fn from(key: ObjectKey) -> Self {
        Self {
            api_version: key.api_version,
            kind: key.kind,
            namespace: key.namespace,
            name: key.name,
        }
    }
}

impl From<&MemberObject> for ObjectKey {
    fn from(object: &MemberObject) -> Self {
        Self {
            api_version: object.api_version.clone(),
            kind: object.kind.clone(),
            namespace: object.namespace.clone(),
            name: object.name.clone(),
        }
    }
}
