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
async fn run_cases(cases: &[Case]) {
    evenkeel_tests::harness::programs::require("kubectl");
    Server::start().await.run_cases(cases).await;
}

#[tokio::test(flavor = "multi_thread")]
async fn manifests_are_applied() {
    run_cases(apply::CASES).await;
}

#[tokio::test(flavor = "multi_thread")]
async fn objects_are_changed_in_place() {
    run_cases(change::CASES).await;
}

#[tokio::test(flavor = "multi_thread")]
async fn generators_create_objects() {
    run_cases(create::CASES).await;
}

#[tokio::test(flavor = "multi_thread")]
async fn objects_are_deleted_and_waited_for() {
    run_cases(delete::CASES).await;
}

#[tokio::test(flavor = "multi_thread")]
async fn objects_are_described() {
    run_cases(describe::CASES).await;
}

#[tokio::test(flavor = "multi_thread")]
async fn objects_are_shown() {
    run_cases(get::CASES).await;
}

#[tokio::test(flavor = "multi_thread")]
async fn discovery_auth_and_server_commands_work() {
    run_cases(server::CASES).await;
}
