//! Gives a Work that a user writes the finalizer without which its agent does not apply it. An agent may not add it.

use evenkeel_api::{
    auth::{Admission, Attributes, UserInfo},
    status::StatusError,
};
use evenkeel_control_plane_common::cache::fleet;
use evenkeel_shared::{names, well_known::EXECUTION_FINALIZER};
use evenkeel_store::{Key, Store};
use serde_json::Value;

use super::json::items;

pub(crate) struct WorkFinalizer(pub Store);

impl Admission for WorkFinalizer {
    fn admit(
        &self,
        _user: &UserInfo,
        attributes: &Attributes,
        old: Option<&Value>,
        new: Option<&mut Value>,
    ) -> Result<(), StatusError> {
        let is_work = attributes.group == "work.karmada.io"
            && attributes.resource == "works"
            && attributes.subresource.is_empty();
        let Some(new) = new.filter(|_| is_work) else {
            return Ok(());
        };
        let finalizers = || items(&new["metadata"]["finalizers"]).map(|(_, name)| name);
        // A patch that only removes the finalizer is deliberate. Outside a Cluster's namespace, no agent would ever remove it.
        if finalizers().all(|name| name != EXECUTION_FINALIZER)
            && old.is_none_or(|old| {
                old["metadata"]["deletionTimestamp"].is_null()
                    && (attributes.verb == "update" || old["spec"] != new["spec"])
            })
            && names::cluster_of_namespace(&attributes.namespace)
                .and_then(|cluster| self.0.get(&Key::new(fleet::resource(), None, cluster)))
                .is_some()
        {
            let all = finalizers().cloned().chain([EXECUTION_FINALIZER.into()]);
            new["metadata"]["finalizers"] = all.collect();
        }
        Ok(())
    }
}
