//! Table-driven and property tests.

mod quantity;
