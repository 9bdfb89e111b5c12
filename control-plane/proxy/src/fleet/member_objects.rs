//! The objects of the `fleet` context that exist only in members: nodes, and the claims and Jobs that placed workloads have made.
//!
//! They are named `NAME@CLUSTER`, because clusters share such names, and because a plain name is that of a template. A list has the
//! control plane's own objects first.

use std::{
    collections::HashSet,
    sync::{
        Arc,
        atomic::{AtomicUsize, Ordering},
    },
};

use evenkeel_api::{
    auth::{Attributes, UserInfo},
    status::StatusError,
};
use evenkeel_control_plane_common::cache::fleet;
use evenkeel_member::proxy::stream;
use evenkeel_shared::well_known::MANAGED_LABEL;
use evenkeel_store::{ListQuery, Scope};
use futures::StreamExt as _;
use http::{Request, StatusCode, header};
use serde_json::{Value, json};

use super::{
    CONCURRENCY, FleetPods, Outcome, decode, escaped,
    format::Format,
    list::{self, MAX_LIST_BYTES, PAGE_SIZE},
    placed::Placements,
    related::required,
    respond,
    selection::{Selection, scope, unqualified},
};

#[derive(Clone, Copy, PartialEq, Eq)]
pub(crate) enum MemberKind {
    Node,
    Claim,
    Job,
}

impl MemberKind {
    const ALL: [Self; 3] = [Self::Node, Self::Claim, Self::Job];

    /// Returns the kind of a request that the members answer, at least in part.
    pub(crate) fn of(request: &Attributes) -> Option<Self> {
        let asked = (request.group.as_str(), request.resource.as_str());
        let kind = Self::ALL
            .into_iter()
            .find(|kind| kind.group_and_resource() == asked)?;
        let is_whole_list = request.verb == "list" && request.name.is_empty();
        let is_in_members = request.name.contains('@')
            || (kind == Self::Node && matches!(request.verb.as_str(), "get" | "list" | "watch"));
        (request.subresource.is_empty() && (is_whole_list || is_in_members)).then_some(kind)
    }

    /// Returns the kind of the one object in a member whose events a request selects.
    pub(super) fn of_events(request: &Attributes) -> Option<Self> {
        required(request, "involvedObject.name").filter(|name| name.contains('@'))?;
        let kind = required(request, "involvedObject.kind")?;
        Self::ALL
            .into_iter()
            .find(|known| known.api_version_and_kind().1 == kind)
    }

    const fn group_and_resource(self) -> (&'static str, &'static str) {
        match self {
            Self::Node => ("", "nodes"),
            Self::Claim => ("", "persistentvolumeclaims"),
            Self::Job => ("batch", "jobs"),
        }
    }

    const fn api_version_and_kind(self) -> (&'static str, &'static str) {
        match self {
            Self::Node => ("v1", "Node"),
            Self::Claim => ("v1", "PersistentVolumeClaim"),
            Self::Job => ("batch/v1", "Job"),
        }
    }
}

/// One read, as each member is asked for it.
struct Read<'a> {
    kind: MemberKind,
    request: &'a Attributes,
    format: Format,
    placements: Arc<Placements>,
    /// The columns of the control plane's Table. A member of another version may have others.
    columns: Vec<Value>,
    size: AtomicUsize,
}

fn collection_path(request: &Attributes, format: Format) -> String {
    let root = if request.group.is_empty() {
        "/api/v1"
    } else {
        "/apis/batch/v1"
    };
    let fields = if request.name.is_empty() {
        request.field_selector.clone().unwrap_or_default()
    } else {
        format!("metadata.name={}", unqualified(&request.name))
    };
    format!(
        "{root}{}/{}?{}&labelSelector={}&fieldSelector={}",
        scope(&request.namespace),
        request.resource,
        format.query(),
        escaped(request.label_selector.as_deref().unwrap_or_default()),
        escaped(&fields)
    )
}

fn take_items(list: &mut Value, field: &str) -> Vec<Value> {
    list[field].as_array_mut().map_or_default(std::mem::take)
}

