//! The admission plugin that prevents RBAC privilege escalation, as kube-apiserver does.

use std::sync::Arc;

use evenkeel_store::{Key, Resource, Store};
use serde::Deserialize as _;
use serde_json::Value;

use super::{
    PolicyRule, Rbac, escalation,
    index::{AggregationRule, Binding, GROUP, Role, RoleRef},
};
use crate::{
    auth::{
        Admission, Attributes, Authorizer, MASTERS, UserInfo, chain,
        masters::{Masters, wildcard_rules},
    },
    status::StatusError,
};

/// Rejects a role or binding that grants permissions its author lacks, unless the author may `escalate` or `bind` the role.
pub struct RbacAdmission {
    rbac: Arc<Rbac>,
    store: Store,
    chain: Vec<Arc<dyn Authorizer>>,
}

impl RbacAdmission {
    /// Creates the plugin. `rbac` is the authorizer in use, and `store` supplies roles that it has not indexed yet.
    pub fn new(rbac: Arc<Rbac>, store: Store) -> Self {
        let chain: Vec<Arc<dyn Authorizer>> = vec![Arc::new(Masters), Arc::clone(&rbac) as _];
        Self { rbac, store, chain }
    }

    fn is_allowed(&self, user: &UserInfo, verb: &str, role: &RoleRef, namespace: &str) -> bool {
        let resource = if role.kind == "ClusterRole" {
            "clusterroles"
        } else {
            "roles"
        };
        let request = Attributes {
            verb: verb.into(),
            group: GROUP.into(),
            version: "v1".into(),
            resource: resource.into(),
            namespace: namespace.into(),
            name: role.name.clone(),
            ..Attributes::default()
        };
        chain::authorize(&self.chain, user, &request).allowed
    }

    fn admit_role(
        &self,
        user: &UserInfo,
        attributes: &Attributes,
        old: Option<&Value>,
        new: &Value,
    ) -> Result<(), StatusError> {
        let read = |object| Role::deserialize(object).map_err(decode_error);
        let (old, new) = (old.map(read).transpose()?, read(new)?);
        if old.as_ref().is_some_and(|old| {
            old.rules == new.rules && old.aggregation_rule == new.aggregation_rule
        }) {
            return Ok(());
        }
        let reference = RoleRef {
            kind: if attributes.resource == "clusterroles" {
                "ClusterRole".into()
            } else {
                "Role".into()
            },
            name: new.metadata.name.clone(),
        };
        if self.is_allowed(user, "escalate", &reference, &attributes.namespace) {
            return Ok(());
        }
        // Other roles can add any rule to an aggregated role later, so writing one requires all permissions.
        let aggregates = |role: &Role| {
            role.aggregation_rule
                .as_ref()
                .is_some_and(|rule| *rule != AggregationRule::default())
        };
        let mut requested = new.rules.clone();
        if aggregates(&new) || old.as_ref().is_some_and(aggregates) {
            requested.extend(wildcard_rules());
        }
        self.check_no_escalation(user, attributes, &new.metadata.name, &requested)
    }

    fn admit_binding(
        &self,
        user: &UserInfo,
        attributes: &Attributes,
        old: Option<&Value>,
        new: &Value,
    ) -> Result<(), StatusError> {
        let read = |object| Binding::deserialize(object).map_err(decode_error);
        let (old, new) = (old.map(read).transpose()?, read(new)?);
        if old.is_some_and(|old| old.role_ref == new.role_ref && old.subjects == new.subjects)
            || self.is_allowed(user, "bind", &new.role_ref, &attributes.namespace)
        {
            return Ok(());
        }
        let requested = self.rules_of(&new.role_ref, &attributes.namespace)?;
        self.check_no_escalation(user, attributes, &new.metadata.name, &requested)
    }

