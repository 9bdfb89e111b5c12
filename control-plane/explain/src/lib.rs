//! Answers users' questions about templates. Whatever needs a decision runs the planner's own passes, so that an answer comes true.
//!
//! | Module | Question |
//! |---|---|
//! | [`simulation`] | What would happen if? |
//! | [`explanation`] | Why is it placed there? |
//! | [`copies`], [`standing`] | What runs where, and how does it differ? |
//! | [`pending`] | What would change if a hold ended? |
//! | [`history`] | Which pod templates has it had? |

#![warn(unreachable_pub)]

pub mod copies;
pub mod explanation;
pub mod history;
pub mod pending;
pub mod simulation;
pub mod standing;
