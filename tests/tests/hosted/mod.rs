//! Tests of hosted clusters against the fake cloud, with the real clients, the real reconciler and a manual clock.
//!
//! `moto` runs the same reconciler against a third-party AWS emulator.

mod absent;
mod aks;
mod choices;
mod clouds;
mod crash;
mod eks;
mod fixture;
mod gke;
mod inherited;
mod intent;
mod launch_templates;
mod lifecycle;
mod moto;
mod ordinary;
mod real;
mod recordings;
mod refusals;
mod regressions;
mod rejections;
