//! RolloutApproval and ClusterRolloutApproval: requests that record an approval or a rejection in a staged rollout or an upgrade.

use std::sync::Arc;

use evenkeel_api::{
    kind::{ActionHandler, Kind, KindScope, RequestContext, Storage, Strategy},
    loopback::Client,
    status::StatusError,
};
use evenkeel_shared::{
    condition,
    field::FieldError,
    moves::{self, REJECTED_ANNOTATION, Rejection, UNAPPROVED_ANNOTATION},
    rollout::{
        ClusterRolloutApproval, ClusterStagedRollout, GROUP, RolloutApproval, RolloutApprovalSpec,
        RolloutStrategy, StageApproval, StagedRollout,
    },
    upgrade::ApprovedKind,
    validate,
};
use futures::future::BoxFuture;
use k8s_openapi::apimachinery::pkg::apis::meta::v1::Time;
use serde::de::DeserializeOwned;
use serde_json::{Value, json};

use super::{typed::Typed, upgrade_approval};

/// The attempts to update a rollout that the controller writes at the same time.
const MAX_ATTEMPTS: usize = 20;

const APPROVAL: Typed<RolloutApprovalSpec> = Typed {
    default: |_| {},
    validate: |spec, _| validate_namespaced(spec),
    warn: None,
    status: None,
};

const CLUSTER_APPROVAL: Typed<RolloutApprovalSpec> = Typed {
    validate: |spec, _| validate::rollout_approval(spec),
    ..APPROVAL
};

/// The right to approve in one namespace must not open an upgrade.
fn validate_namespaced(spec: &RolloutApprovalSpec) -> Vec<FieldError> {
    let mut errors = validate::rollout_approval(spec);
    if spec.rollout_kind.is_some() {
        errors.push(FieldError::forbidden(
            "spec.rolloutKind",
            "only a ClusterRolloutApproval may name a kind",
        ));
    }
    errors
}

/// Approves or rejects the rollouts of one kind.
#[derive(Clone, Copy)]
struct Approver {
    kind: &'static str,
    rollouts: &'static str,
}

pub(super) fn kinds() -> [Kind; 2] {
    let kind = |kind, plural, singular, rollouts| Kind {
        storage: Storage::Deed(Arc::new(Approver { kind, rollouts })),
        strategy: Arc::new(APPROVAL),
        ..Kind::new(GROUP, "v1alpha1", kind, plural, singular)
    };
    [
        kind(
            RolloutApproval::KIND,
            "rolloutapprovals",
            "rolloutapproval",
            StagedRollout::KIND,
        ),
        Kind {
            scope: KindScope::Cluster,
            strategy: Arc::new(CLUSTER_APPROVAL),
            ..kind(
                ClusterRolloutApproval::KIND,
                "clusterrolloutapprovals",
                "clusterrolloutapproval",
                ClusterStagedRollout::KIND,
            )
        },
    ]
}

impl ActionHandler for Approver {
    fn perform(
        &self,
        client: Client,
        context: RequestContext,
        body: Value,
    ) -> BoxFuture<'static, Result<Value, StatusError>> {
        let this = *self;
        Box::pin(async move {
            let errors = if this.kind == ClusterRolloutApproval::KIND {
                CLUSTER_APPROVAL.validate(&body)
            } else {
                APPROVAL.validate(&body)
            };
            if !errors.is_empty() {
                return Err(StatusError::invalid(
                    GROUP,
                    this.kind,
                    crate::json::text(&body, "/metadata/name"),
                    &errors,
                ));
            }
            let spec: RolloutApprovalSpec = decode(&body["spec"])?;
            let mut attempts = 1;
            loop {
                let recorded = if spec
                    .rollout_kind
                    .as_ref()
                    .is_some_and(ApprovedKind::is_upgrade)
                {
                    upgrade_approval::approve(&client, &context, &spec).await
                } else {
                    this.approve(&client, &context, &spec).await
                };
                match recorded {
                    Err(failure) if failure.reason == "Conflict" && attempts < MAX_ATTEMPTS => {
                        attempts += 1;
                    }
                    recorded => return recorded.map(|()| body),
                }
            }
        })
    }
}

pub(super) fn decode<T: DeserializeOwned>(value: &Value) -> Result<T, StatusError> {
    T::deserialize(value).map_err(|error| StatusError::internal(error.to_string()))
}

