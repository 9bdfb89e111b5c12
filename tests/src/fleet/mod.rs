//! Load generation: many simulated agents in one process, and measurements of the control plane under that load.
//!
//! - [`agent`]: a simulated agent, which only sends an agent's requests
//! - [`endpoint`]: server selection and failover
//! - [`objects`]: request bodies of realistic size
//! - [`latency`], [`metrics`], [`gauge`]: latency percentiles, Prometheus metrics, and process resource usage

pub mod agent;
pub mod endpoint;
pub mod gauge;
pub mod latency;
pub mod metrics;
pub mod objects;
mod work_reports;
