//! Enforces the stored policies on the server's writes. They are read from the store, so a new one applies to the very next write.

use std::{collections::HashMap, sync::Arc};

use evenkeel_store::{Handle, Key, ListQuery, Resource, Revision, Scope, Store};
use parking_lot::Mutex;
use serde_json::Value;

use super::{BINDINGS, GROUP, Objects, POLICIES, Policies, Request, policy::Policy};
use crate::{
    auth::{Authorizer, UserInfo, chain},
    kind::{Kind, KindScope},
    object::encode,
    server::{Server, verb::ResourceRequest},
    status::StatusError,
    structural::cel::session::Functions,
};

/// The policies as they were compiled last.
struct Compiled {
    /// The revisions of all policies and bindings.
    revisions: Vec<Revision>,
    /// Each policy by its name and revision, so that the edit of one does not compile all.
    each: HashMap<(Key, Revision), Arc<Policy>>,
    policies: Arc<Policies>,
}

pub(crate) struct Enforcer {
    is_exempt: fn(&UserInfo) -> bool,
    functions: Arc<Functions>,
    compiled: Mutex<Option<Compiled>>,
}

fn stored(store: &Store, scope: &Scope) -> Vec<Handle> {
    let listing = store.list_handles(scope, &ListQuery::default(), &|_| true);
    listing.map_or_default(|listing| listing.handles)
}

fn decoded(handle: &Handle) -> Value {
    serde_json::from_slice(&handle.object().json).unwrap_or_default()
}

impl Enforcer {
    pub(crate) fn new(
        authorizers: Vec<Arc<dyn Authorizer>>,
        is_exempt: fn(&UserInfo) -> bool,
    ) -> Self {
        let functions = Functions::new(Arc::new(move |user, attributes| {
            let decision = chain::authorize(&authorizers, user, attributes);
            (decision.allowed, decision.reason)
        }));
        Self {
            is_exempt,
            functions: Arc::new(functions),
            compiled: Mutex::default(),
        }
    }

    fn policies(&self, store: &Store) -> Option<Arc<Policies>> {
        let bindings = stored(store, &Scope::all(Resource::new(GROUP, BINDINGS)));
        if bindings.is_empty() {
            return None;
        }
        let policies = stored(store, &Scope::all(Resource::new(GROUP, POLICIES)));
        let revisions: Vec<_> = policies
            .iter()
            .chain(&bindings)
            .map(Handle::revision)
            .collect();
        let mut compiled = self.compiled.lock();
        if let Some(current) = &*compiled
            && current.revisions == revisions
        {
            return Some(Arc::clone(&current.policies));
        }
        let mut earlier = compiled.take().map_or_default(|earlier| earlier.each);
        let mut each = HashMap::new();
        let in_order = policies.iter().map(|handle| {
            let version = (handle.key().clone(), handle.revision());
            let policy = earlier
                .remove(&version)
                .unwrap_or_else(|| Arc::new(Policy::compile(&decoded(handle))));
            each.insert(version, Arc::clone(&policy));
            policy
        });
        let bindings: Vec<_> = bindings.iter().map(decoded).collect();
        let bound = Arc::new(Policies::bind(
            in_order,
            &bindings,
            Arc::clone(&self.functions),
        ));
        *compiled = Some(Compiled {
            revisions,
            each,
            policies: Arc::clone(&bound),
        });
        Some(bound)
    }
}

/// The policies that concern one write.
pub(crate) struct Review<'a> {
    server: &'a Server,
    call: &'a ResourceRequest,
    request: Request<'a>,
    policies: Arc<Policies>,
}

impl<'a> Review<'a> {
    /// Returns `None` if no policy names the resource of a write, or if its author is exempt.
    pub(crate) fn of(
        server: &'a Server,
        call: &'a ResourceRequest,
        operation: &'a str,
        name: &'a str,
    ) -> Option<Self> {
        let enforcer = server.admission_policies()?;
        if !call.is_external || (enforcer.is_exempt)(&call.user) {
            return None;
        }
        let policies = enforcer.policies(server.store())?;
        let request = Request {
            user: &call.user,
            operation,
            group: call.kind.group,
            version: call.kind.version,
            resource: call.kind.plural,
            subresource: call.subresource.as_deref().unwrap_or_default(),
            namespace: call.namespace.as_deref().unwrap_or_default(),
            name,
            object: &Value::Null,
            old_object: &Value::Null,
            options: &Value::Null,
        };
        if !policies.concern(&request) {
            return None;
        }
        Some(Self {
            server,
            call,
            request,
            policies,
        })
    }

    /// Returns the warnings for the response, or the denial.
    pub(crate) fn run(
        &self,
        object: &Value,
        old_object: &Value,
        options: &Value,
    ) -> Result<Vec<String>, StatusError> {
        let request = Request {
            object,
            old_object,
            options,
            ..self.request
        };
        let verdict = self.policies.review(&request, self);
        if let Some(annotations) = &self.call.audit_annotations {
            annotations.lock().extend(verdict.audit_annotations());
        }
        match verdict.denial {
            Some(denial) => Err(denial.with_warnings(verdict.warnings)),
            None => Ok(verdict.warnings),
        }
    }

    fn kind(&self, api_version: &str, name: &str) -> Option<Arc<Kind>> {
        let (group, version) = api_version.split_once('/').unwrap_or(("", api_version));
        let table = self.server.registry().table();
        let plural = table.find_kind(group, name)?.plural;
        table.find(group, version, plural).cloned()
    }
}

impl Objects for Review<'_> {
    fn is_namespaced(&self, api_version: &str, kind: &str) -> Option<bool> {
        Some(self.kind(api_version, kind)?.scope == KindScope::Namespaced)
    }

    fn find(&self, api_version: &str, kind: &str, namespace: &str, name: &str) -> Vec<Value> {
        let Some(kind) = self.kind(api_version, kind) else {
            return Vec::new();
        };
        let scope = match (namespace, name) {
            ("", "") => Scope::all(kind.resource()),
            (_, "") => Scope::namespace(kind.resource(), namespace),
            ("", _) => Scope::object(&Key::new(kind.resource(), None, name)),
            _ => Scope::object(&Key::new(kind.resource(), Some(namespace), name)),
        };
        let handles = stored(self.server.store(), &scope);
        let decode = |handle: &Handle| encode::decode(&handle.object(), &kind);
        handles.iter().map(decode).collect()
    }

    fn in_version(&self, request: &Request<'_>, object: &Value, version: &str) -> Option<Value> {
        let table = self.server.registry().table();
        let target = table.find(request.group, version, request.resource)?;
        let mut converted = object.clone();
        // A Scale has one version, whichever its workload is asked for in.
        if object.is_null() || request.subresource == "scale" {
            return Some(converted);
        }
        if let Some(conversion) = &self.call.kind.conversion {
            conversion.store(&mut converted);
            converted["apiVersion"] = conversion.storage_version().into();
        }
        if let Some(conversion) = &target.conversion {
            conversion.read(&mut converted);
        }
        converted["apiVersion"] = target.api_version().into();
        Some(converted)
    }
}
