//! Property tests of the topology spread engine.

mod absurd;
mod down;
mod explanation;
mod instances;
mod oracle;
mod plans;
mod sequence;
