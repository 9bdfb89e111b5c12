//! The clients against recorded responses of the real clouds, from `$EVENKEEL_TEST_DATA/hosted`.

mod aks;
mod eks;
mod gke;
mod replay;
