//! Hosted clusters over the test cloud: the real clients and the real loop, with a clock that the tests move.
//!
//! `moto` runs the same loop over an emulator that others wrote.

mod absent;
mod aks;
mod crash;
mod desk;
mod eks;
mod gke;
mod ground;
mod inherited;
mod life;
mod machines;
mod moto;
mod pains;
mod recordings;
mod refusals;
