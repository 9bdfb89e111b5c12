//! `work.evenkeel.io/v1alpha1`: the record that outlives a Work.

use k8s_openapi::apimachinery::pkg::apis::meta::v1::Time;
use serde_json::Value;

use crate::{
    key::Resource,
    wire::{object, wire, words},
};

/// The API group.
pub const GROUP: &str = "work.evenkeel.io";
/// On a claim that a move has detached from its owner: the name of that owner's Work.
pub const DETACHED_FROM_ANNOTATION: &str = "work.evenkeel.io/detached-from";

/// On a Work that is being deleted with its claims: its policy has `purgeMode: Directly`. Any other such Work asks for a foreground deletion.
pub const SINGLE_WRITER_ANNOTATION: &str = "work.evenkeel.io/single-writer";

/// Returns the store's resource for WorkRecords.
pub fn resource() -> Resource {
    Resource::new(GROUP, "workrecords")
}

object! {
    /// WorkRecord says what a deleted Work has left in its member. It has that Work's namespace and name. The agent writes it before the Work goes, and deletes it when nothing is left. Deleting it gives up what it lists, and changes nothing in the member.
    WorkRecord, "workrecords" in "work.evenkeel.io" / "v1alpha1", NamespaceResourceScope, WorkRecordSpec
}

words! {
    /// What has become of a Work's object.
    pub enum Outcome {
        /// The object is still in the member, and is no longer managed.
        Orphaned = "Orphaned",
        /// The object was deleted.
        Deleted = "Deleted",
    }
}

wire! {
    /// The end of one Work.
    pub struct WorkRecordSpec {
        /// The Work's object.
        pub object: MemberObject,
        /// What has become of the object.
        pub outcome: Option<Outcome>,
        /// Whether the object is deleted again if a restore of the member brings it back.
        pub single_writer: bool,
        /// The replicas that it had in this cluster.
        pub replicas: Option<i32>,
        /// The claims that it has made or owned, and that are still in the member.
        pub claims: Vec<MemberObject>,
        /// The other claims that its pods have mounted. A later template returns to them, but they are not left behind by this one.
        pub mounted_claims: Vec<MemberObject>,
        /// When the Work was deleted.
        pub ended_at: Option<Time>,
        /// The last resourceVersion of the Work. An object that a later Work has applied is not the recorded one.
        pub revision: i64,
    }

    /// An object in a member.
    pub struct MemberObject {
        /// The API group and version.
        pub api_version: String,
        /// The kind.
        pub kind: String,
        /// The namespace. It is empty for a cluster-scoped object.
        pub namespace: String,
        /// The name.
        pub name: String,
    }
}

impl WorkRecordSpec {
    /// Returns whether the member has claims that the object's pods have used.
    pub fn has_data(&self) -> bool {
        !self.claims.is_empty() || !self.mounted_claims.is_empty()
    }

    /// Returns whether there is anything to remember.
    pub fn is_needed(&self) -> bool {
        self.outcome == Some(Outcome::Orphaned) || self.single_writer || self.has_data()
    }

    /// Returns the objects that nothing manages any longer.
    pub fn left_behind(&self) -> Vec<&MemberObject> {
        let mut objects = Vec::new();
        if self.outcome == Some(Outcome::Orphaned) {
            objects.push(&self.object);
        }
        objects.extend(&self.claims);
        objects
    }
}

/// Returns whether a claim has the name that a StatefulSet gives to that of one of its pods: `TEMPLATE-SET-ORDINAL`.
pub fn is_made_by(set: &Value, claim: &str) -> bool {
    let Some((prefix, ordinal)) = claim.rsplit_once('-') else {
        return false;
    };
    let name_of = |object: &Value| {
        object["metadata"]["name"]
            .as_str()
            .unwrap_or_default()
            .to_owned()
    };
    let mut templates = set["spec"]["volumeClaimTemplates"]
        .as_array()
        .into_iter()
        .flatten();
    ordinal.parse::<u32>().is_ok()
        && templates.any(|template| prefix == format!("{}-{}", name_of(template), name_of(set)))
}
