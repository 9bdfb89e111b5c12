//! Tells the agents the control plane's timings, so that no join command has to repeat them.

use std::sync::Arc;

use bytes::Bytes;
use evenkeel_api::{
    auth::{AUTHENTICATED, UserInfo},
    server::NonResourceHandler,
    status::StatusError,
};
use evenkeel_control_plane_common::admin_route::json_response;
use evenkeel_shared::timings::FleetTimings;
use futures::future::BoxFuture;
use http::{Response, request::Parts};
use serde_json::json;

use crate::config::Settings;

pub(super) struct TimingsRoute(FleetTimings);

impl TimingsRoute {
    pub(super) fn new(settings: &Settings) -> Self {
        Self(FleetTimings {
            grace_period: settings.cluster_health.grace,
            status_frequency: settings.push.period,
            probe_timeout: settings.push.timeout,
            success_threshold: settings.push.success_threshold,
            failure_threshold: settings.push.failure_threshold,
        })
    }
}

impl NonResourceHandler for TimingsRoute {
    fn answer(&self, user: Arc<UserInfo>, _: Parts, _: Bytes) -> BoxFuture<'_, Response<Bytes>> {
        let answer = if user.is_in(AUTHENTICATED) {
            Ok(json!(self.0))
        } else {
            Err(StatusError::unauthorized())
        };
        Box::pin(std::future::ready(json_response(answer)))
    }
}
