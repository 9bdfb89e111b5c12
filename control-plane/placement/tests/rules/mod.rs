//! Table and property tests of decisions, group selection, replica division and capacity.

mod balance;
mod capacity;
mod cells;
mod contention;
mod decision;
mod division;
mod estimate;
mod groups;
mod offers;
mod ties;
