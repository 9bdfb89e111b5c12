//! The identity of the control plane's own requests.

use std::sync::Arc;

use evenkeel_api::auth::{MASTERS, UserInfo};
use evenkeel_shared::well_known;

/// Returns the identity of the controllers, as admission and managedFields see it.
pub fn controller_user() -> Arc<UserInfo> {
    Arc::new(UserInfo {
        name: well_known::CONTROL_PLANE_MANAGER.to_owned(),
        groups: vec![MASTERS.to_owned()],
        ..UserInfo::default()
    })
}
