//! How far a job is. A job is an object of any kind that runs until it ends.

use crate::wire::words;

/// What an agent says of a job whose end it may have missed. No other cluster starts such a job either.
pub const VANISHED_MESSAGE: &str = "disappeared from the member while the agent was not watching, so it may have finished and is not \
                                    started again; delete and recreate its template to run it";

words! {
    /// How far a job is.
    pub enum JobPhase {
        /// No pod has run yet, or the job is suspended.
        Waiting = "Waiting",
        /// Its pods run.
        Running = "Running",
        /// It has ended well.
        Succeeded = "Succeeded",
        /// It has ended, and its controller tries no more.
        Failed = "Failed",
    }
}

impl JobPhase {
    pub const fn has_ended(&self) -> bool {
        matches!(self, Self::Succeeded | Self::Failed)
    }
}
