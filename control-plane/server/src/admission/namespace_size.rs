//! Limits the number and the bytes of the objects in one namespace. Every object is held in memory, so one team could use up all of it.
//! No namespace grows once the memory budget is used up.

use std::{
    collections::{BTreeSet, HashMap},
    sync::Arc,
    time::Duration,
};

use evenkeel_api::{
    auth::{Admission, Attributes, UserInfo},
    kind::{KindScope, Registry, Storage},
    server::memory::MemoryBudget,
    status::StatusError,
};
use evenkeel_shared::{names, well_known::CONTROL_PLANE_MANAGER};
use evenkeel_store::{Handle, ListQuery, Resource, Scope, Store};
use parking_lot::Mutex;
use serde_json::Value;
use tokio::time::Instant;

/// How long a count is added to. It misses the writes of controllers and of other replicas.
const COUNT_LIFETIME: Duration = Duration::from_secs(10);
/// The least time between two counts of a namespace that is full. A count misses deletions too.
const FULL_COUNT_LIFETIME: Duration = Duration::from_millis(250);

/// The objects of a namespace, or the limit on them. A limit of 0 is none.
#[derive(Clone, Copy, Debug, Default)]
pub struct NamespaceSize {
    pub objects: usize,
    pub bytes: usize,
}

pub(crate) struct NamespaceLimit {
    pub store: Store,
    pub registry: Arc<Registry>,
    pub limit: NamespaceSize,
    pub memory: Arc<MemoryBudget>,
    /// The size of each namespace that has lately been written to, and the time at which it was counted.
    pub sizes: Mutex<HashMap<String, (NamespaceSize, Instant)>>,
}

/// Returns about the length of a value's JSON.
fn size(value: &Value) -> usize {
    match value {
        Value::String(text) => text.len() + 3,
        Value::Array(items) => 2 + items.iter().map(size).sum::<usize>(),
        Value::Object(fields) => {
            2 + fields
                .iter()
                .map(|(name, field)| name.len() + 3 + size(field))
                .sum::<usize>()
        }
        _ => 5,
    }
}

impl NamespaceLimit {
    fn count(&self, namespace: &str) -> NamespaceSize {
        let table = self.registry.table();
        let stored = (table.kinds.iter()).filter(|kind| {
            kind.scope == KindScope::Namespaced && matches!(kind.storage, Storage::Stored)
        });
        let mut sum = NamespaceSize::default();
        for resource in stored.map(|kind| kind.resource()).collect::<BTreeSet<_>>() {
            if let Ok(listing) = self.store.list_handles(
                &Scope::namespace(resource, namespace),
                &ListQuery::default(),
                &|_| true,
            ) {
                sum.objects += listing.handles.len();
                sum.bytes += listing.handles.iter().map(Handle::json_len).sum::<usize>();
            }
        }
        sum
    }

    /// Names the limit that a namespace would pass.
    fn excess(&self, size: NamespaceSize, added: NamespaceSize) -> Option<String> {
        [
            (
                size.objects,
                added.objects,
                self.limit.objects,
                "objects",
                "--max-objects-per-namespace",
            ),
            (
                size.bytes,
                added.bytes,
                self.limit.bytes,
                "bytes of objects",
                "--max-bytes-per-namespace",
            ),
        ]
        .into_iter()
        .find(|(has, added, limit, ..)| *limit > 0 && *added > 0 && has + added > *limit)
        .map(|(.., limit, what, flag)| {
            format!("its namespace may hold {limit} {what} ({flag}); delete some first")
        })
    }
}

impl Admission for NamespaceLimit {
    fn admit(
        &self,
        user: &UserInfo,
        attributes: &Attributes,
        old: Option<&Value>,
        new: Option<&mut Value>,
    ) -> Result<(), StatusError> {
        let namespace = &attributes.namespace;
        let is_exempt = namespace.is_empty()
            || user.name == CONTROL_PLANE_MANAGER
            || names::is_reserved_namespace(namespace)
            || !attributes.subresource.is_empty();
        let Some(new) =
            new.filter(|new| !is_exempt && new["metadata"]["deletionTimestamp"].is_null())
        else {
            return Ok(());
        };
        let added = NamespaceSize {
            objects: old.is_none().into(),
            bytes: size(new).saturating_sub(old.map_or(0, size)),
        };
        let kind = (self
            .registry
            .table()
            .find_resource(&Resource::new(&attributes.group, &attributes.resource)))
        .cloned();
        if added.bytes == 0
            || !kind.is_some_and(|kind| {
                kind.scope == KindScope::Namespaced && matches!(kind.storage, Storage::Stored)
            })
        {
            return Ok(());
        }
        let known = self
            .sizes
            .lock()
            .get(namespace)
            .copied()
            .filter(|(size, at)| {
                at.elapsed()
                    < if self.excess(*size, added).is_some() {
                        FULL_COUNT_LIFETIME
                    } else {
                        COUNT_LIFETIME
                    }
            });
        let counted = known
            .is_none()
            .then(|| (self.count(namespace), Instant::now()));
        let mut sizes = self.sizes.lock();
        if let Some(counted) = counted {
            if sizes.len() == sizes.capacity() {
                sizes.retain(|_, (_, at)| at.elapsed() < COUNT_LIFETIME);
            }
            sizes.insert(namespace.clone(), counted);
        }
        let Some((size, _)) = sizes.get_mut(namespace) else {
            return Ok(());
        };
        let excess = self.excess(*size, added);
        if let Some(why) = excess.or_else(|| self.memory.check_growth(added.bytes).err()) {
            return Err(StatusError::forbidden(
                &attributes.group,
                &attributes.resource,
                &attributes.name,
                &why,
            ));
        }
        size.objects += added.objects;
        size.bytes += added.bytes;
        Ok(())
    }
}
