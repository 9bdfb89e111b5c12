//! The rules of schemas (`x-kubernetes-validations`), in CEL. The language itself is `kube-cel`'s; what is here is what
//! the API server adds: types from schemas, errors in its words, bounds of what a rule may cost, and which rules an
//! update has to fulfil.
//!
//! - [`compile`]: from the text of a rule to something that runs, or what is wrong with it
//! - [`precheck`]: whether a text may be given to the parser
//! - [`expand`]: macros that the parser leaves alone
//! - [`types`]: the types of expressions, and those of schemas
//! - [`check`]: whether the types of an expression fit, and [`functions`] what functions there are
//! - [`position`]: where in the text something is
//! - [`estimate`]: what a rule may cost by its schema, [`cost`]: on one object, and [`meter`]: while it runs
//! - [`value`]: JSON as values of the language
//! - [`run`]: all rules of a schema over an object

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
mod types;
mod value;