impl Approver {
    async fn approve(
        self,
        client: &Client,
        context: &RequestContext,
        spec: &RolloutApprovalSpec,
    ) -> Result<(), StatusError> {
        let table = client.server().registry().table();
        let kind = |name| {
            table
                .find_kind(GROUP, name)
                .ok_or_else(|| StatusError::internal(format!("{name} is not served")))
        };
        let (rollouts, namespace) = (kind(self.rollouts)?, context.namespace.as_deref());
        let mut rollout: StagedRollout =
            decode(&client.get(rollouts, namespace, &spec.rollout_name).await?)?;
        let strategy: RolloutStrategy = decode(
            &client
                .get(
                    kind(RolloutStrategy::KIND)?,
                    None,
                    &rollout.spec.strategy_name,
                )
                .await?,
        )?;
        let unapproved = rollout
            .metadata
            .annotations
            .as_ref()
            .and_then(|all| all.get(UNAPPROVED_ANNOTATION));
        let (left_out, others): (Vec<_>, Vec<_>) =
            (unapproved.iter().flat_map(|stages| stages.split(',')))
                .partition(|stage| *stage == spec.stage);
        let (was_left_out, others) = (!left_out.is_empty(), others.join(","));
        let rejection = moves::rejection(&rollout);
        let status = rollout.status.get_or_insert_default();
        // `status.approvals` are those of the latest revision.
        if was_left_out
            && !spec.reject
            && spec.revision == status.stable_revision
            && spec.revision != status.revision
        {
            let annotations = rollout.metadata.annotations.get_or_insert_default();
            annotations.remove(UNAPPROVED_ANNOTATION);
            annotations
                .extend((!others.is_empty()).then(|| (UNAPPROVED_ANNOTATION.to_owned(), others)));
            if !context.dry_run {
                client.replace(rollouts, namespace, json!(rollout)).await?;
            }
            return Ok(());
        }
        let is_open = status.is_running()
            || (was_left_out && status.revision == status.stable_revision && !spec.reject);
        // A revision can be rejected in any stage.
        let decidable = strategy
            .spec
            .stages
            .iter()
            .filter(|stage| stage.require_approval || spec.reject);
        let decidable: Vec<_> = decidable
            .map(|stage| stage.name.as_str())
            .chain(
                spec.reject
                    .then_some(evenkeel_shared::rollout::REMAINING_STAGE),
            )
            .collect();
        let is_approved = status
            .approvals
            .iter()
            .any(|approval| approval.stage == spec.stage);
        let revision = |why: &str| FieldError::invalid("spec.revision", &spec.revision.into(), why);
        let error = if spec.revision != status.revision {
            revision(&format!(
                "the latest revision of {} is {}",
                spec.rollout_name, status.revision
            ))
        } else if let Some(rejection) = rejection {
            if spec.reject {
                return Ok(());
            }
            revision(&format!("{} has rejected it", rejection.user))
        } else if is_approved && !spec.reject {
            return Ok(());
        } else if !is_open {
            let phase = status.phase.as_ref().map_or_default(ToString::to_string);
            revision(&format!("its rollout has ended in the phase {phase}"))
        } else if decidable.is_empty() {
            let why = format!(
                "no stage of RolloutStrategy {} requires an approval",
                strategy.name()
            );
            FieldError::invalid("spec.stage", &spec.stage.as_str().into(), &why)
        } else if !decidable.contains(&spec.stage.as_str()) {
            FieldError::not_supported("spec.stage", &spec.stage.as_str().into(), &decidable)
        } else {
            let (stage, user) = (spec.stage.clone(), context.user.name.clone());
            if spec.reject {
                let rejection = json!(Rejection {
                    revision: spec.revision,
                    stage,
                    user
                });
                let annotations = rollout.metadata.annotations.get_or_insert_default();
                annotations.insert(REJECTED_ANNOTATION.to_owned(), rejection.to_string());
            } else {
                let time = Some(Time(condition::whole_second(context.now)));
                status.approvals.push(StageApproval { stage, user, time });
            }
            if !context.dry_run {
                client.replace(rollouts, namespace, json!(rollout)).await?;
            }
            return Ok(());
        };
        Err(StatusError::invalid(
            GROUP,
            self.kind,
            &spec.rollout_name,
            &[error],
        ))
    }
}
