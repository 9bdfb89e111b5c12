//! Starts EKS operations.

use evenkeel_hosted::{
    operation::Operation,
    provider::{Class, CloudError, Observation, Started},
};
use http::Method;
use serde_json::{Value, json};

use super::{EBS_ADDON, Eks, request, template_settings::with_template};
use crate::{document::CREATOR_TAG, transport::ApiCall};

/// The placeholder id of an operation that is tracked through the resource's status instead of through an EKS update.
pub(super) const POLL_BY_STATE: &str = "state";

impl Eks {
    pub(super) async fn start_operation(
        &self,
        operation: &Operation,
        observed: Option<&Observation>,
        token: &str,
        is_forced: bool,
    ) -> Result<Started, CloudError> {
        let null = Value::Null;
        let from = request::RequestContext {
            name: &self.name,
            upstream: observed.map_or(&null, |observed| &observed.upstream),
            known: observed.map_or(&null, |observed| &observed.preconditions),
            token,
        };
        let mut calls = request::calls(from, operation)?;
        if let Operation::CreateCluster { .. } = operation {
            for call in &mut calls {
                self.expand_role_arn(call.body.as_mut()).await?;
                if let Some(body) = &mut call.body {
                    body["tags"][CREATOR_TAG] = token.into();
                }
            }
        }
        if let Operation::Upgrade { .. } = operation
            && is_forced
            && let Some(body) = calls.first_mut().and_then(|call| call.body.as_mut())
        {
            body["force"] = true.into();
        }
        if let Operation::DeleteCluster = operation {
            self.delete_managed_template().await;
        }
        if let Operation::UpdateCluster { call, .. } = operation
            && call == "ebsCSIDriver"
        {
            self.delete_failed_addon().await?;
        }
        let created = self.create_version_for(operation, observed, token).await?;
        if let (Some(created), Some(call)) = (&created, calls.first_mut())
            && let Some(body) = &mut call.body
        {
            body["launchTemplate"] = created.to_reference();
        }
        let mut response = Value::Null;
        for (sent, call) in calls.iter().enumerate() {
            response = match self.send(call).await {
                Ok(response) => response,
                Err(error) => {
                    let error = self.reclassify_error(operation, error, sent).await;
                    if let Some(created) = created.filter(|_| error.class != Class::Unanswered) {
                        self.delete_created_version(&created).await;
                    }
                    return Err(error);
                }
            };
        }
        let template = created.as_ref().map(|created| created.template.as_str());
        let running = |id: &str| Started::Running(with_template(id, template));
        Ok(match operation {
            Operation::UpdateCluster { call, .. } if call == "tags" => Started::Done,
            Operation::UpdatePool { call, .. } if call == "poolTags" => Started::Done,
            Operation::UpdateCluster { call, .. } if call == "ebsCSIDriver" => {
                running(POLL_BY_STATE)
            }
            Operation::DeletePool { name } => {
                let template = from.known["templates"][name]["id"].as_str();
                Started::Running(with_template(POLL_BY_STATE, template))
            }
            Operation::CreateCluster { .. }
            | Operation::CreatePool { .. }
            | Operation::DeleteCluster => running(POLL_BY_STATE),
            Operation::Upgrade { .. }
            | Operation::UpdateCluster { .. }
            | Operation::UpdatePool { .. } => {
                let update = &response["update"];
                match (update["status"].as_str(), update["id"].as_str()) {
                    (Some("Successful"), _) | (_, None) => Started::Done,
                    (_, Some(id)) => running(id),
                }
            }
        })
    }

    /// Sends a request. IPv6 clusters from before October 2024 reject `::/0`, which allowing all addresses includes.
    async fn send(&self, call: &ApiCall) -> Result<Value, CloudError> {
        let response = self.aws.eks(call).await;
        let mut retry = call.clone();
        let sources = retry
            .body
            .as_mut()
            .and_then(|body| body.pointer_mut("/resourcesVpcConfig/publicAccessCidrs"));
        match (&response, sources) {
            (Err(error), Some(sources))
                if error.class == Class::Invalid && *sources == json!(["0.0.0.0/0", "::/0"]) =>
            {
                *sources = json!(["0.0.0.0/0"]);
                self.aws.eks(&retry).await
            }
            _ => response,
        }
    }

    /// Deletes an add-on in `CREATE_FAILED`, which would block the next attempt. Its objects in the cluster are preserved.
    async fn delete_failed_addon(&self) -> Result<(), CloudError> {
        const FAILED: &str = "CREATE_FAILED";
        if self.get_ebs_status().await?.as_deref() != Some(FAILED) {
            return Ok(());
        }
        let call = ApiCall {
            action: "DeleteAddon",
            method: Method::DELETE,
            path: self.path(&format!("/addons/{EBS_ADDON}?preserve=true")),
            body: None,
        };
        self.aws.eks(&call).await?;
        Err(CloudError {
            class: Class::Busy,
            code: FAILED.into(),
            message: format!(
                "add-on {EBS_ADDON} failed to install and is being deleted before the next attempt"
            ),
            retry_after: None,
        })
    }

    /// Expands a role name in `roleArn` to an ARN in the credential's account.
    async fn expand_role_arn(&self, body: Option<&mut Value>) -> Result<(), CloudError> {
        let Some(role) = body.map(|body| &mut body["roleArn"]) else {
            return Ok(());
        };
        let name = role.as_str().unwrap_or_default();
        if name.starts_with("arn:") {
            return Ok(());
        }
        let account = self.aws.account().await?;
        let partition = self.aws.endpoints().partition();
        *role = format!("arn:{partition}:iam::{account}:role/{name}").into();
        Ok(())
    }

    /// Refines the class of an error. EKS uses one code for both "already exists" and "busy". Also, an error after the first of
    /// several requests means that the operation may be partly applied.
    async fn reclassify_error(
        &self,
        operation: &Operation,
        error: CloudError,
        sent: usize,
    ) -> CloudError {
        let exists = match operation {
            Operation::CreateCluster { .. } if error.class == Class::Busy => {
                self.get_cluster().await.is_ok_and(|found| found.is_some())
            }
            Operation::CreatePool { name, .. } if error.class == Class::Busy => self
                .get_node_group(name)
                .await
                .is_ok_and(|found| found.is_some()),
            _ => false,
        };
        if exists {
            return CloudError {
                class: Class::Exists,
                ..error
            };
        }
        if sent > 0
            && matches!(
                error.class,
                Class::Busy | Class::Throttled | Class::Unavailable
            )
        {
            return CloudError {
                class: Class::Unanswered,
                ..error
            };
        }
        error
    }
}
