//! The command line of the promises.

#[global_allocator]
static ALLOCATOR: tikv_jemallocator::Jemalloc = tikv_jemallocator::Jemalloc;

fn main() -> std::process::ExitCode {
    evenkeel_promises::main(tokio::runtime::Builder::start_paused)
}
