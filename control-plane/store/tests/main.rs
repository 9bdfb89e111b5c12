//! The integration tests of this crate. They share one binary, because linking dominates the build time of a test binary.

mod common;
mod conformance;
mod convert;
mod damage;
mod disk;
mod etcd;
mod kill;
mod leadership;
mod log;
mod migrate;
mod model;
mod packed;
mod pages;
mod timeline;
