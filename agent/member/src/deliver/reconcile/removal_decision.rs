//! Decides what becomes of an object that is to be removed. [`decide`] is the only function that allows the deletion of a Work's
//! object, [`is_replaceable`] that of an orphaned one, and [`is_irreparable`] that of an edited one. While the cluster is paused, none is asked.

use evenkeel_interpreter::drift::fields::has_all;
use evenkeel_shared::{
    delivery::{Authorship, ORPHANED_ANNOTATION},
    moves::{DELETION_ANNOTATION, Deletion, FOREGROUND_ANNOTATION, SERVING_ELSEWHERE_ANNOTATION},
    well_known::{
        BINDING_NAME_ANNOTATION, CLUSTER_BINDING_NAME_ANNOTATION, RELEASED_FROM_ANNOTATION,
    },
    work::Work,
};
use serde_json::Value;

use crate::{
    clock,
    deliver::{
        member::finalizers,
        object::{
            last_apply::LastApply,
            lost_field::LostField,
            manifest::with_tracking_metadata,
            ownership::{ANY_TEMPLATE, belongs_to, is_managed, other_cluster},
            tombstone,
        },
    },
};

pub(crate) const FINALIZERS: &str = "its finalizers";
pub(crate) const PODS_END: &str = "its pods to end";
pub(crate) const REPLACEMENTS: &str = "its replacements to be available";
const VOLUME_KINDS: [&str; 2] = ["PersistentVolumeClaim", "PersistentVolume"];

/// The reason for which an object is to be removed.
#[derive(Clone, Copy, Debug)]
pub(crate) enum RemovalCause<'a> {
    /// Its Work is being deleted.
    WorkDeleted(&'a Work),
    /// Its Work no longer names it.
    ManifestDropped(&'a Work),
    /// The agent deleted the object with this uid, and a restore of the member brought it back.
    Restored(&'a str),
}

impl<'a> RemovalCause<'a> {
    pub(crate) fn work(self) -> Option<&'a Work> {
        match self {
            Self::WorkDeleted(work) | Self::ManifestDropped(work) => Some(work),
            Self::Restored(_) => None,
        }
    }

    pub(crate) fn manifest(self) -> Option<&'a Value> {
        self.work()?.spec.workload.manifests.first()
    }

    fn annotation(self, key: &str) -> Option<String> {
        self.work()?
            .metadata
            .annotations
            .as_ref()?
            .get(key)
            .cloned()
    }

    pub(crate) fn is_orphaned(self) -> bool {
        self.annotation(ORPHANED_ANNOTATION).is_some()
    }

    pub(crate) fn asks_for(self, deletion: &Deletion) -> bool {
        matches!(self, Self::WorkDeleted(_))
            && self.annotation(DELETION_ANNOTATION).as_deref() == Some(deletion.as_str())
    }

    /// Returns whether the Work stays until the object's pods have ended.
    pub(crate) fn is_foreground(self) -> bool {
        self.asks_for(&Deletion::Foreground) || self.annotation(FOREGROUND_ANNOTATION).is_some()
    }

    /// Returns whether the object comes from a template, and not from a Work that a user has written.
    pub(crate) fn is_bound(self) -> bool {
        matches!(self, Self::Restored(_))
            || [BINDING_NAME_ANNOTATION, CLUSTER_BINDING_NAME_ANNOTATION]
                .iter()
                .any(|key| self.annotation(key).is_some())
    }

    /// Returns whether the object's data has to outlive it. It does not if a user has deleted the template, or a Work of their own.
    pub(crate) fn keeps_data(self) -> bool {
        self.is_bound() && !self.asks_for(&Deletion::WithClaims)
    }

    /// Returns the delivered finalizers that must not act: all of them, except those with which the template is being deleted.
    pub(crate) fn unwanted_finalizers(self, live: &Value) -> Vec<&str> {
        let listed = self.manifest().map_or_default(Authorship::of).finalizers;
        let mut names = finalizers::of(live);
        names.retain(|name| {
            if listed.iter().any(|other| other == name) {
                self.keeps_data()
            } else {
                self.is_bound() && finalizers::is_delivered(live, name)
            }
        });
        names
    }

    /// Returns whether the object serves more replicas than the control plane knows of in other clusters.
    fn is_unreplaced(self, live: &Value) -> bool {
        self.annotation(SERVING_ELSEWHERE_ANNOTATION)
            .and_then(|text| text.parse::<i64>().ok())
            .is_some_and(|elsewhere| serving(live) > elsewhere)
    }

    pub(crate) fn has_lasted(self, seconds: i64) -> bool {
        let Self::WorkDeleted(work) = self else {
            return false;
        };
        let deleted = work.metadata.deletion_timestamp.as_ref();
        deleted.is_some_and(|at| clock::now().as_second() - at.0.as_second() > seconds)
    }
}

