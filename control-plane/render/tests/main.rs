//! The tests of rendering, in one binary.

mod documents;
mod override_vectors;
