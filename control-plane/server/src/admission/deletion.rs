//! Rejects the deletion of protected objects and of the namespaces that the fleet needs.

use std::{collections::BTreeSet, sync::Arc};

use evenkeel_api::{
    auth::{Admission, Attributes, UserInfo},
    kind::{KindScope, Registry, Storage},
    status::StatusError,
};
use evenkeel_control_plane_clusters::cluster::departure;
use evenkeel_control_plane_clusters::cluster::system_namespaces;
use evenkeel_control_plane_common::cache::fleet;
use evenkeel_shared::{names, well_known::DELETION_PROTECTED_LABEL};
use evenkeel_store::{Key, ListQuery, Object, Resource, Scope, Store};
use serde_json::Value;

const ALWAYS: &str = "Always";

/// Rejects the deletion of an object with the label `deletion-protected: Always`, of the namespace, CRD, binding or Work that
/// holds such an object, of a system namespace, and of the namespace of a live Cluster's Works. Warns of what a Cluster's deletion does.
pub(crate) struct DeletionProtection {
    pub store: Store,
    pub registry: Arc<Registry>,
    pub fleet: Arc<fleet::Fleet>,
}

impl Admission for DeletionProtection {
    fn admit(
        &self,
        user: &UserInfo,
        attributes: &Attributes,
        old: Option<&Value>,
        new: Option<&mut Value>,
    ) -> Result<(), StatusError> {
        let (Some(object), None) = (old, new) else {
            return Ok(());
        };
        let name = object["metadata"]["name"].as_str().unwrap_or_default();
        let reason = match (attributes.group.as_str(), attributes.resource.as_str()) {
            _ if object["metadata"]["labels"][DELETION_PROTECTED_LABEL] == ALWAYS => Some(format!(
                "it has the label {DELETION_PROTECTED_LABEL}={ALWAYS}; remove the label first"
            )),
            ("", "namespaces") => self.namespace_protection(name),
            ("work.karmada.io", _)
                if user.name != evenkeel_shared::well_known::CONTROL_PLANE_MANAGER =>
            {
                self.delivery_protection(object)
            }
            ("apiextensions.k8s.io", "customresourcedefinitions") => {
                name.split_once('.').and_then(|(plural, group)| {
                    self.protected_content(&Scope::all(Resource::new(group, plural)))
                })
            }
            _ => None,
        };
        reason.map_or(Ok(()), |reason| {
            Err(StatusError::forbidden(
                &attributes.group,
                &attributes.resource,
                name,
                &reason,
            ))
        })
    }

    fn deletion_warnings(&self, attributes: &Attributes, object: &Value) -> Vec<String> {
        let name = (object["metadata"]["name"].as_str()).filter(|_| {
            attributes.group == "cluster.karmada.io" && attributes.resource == "clusters"
        });
        Vec::from_iter(name.and_then(|name| departure::warning(&self.store, &self.fleet, name)))
    }
}

impl DeletionProtection {
    /// Returns why a Work or a binding may not be deleted: that would delete a protected object in a member.
    fn delivery_protection(&self, object: &Value) -> Option<String> {
        let (spec, text) = (&object["spec"], |value: &Value| {
            value.as_str().unwrap_or_default().to_owned()
        });
        let template = || {
            let (reference, table) = (&spec["resource"], self.registry.table());
            let group = text(&reference["apiVersion"])
                .rsplit_once('/')
                .map(|(group, _)| group.to_owned());
            let kind = table.find_kind(&group.unwrap_or_default(), reference["kind"].as_str()?)?;
            let namespace = reference["namespace"]
                .as_str()
                .filter(|name| !name.is_empty());
            let stored = self.store.get(&Key::new(
                kind.resource(),
                namespace,
                reference["name"].as_str()?,
            ))?;
            serde_json::from_slice::<Value>(&stored.json).ok()
        };
        let manifests = spec["workload"]["manifests"]
            .as_array()
            .filter(|_| spec["preserveResourcesOnDeletion"] != true);
        let protected =
            (manifests.into_iter().flatten().cloned().chain(template())).find(|one| {
                one["metadata"]["labels"][DELETION_PROTECTED_LABEL] == ALWAYS
                    && one["metadata"]["deletionTimestamp"].is_null()
            })?;
        Some(format!(
            "it delivers {} {}, which has the label {DELETION_PROTECTED_LABEL}={ALWAYS}; remove the label from the template first",
            text(&protected["kind"]),
            text(&protected["metadata"]["name"])
        ))
    }

    /// Returns why a namespace may not be deleted.
    fn namespace_protection(&self, name: &str) -> Option<String> {
        if system_namespaces::NAMESPACES.contains(&name) {
            return Some("this namespace may not be deleted".to_owned());
        }
        if let Some(cluster) = names::cluster_of_namespace(name)
            && let Some(object) = self.store.get(&Key::new(fleet::resource(), None, cluster))
            && let Ok(object) = serde_json::from_slice::<Value>(&object.json)
            && object["metadata"]["deletionTimestamp"].is_null()
        {
            return Some(format!(
                "it holds the Works of the cluster {cluster}, and deleting them would empty that cluster; \
                 it is deleted with the Cluster"
            ));
        }
        let table = self.registry.table();
        let kinds = table.kinds.iter();
        let resources: BTreeSet<_> = kinds
            .filter(|kind| {
                kind.scope == KindScope::Namespaced && matches!(kind.storage, Storage::Stored)
            })
            .map(|kind| kind.resource())
            .collect();
        let mut scopes = resources
            .into_iter()
            .map(|resource| Scope::namespace(resource, name));
        scopes.find_map(|scope| self.protected_content(&scope))
    }

    /// Returns a message that names a protected object in `scope`, which would be deleted with its namespace or CRD.
    fn protected_content(&self, scope: &Scope) -> Option<String> {
        let is_protected = |object: &Object| {
            let mut labels = object.attributes.labels.iter();
            labels.any(|(key, value)| &**key == DELETION_PROTECTED_LABEL && &**value == ALWAYS)
        };
        let listing = self
            .store
            .list(scope, &ListQuery::default(), &is_protected)
            .ok()?;
        let key = &listing.objects.first()?.key;
        Some(format!(
            "{} {} would be deleted with it, and has the label {DELETION_PROTECTED_LABEL}={ALWAYS}; remove the label first",
            key.resource.plural(),
            key.path
        ))
    }
}
