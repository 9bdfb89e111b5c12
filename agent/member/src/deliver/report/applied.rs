//! What the agent remembers of an object that it has applied. With that, a watch event shows drift without a request.

use std::collections::HashMap;

use evenkeel_interpreter::builtin::retention::{
    drift_checked_fields, has_own_replicas, was_autoscaled,
};
use evenkeel_shared::{
    delivery::APPLIED_ANNOTATION,
    work::{Health, ObservedContent},
};
use serde_json::Value;

use super::{diagnosis, pods, status};
use crate::deliver::{
    member::{finalizers, rest::RestMapping},
    object::{
        interpreter::{Interpretation, Rules},
        manifest::{ObjectKey, digest},
        projection::{ownership, projection},
        versions::version,
    },
};

/// The cached state of an object that the agent applied.
#[derive(Clone, Debug)]
pub(crate) struct AppliedObject {
    pub mapping: RestMapping,
    /// The hash of the applied manifest.
    pub manifest_hash: u64,
    /// The hash of the object's [record](crate::deliver::object::last_apply).
    pub record_hash: u64,
    /// The hash of the manifest's fields in the live object, and of their ownership. `None` means that the object has drifted or was deleted.
    pub projection: Option<u64>,
    /// The resourceVersion of the live object that this state was read from.
    pub version: u64,
    pub status: CachedStatus,
    pub health: Health,
    pub observed: Option<Box<ObservedContent>>,
    /// The failure of a script that interprets the status.
    pub script_error: Option<String>,
    /// The interpreter's rules with which the object was applied.
    pub rules: Rules,
    /// Whether the object is a pre-existing Namespace. It lacks the managed label, so the watch does not see it.
    pub shared: bool,
    /// Whether the replicas are left to a HorizontalPodAutoscaler.
    pub autoscaled: bool,
    /// Whether the watch delivered the object's deletion, so that `status` is its final status.
    pub deletion_observed: bool,
    /// Whether the object has pods that may not be running.
    pub needs_diagnosis: bool,
    /// See [`pods::keeps_old_pods`].
    pub keeps_old_pods: bool,
    /// What an apply has last reverted.
    pub repair: Option<Box<status::Repair>>,
    /// What people have added to it, in words.
    pub additions: Option<Box<str>>,
    /// It is `None` for Kubernetes' own kinds.
    pub custom: Option<Box<CustomResource>>,
}

/// What tells whether a custom resource holds data.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(crate) struct CustomResource {
    pub uid: String,
    /// A finalizer that the member has added. It lets an operator destroy what the resource stands for.
    pub finalizer: Option<String>,
}

impl CustomResource {
    fn of(live: &Value, is_job: bool) -> Option<Box<Self>> {
        if evenkeel_interpreter::builtin::kind(live).is_some() {
            return None;
        }
        let mut names = finalizers::of(live).into_iter();
        // The finalizer of a job only stops its pods.
        let finalizer = names.find(|name| !is_job && !finalizers::is_delivered(live, name));
        Some(Box::new(Self {
            uid: live["metadata"]["uid"].as_str()?.to_owned(),
            finalizer: finalizer.map(str::to_owned),
        }))
    }
}

impl AppliedObject {
    /// Builds the cached state from a live object.
    pub(crate) fn from_live(
        served: RestMapping,
        rules: Rules,
        desired: &Value,
        live: &Value,
    ) -> Self {
        let Interpretation {
            status,
            health,
            error,
            observed,
        } = rules.interpret(live);
        let job_phase = rules.job_phase(live, live.get("status")).ok().flatten();
        let replicas = |object: &Value| object["spec"]["replicas"].as_i64();
        let differs = replicas(desired)
            .zip(replicas(live))
            .is_some_and(|(desired, live)| desired != live);
        Self {
            mapping: served,
            manifest_hash: digest(desired),
            record_hash: digest(&live["metadata"]["annotations"][APPLIED_ANNOTATION]),
            projection: Some(
                projection(&drift_checked_fields(desired, live), live) ^ ownership(live),
            ),
            version: version(live),
            status: CachedStatus::new(status.as_ref()),
            needs_diagnosis: diagnosis::needs_diagnosis(live, &health, job_phase.as_ref()),
            health,
            observed,
            keeps_old_pods: pods::keeps_old_pods(live),
            script_error: error,
            rules,
            shared: false,
            autoscaled: was_autoscaled(desired, live)
                || (differs && has_own_replicas(desired, live)),
            deletion_observed: false,
            repair: None,
            additions: None,
            custom: CustomResource::of(live, job_phase.is_some()),
        }
    }
}

/// The applied objects of one Work.
pub(crate) type AppliedObjects = HashMap<ObjectKey, AppliedObject>;

/// The encoded status of an applied object, if it has one.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(crate) struct CachedStatus(Option<Box<str>>);

impl CachedStatus {
    pub(crate) fn new(status: Option<&Value>) -> Self {
        Self(status.map(|status| status.to_string().as_str().into()))
    }

    pub(crate) fn decode(&self) -> Option<Value> {
        serde_json::from_str(self.0.as_ref()?).ok()
    }
}
