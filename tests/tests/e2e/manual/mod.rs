//! The manual is correct: its manifests apply, its links lead somewhere, and its reference pages are current.

mod pages;
mod reference;
