//! The integration tests of this crate. They share one binary because linking dominates the cost of building each.

mod cases;
mod karmada;
mod rules;
mod spread;
mod spread_vectors;
