//! Makes the process deterministic by replacing two functions of the C library.
//!
//! Every source of randomness ends in `getrandom`: the keys of hash maps, UIDs, jitter, and the order in which tokio polls. Every
//! wall clock ends in `clock_gettime`, and so does the processor time by which the API server finds costly requests. The product
//! therefore needs no hook for tests. The state is global, so a process plays one history.

#![expect(
    unsafe_code,
    reason = "the functions are exported under the C library's names"
)]

use std::{
    sync::{
        OnceLock,
        atomic::{AtomicU64, Ordering},
    },
    time::Duration,
};

use rustix::time::{ClockId, Timespec};
use tokio::time::Instant;

/// The wall-clock time at which every history starts: 2030-01-01.
const EPOCH: Duration = Duration::from_hours(525_960);

/// The state of a SplitMix64 generator, or 0 while randomness is real.
static RANDOM: AtomicU64 = AtomicU64::new(0);
/// The start of the history on tokio's paused clock.
static START: OnceLock<Instant> = OnceLock::new();

/// Derives all further randomness of the process from a seed. Threads that have used a hash map keep its keys.
pub fn seed_randomness(seed: u64) {
    RANDOM.store(seed << 1 | 1, Ordering::Relaxed);
}

/// Makes the wall clock follow the paused clock of the current runtime, and stops the clock of processor time.
pub fn follow_paused_clock() {
    START.get_or_init(Instant::now);
    assert_eq!(
        rustix::time::clock_gettime(ClockId::ThreadCPUTime),
        Timespec::default(),
        "the product reads the real processor time, so a history depends on the machine's speed"
    );
}

fn next_random() -> u64 {
    // The increment is even, so that the state stays odd and never is 0.
    let mut bits = RANDOM.fetch_add(0x9e37_79b9_7f4a_7c16, Ordering::Relaxed);
    bits = (bits ^ (bits >> 30)).wrapping_mul(0xbf58_476d_1ce4_e5b9);
    bits = (bits ^ (bits >> 27)).wrapping_mul(0x94d0_49bb_1331_11eb);
    bits ^ (bits >> 31)
}

/// # Safety
///
/// `buffer` must be valid for `length` bytes.
#[unsafe(no_mangle)]
unsafe extern "C" fn getrandom(buffer: *mut u8, length: usize, flags: u32) -> libc::c_long {
    if RANDOM.load(Ordering::Relaxed) == 0 || length == 0 {
        // SAFETY: the caller's arguments are passed on unchanged.
        return unsafe { libc::syscall(libc::SYS_getrandom, buffer, length, flags) };
    }
    for index in 0..length {
        // SAFETY: the index is within the buffer.
        unsafe { buffer.add(index).write(next_random().to_le_bytes()[0]) };
    }
    length.try_into().unwrap_or(-1)
}

/// # Safety
///
/// `time` must be valid for a write.
#[unsafe(no_mangle)]
unsafe extern "C" fn clock_gettime(
    clock: libc::clockid_t,
    time: *mut libc::timespec,
) -> libc::c_int {
    let simulated = match (START.get(), clock) {
        (Some(start), libc::CLOCK_REALTIME) => EPOCH + start.elapsed(),
        (Some(_), libc::CLOCK_THREAD_CPUTIME_ID) => Duration::ZERO,
        // SAFETY: the caller's arguments are passed on unchanged.
        _ => {
            return unsafe { libc::syscall(libc::SYS_clock_gettime, clock, time) }
                .try_into()
                .unwrap_or(-1);
        }
    };
    let value = libc::timespec {
        tv_sec: simulated.as_secs().cast_signed(),
        tv_nsec: simulated.subsec_nanos().into(),
    };
    // SAFETY: the caller provides a valid pointer.
    unsafe { time.write(value) };
    0
}
