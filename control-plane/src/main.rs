//! The `evenkeel-control-plane` binary.

use std::process::ExitCode;

#[global_allocator]
static ALLOCATOR: tikv_jemallocator::Jemalloc = tikv_jemallocator::Jemalloc;

/// The settings of jemalloc. With its defaults, a control plane with thousands of agents needs a third more memory.
///
/// - Blocks of 16 KiB and more, such as a connection's write buffer, bypass the thread caches and are returned when freed.
///   The proxy's `bulk.rs` suspends that during a bulk stream.
/// - The pages of smaller blocks are kept for a second, because faulting them in again was half the cost of a list request.
/// - A thread caches up to 1,000 small blocks of a size, because one write allocates and frees several thousand.
#[expect(unsafe_code, reason = "jemalloc reads its settings from this symbol")]
#[unsafe(export_name = "_rjem_malloc_conf")]
static ALLOCATOR_SETTINGS: &u8 =
    &c"narenas:1,oversize_threshold:16384,dirty_decay_ms:1000,muzzy_decay_ms:0,\
    lg_tcache_max:13,tcache_nslots_small_max:1000,lg_tcache_nslots_mul:4"
        .to_bytes_with_nul()[0];

fn main() -> ExitCode {
    match evenkeel_control_plane_cli::run() {
        Ok(code) => code,
        Err(error) => {
            eprintln!("evenkeel-control-plane: {error}");
            ExitCode::FAILURE
        }
    }
}