    /// Returns the rules of a role from the store, which may be newer than the index. Aggregated rules come from the index.
    fn rules_of(&self, role: &RoleRef, namespace: &str) -> Result<Vec<PolicyRule>, StatusError> {
        let (plural, namespace) = if role.kind == "ClusterRole" {
            ("clusterroles", None)
        } else {
            ("roles", Some(namespace))
        };
        let not_found = || StatusError::not_found(GROUP, plural, &role.name);
        let object = self
            .store
            .get(&Key::new(
                Resource::new(GROUP, plural),
                namespace,
                &role.name,
            ))
            .ok_or_else(not_found)?;
        let stored: Role = serde_json::from_slice(&object.json).map_err(decode_error)?;
        if stored.aggregation_rule.is_none() {
            return Ok(stored.rules);
        }
        self.rbac
            .index()
            .cluster_role(&role.name)
            .map(|rules| rules.to_vec())
            .ok_or_else(not_found)
    }

    fn check_no_escalation(
        &self,
        user: &UserInfo,
        attributes: &Attributes,
        name: &str,
        requested: &[PolicyRule],
    ) -> Result<(), StatusError> {
        let held = self.rbac.index().rules_for(user, &attributes.namespace);
        escalation::check(user, &held, requested)
            .map_err(|reason| StatusError::forbidden(GROUP, &attributes.resource, name, &reason))
    }
}

#[expect(clippy::needless_pass_by_value, reason = "for map_err")]
fn decode_error(error: serde_json::Error) -> StatusError {
    StatusError::bad_request(error.to_string())
}

impl Admission for RbacAdmission {
    fn admit(
        &self,
        user: &UserInfo,
        attributes: &Attributes,
        old: Option<&Value>,
        new: Option<&mut Value>,
    ) -> Result<(), StatusError> {
        let Some(new) = new else {
            return Ok(());
        };
        if attributes.group != GROUP || user.is_in(MASTERS) {
            return Ok(());
        }
        match attributes.resource.as_str() {
            "roles" | "clusterroles" => self.admit_role(user, attributes, old, new),
            "rolebindings" | "clusterrolebindings" => {
                self.admit_binding(user, attributes, old, new)
            }
            _ => Ok(()),
        }
    }
}

#[cfg(test)]
mod tests {
    use evenkeel_store::{
        Attributes as Selectable, Body, Change, Precondition, StoreOptions, Write,
    };
    use serde_json::json;

    use super::*;
    use crate::auth::rbac::Policy;

    /// Returns a plugin under which `dave` may read pods in `ns`, and `eve` may escalate and bind roles there.
    async fn admission() -> RbacAdmission {
        fn parse<T: serde::de::DeserializeOwned>(value: Value) -> T {
            serde_json::from_value(value).unwrap()
        }
        let pods = json!({"verbs": ["get", "list"], "apiGroups": [""], "resources": ["pods"]});
        let policy = Policy {
            roles: vec![
                parse(json!({"metadata": {"name": "dave", "namespace": "ns"}, "rules": [pods]})),
                parse(json!({"metadata": {"name": "eve", "namespace": "ns"}, "rules": [
                    {"verbs": ["escalate", "bind"], "apiGroups": [GROUP], "resources": ["roles", "clusterroles"]}]})),
            ],
            role_bindings: ["dave", "eve"]
                .map(|name| parse(json!({"metadata": {"name": name, "namespace": "ns"},
                    "subjects": [{"kind": "User", "name": name}], "roleRef": {"kind": "Role", "name": name}})))
                .into(),
            ..Policy::default()
        };
        let store = Store::in_memory(StoreOptions::without_attributes());
        let roles = [
            (
                "reader",
                json!({"metadata": {"name": "reader"}, "rules": [pods]}),
            ),
            (
                "wide",
                json!({"metadata": {"name": "wide"}, "rules": [
                {"verbs": ["*"], "apiGroups": ["*"], "resources": ["*"]}]}),
            ),
        ];
        let writes = roles.map(|(name, role)| {
            let json = role.to_string();
            Write {
                key: Key::new(Resource::new(GROUP, "clusterroles"), None, name),
                precondition: Precondition::Absent,
                change: Change::Put(Body {
                    version_at: json.find("\"metadata\":{").unwrap() + 12,
                    json: json.into_bytes(),
                    attributes: Selectable::default(),
                }),
            }
        });
        store.commit(writes.into()).await.unwrap();
        RbacAdmission::new(Arc::new(Rbac::new(&policy)), store)
    }

