//! Spreads watches over several HTTP/2 connections.
//!
//! kube-apiserver allows 100 streams on a connection, and hyper opens no second one. Once watches had taken them all, every other request
//! would wait for good.

use std::sync::Arc;

use http::{Request, Response};
use http_body_util::{BodyExt as _, combinators::UnsyncBoxBody};
use hyper_util::client::legacy::{Builder, Client, Error};
use kube::client::Body;
use parking_lot::Mutex;

use super::Connector;

/// The other streams are for single requests.
const WATCHES_PER_LANE: usize = 64;

/// A client with a connection of its own. Each of its open watches has a reference to it.
type Lane = Arc<Client<Connector, Body>>;

pub(super) struct Lanes {
    builder: Builder,
    connector: Connector,
    open: Mutex<Vec<Lane>>,
}

impl Lanes {
    pub(super) fn new(builder: Builder, connector: Connector) -> Arc<Self> {
        Arc::new(Self {
            open: Mutex::new(vec![Arc::new(builder.build(connector.clone()))]),
            builder,
            connector,
        })
    }

    fn lane_with_room(&self) -> Lane {
        let mut open = self.open.lock();
        if let Some(lane) = open
            .iter()
            .find(|lane| Arc::strong_count(lane) <= WATCHES_PER_LANE)
        {
            return Arc::clone(lane);
        }
        let lane = Arc::new(self.builder.build(self.connector.clone()));
        open.push(Arc::clone(&lane));
        lane
    }

    pub(super) async fn send(
        self: Arc<Self>,
        request: Request<Body>,
    ) -> Result<Response<UnsyncBoxBody<bytes::Bytes, hyper::Error>>, Error> {
        let query = request.uri().query().unwrap_or_default();
        if !query.split('&').any(|parameter| parameter == "watch=true") {
            let response = self.open.lock()[0].request(request);
            return Ok(response.await?.map(UnsyncBoxBody::new));
        }
        let lane = self.lane_with_room();
        let response = lane.request(request).await?;
        Ok(response.map(|body| {
            let counted = body.map_frame(move |frame| {
                let _open_watch = &lane;
                frame
            });
            counted.boxed_unsync()
        }))
    }
}
