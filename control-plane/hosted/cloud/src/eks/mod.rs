//! The client for Amazon Elastic Kubernetes Service (EKS): clusters and their managed node groups.
//!
//! [`decode`] converts API objects, [`request`] builds requests and [`template`] builds EC2 launch template data, all as pure
//! functions. [`Eks`] does the I/O.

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

/// The maximum length of a cluster name.
const LONGEST_NAME: usize = 100;
/// The add-on that the `ebsCSIDriver` field installs.
const EBS: &str = "aws-ebs-csi-driver";

/// A cache of immutable AWS data, shared by the clusters with one credential in one region.
#[derive(Debug, Default)]
pub struct Memory {
    /// The ids of finished updates, by cluster and node group. They are not described again.
    over: Mutex<BTreeMap<String, BTreeSet<String>>>,
    /// The availability zone of each subnet.
    zones: Mutex<BTreeMap<String, String>>,
    /// The data of launch template versions, by template id and version number.
    versions: Mutex<BTreeMap<(String, String), Value>>,
}

/// The client for one EKS cluster.
#[derive(Debug)]
pub struct Eks {
    aws: Aws,
    memory: Arc<Memory>,
    config: Value,
    name: String,
}

impl Eks {
    /// Creates a client for the cluster in `config`.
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

    /// Fetches a resource, or returns `None` if it does not exist.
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