    #[tokio::test]
    async fn users_cannot_grant_permissions_they_do_not_hold() {
        let admission = admission().await;
        let role = |verbs: &[&str]| json!({"metadata": {"name": "r2"}, "rules": [{"verbs": verbs, "apiGroups": [""], "resources": ["pods"]}]});
        let binding = |role: &str| {
            json!({"metadata": {"name": "b2"}, "subjects": [{"kind": "User", "name": "dave"}],
                "roleRef": {"kind": "ClusterRole", "name": role}})
        };
        let missing = "is forbidden: user \"dave\" (groups=[\"system:authenticated\"]) is attempting to grant RBAC permissions not currently held:\n";
        for (user, plural, old, new, expected) in [
            ("dave", "roles", None, role(&["get"]), String::new()),
            (
                "dave",
                "roles",
                None,
                role(&["get", "delete"]),
                format!(
                    "roles.{GROUP} \"r2\" {missing}{{APIGroups:[\"\"], Resources:[\"pods\"], Verbs:[\"delete\"]}}"
                ),
            ),
            (
                "dave",
                "roles",
                Some(role(&["delete"])),
                role(&["delete"]),
                String::new(),
            ),
            (
                "dave",
                "roles",
                Some(role(&["get"])),
                role(&["delete"]),
                format!(
                    "roles.{GROUP} \"r2\" {missing}{{APIGroups:[\"\"], Resources:[\"pods\"], Verbs:[\"delete\"]}}"
                ),
            ),
            ("eve", "roles", None, role(&["delete"]), String::new()),
            (
                "dave",
                "rolebindings",
                None,
                binding("reader"),
                String::new(),
            ),
            (
                "dave",
                "rolebindings",
                None,
                binding("wide"),
                format!(
                    "rolebindings.{GROUP} \"b2\" {missing}{{APIGroups:[\"*\"], Resources:[\"*\"], Verbs:[\"*\"]}}"
                ),
            ),
            ("eve", "rolebindings", None, binding("wide"), String::new()),
            (
                "dave",
                "rolebindings",
                Some(binding("wide")),
                binding("wide"),
                String::new(),
            ),
            (
                "dave",
                "rolebindings",
                None,
                binding("gone"),
                format!("clusterroles.{GROUP} \"gone\" not found"),
            ),
        ] {
            let attributes = Attributes {
                verb: "create".into(),
                group: GROUP.into(),
                resource: plural.into(),
                namespace: "ns".into(),
                ..Attributes::default()
            };
            let user = UserInfo {
                name: user.into(),
                groups: vec!["system:authenticated".into()],
                ..UserInfo::default()
            };
            let message = admission
                .admit(&user, &attributes, old.as_ref(), Some(&mut new.clone()))
                .map_or_else(|error| error.message, |()| String::new());
            assert_eq!(message, expected, "{} {plural} {new}", user.name);
        }
    }

    #[tokio::test]
    async fn writing_an_aggregated_role_requires_all_permissions() {
        let admission = admission().await;
        let attributes = Attributes {
            group: GROUP.into(),
            resource: "clusterroles".into(),
            ..Attributes::default()
        };
        let mut role = json!({"metadata": {"name": "all"}, "rules": [],
            "aggregationRule": {"clusterRoleSelectors": [{"matchLabels": {"a": "b"}}]}});
        for (groups, allowed) in [(vec![], false), (vec![MASTERS.to_owned()], true)] {
            let user = UserInfo {
                name: "dave".into(),
                groups,
                ..UserInfo::default()
            };
            let outcome = admission.admit(&user, &attributes, None, Some(&mut role));
            assert_eq!(outcome.is_ok(), allowed);
        }
    }
}
