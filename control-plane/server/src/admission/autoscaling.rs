//! An autoscaler scales with the control plane's rights, so its author must be allowed to scale its target. Two autoscalers of one workload
//! are warned of, and so is a schedule that cannot succeed.

use std::sync::Arc;

use evenkeel_api::{
    auth::{Admission, Attributes, UserInfo},
    kind::Registry,
    status::StatusError,
};
use evenkeel_autoscaling::cron;
use evenkeel_control_plane_common::permission::{Authorizers, Permission, guess_plural};
use evenkeel_control_plane_workloads::autoscaling::{autoscalers, crons, targeting};
use evenkeel_shared::autoscaling::{FederatedHPA, GROUP, ObjectReference, cron::CronSpec};
use evenkeel_store::{Key, Resource, Store};
use serde::Deserialize as _;
use serde_json::Value;

use super::json::text;

/// Checks FederatedHPAs, CronFederatedHPAs and the templates of HorizontalPodAutoscalers.
pub(crate) struct AutoscalerChecks {
    pub store: Store,
    pub registry: Arc<Registry>,
    pub authorizers: Authorizers,
}

fn target_of(object: &Value) -> ObjectReference {
    ObjectReference::deserialize(&object["spec"]["scaleTargetRef"]).unwrap_or_default()
}

/// Returns the warnings about the rules of a schedule that its FederatedHPA would reject.
fn bound_warnings(schedule: &Value, autoscaler: &Value) -> Vec<String> {
    let bound = |field: &str| i32::deserialize(&autoscaler["spec"][field]).unwrap_or(1);
    let spec = CronSpec::deserialize(&schedule["spec"]).unwrap_or_default();
    let faults =
        cron::unreachable_bounds(&spec, (bound("minReplicas"), bound("maxReplicas"))).into_iter();
    faults
        .map(|fault| {
            format!(
                "in the CronFederatedHPA {}, {fault}",
                schedule["metadata"]["name"]
            )
        })
        .collect()
}

impl AutoscalerChecks {
    /// Returns why the executions of a schedule would fail.
    fn schedule_warnings(&self, namespace: &str, schedule: &Value) -> Vec<String> {
        let (target, table) = (target_of(schedule), self.registry.table());
        let kind = table.find_kind(target.group(), &target.kind);
        let stored = kind.and_then(|kind| {
            self.store
                .get(&Key::new(kind.resource(), Some(namespace), &target.name))
        });
        let stored = stored.and_then(|object| serde_json::from_slice::<Value>(&object.json).ok());
        let why = match (kind, stored) {
            (Some(kind), Some(autoscaler)) if kind.resource() == autoscalers() => {
                return bound_warnings(schedule, &autoscaler);
            }
            // A script may scale a custom resource.
            (Some(kind), Some(_)) if kind.custom || kind.subresource("scale").is_some() => {
                return Vec::new();
            }
            (_, Some(_)) => "cannot be scaled, so the executions will fail",
            (_, None) => "does not exist, and the executions will fail until it does",
        };
        vec![format!(
            "spec.scaleTargetRef: {} {:?} {why}",
            target.kind, target.name
        )]
    }

    /// Fails unless a user may update or patch an object, or its scale subresource.
    fn require_scale(
        &self,
        user: &UserInfo,
        namespace: &str,
        target: &ObjectReference,
    ) -> Result<(), String> {
        let table = self.registry.table();
        let served = table.find_kind(target.group(), &target.kind);
        let plural =
            served.map_or_else(|| guess_plural(&target.kind), |kind| kind.plural.to_owned());
        let has_scale = served.is_some_and(|kind| kind.subresource("scale").is_some());
        let scale = has_scale.then(|| format!("{plural}/scale"));
        let mut denial = None;
        for resource in scale.iter().chain([&plural]) {
            for verb in ["update", "patch"] {
                let permission = Permission {
                    verb,
                    group: target.group(),
                    resource,
                    namespace,
                    name: &target.name,
                };
                match permission.require(&self.authorizers, user) {
                    Ok(()) => return Ok(()),
                    Err(why) => denial = denial.or(Some(why)),
                }
            }
        }
        denial.map_or(Ok(()), Err)
    }

