//! EKS: clusters with managed node groups.
//!
//! What its documents mean ([`decode`]) and what operations send ([`request`], and [`template`] to EC2) are plain
//! functions; [`Eks`] asks.

mod access;
pub mod decode;
mod find;
mod group;
mod observe;
mod poll;
pub mod request;
mod start;
pub mod template;
mod template_settings;

use std::{
    collections::{BTreeMap, BTreeSet},
    sync::Arc,
};

use evenkeel_hosted::{
    operation::Operation,
    provider::{Access, Class, Cloud, CloudError, Found, Observation, Progress, Started},
};
use futures::future::BoxFuture;
use parking_lot::Mutex;
use serde_json::Value;

use crate::{aws::Aws, invalid, transport::Call};

/// The longest name of a cluster.
const LONGEST_NAME: usize = 100;
/// The add-on that `ebsCSIDriver` is about.
const EBS: &str = "aws-ebs-csi-driver";

/// What clients with one credential remember of a region.
#[derive(Debug, Default)]
pub struct Memory {
    /// Updates that are over, by cluster: they are not asked for again.
    over: Mutex<BTreeMap<String, BTreeSet<String>>>,
    /// Zones of subnets, which never change.
    zones: Mutex<BTreeMap<String, String>>,
    /// What versions of launch templates say, which never changes, by template and number.
    versions: Mutex<BTreeMap<(String, String), Value>>,
}

/// One cluster.
#[derive(Debug)]
pub struct Eks {
    aws: Aws,
    memory: Arc<Memory>,
    config: Value,
    name: String,
}

impl Eks {
    /// A client for the cluster of a config.
    pub fn new(aws: Aws, memory: Arc<Memory>, config: Value) -> Result<Self, CloudError> {
        let name = config["displayName"]
            .as_str()
            .unwrap_or_default()
            .to_owned();
        if name.is_empty() || name.len() > LONGEST_NAME {
            return Err(invalid("displayName", "must have 1 to 100 characters"));
        }
        Ok(Self {
            aws,
            memory,
            config,
            name,
        })
    }

    async fn get(&self, action: &'static str, path: String) -> Result<Value, CloudError> {
        self.aws.eks(&Call::get(action, path)).await
    }

    /// A document, or `None` where there is no such thing.
    async fn look(&self, action: &'static str, path: String) -> Result<Option<Value>, CloudError> {
        match self.get(action, path).await {
            Ok(document) => Ok(Some(document)),
            Err(error) if error.class == Class::NotFound => Ok(None),
            Err(error) => Err(error),
        }
    }
}

impl Cloud for Eks {
    fn observe(&self) -> BoxFuture<'_, Result<Option<Observation>, CloudError>> {
        Box::pin(self.seen())
    }

    fn start<'a>(
        &'a self,
        operation: &'a Operation,
        seen: Option<&'a Observation>,
        token: &'a str,
    ) -> BoxFuture<'a, Result<Started, CloudError>> {
        Box::pin(self.begun(operation, seen, token))
    }

    fn poll<'a>(
        &'a self,
        operation: &'a Operation,
        id: &'a str,
    ) -> BoxFuture<'a, Result<Progress, CloudError>> {
        Box::pin(self.progress(operation, id))
    }

    fn find<'a>(
        &'a self,
        operation: &'a Operation,
        token: &'a str,
    ) -> BoxFuture<'a, Result<Found, CloudError>> {
        Box::pin(self.found(operation, token))
    }

    fn account(&self) -> BoxFuture<'_, Result<String, CloudError>> {
        Box::pin(self.aws.account())
    }

    fn access(&self) -> BoxFuture<'_, Result<Access, CloudError>> {
        Box::pin(self.way_in())
    }
}
