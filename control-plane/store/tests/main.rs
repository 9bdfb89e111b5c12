//! The integration tests of this crate. They share one binary, because linking dominates the build time of a test binary.

mod common;
mod conformance;
mod disk;
mod etcd;
mod kill;
mod leadership;
mod migrate;
mod model;
mod packed;
mod pages;
