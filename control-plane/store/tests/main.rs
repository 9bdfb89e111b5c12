//! The integration tests of this crate, in one binary: linking is most of what a test binary costs.

mod common;
mod conformance;
mod disk;
mod etcd;
mod kill;
mod leadership;
mod migrate;
mod model;
mod pages;
