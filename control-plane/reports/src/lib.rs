//! Answers the daily questions at `/evenkeel/reports`, for the commands and for the web UI.
//!
//! - [`census`]: the state of every template, which the metrics and the policies' tables count too
//! - [`status`]: what needs attention; `next_step`: what to do about a template
//! - `clusters`, `hosted`, [`upgrades`], `agent_upgrades`: the one state of each, with its cause
//! - [`workload`], [`application`], [`listing`]: what runs where, and why; `search` filters the lists
//! - [`autoscaling`]: what the autoscalers measure and decide
//! - [`traffic`]: where the requests go
//! - `accidents`: leftovers, second agents and a failing store
//! - [`stops`], `pending`: the pauses, and what would change after them
//! - [`revisions`]: what changed; `template`: what a workload can return to
//! - [`release`]: the rollouts that take one decision
//! - [`live`]: how the members differ from their manifests
//! - [`drain`]: what a drain would do
//!
//! Any user may ask. An answer has only what RBAC lets that user read (`rights`), and never a value of a Secret. Its
//! [`coverage`] says whether that is everything.

#![warn(unreachable_pub)]

mod accidents;
mod agent_upgrades;
pub mod application;
pub mod autoscaling;
pub mod census;
mod certificates;
mod clusters;
pub mod coverage;
mod credentials;
pub mod drain;
mod failed_writes;
mod hosted;
pub mod left_behind;
pub mod listing;
pub mod live;
mod next_step;
mod pending;
pub mod release;
pub mod revisions;
mod rights;
mod search;
mod services;
pub mod status;
pub mod stops;
pub mod tables;
mod template;
pub mod traffic;
pub mod upgrades;
mod why;
pub mod workload;

use std::sync::Arc;

use bytes::Bytes;
use evenkeel_api::{
    Server,
    auth::{AUTHENTICATED, UserInfo},
    request::query::Query,
    server::NonResourceHandler,
    status::StatusError,
};
use evenkeel_control_plane_common::{
    admin_route::json_response,
    cache::{decoded::DecodedCache, fleet::Fleet},
    clock,
    permission::{Authorizers, Permission},
};
use evenkeel_control_plane_identity::pki::Pki;
use evenkeel_control_plane_proxy::Proxy;
use evenkeel_control_plane_workloads::propagation::{Scheduler, simulation::Simulations};
use evenkeel_runtime::off_worker_thread;
use evenkeel_store::Resource;
use futures::future::BoxFuture;
use http::{Method, Response, StatusCode, request::Parts};
use serde_json::{Value, json};

use self::{
    census::Census, clusters::JudgedCluster, hosted::HostedFacts, search::Search,
    workload::Workload,
};

pub const PATH: &str = "/evenkeel/reports";

/// The routes below [`PATH`].
pub struct Reports {
    census: Arc<Census>,
    pki: Arc<Pki>,
    judged_clusters: DecodedCache<JudgedCluster>,
    hosted: DecodedCache<HostedFacts>,
    clusters: Arc<Fleet>,
    authorizers: Authorizers,
    /// It knows the scheduler of the present term.
    simulations: Simulations,
    proxy: Arc<Proxy>,
}

/// One request.
struct Reader<'a> {
    reports: &'a Reports,
    user: &'a UserInfo,
}

