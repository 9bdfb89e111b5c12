//! Finds the template that a request names, and says where it runs and why.

use std::sync::Arc;

use evenkeel_api::{
    kind::{Kind, KindScope},
    request::query::Query,
    status::StatusError,
};
use evenkeel_control_plane_common::{cache::fleet, clock, permission::Permission};
use evenkeel_explain::copies::{self, ClusterReport};
use evenkeel_planner::{
    input::Snapshot,
    objects::{binding, skipped},
};
use evenkeel_render::template::is_template_kind;
use evenkeel_shared::{
    explanation::ExplanationStatus, moves::UNAPPROVED_ANNOTATION, rollout, state::WorkloadState,
};
use evenkeel_store::{Key, Resource};
use http::StatusCode;
use serde::{Deserialize, Serialize};
use serde_json::Value;

use crate::{
    Reader,
    autoscaling::AutoscalerReport,
    census::{LOST_POLICY, NO_POLICY, Summary, bindings},
    next_step::next_step,
    traffic::TrafficReport,
};

/// What runs where.
#[derive(Clone, Debug, Default, Serialize, Deserialize)]
#[serde(default, rename_all = "camelCase")]
pub struct WorkloadReport {
    #[serde(flatten)]
    pub summary: Summary,
    pub next_step: String,
    /// The replicas that are placed. Those that a move has yet to remove do not count.
    pub replicas: i64,
    /// Whether the user may read the template, and not only its binding.
    pub is_readable: bool,
    /// The stages of its RolloutStrategy, in order.
    pub stages: Vec<String>,
    /// The latest revision of its staged rollout.
    pub revision: Option<i64>,
    /// The stage that waits for an approval of that revision.
    pub waiting_stage: Option<String>,
    /// The stage that the revision is in or before, while it can be rejected.
    pub running_stage: Option<String>,
    pub clusters: Vec<ClusterReport>,
    pub traffic: Vec<TrafficReport>,
    pub autoscalers: Vec<AutoscalerReport>,
}

/// Why a template is in some clusters, and not in the others.
#[derive(Clone, Debug, Default, Serialize, Deserialize)]
#[serde(default, rename_all = "camelCase")]
pub struct Reasons {
    pub summary: String,
    pub groups: Vec<ReasonGroup>,
    pub autoscalers: Vec<AutoscalerReport>,
}

#[derive(Clone, Debug, Default, Serialize, Deserialize)]
#[serde(default, rename_all = "camelCase")]
pub struct ReasonGroup {
    /// Whether the template is in these clusters.
    pub is_placed: bool,
    pub clusters: Vec<String>,
    /// The number of clusters, of which a large group names only the first.
    pub count: i64,
    pub reason: String,
}

/// A template whose state the user may read.
pub(super) struct Workload<'a> {
    pub reader: &'a Reader<'a>,
    pub kind: Arc<Kind>,
    pub key: Key,
    /// Whether the user may also read its content: its images and its changes.
    pub is_readable: bool,
}

pub(super) fn not_found(message: String) -> StatusError {
    StatusError::new(StatusCode::NOT_FOUND, "NotFound", message)
}

/// Returns whether a user may approve the rollout that a template has, and so has to see what it changes.
pub(super) fn is_approver(reader: &Reader<'_>, one: &Summary) -> bool {
    let (namespace, prefix) = (
        &one.namespace,
        if one.namespace.is_empty() {
            "cluster"
        } else {
            ""
        },
    );
    let resource = |plural: &str| Resource::new(rollout::GROUP, &format!("{prefix}{plural}"));
    let rollout = Key::new(
        resource("stagedrollouts"),
        Some(&**namespace).filter(|name| !name.is_empty()),
        &one.binding,
    );
    reader.reports.census.store.get(&rollout).is_some()
        && reader.may("create", &resource("rolloutapprovals"), namespace, "")
        && reader.may("get", &rollout.resource, namespace, &one.binding)
}

