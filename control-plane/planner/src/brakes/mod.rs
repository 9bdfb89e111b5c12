//! What the controller does to plans in an emergency stop, after a restore, and after a step of the clock. The planner knows none of it.

pub mod clock_step;
pub mod withhold;
