//! Assembles the API server and the controllers into a running control plane.
//!
//! - [`server`]: start-up, shutdown, leader election, metrics and the audit log
//! - [`ui`]: the web UI's files, sign-in and reduced views of objects
//! - [`config`]: the flags of `serve` and their validation
//! - [`admission`]: the permissions that policies and Secret references need, deletion protection, and warnings

#![warn(unreachable_pub)]

pub mod admission;
pub mod config;
pub mod server;
pub mod ui;
