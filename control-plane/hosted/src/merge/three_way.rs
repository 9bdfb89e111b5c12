//! The four-way table, for one leaf.

/// What becomes of a leaf.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Verdict {
    /// Nothing: both sides are as they were when they last agreed.
    InStep,
    /// The cloud's value becomes the config's.
    Adopt,
    /// The config's value is to become the cloud's.
    Push,
    /// Both sides made the same change: it is what they agree on now.
    Agree,
    /// Both sides changed it, and differently.
    Conflict,
}

/// The table of design rule 4: whether config (d), cloud (u) and base (b) are the same, two by two.
pub fn verdict(d_is_b: bool, u_is_b: bool, d_is_u: bool) -> Verdict {
    match (d_is_b, u_is_b) {
        (true, true) => Verdict::InStep,
        (true, false) => Verdict::Adopt,
        (false, true) => Verdict::Push,
        (false, false) if d_is_u => Verdict::Agree,
        (false, false) => Verdict::Conflict,
    }
}