/// The custom resources of a CRD in the member.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Instances {
    /// There are none, or the object is not a CRD.
    None,
    /// All of them belong to Works of this cluster.
    Managed,
    /// Some are unmanaged, or they cannot be listed.
    Unmanaged,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Removal {
    /// The object is not modified.
    Skip,
    /// The object stays and loses its tracking labels and annotations.
    Release,
    /// The removal is tried again, because it waits for this.
    Wait(&'static str),
    Delete,
}

/// Decides whether an object is deleted in the member. These reasons speak against it, in this order:
///
/// 1. The Work does not own the object, or another Cluster than the one with the UID `cluster` does.
/// 2. The Work is older than the object, as after a restore of the control plane ([`tombstone`]).
/// 3. The object is already being deleted. A deleted Work stays until it is gone.
/// 4. The Work has `preserveResourcesOnDeletion`. The control plane sets it as the policy asks, on every Namespace, and on
///    every PersistentVolumeClaim and PersistentVolume until its template is deleted.
/// 5. The object is a CRD with custom resources, which Kubernetes would delete with it.
/// 6. The member has refused the deletion before, and the object's replacements have failed since.
pub(crate) fn decide(
    cause: RemovalCause<'_>,
    cluster: &str,
    live: &Value,
    instances: Instances,
) -> Removal {
    let is_covered = match cause {
        RemovalCause::WorkDeleted(work) | RemovalCause::ManifestDropped(work) => {
            let other = cause.manifest().and_then(|manifest| {
                other_cluster(live, work, &with_tracking_metadata(manifest, work), cluster)
            });
            belongs_to(live, work.namespace(), work.name())
                && other.is_none()
                && tombstone::is_newer(work, live)
        }
        RemovalCause::Restored(uid) => live["metadata"]["uid"] == uid,
    };
    let is_terminating = !live["metadata"]["deletionTimestamp"].is_null();
    if is_covered
        && is_terminating
        && matches!(cause, RemovalCause::WorkDeleted(work) if !work.spec.preserve_resources_on_deletion)
    {
        return wait_for_end(live);
    }
    if !is_covered || is_terminating {
        return Removal::Skip;
    }
    match (cause, instances) {
        (RemovalCause::WorkDeleted(work), _) if work.spec.preserve_resources_on_deletion => {
            Removal::Release
        }
        // An override has renamed the object, which is a move.
        (RemovalCause::ManifestDropped(work), _)
            if work.spec.preserve_resources_on_deletion && is_never_moved(live) =>
        {
            Removal::Release
        }
        (_, Instances::Unmanaged) => Removal::Release,
        (_, Instances::Managed) => Removal::Wait("its custom resources to be deleted"),
        (_, Instances::None) if cause.is_unreplaced(live) => Removal::Wait(REPLACEMENTS),
        (_, Instances::None) => Removal::Delete,
    }
}

/// Returns whether an object is an orphan that its next template may replace. That is how users change an immutable field, and how
/// they run a Job again.
pub(crate) fn is_replaceable(live: &Value) -> bool {
    live["metadata"]["annotations"][RELEASED_FROM_ANNOTATION] == ANY_TEMPLATE
        && !is_managed(live)
        && !is_never_moved(live)
        && live["kind"] != "CustomResourceDefinition"
        && finalizers::of(live).is_empty()
}

/// Returns whether someone has given a ConfigMap or a Secret other data since its manifest was applied, and it is immutable now. Only a
/// new object can take that back.
pub(crate) fn is_irreparable(work: &Work, manifest: &Value, live: &Value) -> bool {
    let differs = |field: &str| !has_all(&manifest[field], &live[field]);
    matches!(evenkeel_interpreter::builtin::kind(live), Some("ConfigMap" | "Secret"))
        && live["immutable"] == true
        && ["data", "binaryData"].into_iter().any(differs)
        && LastApply::was_applied(work, manifest, live)
        // What a webhook has made of the agent's own write is no edit.
        && LostField::find(manifest, live).is_some()
}

pub(crate) fn serving(live: &Value) -> i64 {
    ["availableReplicas", "numberAvailable", "readyReplicas"]
        .iter()
        .find_map(|field| live["status"][field].as_i64())
        .unwrap_or(0)
}

pub(crate) fn wait_for_end(live: &Value) -> Removal {
    Removal::Wait(if finalizers::of(live).is_empty() {
        PODS_END
    } else {
        FINALIZERS
    })
}

/// Returns whether an object has content that a replacement would lack.
fn is_never_moved(live: &Value) -> bool {
    let kind = live["kind"].as_str().unwrap_or_default();
    live["apiVersion"] == "v1" && (kind == "Namespace" || VOLUME_KINDS.contains(&kind))
}
