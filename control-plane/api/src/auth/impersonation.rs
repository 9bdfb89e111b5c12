//! User impersonation: parses the `Impersonate-*` headers and authorizes their use.
//!
//! Either of two schemes can grant it. Constrained impersonation (KEP-5284) needs `impersonate:user-info` or
//! `impersonate:serviceaccount` on each attribute of the identity, and `impersonate-on:<mode>:<verb>` on the request; its node
//! modes are not supported. Legacy impersonation needs the verb `impersonate` on each attribute, and grants all of the
//! impersonated user's permissions. If both fail, the client gets the error of the constrained scheme.

use http::{HeaderMap, StatusCode};

use super::{ANONYMOUS, AUTHENTICATED, Attributes, UNAUTHENTICATED, UserInfo};
use crate::{request::path, status::StatusError};

const USER: &str = "impersonate-user";
const GROUP: &str = "impersonate-group";
const UID: &str = "impersonate-uid";
const EXTRA: &str = "impersonate-extra-";
const SERVICE_ACCOUNT: &str = "system:serviceaccount:";
const AUTHENTICATION: &str = "authentication.k8s.io";

/// Returns the user that the headers ask to impersonate, or `None` if there are no impersonation headers.
pub(crate) fn requested_user(headers: &HeaderMap) -> Result<Option<UserInfo>, StatusError> {
    let mut user = UserInfo::default();
    let mut has_headers = false;
    for (name, value) in headers {
        let name = name.as_str();
        if !name.starts_with("impersonate-") {
            continue;
        }
        let value = value
            .to_str()
            .map_err(|_| StatusError::bad_request(format!("header {name} is not printable ASCII")))?
            .to_owned();
        has_headers = true;
        match name {
            USER => user.name = value,
            GROUP => user.groups.push(value),
            UID => user.uid = value,
            _ => {
                let key = name
                    .strip_prefix(EXTRA)
                    .and_then(path::decode)
                    .ok_or_else(|| {
                        StatusError::bad_request(format!("unknown impersonation header {name}"))
                    })?;
                user.extra.entry(key).or_default().push(value);
            }
        }
    }
    if !has_headers {
        return Ok(None);
    }
    if user.name.is_empty() {
        return Err(StatusError::bad_request(
            "requested groups, a UID or extra fields without impersonating a user name",
        ));
    }
    Ok(Some(user))
}

/// Splits the user name of a service account into namespace and name.
fn service_account(user: &str) -> Option<(&str, &str)> {
    user.strip_prefix(SERVICE_ACCOUNT)?.split_once(':')
}

/// Returns the authorization checks that must all pass to impersonate `target` under one of the two schemes.
fn required_checks(target: &UserInfo, verb: &str, constrained: bool) -> Vec<Attributes> {
    let on =
        |group: &str, resource: &str, subresource: &str, namespace: &str, name: &str| Attributes {
            verb: verb.into(),
            group: group.into(),
            version: if group.is_empty() {
                String::new()
            } else {
                "v1".into()
            },
            resource: resource.into(),
            subresource: subresource.into(),
            namespace: namespace.into(),
            name: name.into(),
            ..Attributes::default()
        };
    let identity = if constrained { AUTHENTICATION } else { "" };
    let mut checks = vec![match service_account(&target.name) {
        Some((namespace, name)) => on(identity, "serviceaccounts", "", namespace, name),
        None => on(identity, "users", "", "", &target.name),
    }];
    checks.extend(
        target
            .groups
            .iter()
            .map(|group| on(identity, "groups", "", "", group)),
    );
    for (key, values) in &target.extra {
        checks.extend(
            values
                .iter()
                .map(|value| on(AUTHENTICATION, "userextras", key, "", value)),
        );
    }
    if !target.uid.is_empty() {
        checks.push(on(AUTHENTICATION, "uids", "", "", &target.uid));
    }
    checks
}

/// Checks that the requester may make `request` as `target`. `authorize` runs one authorization check for the requester.
pub(crate) fn check(
    target: &UserInfo,
    request: &Attributes,
    authorize: &dyn Fn(&Attributes) -> Result<(), StatusError>,
) -> Result<(), StatusError> {
    let constrained = constrained(target, request, authorize);
    if constrained.is_ok()
        || required_checks(target, "impersonate", false)
            .iter()
            .all(|part| authorize(part).is_ok())
    {
        return Ok(());
    }
    constrained
}

fn constrained(
    target: &UserInfo,
    request: &Attributes,
    authorize: &dyn Fn(&Attributes) -> Result<(), StatusError>,
) -> Result<(), StatusError> {
    let mode = if service_account(&target.name).is_some() {
        "serviceaccount"
    } else if target.name.starts_with("system:node:") {
        return Err(StatusError::new(
            StatusCode::FORBIDDEN,
            "Forbidden",
            "nodes can be impersonated with the verb \"impersonate\" only",
        ));
    } else {
        "user-info"
    };
    authorize(&Attributes {
        verb: format!("impersonate-on:{mode}:{}", request.verb),
        ..request.clone()
    })?;
    required_checks(target, &format!("impersonate:{mode}"), true)
        .iter()
        .try_for_each(authorize)
}

/// Adds the implicit groups of an impersonated user, such as `system:authenticated` and `system:serviceaccounts`.
pub(crate) fn add_implicit_groups(mut user: UserInfo) -> UserInfo {
    if let Some((namespace, _)) = service_account(&user.name)
        && user.groups.is_empty()
    {
        let namespace_group = format!("system:serviceaccounts:{namespace}");
        user.groups = vec!["system:serviceaccounts".into(), namespace_group];
    }
    let group = if user.name == ANONYMOUS {
        UNAUTHENTICATED
    } else {
        AUTHENTICATED
    };
    if !user.is_in(AUTHENTICATED) && !user.is_in(UNAUTHENTICATED) {
        user.groups.push(group.into());
    }
    user
}

