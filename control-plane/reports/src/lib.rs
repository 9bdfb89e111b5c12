//! Answers the daily questions at `/evenkeel/reports`, for the commands and for the web UI. docs/operations/troubleshooting.md has the routes.
//!
//! - [`census`]: the state of every template, which the metrics and the policies' tables count too
//! - [`status`], [`fleet`]: what needs a person
//! - [`workload`], [`application`]: what runs where, and why
//! - [`autoscaling`]: what the autoscalers measure and decide
//! - `accidents`: pauses, leftovers, and what would change after them
//! - [`revisions`]: what changed
//! - [`upgrades`]: what the Kubernetes upgrades wait for
//!
//! Any user may ask. An answer has only what RBAC lets that user read, and never a value of a Secret.
//!
//! The crate is internal.

#![doc(hidden)]

mod accidents;
pub mod application;
pub mod autoscaling;
pub mod census;
mod fleet;
pub mod revisions;
mod services;
pub mod status;
pub mod upgrades;
mod why;
pub mod workload;

use std::sync::Arc;

use bytes::Bytes;
use evenkeel_api::{
    auth::{AUTHENTICATED, UserInfo},
    request::query::Query,
    server::NonResourceHandler,
    status::StatusError,
};
use evenkeel_control_plane_common::cache::fleet::Fleet;
use evenkeel_control_plane_common::{
    admin_route::json_response,
    clock,
    permission::{Authorizers, Permission},
};
use evenkeel_control_plane_identity::pki::Pki;
use evenkeel_control_plane_workloads::propagation::{Scheduler, simulation::Simulations};
use evenkeel_runtime::off_worker_thread;
use evenkeel_store::Resource;
use futures::future::BoxFuture;
use http::{Method, Response, StatusCode, request::Parts};
use serde_json::{Value, json};

use self::{census::Census, fleet::FleetProblems, workload::Workload};

pub const PATH: &str = "/evenkeel/reports";

/// The routes below [`PATH`].
pub struct Reports {
    census: Arc<Census>,
    fleet: FleetProblems,
    clusters: Arc<Fleet>,
    authorizers: Authorizers,
    /// It knows the scheduler of the present term.
    simulations: Simulations,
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

    fn scheduler(&self) -> Result<Arc<Scheduler>, StatusError> {
        (self.reports.simulations.scheduler())
            .ok_or_else(|| StatusError::busy("the scheduler is starting; try again later"))
    }

    fn answer(&self, route: &str, query: &Query) -> Result<Value, StatusError> {
        let (namespace, cluster) = (query.text("namespace"), query.text("cluster"));
        let workload = || Workload::find(self, query);
        Ok(match route {
            "/status" => json!(status::report(self, namespace, clock::now())?),
            "/pending" => json!(accidents::pending_changes(
                self,
                query.text("confirmed") == "true",
                clock::now()
            )?),
            "/application" => json!(application::report(self, namespace)?),
            "/where" => json!(workload()?.report()?),
            "/why" => json!(workload()?.why(cluster)?),
            "/manifest" => workload()?.manifest(cluster)?,
            "/diff" => json!(revisions::diff(&workload()?)?),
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
    ) -> Self {
        Self {
            census,
            fleet: FleetProblems::new(pki),
            clusters,
            authorizers,
            simulations,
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
                off_worker_thread(|| {
                    Reader {
                        reports: self,
                        user: &user,
                    }
                    .answer(route, &query)
                })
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