    /// Returns the workload of the FederatedHPA that a reference names, if it names one.
    fn workload_behind(
        &self,
        namespace: &str,
        target: &ObjectReference,
    ) -> Option<ObjectReference> {
        let key = Key::new(autoscalers(), Some(namespace), &target.name);
        let stored = self
            .store
            .get(&key)
            .filter(|_| target.group() == GROUP && target.kind == FederatedHPA::KIND)?;
        Some(target_of(&serde_json::from_slice(&stored.json).ok()?))
    }
}

impl Admission for AutoscalerChecks {
    fn admit(
        &self,
        user: &UserInfo,
        attributes: &Attributes,
        old: Option<&Value>,
        new: Option<&mut Value>,
    ) -> Result<(), StatusError> {
        let is_checked = attributes.group == GROUP && attributes.subresource.is_empty();
        let Some(new) =
            new.filter(|new| is_checked && old.is_none_or(|old| old["spec"] != new["spec"]))
        else {
            return Ok(());
        };
        let (namespace, target) = (&attributes.namespace, target_of(new));
        // Validation reports a reference that lacks a part.
        if target.kind.is_empty() || target.name.is_empty() {
            return Ok(());
        }
        let behind = self.workload_behind(namespace, &target);
        let mut scaled = [target].into_iter().chain(behind);
        scaled
            .try_for_each(|target| self.require_scale(user, namespace, &target))
            .map_err(|why| {
                let why =
                    format!("its author needs the right to scale spec.scaleTargetRef, and {why}");
                StatusError::forbidden(
                    GROUP,
                    &attributes.resource,
                    text(&new["metadata"]["name"]),
                    &why,
                )
            })
    }

    fn warnings(&self, attributes: &Attributes, object: &Value) -> Vec<String> {
        let members = Resource::new("autoscaling", "horizontalpodautoscalers");
        let (group, plural) = (attributes.group.as_str(), attributes.resource.as_str());
        if ![GROUP, members.group()].contains(&group) || !attributes.subresource.is_empty() {
            return Vec::new();
        }
        let own = Resource::new(group, plural);
        let in_member =
            "a member's own autoscaler ignores the replicas that the control plane gives it";
        let undoes = "the FederatedHPA undoes what the schedule sets; name the FederatedHPA in the CronFederatedHPA instead";
        let rivals = if own == autoscalers() {
            vec![
                (
                    autoscalers(),
                    "FederatedHPA",
                    "neither scales it until one is deleted",
                ),
                (members, "HorizontalPodAutoscaler", in_member),
                (crons(), "CronFederatedHPA", undoes),
            ]
        } else if own == crons() {
            vec![
                (autoscalers(), "FederatedHPA", undoes),
                (members, "HorizontalPodAutoscaler", in_member),
            ]
        } else {
            vec![(autoscalers(), "FederatedHPA", in_member)]
        };
        let (target, namespace) = (target_of(object), attributes.namespace.as_str());
        let mut warnings = match plural {
            "cronfederatedhpas" => self.schedule_warnings(namespace, object),
            "federatedhpas" => {
                let name = text(&object["metadata"]["name"]).to_owned();
                let own = ObjectReference {
                    api_version: FederatedHPA::API_VERSION.to_owned(),
                    kind: FederatedHPA::KIND.to_owned(),
                    name,
                };
                let schedules = targeting::<Value>(&self.store, crons(), namespace, &own);
                schedules
                    .iter()
                    .flat_map(|schedule| bound_warnings(schedule, object))
                    .collect()
            }
            _ => Vec::new(),
        };
        for (resource, kind, consequence) in rivals {
            let is_own_kind = resource == own;
            for rival in targeting::<Value>(&self.store, resource, &attributes.namespace, &target) {
                let name = &rival["metadata"]["name"];
                if !is_own_kind || *name != object["metadata"]["name"] {
                    warnings.push(format!(
                        "the {kind} {name} scales {} {:?} too, and {consequence}",
                        target.kind, target.name
                    ));
                }
            }
        }
        warnings
    }
}
