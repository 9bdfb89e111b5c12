//! Requests to the member: for any object ([`rest`]), and to keep the data and the pods of a workload safe while it moves.

pub(crate) mod autoscaler;
pub(crate) mod claims;
pub(crate) mod data_owners;
pub(crate) mod default_account;
pub(crate) mod finalizers;
pub(crate) mod pod_security;
pub(crate) mod rest;
pub(crate) mod shrink;
pub(crate) mod survivors;
