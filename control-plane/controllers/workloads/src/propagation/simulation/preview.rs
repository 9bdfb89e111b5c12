//! Warns in the answer to a dry run of what the object would do to the placements.

use std::time::Duration;

use evenkeel_api::{
    auth::{Admission, Attributes, UserInfo},
    status::StatusError,
};
use evenkeel_explain::simulation::summary;
use evenkeel_runtime::off_worker_thread;
use evenkeel_store::Key;
use serde_json::Value;

use super::{Assumptions, Failure, Limits, Simulations, assumptions, decode, run};

const PREVIEW: Limits = Limits {
    templates: 1000,
    time: Duration::from_secs(1),
};

impl Simulations {
    /// Returns the Warnings for the dry run of one object.
    fn preview(
        &self,
        user: &UserInfo,
        attributes: &Attributes,
        object: &Value,
    ) -> Option<Vec<String>> {
        if !attributes.subresource.is_empty() {
            return None;
        }
        let scheduler = self.scheduler()?;
        let kind = scheduler
            .inputs
            .registry
            .table()
            .find(&attributes.group, &attributes.version, &attributes.resource)
            .cloned();
        let kind = kind.filter(|kind| assumptions::is_supported(kind))?;
        // GitOps tools send a dry run of every object in every sync, and nearly all of them change nothing.
        let key = Key::new(
            kind.resource(),
            object["metadata"]["namespace"].as_str(),
            object["metadata"]["name"].as_str()?,
        );
        let stored = scheduler
            .inputs
            .store
            .get(&key)
            .and_then(|stored| decode::<Value>(&stored.json).ok());
        if stored.is_some_and(|stored| {
            evenkeel_planner::objects::lazy::digest(&stored)
                == evenkeel_planner::objects::lazy::digest(object)
        }) {
            return None;
        }
        let Ok(_permit) = self.0.previews.try_acquire() else {
            return Some(vec![
                "the placements are not previewed, because other dry runs are being answered"
                    .to_owned(),
            ]);
        };
        let mut assumed = Assumptions::new(&scheduler);
        let outcome = assumed
            .assume(&scheduler, &kind, object.clone())
            .map_err(Failure::Error);
        Some(match outcome.and_then(|()| run::simulate(&scheduler, &mut assumed, PREVIEW)) {
            Ok(effects) => summary::warnings(&self.visible(&scheduler, user, effects)),
            Err(Failure::TooLarge(_)) => vec!["the change concerns too many templates for a preview; a PlacementSimulation shows its effect".to_owned()],
            Err(Failure::Error(error)) => vec![format!("failed to preview the placements: {}", error.message)],
        })
    }
}

impl Admission for Simulations {
    fn admit(
        &self,
        _: &UserInfo,
        _: &Attributes,
        _: Option<&Value>,
        _: Option<&mut Value>,
    ) -> Result<(), StatusError> {
        Ok(())
    }

    fn dry_run_warnings(
        &self,
        user: &UserInfo,
        attributes: &Attributes,
        object: &Value,
    ) -> Vec<String> {
        off_worker_thread(|| self.preview(user, attributes, object).unwrap_or_default())
    }
}
