//! Keeps the fields of a DNSZone that say where its records are, and warns of a GlobalEndpoint that will get none.

use evenkeel_api::{
    auth::{Admission, Attributes, UserInfo},
    status::StatusError,
};
use evenkeel_control_plane_workloads::traffic::{endpoints, zones};
use evenkeel_shared::{
    field::FieldError,
    traffic::{DNSZone, GROUP, GlobalEndpoint},
};
use evenkeel_store::{Key, ListQuery, Object, Resource, Scope, Store};
use evenkeel_traffic::zone::{self, Refusal};
use memchr::memmem;
use serde::de::DeserializeOwned;
use serde_json::Value;

use super::json::{items, text};

/// A change of these would leave the records behind. The namespace is unset for `rfc2136`, so the kind of output is kept too.
const IMMUTABLE: [&str; 2] = ["spec.zone", "spec.externalDNS.namespace"];

pub(crate) struct TrafficChecks(pub Store);

impl TrafficChecks {
    /// Returns the objects of a resource whose JSON has some text.
    fn list<T: DeserializeOwned>(&self, resource: Resource, text: &str) -> Vec<T> {
        let has_text = |one: &Object| memmem::find(&one.json, text.as_bytes()).is_some();
        let found = self
            .0
            .list(&Scope::all(resource), &ListQuery::default(), &has_text);
        let objects = found.iter().flat_map(|found| &found.objects);
        objects
            .filter_map(|one| serde_json::from_slice(&one.json).ok())
            .collect()
    }
}

impl Admission for TrafficChecks {
    fn admit(
        &self,
        _: &UserInfo,
        attributes: &Attributes,
        old: Option<&Value>,
        new: Option<&mut Value>,
    ) -> Result<(), StatusError> {
        let Some((old, new)) = old
            .zip(new)
            .filter(|_| attributes.group == GROUP && attributes.resource == "dnszones")
        else {
            return Ok(());
        };
        let changed = IMMUTABLE.into_iter().find_map(|path| {
            let pointer = format!("/{}", path.replace('.', "/"));
            let value = new.pointer(&pointer).unwrap_or(&Value::Null);
            let why = "field is immutable, as is the kind of output; create another DNSZone";
            (old.pointer(&pointer).unwrap_or(&Value::Null) != value)
                .then(|| FieldError::invalid(path, value, why))
        });
        changed.map_or(Ok(()), |error| {
            Err(StatusError::invalid(
                GROUP,
                DNSZone::KIND,
                &attributes.name,
                &[error],
            ))
        })
    }

    fn warnings(&self, attributes: &Attributes, object: &Value) -> Vec<String> {
        if attributes.group != GROUP
            || attributes.resource != "globalendpoints"
            || !attributes.subresource.is_empty()
        {
            return Vec::new();
        }
        let own = (
            attributes.namespace.as_str(),
            text(&object["metadata"]["name"]),
        );
        let (hostname, all) = (
            text(&object["spec"]["hostname"]),
            self.list::<DNSZone>(zones(), ""),
        );
        let is_taken = (self
            .list::<GlobalEndpoint>(endpoints(), &format!("\"{hostname}\""))
            .iter())
        .any(|one| {
            (one.namespace(), one.name()) != own
                && one
                    .status
                    .as_ref()
                    .is_some_and(|status| status.hostname == hostname)
        });
        let refusal = is_taken
            .then_some(Refusal::HostnameTaken)
            .or_else(|| zone::find(&all, (own.0, hostname), text(&object["status"]["zone"])).err());
        let mut warnings = Vec::from_iter(
            refusal.map(|one| format!("spec.hostname: {}", one.describe(own.0, hostname).1)),
        );
        for (index, name) in items(&object["spec"]["weighting"]["clusters"]) {
            if self
                .0
                .get(&Key::new(
                    Resource::new("cluster.karmada.io", "clusters"),
                    None,
                    text(name),
                ))
                .is_none()
            {
                warnings.push(format!(
                    "spec.weighting.clusters[{index}]: no cluster is named {name}"
                ));
            }
        }
        warnings
    }
}
