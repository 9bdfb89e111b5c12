//! The clients against what the real clouds answered (tests/data/hosted, MANIFEST.md says what is what).

mod aks;
mod eks;
mod gke;
mod replay;
