//! The integration tests of this crate. They are one binary, because linking dominates the build time of a test binary.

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
