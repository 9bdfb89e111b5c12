//! Hosted clusters over the test cloud: the real clients and the real loop, with a clock that the tests move.
//!
//! `moto` runs the same loop over an emulator that others wrote.

mod absent;
mod aks;
mod clouds;
mod crash;
mod eks;
mod fixture;
mod gke;
mod inherited;
mod launch_templates;
mod lifecycle;
mod moto;
mod recordings;
mod regressions;
mod rejections;
