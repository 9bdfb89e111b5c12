//! Writes the cloud's values into the spec.
//!
//! The spec and the base are two writes. So the next base is stored first, with a token that the write of the spec carries too. After a
//! crash, the token says which base belongs to the spec.

use evenkeel_shared::hosted::{
    intent::StaleValue,
    safety::{ADOPTION, PendingBase, create_only_values},
};
use serde_json::Value;

use super::{ObjectPart, Reconciler, WriteError, state::State};
use crate::{intent::CHANGED_IN_CLOUD, merge::MergeOutcome};

/// The maximum length of `status.formerValues`.
const MAX_FORMER_VALUES: usize = 200;

impl State {
    /// Advances the base if an interrupted reconcile has written the spec that belongs to it.
    pub(crate) fn finish_adoption(&mut self) {
        let written = &self.object["metadata"]["annotations"][ADOPTION];
        if let Some(pending) =
            (self.status.pending_base).take_if(|pending| *written == pending.token)
        {
            self.set_base(pending.synced_spec.unwrap_or_default());
        }
    }

    /// Records the values of create-only fields that the spec loses to `adopted`.
    fn remember_former_values(&mut self, adopted: &Value) {
        let fields = self.provider.fields();
        let (kept, before) = (
            create_only_values(fields, adopted),
            create_only_values(fields, self.config()),
        );
        let former = &mut self.status.former_values;
        for (path, value) in before {
            let is_kept = kept.get(&path) == Some(&value);
            let lost = StaleValue {
                path,
                value: Some(value),
                cause: CHANGED_IN_CLOUD.to_owned(),
            };
            if !is_kept && !former.contains(&lost) {
                former.push(lost);
            }
        }
        former.drain(..former.len().saturating_sub(MAX_FORMER_VALUES));
    }
}

impl Reconciler<'_> {
    /// Writes the config of a merge. Returns the message with which the API server has rejected it, if it has. Validation lets a
    /// create-only field change to the value in the stored `upstreamSpec`, which the first write brings up to date.
    pub(super) async fn adopt(
        &mut self,
        outcome: &MergeOutcome,
    ) -> Result<Option<String>, WriteError> {
        self.state.remember_former_values(&outcome.config);
        // A write that is rejected at every refresh keeps its token, so that the status rests.
        let synced_spec = Some(outcome.synced.clone());
        let known = (self.state.status.pending_base.take())
            .filter(|known| known.synced_spec == synced_spec);
        let token = known.map_or_else(|| self.token.to_owned(), |known| known.token);
        self.state.status.pending_base = Some(PendingBase {
            token: token.clone(),
            synced_spec,
        });
        self.save(ObjectPart::Status).await?;
        let before = self.state.object.clone();
        self.state.set_config(outcome.config.clone());
        self.state.object["metadata"]["annotations"][ADOPTION] = token.into();
        match self.save(ObjectPart::Main).await {
            Err(WriteError::Failed(error)) => {
                self.state.object = before;
                Ok(Some(error))
            }
            written => {
                written?;
                self.state.status.pending_base = None;
                self.state.observe_own_write();
                Ok(None)
            }
        }
    }
}