impl Reader<'_> {
    /// Returns whether the user may use a verb on an object or, if the name is empty, on all objects of a namespace.
    fn may(&self, verb: &str, resource: &Resource, namespace: &str, name: &str) -> bool {
        let (group, resource) = (resource.group(), resource.plural());
        Permission {
            verb,
            group,
            resource,
            namespace,
            name,
        }
        .is_granted(&self.reports.authorizers, self.user)
    }

    fn require_list(&self, resource: &Resource) -> Result<(), StatusError> {
        if self.may("list", resource, "", "") {
            return Ok(());
        }
        let message = format!("this needs the right to list all {}", resource.plural());
        Err(StatusError::new(
            StatusCode::FORBIDDEN,
            "Forbidden",
            message,
        ))
    }

    fn scheduler(&self) -> Result<Arc<Scheduler>, StatusError> {
        (self.reports.simulations.scheduler())
            .ok_or_else(|| StatusError::busy("the scheduler is starting; try again later"))
    }

    /// Answers the routes that wait for members or for a simulation, and passes the others on.
    async fn ask(
        &self,
        route: &str,
        query: &Query,
        server: Option<&Arc<Server>>,
    ) -> Result<Value, StatusError> {
        let cluster = query.text("cluster");
        Ok(match (route, server) {
            ("/live", Some(server)) => {
                json!(live::diff(&Workload::find(self, query)?, server, cluster).await?)
            }
            ("/status", server) => {
                let now = clock::now();
                let failed = server.map_or_default(|server| server.failed_writes().lasting(now));
                json!(off_worker_thread(|| status::report(
                    self,
                    query.text("namespace"),
                    failed,
                    now
                ))?)
            }
            ("/drain", Some(server)) => {
                json!(drain::plan(self, server, cluster, query.text("force") == "true").await?)
            }
            _ => off_worker_thread(|| self.answer(route, query))?,
        })
    }

    fn answer(&self, route: &str, query: &Query) -> Result<Value, StatusError> {
        let (namespace, cluster) = (query.text("namespace"), query.text("cluster"));
        let workload = || Workload::find(self, query);
        Ok(match route {
            "/stops" => json!(stops::problems(self)),
            "/resume" => json!(stops::plan_resume(self, query, clock::now())?),
            "/unconfirmed" => json!(pending::after_confirmation(self, clock::now())?),
            "/confirmable" => json!(listing::confirmable(self)),
            "/clusters" => json!(clusters::find(self, &Search::of(query)?)?),
            "/hosted" => json!(hosted::verdicts(self, query.text("name"), clock::now())),
            "/upgrades" => json!(upgrades::reports(self)),
            "/workloads" => json!(listing::report(self, query)?),
            "/application" => json!(application::report(self, namespace, &Search::of(query)?)?),
            "/release" => json!(release::report(self, query)?),
            "/where" => json!(workload()?.report()?),
            "/why" => json!(workload()?.why(cluster)?),
            "/manifest" => workload()?.manifest(cluster)?,
            "/diff" => json!(revisions::diff(&workload()?)?),
            "/template" => json!(template::report(&workload()?)?),
            "/history" => json!(revisions::history(&workload()?)?),
            _ => return Err(StatusError::unknown_path()),
        })
    }
}

impl Reports {
    pub fn new(
        census: Arc<Census>,
        clusters: Arc<Fleet>,
        pki: Arc<Pki>,
        authorizers: Authorizers,
        simulations: Simulations,
        proxy: Arc<Proxy>,
    ) -> Self {
        Self {
            census,
            pki,
            judged_clusters: DecodedCache::default(),
            hosted: DecodedCache::default(),
            clusters,
            authorizers,
            simulations,
            proxy,
        }
    }
}

impl NonResourceHandler for Reports {
    fn answer(
        &self,
        user: Arc<UserInfo>,
        request: Parts,
        _: Bytes,
    ) -> BoxFuture<'_, Response<Bytes>> {
        Box::pin(async move {
            let route = request.uri.path().strip_prefix(PATH).unwrap_or_default();
            let query = Query::parse(request.uri.query().unwrap_or_default());
            json_response(if !user.is_in(AUTHENTICATED) {
                Err(StatusError::unauthorized())
            } else if request.method == Method::GET {
                let reader = Reader {
                    reports: self,
                    user: &user,
                };
                reader.ask(route, &query, request.extensions.get()).await
            } else {
                let message = format!("{PATH} takes only GET");
                Err(StatusError::new(
                    StatusCode::METHOD_NOT_ALLOWED,
                    "MethodNotAllowed",
                    message,
                ))
            })
        })
    }
}

/// Returns a word as a shell reads it back, for the commands that a report suggests.
fn quoted(word: &str) -> String {
    if word
        .bytes()
        .all(|byte| byte.is_ascii_alphanumeric() || b"-./:_".contains(&byte))
    {
        return word.to_owned();
    }
    format!("'{}'", word.replace('\'', r"'\''"))
}