impl Read<'_> {
    /// Gives an item the name `NAME@CLUSTER`, and a row the cells of the control plane's columns.
    fn adapt(&self, item: &mut Value, cluster: &str, member_columns: &[Value]) {
        let name = format!(
            "{}@{cluster}",
            self.format.metadata(item)["name"]
                .as_str()
                .unwrap_or_default()
        );
        self.format.annotate(item, cluster);
        self.format.set(item, "name", &name);
        if !self.format.is_table() {
            return;
        }
        let cell = |column: &Value| {
            if column["name"] == "Name" {
                return json!(name);
            }
            let index = member_columns
                .iter()
                .position(|theirs| theirs["name"] == column["name"]);
            index.map_or_else(|| json!(""), |index| item["cells"][index].clone())
        };
        let cells: Vec<_> = self.columns.iter().map(cell).collect();
        item["cells"] = cells.into();
    }
}

impl FleetPods {
    pub(super) async fn member_objects(
        &self,
        kind: MemberKind,
        user: Arc<UserInfo>,
        request: &Attributes,
        format: Format,
    ) -> Outcome {
        if !matches!(request.verb.as_str(), "get" | "list") {
            let why = format!(
                "the {} of members can be read in the fleet context, but not watched or changed; use the context of their cluster",
                request.resource
            );
            return Err(StatusError::new(
                StatusCode::METHOD_NOT_ALLOWED,
                "MethodNotAllowed",
                why,
            ));
        }
        // The control plane's list also provides the envelope and the columns.
        let own = Request::get(collection_path(request, format))
            .header(header::ACCEPT, format.accept(true))
            .body(stream::whole(""))
            .map_err(|error| StatusError::bad_request(error.to_string()))?;
        let own = self.server.answer_as(user, own).await.map(stream::boxed);
        if !own.status().is_success() {
            return Ok(own);
        }
        let mut list = decode(own.into_body()).await?;
        let mut items = take_items(&mut list, format.items_field());
        if !request.name.is_empty() {
            items.clear();
        }

        let read = &Read {
            kind,
            request,
            format,
            placements: self.index.read(&request.namespace),
            columns: list["columnDefinitions"]
                .as_array()
                .cloned()
                .unwrap_or_default(),
            size: AtomicUsize::new(0),
        };
        let clusters = self.clusters_to_ask(read);
        let requests: Vec<_> = clusters
            .iter()
            .map(|cluster| async move { (cluster.clone(), self.objects_in(cluster, read).await) })
            .collect();
        let mut failures = Vec::new();
        for (cluster, result) in futures::stream::iter(requests)
            .buffered(CONCURRENCY)
            .collect::<Vec<_>>()
            .await
        {
            match result {
                Ok(found) => items.extend(found),
                Err(error) => failures.push((cluster, error)),
            }
        }
        // Templates can be listed while every member is away, but a request that is invalid or too large fails.
        let is_of_members_alone = kind == MemberKind::Node || !request.name.is_empty();
        list::check(
            &failures,
            clusters.len() + usize::from(!is_of_members_alone),
        )?;
        if request.verb == "get" && items.len() != 1 {
            return Err(not_one(request, items.len()));
        }
        if request.verb == "get" && !format.is_table() {
            let mut object = items.remove(0);
            let (api_version, kind) = kind.api_version_and_kind();
            if format == Format::Pods {
                object["apiVersion"] = api_version.into();
                object["kind"] = kind.into();
            }
            return Ok(respond(stream::whole(object.to_string()), &failures));
        }
        list[format.items_field()] = items.into();
        Ok(respond(stream::whole(list.to_string()), &failures))
    }

    /// Returns the events at a `path` in the member of an object `NAME@CLUSTER`, if the user may read that object.
    pub(super) async fn events_of(
        &self,
        kind: MemberKind,
        user: Arc<UserInfo>,
        object: (&str, &str),
        path: &str,
        format: Format,
    ) -> Result<Vec<Value>, StatusError> {
        let (namespace, name) = object;
        let (group, resource) = kind.group_and_resource();
        let request = Attributes {
            verb: "get".to_owned(),
            group: group.to_owned(),
            resource: resource.to_owned(),
            namespace: if kind == MemberKind::Node {
                ""
            } else {
                namespace
            }
            .to_owned(),
            name: name.to_owned(),
            ..Attributes::default()
        };
        if !self
            .member_objects(kind, user, &request, Format::Metadata)
            .await?
            .status()
            .is_success()
        {
            return Ok(Vec::new());
        }
        let (_, cluster) = name.split_once('@').unwrap_or_default();
        let mut events = self.get(cluster, path, format.accept(true)).await?;
        Ok(take_items(&mut events, format.items_field()))
    }

