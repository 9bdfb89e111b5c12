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
mod readiness;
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
    provider::{
        Class, Cloud, CloudError, ClusterAccess, Observation, OperationLookup, Progress, Started,
        UpgradeReadiness,
    },
};
use futures::future::BoxFuture;
use parking_lot::Mutex;
use serde_json::Value;

pub(crate) use self::observe::list;
use crate::{aws::Aws, invalid_config, transport::ApiCall};

/// The maximum length of a cluster name.
const MAX_CLUSTER_NAME_LEN: usize = 100;
/// The add-on that the `ebsCSIDriver` field installs.
const EBS_ADDON: &str = "aws-ebs-csi-driver";

/// A cache of immutable AWS data, shared by the clusters with one credential in one region.
#[derive(Debug, Default)]
pub struct EksCache {
    /// The ids of finished updates, by cluster and node group. They are not described again.
    finished_updates: Mutex<BTreeMap<String, BTreeSet<String>>>,
    /// The availability zone of each subnet.
    zones: Mutex<BTreeMap<String, String>>,
    /// The data of launch template versions, by template id and version number.
    versions: Mutex<BTreeMap<(String, String), Value>>,
}

/// The client for one EKS cluster.
#[derive(Debug)]
pub struct Eks {
    aws: Aws,
    cache: Arc<EksCache>,
    config: Value,
    name: String,
}

impl Eks {
    /// Creates a client for the cluster in `config`.
    pub(crate) fn new(aws: Aws, cache: Arc<EksCache>, config: Value) -> Result<Self, CloudError> {
        let name = config["displayName"]
            .as_str()
            .unwrap_or_default()
            .to_owned();
        if name.is_empty() || name.len() > MAX_CLUSTER_NAME_LEN {
            return Err(invalid_config(
                "displayName",
                "must have 1 to 100 characters",
            ));
        }
        Ok(Self {
            aws,
            cache,
            config,
            name,
        })
    }

    async fn get(&self, action: &'static str, path: String) -> Result<Value, CloudError> {
        self.aws.eks(&ApiCall::get(action, path)).await
    }

    /// Fetches a resource, or returns `None` if it does not exist.
    async fn get_optional(
        &self,
        action: &'static str,
        path: String,
    ) -> Result<Option<Value>, CloudError> {
        match self.get(action, path).await {
            Ok(document) => Ok(Some(document)),
            Err(error) if error.class == Class::NotFound => Ok(None),
            Err(error) => Err(error),
        }
    }
}

impl Cloud for Eks {
    fn observe(&self) -> BoxFuture<'_, Result<Option<Observation>, CloudError>> {
        Box::pin(self.observe_cluster())
    }

    fn start<'a>(
        &'a self,
        operation: &'a Operation,
        seen: Option<&'a Observation>,
        token: &'a str,
    ) -> BoxFuture<'a, Result<Started, CloudError>> {
        Box::pin(self.start_operation(operation, seen, token, false))
    }

    fn start_despite_findings<'a>(
        &'a self,
        operation: &'a Operation,
        seen: Option<&'a Observation>,
        token: &'a str,
    ) -> BoxFuture<'a, Result<Started, CloudError>> {
        Box::pin(self.start_operation(operation, seen, token, true))
    }

    fn poll<'a>(
        &'a self,
        operation: &'a Operation,
        id: &'a str,
    ) -> BoxFuture<'a, Result<Progress, CloudError>> {
        Box::pin(self.poll_operation(operation, id))
    }

    fn find<'a>(
        &'a self,
        operation: &'a Operation,
        token: &'a str,
    ) -> BoxFuture<'a, Result<OperationLookup, CloudError>> {
        Box::pin(self.find_operation(operation, token))
    }

    fn deletion_blockers(&self) -> BoxFuture<'_, Result<Vec<String>, CloudError>> {
        Box::pin(self.find_deletion_blockers())
    }

    fn clean_up(&self) -> BoxFuture<'_, ()> {
        Box::pin(self.delete_managed_template())
    }

    fn upgrade_readiness(&self) -> BoxFuture<'_, Result<UpgradeReadiness, CloudError>> {
        Box::pin(self.read_readiness())
    }

    fn account(&self) -> BoxFuture<'_, Result<String, CloudError>> {
        Box::pin(self.aws.account())
    }

    fn access(&self) -> BoxFuture<'_, Result<ClusterAccess, CloudError>> {
        Box::pin(self.cluster_credentials())
    }
}
