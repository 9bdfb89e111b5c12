//! Tables and properties of decisions, groups, division and capacity.

mod capacity;
mod cells;
mod contention;
mod decision;
mod division;
mod groups;
