//! The three-way merge of one leaf: the config and the cloud are each compared with the last synced value.
//! The parent module applies this to a whole config.

/// The action that the merge takes for a leaf.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum MergeAction {
    /// Neither side changed the leaf, so it is in sync.
    InStep,
    /// Only the cloud changed the leaf. Its value is copied to the config.
    Adopt,
    /// Only the config changed the leaf. Its value is pushed to the cloud.
    Push,
    /// Both sides made the same change, which becomes the new base.
    Agree,
    /// The two sides made different changes.
    Conflict,
}

/// Chooses the action from the pairwise equality of the desired (d), upstream (u) and base (b) values.
pub(crate) fn classify(d_is_b: bool, u_is_b: bool, d_is_u: bool) -> MergeAction {
    match (d_is_b, u_is_b) {
        (true, true) => MergeAction::InStep,
        (true, false) => MergeAction::Adopt,
        (false, true) => MergeAction::Push,
        (false, false) if d_is_u => MergeAction::Agree,
        (false, false) => MergeAction::Conflict,
    }
}
