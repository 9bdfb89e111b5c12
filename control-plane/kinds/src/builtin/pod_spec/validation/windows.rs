//! Validates the Windows options of pods and containers.

use serde_json::Value;

use super::security::every_container;
use crate::{
    field_errors::{FieldErrors, FieldPath},
    json::as_str,
};

/// Validates the `windowsOptions` of a security context.
pub(super) fn options(options: &Value, at: FieldPath<'_>, errors: &mut FieldErrors) {
    const MAX_KIB: usize = 64;
    if let Some(name) = options["gmsaCredentialSpecName"].as_str() {
        errors.subdomain(at.field("gmsaCredentialSpecName"), name);
    }
    if let Some(credential) = options["gmsaCredentialSpec"].as_str() {
        let at = at.field("gmsaCredentialSpec");
        if credential.is_empty() {
            let why = "gmsaCredentialSpec cannot be an empty string";
            errors.invalid(at, credential, why);
        } else if credential.len() > MAX_KIB * 1024 {
            let why = format!("gmsaCredentialSpec size must be under {MAX_KIB} KiB");
            errors.invalid(at, credential, &why);
        }
    }
    if let Some(name) = options["runAsUserName"].as_str() {
        for why in user_name_errors(name) {
            errors.invalid(at.field("runAsUserName"), name, &why);
        }
    }
}

/// Returns the errors in a user name of the form `USER` or `DOMAIN\USER`.
fn user_name_errors(name: &str) -> Vec<String> {
    const MAX_DOMAIN_LEN: usize = 256;
    const MAX_USER_LEN: usize = 104;
    let whole = |why: &str| vec![format!("runAsUserName cannot {why}")];
    if name.is_empty() {
        return whole("be an empty string");
    }
    if name.chars().any(|letter| letter.is_ascii_control()) {
        return whole("contain control characters");
    }
    let (domain, user) = match name.split('\\').collect::<Vec<_>>()[..] {
        [user] => (None, user),
        [domain, user] => (Some(domain), user),
        _ => return whole("contain more than one backslash"),
    };
    let mut wrong = Vec::new();
    if let Some(domain) = domain {
        if domain.len() >= MAX_DOMAIN_LEN {
            wrong.push(format!(
                "Domain length must be under {MAX_DOMAIN_LEN} characters"
            ));
        }
        if !is_net_bios(domain) && !is_dns(domain) {
            wrong.push("Domain doesn't match the NetBios nor the DNS format".into());
        }
    }
    if user.is_empty() {
        wrong.push("User cannot be empty".into());
    } else {
        if user.len() > MAX_USER_LEN {
            wrong.push(format!(
                "User length must not be longer than {MAX_USER_LEN} characters"
            ));
        }
        if user.chars().all(|letter| matches!(letter, '.' | ' ')) {
            wrong.push("User cannot contain only periods or spaces".into());
        }
        if user.contains(|letter| "\"/\\:;|=,+*?<>@[]".contains(letter)) {
            wrong.push("User cannot contain the following characters: \"/\\:;|=,+*?<>@[]".into());
        }
    }
    let wrong = wrong.into_iter();
    wrong.map(|why| format!("runAsUserName's {why}")).collect()
}

fn is_net_bios(domain: &str) -> bool {
    (1..=15).contains(&domain.chars().count())
        && !domain.starts_with('.')
        && !domain.contains(|letter| "\\/:*?\"<>|".contains(letter))
}

fn is_dns(domain: &str) -> bool {
    domain.split('.').all(|label| {
        (1..=63).contains(&label.len())
            && !label.starts_with('-')
            && !label.ends_with('-')
            && label
                .bytes()
                .all(|byte| byte.is_ascii_alphanumeric() || byte == b'-')
    })
}

/// Checks that either all containers or none are HostProcess containers, and that they use the host network.
pub(crate) fn host_process(spec: &Value, at: FieldPath<'_>, errors: &mut FieldErrors) {
    let of = |holder: &Value| holder["securityContext"]["windowsOptions"]["hostProcess"].as_bool();
    let of_pod = of(spec);
    let (mut all, mut host_process_count) = (0, 0);
    every_container(spec, at, |container, at| {
        let own = of(container);
        if let (Some(own), Some(of_pod)) = (own, of_pod)
            && own != of_pod
        {
            let why = format!(
                "pod hostProcess value must be identical if both are specified, was {of_pod}"
            );
            let at = at.field("securityContext.windowsOptions.hostProcess");
            errors.invalid(at, own, &why);
        }
        all += 1;
        host_process_count += i32::from(own.or(of_pod) == Some(true));
    });
    if host_process_count == 0 {
        return;
    }
    if host_process_count != all {
        let why = "If pod contains any hostProcess containers then all containers must be HostProcess containers";
        errors.invalid(at, "", why);
    }
    if spec["hostNetwork"] != true {
        let why = "hostNetwork must be true if pod contains any hostProcess containers";
        errors.invalid(at.field("hostNetwork"), false, why);
    }
}

/// Returns whether `spec.os.name` is `system`.
pub(crate) fn has_os(spec: &Value, system: &str) -> bool {
    as_str(&spec["os"]["name"]) == system
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn names_of_users() {
        for (name, wrong) in [
            ("NT AUTHORITY\\SYSTEM", 0),
            ("a.b.c.example.com\\me", 0),
            ("", 1),
            ("a\\b\\c", 1),
            ("a\\", 1),
            ("\\b", 1),
            (". .", 1),
            ("a/b", 1),
            ("a\tb", 1),
        ] {
            assert_eq!(user_name_errors(name).len(), wrong, "{name:?}");
        }
    }
}
