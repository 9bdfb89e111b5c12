//! The names that people may be given.

use evenkeel_api::{auth::MASTERS, status::StatusError};

use crate::pki;

/// Rejects a user or a group that no person may be given.
pub fn check_names(user: &str, groups: &[String]) -> Result<(), StatusError> {
    let groups = groups
        .iter()
        .filter(|group| *group != MASTERS)
        .map(|group| ("--group", group.as_str()));
    for (flag, name) in groups.chain([("--user", user)]) {
        if name.is_empty()
            || name.trim() != name
            || name.contains(char::is_control)
            || name.len() > 256
        {
            return Err(StatusError::bad_request(format!(
                "{flag}: {name:.300?} must have 1 to 256 bytes, without control characters or spaces at its ends"
            )));
        }
        if name.starts_with("system:") || name == pki::kubeconfig::ADMIN {
            return Err(StatusError::bad_request(format!(
                "{flag}: {name:?} is reserved for the control plane and its agents"
            )));
        }
    }
    Ok(())
}
