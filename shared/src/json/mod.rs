//! JSON that clients wrote: parsing within limits, JSON patch and JSONPath.

pub mod limits;
pub mod parse;
pub mod patch;
pub mod path;
