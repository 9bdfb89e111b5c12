//! JSON that clients wrote: parsing within limits, JSON patch and JSONPath.

pub mod as_yaml;
pub mod limits;
pub mod parse;
pub mod patch;
pub mod path;
