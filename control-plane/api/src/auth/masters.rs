//! The authorizer for `system:masters`, the superuser group.

use super::{
    Attributes, Authorizer, Decision, MASTERS, Rules, UserInfo,
    rbac::{PolicyRule, rule::ALL},
};

/// Allows every request from a member of `system:masters`, and has no opinion on other users. It comes first in a chain, so
/// that a broken RBAC rule cannot lock an operator out.
#[derive(Clone, Copy, Debug, Default)]
pub struct Masters;

impl Authorizer for Masters {
    fn authorize(&self, user: &UserInfo, _attributes: &Attributes) -> Decision {
        if user.is_in(MASTERS) {
            Decision::Allow
        } else {
            Decision::NoOpinion
        }
    }

    fn rules(&self, user: &UserInfo, _namespace: &str) -> Rules {
        let rules = if user.is_in(MASTERS) {
            wildcard_rules().into()
        } else {
            Vec::new()
        };
        Rules {
            rules,
            incomplete: None,
        }
    }
}

/// Returns the rules that grant every verb on all resources and all non-resource URLs.
pub(crate) fn wildcard_rules() -> [PolicyRule; 2] {
    let all = || vec![ALL.to_owned()];
    [
        PolicyRule {
            verbs: all(),
            api_groups: all(),
            resources: all(),
            ..PolicyRule::default()
        },
        PolicyRule {
            verbs: all(),
            non_resource_urls: all(),
            ..PolicyRule::default()
        },
    ]
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_members_of_the_masters_group_are_allowed() {
        for (name, group, expected) in [
            ("anyone", "system:masters", Decision::Allow),
            ("system:masters", "devs", Decision::NoOpinion),
            ("anyone", "system:masters2", Decision::NoOpinion),
        ] {
            let user = UserInfo {
                name: name.into(),
                groups: vec![group.into()],
                ..UserInfo::default()
            };
            assert_eq!(
                Masters.authorize(&user, &Attributes::default()),
                expected,
                "{name} in {group}"
            );
        }
    }
}
