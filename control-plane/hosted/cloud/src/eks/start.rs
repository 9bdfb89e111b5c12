//! Starts EKS operations.

use evenkeel_hosted::{
    operation::Operation,
    provider::{Class, CloudError, Observation, Started},
};
use http::Method;
use serde_json::Value;

use super::{EBS, Eks, request, template_settings::with_template};
use crate::{document::MARK, transport::Call};

/// The placeholder id of an operation that is tracked through the resource's status instead of through an EKS update.
pub(super) const BY_STATE: &str = "state";

impl Eks {
    pub(super) async fn begun(
        &self,
        operation: &Operation,
        seen: Option<&Observation>,
        token: &str,
    ) -> Result<Started, CloudError> {
        let null = Value::Null;
        let from = request::From {
            name: &self.name,
            upstream: seen.map_or(&null, |seen| &seen.upstream),
            known: seen.map_or(&null, |seen| &seen.preconditions),
            token,
        };
        let mut calls = request::calls(from, operation)?;
        if let Operation::CreateCluster { .. } = operation {
            for call in &mut calls {
                self.name_role(call.body.as_mut()).await?;
                if let Some(body) = &mut call.body {
                    body["tags"][MARK] = token.into();
                }
            }
        }
        if let Operation::DeleteCluster = operation {
            self.drop_template().await;
        }
        if let Operation::UpdateCluster { call, .. } = operation
            && call == "ebsCSIDriver"
        {
            self.clear_addon().await?;
        }
        let made = self.made(operation, seen, token).await?;
        if let (Some(made), Some(call)) = (&made, calls.first_mut())
            && let Some(body) = &mut call.body
        {
            body["launchTemplate"] = made.named();
        }
        let mut answer = Value::Null;
        for (sent, call) in calls.iter().enumerate() {
            answer = match self.aws.eks(call).await {
                Ok(answer) => answer,
                Err(error) => {
                    let error = self.refusal(operation, error, sent).await;
                    if let Some(made) = made.filter(|_| error.class != Class::Unanswered) {
                        self.unmake(&made).await;
                    }
                    return Err(error);
                }
            };
        }
        let template = made.as_ref().map(|made| made.template.as_str());
        let running = |id: &str| Started::Running(with_template(id, template));
        Ok(match operation {
            Operation::UpdateCluster { call, .. } if call == "tags" => Started::Done,
            Operation::UpdatePool { call, .. } if call == "poolTags" => Started::Done,
            Operation::UpdateCluster { call, .. } if call == "ebsCSIDriver" => running(BY_STATE),
            Operation::DeletePool { name } => {
                let template = from.known["templates"][name]["id"].as_str();
                Started::Running(with_template(BY_STATE, template))
            }
            Operation::CreateCluster { .. }
            | Operation::CreatePool { .. }
            | Operation::DeleteCluster => running(BY_STATE),
            Operation::Upgrade { .. }
            | Operation::UpdateCluster { .. }
            | Operation::UpdatePool { .. } => {
                let update = &answer["update"];
                match (update["status"].as_str(), update["id"].as_str()) {
                    (Some("Successful"), _) | (_, None) => Started::Done,
                    (_, Some(id)) => running(id),
                }
            }
        })
    }

    /// Deletes an add-on in `CREATE_FAILED`, which would block the next attempt. Its objects in the cluster are preserved.
    async fn clear_addon(&self) -> Result<(), CloudError> {
        const FAILED: &str = "CREATE_FAILED";
        if self.ebs().await?.as_deref() != Some(FAILED) {
            return Ok(());
        }
        let call = Call {
            action: "DeleteAddon",
            method: Method::DELETE,
            path: self.path(&format!("/addons/{EBS}?preserve=true")),
            body: None,
        };
        self.aws.eks(&call).await?;
        Err(CloudError {
            class: Class::Busy,
            code: FAILED.into(),
            message: format!(
                "add-on {EBS} failed to install and is being deleted before the next attempt"
            ),
            retry_after: None,
        })
    }

    /// Expands a role name in `roleArn` to an ARN in the credential's account.
    async fn name_role(&self, body: Option<&mut Value>) -> Result<(), CloudError> {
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
    async fn refusal(&self, operation: &Operation, error: CloudError, sent: usize) -> CloudError {
        let exists = match operation {
            Operation::CreateCluster { .. } if error.class == Class::Busy => {
                self.cluster().await.is_ok_and(|found| found.is_some())
            }
            Operation::CreatePool { name, .. } if error.class == Class::Busy => {
                self.group(name).await.is_ok_and(|found| found.is_some())
            }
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
