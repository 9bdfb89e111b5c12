//! The integration tests of this crate, in one binary: linking is most of what a test binary costs.

mod cases;
mod karmada;
mod rules;
mod spread;
mod spread_vectors;
