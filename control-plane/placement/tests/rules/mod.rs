//! Tables and properties of decisions, groups, division and capacity.

mod capacity;
mod cells;
mod company;
mod decision;
mod division;
mod groups;
