//! kubectl compatibility: tables of commands with their expected output, in one file per group of verbs.

mod apply;
mod change;
mod create;
mod delete;
mod describe;
mod fleet;
mod get;
mod rights;
mod server;

use evenkeel_tests::harness::{Case, Server};

/// Runs a table of cases against its own server.
async fn tell(cases: &[Case]) {
    evenkeel_tests::harness::skip::require_program("kubectl");
    Server::start().await.tell(cases).await;
}

#[tokio::test(flavor = "multi_thread")]
async fn manifests_are_applied() {
    tell(apply::CASES).await;
}

#[tokio::test(flavor = "multi_thread")]
async fn objects_are_changed_in_place() {
    tell(change::CASES).await;
}

#[tokio::test(flavor = "multi_thread")]
async fn generators_make_objects() {
    tell(create::CASES).await;
}

#[tokio::test(flavor = "multi_thread")]
async fn objects_are_deleted_and_waited_for() {
    tell(delete::CASES).await;
}

#[tokio::test(flavor = "multi_thread")]
async fn objects_are_described() {
    tell(describe::CASES).await;
}

#[tokio::test(flavor = "multi_thread")]
async fn objects_are_shown() {
    tell(get::CASES).await;
}

#[tokio::test(flavor = "multi_thread")]
async fn the_server_answers_about_itself() {
    tell(server::CASES).await;
}