#[cfg(test)]
mod tests {
    use http::{HeaderName, HeaderValue};

    use super::*;

    type Expected = Result<(), &'static str>;

    fn headers(pairs: &[(&'static str, &'static str)]) -> HeaderMap {
        let pairs = pairs.iter().map(|(name, value)| {
            (
                HeaderName::from_static(name),
                HeaderValue::from_static(value),
            )
        });
        let mut headers = HeaderMap::new();
        for (name, value) in pairs {
            headers.append(name, value);
        }
        headers
    }

    #[test]
    fn headers_are_parsed_into_a_user() {
        assert_eq!(requested_user(&headers(&[("accept", "*/*")])), Ok(None));
        let all = headers(&[
            (USER, "alice"),
            (GROUP, "devs"),
            (GROUP, "ops"),
            (UID, "7"),
            ("impersonate-extra-example.com%2fscope", "a"),
            ("impersonate-extra-example.com%2fscope", "b"),
        ]);
        let scopes = vec!["a".to_owned(), "b".to_owned()];
        assert_eq!(
            requested_user(&all),
            Ok(Some(UserInfo {
                name: "alice".into(),
                uid: "7".into(),
                groups: vec!["devs".into(), "ops".into()],
                extra: [("example.com/scope".to_owned(), scopes)].into(),
            }))
        );
        for invalid in [
            headers(&[(GROUP, "devs")]),
            headers(&[(USER, "alice"), ("impersonate-colour", "red")]),
            headers(&[(USER, "alice"), ("impersonate-extra-%2", "x")]),
        ] {
            assert_eq!(
                requested_user(&invalid).unwrap_err().code,
                StatusCode::BAD_REQUEST,
                "{invalid:?}"
            );
        }
    }

    #[test]
    fn implicit_groups_are_added() {
        let table: [(&str, &[&str], &[&str]); 5] = [
            ("alice", &[], &[AUTHENTICATED]),
            ("alice", &["devs"], &["devs", AUTHENTICATED]),
            (ANONYMOUS, &[], &[UNAUTHENTICATED]),
            (
                "system:serviceaccount:ns:a",
                &[],
                &[
                    "system:serviceaccounts",
                    "system:serviceaccounts:ns",
                    AUTHENTICATED,
                ],
            ),
            ("system:serviceaccount:ns:a", &["g"], &["g", AUTHENTICATED]),
        ];
        for (name, groups, want) in table {
            let groups = groups.iter().map(|&group| group.to_owned()).collect();
            let user = add_implicit_groups(UserInfo {
                name: name.into(),
                groups,
                ..UserInfo::default()
            });
            assert_eq!(user.groups, want, "{name}");
        }
    }

    #[test]
    fn either_scheme_grants_impersonation_and_checks_every_attribute() {
        let request = Attributes {
            verb: "get".into(),
            resource: "pods".into(),
            namespace: "ns".into(),
            name: "p".into(),
            ..Attributes::default()
        };
        let alice = UserInfo {
            name: "alice".into(),
            groups: vec!["devs".into()],
            ..UserInfo::default()
        };
        let account = UserInfo {
            name: "system:serviceaccount:ns:a".into(),
            ..UserInfo::default()
        };
        let node = UserInfo {
            name: "system:node:n".into(),
            ..UserInfo::default()
        };
        let table: [(&str, &UserInfo, &[&str], Expected); 8] = [
            (
                "no permissions",
                &alice,
                &[],
                Err("impersonate-on:user-info:get pods/p"),
            ),
            (
                "legacy",
                &alice,
                &["impersonate users/alice", "impersonate groups/devs"],
                Ok(()),
            ),
            (
                "no permission for the group",
                &alice,
                &["impersonate users/alice"],
                Err("impersonate-on:user-info:get pods/p"),
            ),
            (
                "constrained",
                &alice,
                &[
                    "impersonate-on:user-info:get pods/p",
                    "impersonate:user-info users.authentication.k8s.io/alice",
                    "impersonate:user-info groups.authentication.k8s.io/devs",
                ],
                Ok(()),
            ),
            (
                "no permission for the user",
                &alice,
                &["impersonate-on:user-info:get pods/p"],
                Err("impersonate:user-info users.authentication.k8s.io/alice"),
            ),
            (
                "a service account",
                &account,
                &["impersonate serviceaccounts/a"],
                Ok(()),
            ),
            (
                "a service account, constrained",
                &account,
                &[
                    "impersonate-on:serviceaccount:get pods/p",
                    "impersonate:serviceaccount serviceaccounts.authentication.k8s.io/a",
                ],
                Ok(()),
            ),
            (
                "a node, constrained",
                &node,
                &[
                    "impersonate-on:user-info:get pods/p",
                    "impersonate:user-info users.authentication.k8s.io/system:node:n",
                ],
                Err("nodes can be impersonated with the verb \"impersonate\" only"),
            ),
        ];
        for (name, requested_user, granted, want) in table {
            let authorize = |part: &Attributes| {
                let dot = if part.group.is_empty() { "" } else { "." };
                let permission = format!(
                    "{} {}{dot}{}/{}",
                    part.verb, part.resource, part.group, part.name
                );
                if granted.contains(&permission.as_str()) {
                    return Ok(());
                }
                Err(StatusError::bad_request(permission))
            };
            let found = check(requested_user, &request, &authorize).map_err(|error| error.message);
            assert_eq!(found, want.map_err(str::to_owned), "{name}");
        }
    }
}
