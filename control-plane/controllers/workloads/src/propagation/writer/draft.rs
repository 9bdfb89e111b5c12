//! Drafts of bindings: a new binding that is checked and has its UID, and is not stored yet.

use std::{collections::BTreeMap, sync::Arc};

use evenkeel_api::{controller_write::Prepared, kind::Kind, object::encode, status::StatusError};
use evenkeel_planner::{
    input::Snapshot,
    output::{Action, Plan, PlannedAction},
};
use evenkeel_shared::binding::ResourceBinding;
use futures::future::{join, join_all};
use serde_json::{Value, json};

use super::{BindingKeys, FollowUp, Writer, Written, decode};

pub(crate) struct Draft<'a> {
    keys: &'a BindingKeys,
    object: Value,
}

impl Writer {
    /// Returns the draft of a binding, and the binding as it would be stored.
    pub(crate) fn draft<'a>(
        &self,
        keys: &'a BindingKeys,
        binding: &ResourceBinding,
    ) -> Result<(Draft<'a>, ResourceBinding), StatusError> {
        let (namespace, object) = (keys.binding.namespace(), super::encode(binding)?);
        let json = (self.client.prepare(&keys.kind, namespace, object, None)?).json;
        let object = decode(&json)?;
        let binding = decode(&encode::without_managed_fields(&json))?;
        Ok((Draft { keys, object }, binding))
    }

    /// Returns the binding with its status, followed by its Works, which it takes out of the plan for a draft. Returns `None` if that
    /// plan has no Work, or has more to write or to tell.
    pub(crate) fn with_works(
        &self,
        mut draft: Draft<'_>,
        plan: &mut Plan,
    ) -> Option<Vec<Prepared>> {
        let (mut works, mut last, mut actions) = (Vec::new(), None, Vec::new());
        for step in std::mem::take(&mut plan.steps) {
            let name = step.action.name();
            match step.action {
                Action::CreateWork { work, .. } => {
                    let (stencil, identity) = self.stencil_for(work, &mut last);
                    works.push(self.prepare_work(&*stencil.ok()?, &identity));
                    actions.push(name);
                }
                Action::UpdateBindingStatus(binding) => {
                    draft.object["status"] = json!(binding.status);
                }
                // The first plan has the marks, and the template's status follows them.
                Action::MarkTemplate(_) | Action::UpdateTemplateStatus(_) => {}
                _ => return None,
            }
        }
        if works.is_empty() || !plan.problem_events.is_empty() || !plan.rollout_events.is_empty() {
            return None;
        }
        for action in actions {
            self.metrics.writes(action);
        }
        let BindingKeys { kind, binding, .. } = draft.keys;
        let binding = Prepared {
            kind: Arc::clone(kind),
            key: binding.clone(),
            body: encode::encode(&draft.object, kind),
        };
        works.insert(0, binding);
        Some(works)
    }

    /// Stores a binding and its Works in one transaction, and marks their template. Returns `None` if the transaction fails.
    pub(crate) async fn create_all(
        &self,
        target: (&Arc<Kind>, &BindingKeys),
        snapshot: &Snapshot<'_>,
        objects: Vec<Prepared>,
        marks: &[PlannedAction],
    ) -> Option<Written> {
        let mark = |step: &PlannedAction| {
            self.metrics.writes(step.action.name());
            self.apply_action(target, snapshot, step.action.clone(), &mut None)
        };
        let marked = join_all(marks.iter().map(mark));
        let (marked, created) = join(marked, self.client.create_all(objects)).await;
        let created = created.inspect_err(|failure| {
            tracing::debug!(error = %failure.message, "failed to create a binding with its Works");
        });
        let created = created.ok()?;
        let (binding, works) = created.split_first()?;
        let others = (marked.into_iter().flatten().flatten()).chain(works.iter().copied());
        let others = others.map(|revision| (revision, FollowUp::Nothing));
        Some(Written {
            result: Ok(()),
            rejected: BTreeMap::new(),
            has_rollout: false,
            revisions: others.chain([(*binding, FollowUp::Status)]).collect(),
        })
    }
}
