//! The integration tests of this crate, in one binary: linking is most of what a test binary costs.

mod audit;
mod definitions;
mod derived;
mod garbage;
mod patch_properties;
mod patch_vectors;
mod server;
mod small;
mod sparse;
mod tls;
mod watches;
