//! CEL validation rules (`x-kubernetes-validations`). The `kube-cel` crate implements the language. This module adds what
//! kube-apiserver adds: types derived from schemas, its error messages, cost limits, transition rules and ratcheting.
//!
//! - [`compile`]: compiles a rule
//! - [`precheck`]: checks syntax and depth cheaply before parsing
//! - [`expand`]: expands the macros that the parser does not
//! - [`types`]: CEL types, and their derivation from schemas
//! - [`check`]: the type checker, with the signatures in [`functions`]
//! - [`position`]: source positions for error messages
//! - [`estimate`]: a rule's cost from its schema; [`cost`]: its cost for one object; [`meter`]: its cost at run time
//! - [`value`]: converts JSON to CEL values
//! - [`run`]: evaluates all rules of a schema on an object
//! - [`standalone`]: expressions without a schema
//! - [`session`]: the expressions of admission policies, with their [`authorizer`]

mod authorizer;
mod check;
pub(crate) mod compile;
mod cost;
pub(crate) mod estimate;
mod expand;
mod functions;
mod meter;
mod position;
mod precheck;
pub(crate) mod run;
pub(crate) mod session;
pub(crate) mod standalone;
mod text;
pub(crate) mod types;
mod value;
