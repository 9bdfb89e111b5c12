//! The manual is correct: its manifests apply, its commands print what it says, its links lead somewhere, and its reference pages are current.

mod commands;
mod pages;
mod reference;