    fn clusters_to_ask(&self, read: &Read<'_>) -> Vec<String> {
        let mut clusters = read.placements.clusters();
        if read.kind == MemberKind::Node {
            let all = self.server.store().list(
                &Scope::all(fleet::resource()),
                &ListQuery::default(),
                &|_| true,
            );
            let all = all.map_or_default(|listing| listing.objects);
            clusters = all
                .iter()
                .map(|cluster| cluster.key.name().to_owned())
                .collect();
        }
        if let Some((_, only)) = read.request.name.split_once('@') {
            clusters.retain(|cluster| cluster == only);
        }
        clusters
    }

    async fn objects_in(&self, cluster: &str, read: &Read<'_>) -> Result<Vec<Value>, StatusError> {
        let format = read.format;
        let mut mounted = None;
        let mut found = Vec::new();
        let mut token = String::new();
        loop {
            if read.size.load(Ordering::Relaxed) > MAX_LIST_BYTES {
                return Err(list::too_large());
            }
            let path = format!(
                "{}&limit={PAGE_SIZE}&continue={}",
                collection_path(read.request, format),
                escaped(&token)
            );
            let mut page = self.get(cluster, &path, format.accept(true)).await?;
            let columns = take_items(&mut page, "columnDefinitions");
            for mut item in take_items(&mut page, format.items_field()) {
                if !self
                    .is_shown(cluster, read, format.metadata(&item), &mut mounted)
                    .await?
                {
                    continue;
                }
                read.adapt(&mut item, cluster, &columns);
                if read
                    .size
                    .fetch_add(item.to_string().len(), Ordering::Relaxed)
                    > MAX_LIST_BYTES
                {
                    return Err(list::too_large());
                }
                found.push(item);
            }
            match page["metadata"]["continue"].as_str() {
                None | Some("") => return Ok(found),
                Some(next) => next.clone_into(&mut token),
            }
        }
    }

    /// Returns whether a placed workload refers to an object. `mounted` keeps the cluster's mounted claims for the next call.
    async fn is_shown(
        &self,
        cluster: &str,
        read: &Read<'_>,
        metadata: &Value,
        mounted: &mut Option<HashSet<[Value; 2]>>,
    ) -> Result<bool, StatusError> {
        if read.kind == MemberKind::Node {
            return Ok(true);
        }
        // A delivered object is listed as its template.
        if metadata["labels"][MANAGED_LABEL] == "true" && metadata["ownerReferences"][0].is_null() {
            return Ok(false);
        }
        if self.is_placed(&read.placements, cluster, metadata).await? {
            return Ok(true);
        }
        if read.kind != MemberKind::Claim {
            return Ok(false);
        }
        // By default, a StatefulSet does not own its claims.
        if mounted.is_none() {
            *mounted = Some(self.mounted_claims(cluster, read).await?);
        }
        let claim = [metadata["namespace"].clone(), metadata["name"].clone()];
        Ok(mounted.as_ref().is_some_and(|all| all.contains(&claim)))
    }

    /// Returns the namespace and the name of each claim that a visible pod mounts.
    async fn mounted_claims(
        &self,
        cluster: &str,
        read: &Read<'_>,
    ) -> Result<HashSet<[Value; 2]>, StatusError> {
        let all_pods = Attributes {
            namespace: read.request.namespace.clone(),
            ..Attributes::default()
        };
        let selection = Selection::new(&self.index, &all_pods, Format::Pods);
        let mut claims = HashSet::new();
        for text in self
            .list_in(cluster, &selection, &read.placements, &read.size)
            .await?
            .items
        {
            let pod: Value = serde_json::from_str(&text).unwrap_or_default();
            for volume in pod["spec"]["volumes"].as_array().into_iter().flatten() {
                claims.insert([
                    pod["metadata"]["namespace"].clone(),
                    volume["persistentVolumeClaim"]["claimName"].clone(),
                ]);
            }
        }
        Ok(claims)
    }
}

fn not_one(request: &Attributes, count: usize) -> StatusError {
    let name = &request.name;
    if count == 0 {
        return StatusError::not_found(&request.group, &request.resource, name);
    }
    let why =
        format!("several clusters have one of the name {name}; name one as in {name}@CLUSTER");
    StatusError::new(StatusCode::CONFLICT, "Conflict", why)
}