/// Returns the kind that kubectl would take a word such as `deploy` or `certificates.cert-manager.io` for.
fn kind_named(reader: &Reader<'_>, word: &str) -> Result<Arc<Kind>, StatusError> {
    let (table, word) = (reader.reports.census.registry.table(), word.to_lowercase());
    let (name, group) = word
        .split_once('.')
        .map_or((&*word, None), |(name, group)| (name, Some(group)));
    let named = table.kinds.iter().filter(|kind| {
        ([kind.plural, kind.singular].contains(&name)
            || kind.short_names.contains(&name)
            || kind.kind.eq_ignore_ascii_case(name))
            && group.is_none_or(|group| {
                group == kind.group || group.split_once('.') == Some((kind.version, kind.group))
            })
    });
    let kind = named
        .min_by_key(|kind| kind.custom)
        .and_then(|kind| table.find_resource(&kind.resource()));
    match kind {
        Some(kind) if is_template_kind(kind.group, kind.kind) => Ok(Arc::clone(kind)),
        Some(kind) => Err(StatusError::bad_request(format!(
            "a {} is not propagated by policies",
            kind.kind
        ))),
        None => Err(not_found(format!(
            "the server has no resource type {word:?}"
        ))),
    }
}

impl<'a> Workload<'a> {
    /// Finds the template of the parameters `namespace` and `name`, which is `TYPE/NAME` or the name of a binding.
    pub(crate) fn find(reader: &'a Reader<'a>, query: &Query) -> Result<Self, StatusError> {
        let (census, namespace, name) = (
            &reader.reports.census,
            query.text("namespace"),
            query.text("name"),
        );
        if let Some((kind, name)) = name.split_once('/') {
            let kind = kind_named(reader, kind)?;
            let namespace = (kind.scope == KindScope::Namespaced).then_some(namespace);
            if namespace == Some("") {
                return Err(StatusError::bad_request(format!(
                    "a {} needs a namespace",
                    kind.kind
                )));
            }
            return Self::open(reader, Key::new(kind.resource(), namespace, name), kind);
        }
        let table = census.registry.table();
        let bound = [namespace, ""].into_iter().find_map(|namespace| {
            let scope = Some(namespace).filter(|name| !name.is_empty());
            let binding = census
                .store
                .get(&Key::new(bindings(namespace), scope, name))?;
            let summary = Summary::of(&serde_json::from_slice(&binding.json).ok()?);
            let kind = table.find_kind(&summary.group, &summary.kind)?;
            Some(Self::open(
                reader,
                Key::new(kind.resource(), scope, &summary.name),
                Arc::clone(kind),
            ))
        });
        // A user without rights does not learn which bindings exist.
        bound.filter(|found| !found.as_ref().is_err_and(|error| error.code == StatusCode::FORBIDDEN)).unwrap_or_else(|| {
            Err(not_found(format!(
                "no binding that you may read is named {name:?}; name the template as TYPE/NAME, such as deploy/{name}"
            )))
        })
    }

    pub(crate) fn open(
        reader: &'a Reader<'a>,
        key: Key,
        kind: Arc<Kind>,
    ) -> Result<Self, StatusError> {
        let (namespace, name) = (key.namespace().unwrap_or_default(), key.name());
        let permission = Permission {
            verb: "get",
            group: kind.group,
            resource: kind.plural,
            namespace,
            name,
        };
        let Err(why) = permission.require(&reader.reports.authorizers, reader.user) else {
            return Ok(Self {
                reader,
                kind,
                key,
                is_readable: true,
            });
        };
        let bound = reader.scheduler()?.inspect(&kind, &key, |snapshot, _| {
            snapshot
                .binding
                .as_ref()
                .map(|binding| Summary::of(binding))
        })?;
        let is_readable = bound.as_ref().is_some_and(|one| is_approver(reader, one));
        if is_readable
            || bound
                .is_some_and(|one| reader.may("get", &bindings(namespace), namespace, &one.binding))
        {
            return Ok(Self {
                reader,
                kind,
                key,
                is_readable,
            });
        }
        Err(StatusError::forbidden(kind.group, kind.plural, name, &why))
    }

