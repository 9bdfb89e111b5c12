//! A template and a cluster give a manifest. The [`renderer`] applies the cluster's share of the replicas and the [`overrides`], and wraps
//! the result in a Work. The crate does no I/O, and decides nothing about where or when.

#![warn(unreachable_pub)]

pub mod binding_marks;
pub mod claim_marks;
pub mod content;
pub mod overrides;
pub mod renderer;
pub mod suspension;
pub mod template;
pub mod text;
pub mod work;
