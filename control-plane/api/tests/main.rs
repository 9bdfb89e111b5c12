//! The integration tests of this crate, in one binary: linking is most of what a test binary costs.

mod audit;
mod crds;
mod fast_path;
mod gc;
mod patch_properties;
mod patch_vectors;
mod server;
mod small;
mod tls;
mod virtual_kinds;
mod watches;