    /// Calls `read` with the planner's snapshot and the template's state. Fails if neither the template nor its binding exists.
    pub(crate) fn inspect<T>(
        &self,
        read: impl FnOnce(&Snapshot<'_>, Summary) -> T,
    ) -> Result<T, StatusError> {
        let (namespace, name) = (self.key.namespace().unwrap_or_default(), self.key.name());
        let found =
            self.reader
                .scheduler()?
                .inspect(&self.kind, &self.key, |snapshot, deferred| {
                    let unbound = || Summary {
                        group: self.kind.group.to_owned(),
                        kind: self.kind.kind.to_owned(),
                        namespace: namespace.to_owned(),
                        name: name.to_owned(),
                        state: WorkloadState::NoPolicy,
                        message: match deferred {
                            _ if snapshot.skipped.contains(namespace) => format!(
                                "It runs in no cluster, because {}.",
                                skipped::explanation(namespace)
                            ),
                            Some(policy) => format!(
                                "The policy {policy} is Lazy, and claims it when it is next edited."
                            ),
                            None => NO_POLICY.to_owned(),
                        },
                        ..Summary::default()
                    };
                    let summary = (snapshot
                        .binding
                        .as_ref()
                        .map(|binding| Summary::of(binding)))
                    .or_else(|| snapshot.template.map(|_| unbound()))?;
                    Some(read(snapshot, summary))
                })?;
        let place = if namespace.is_empty() {
            String::new()
        } else {
            format!(" in the namespace {namespace:?}")
        };
        found.ok_or_else(|| not_found(format!("{} {name:?} not found{place}", self.kind.plural)))
    }

    pub(crate) fn require_content(&self) -> Result<(), StatusError> {
        let forbidden = || {
            StatusError::forbidden(
                self.kind.group,
                self.kind.plural,
                self.key.name(),
                "you may read only its binding",
            )
        };
        self.is_readable.then_some(()).ok_or_else(forbidden)
    }

    pub(crate) fn report(&self) -> Result<WorkloadReport, StatusError> {
        Ok(WorkloadReport {
            autoscalers: self.autoscalers(),
            traffic: self.traffic(),
            ..self.inspect(|snapshot, summary| self.report_of(snapshot, summary))?
        })
    }

    pub(crate) fn report_of(
        &self,
        snapshot: &Snapshot<'_>,
        mut summary: Summary,
    ) -> WorkloadReport {
        if summary.has_lost_policy && summary.message.is_empty() {
            LOST_POLICY.clone_into(&mut summary.message);
        }
        let stored = snapshot.rollout.own.stored.as_ref();
        let status = stored.and_then(|stored| stored.status.as_ref());
        // After a rollout, a stage that was left out may still lack its approval.
        let left_out = || {
            let stages = stored?
                .metadata
                .annotations
                .as_ref()?
                .get(UNAPPROVED_ANNOTATION)?;
            let stable = status?.stable_revision;
            let withheld = status?
                .clusters
                .iter()
                .filter(|cluster| cluster.revision < stable);
            withheld
                .map(|cluster| &cluster.stage)
                .find(|stage| stages.split(',').any(|one| one == *stage))
                .cloned()
        };
        let awaited = status.filter(|status| snapshot.rollout.own.awaits_approval(status));
        let running_stage = status
            .filter(|status| status.is_running())
            .and_then(|status| {
                let stages = &snapshot.rollout.own.strategy.as_ref()?.stages;
                Some(
                    stages
                        .iter()
                        .find(|stage| stage.name == status.stage)
                        .or(stages.first())?
                        .name
                        .clone(),
                )
            });
        let mut clusters = copies::clusters(snapshot);
        for cluster in &mut clusters {
            if !self.is_readable {
                cluster.running.images.clear();
                cluster.overrides.clear();
                cluster.sent.iter_mut().for_each(|sent| sent.images.clear());
            }
            let member = self.reader.reports.clusters.get(&cluster.name);
            let ready = member.as_ref().and_then(|member| member.ready.as_ref());
            cluster.seen_before = ready
                .filter(|ready| ready.status != "True")
                .map(|ready| ready.last_transition_time.0);
        }
        let strategy = snapshot.rollout.own.strategy.as_ref();
        WorkloadReport {
            next_step: next_step(&summary, clock::now()).unwrap_or_default(),
            summary,
            replicas: snapshot
                .binding
                .as_ref()
                .map_or(0, |bound| binding::total(&bound.spec.clusters)),
            is_readable: self.is_readable,
            stages: strategy.map_or_default(|strategy| {
                strategy
                    .stages
                    .iter()
                    .map(|stage| stage.name.clone())
                    .collect()
            }),
            revision: status.map(|status| status.revision),
            waiting_stage: awaited.map(|status| status.stage.clone()).or_else(|| {
                left_out().filter(|_| status.is_some_and(|one| one.revision == one.stable_revision))
            }),
            running_stage,
            clusters,
            autoscalers: Vec::new(),
            traffic: Vec::new(),
        }
    }

    pub(crate) fn manifest(&self, cluster: &str) -> Result<Value, StatusError> {
        self.require_content()?;
        self.inspect(|snapshot, _| copies::manifest(snapshot, cluster))?
            .ok_or_else(|| not_found(format!("the cluster {cluster:?} has no manifest of it")))
    }

    /// Explains the placement in one cluster, or in all if `cluster` is empty.
    pub(crate) fn why(&self, cluster: &str) -> Result<Reasons, StatusError> {
        let ((summary, reports), store) = (
            self.inspect(|snapshot, summary| (summary, copies::clusters(snapshot)))?,
            &self.reader.reports.census.store,
        );
        let binding = store.get(&Key::new(
            bindings(&summary.namespace),
            self.key.namespace(),
            &summary.binding,
        ));
        let explanation = (binding.as_ref())
            .map(|binding| self.reader.scheduler()?.explain(binding))
            .transpose()?
            .flatten();
        let Some(mut status) =
            explanation.and_then(|one| ExplanationStatus::deserialize(&one["status"]).ok())
        else {
            return Ok(Reasons {
                summary: summary.message,
                groups: Vec::new(),
                autoscalers: self.autoscalers(),
            });
        };
        if let Some(binding) = binding.and_then(|one| serde_json::from_slice(&one.json).ok()) {
            let view = |name: &str| Some(Arc::clone(&self.reader.reports.clusters.get(name)?.view));
            super::why::add_details(&mut status, &binding, view);
        }
        super::why::add_state(&mut status, &summary, &reports);
        let placed = status.clusters.into_iter().map(|one| ReasonGroup {
            is_placed: true,
            clusters: vec![one.name],
            count: 1,
            reason: one.reason,
        });
        let others = status
            .others
            .into_iter()
            .map(|group| (String::new(), group));
        let tried = status.tried.into_iter().flat_map(|term| {
            let prefix = format!(
                "under the affinity {}, which was tried first and failed ({}): ",
                term.name,
                term.reason.trim_end_matches('.')
            );
            term.clusters
                .into_iter()
                .filter(|_| !cluster.is_empty())
                .map(move |group| (prefix.clone(), group))
        });
        let unplaced = others.chain(tried).map(|(prefix, group)| ReasonGroup {
            is_placed: false,
            clusters: group.names,
            count: group.count,
            reason: format!("{prefix}{}", group.reason),
        });
        let mut groups: Vec<_> = placed.chain(unplaced).collect();
        if !cluster.is_empty() {
            groups.retain(|group| group.clusters.iter().any(|name| name == cluster));
            for group in &mut groups {
                (group.clusters, group.count) = (vec![cluster.to_owned()], 1);
            }
            if groups.is_empty()
                && store
                    .get(&Key::new(fleet::resource(), None, cluster))
                    .is_none()
            {
                return Err(not_found(format!("the fleet has no cluster {cluster:?}")));
            }
        }
        Ok(Reasons {
            summary: status.summary,
            groups,
            autoscalers: self.autoscalers(),
        })
    }
}
