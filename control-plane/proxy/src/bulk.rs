//! Makes the allocator keep freed blocks while proxied streams carry much data.
//!
//! Otherwise it returns blocks of 16 KiB and more at once, so that the buffers of idle connections get untouched pages. That saves 10 kB
//! for each agent. A bulk stream frees such blocks all the time, and would spend half of its processor time on page faults.

use std::{
    ffi::CStr,
    sync::atomic::{AtomicBool, AtomicUsize, Ordering::Relaxed},
    time::Duration,
};

use bytes::Bytes;
use evenkeel_member::proxy::stream::ProxyBody;
use http_body_util::BodyExt as _;

const PERIOD: Duration = Duration::from_millis(50);
/// The bytes in a period, over all streams, that count as bulk. Those of a tunnel count twice, so that is 10 MB/s in pull mode.
const BULK_BYTES: usize = 1_000_000;

/// The settings of jemalloc during a bulk stream. Arena 0 is the usual one, and arena 1 that of oversized blocks.
const SETTINGS: [(&CStr, isize); 3] = [
    (c"arena.0.oversize_threshold", isize::MAX),
    (c"arena.1.oversize_threshold", isize::MAX),
    (c"arena.1.dirty_decay_ms", 1000),
];

// These belong to the process, as the allocator does.
static BYTES: AtomicUsize = AtomicUsize::new(0);
static IS_SAMPLING: AtomicBool = AtomicBool::new(false);

/// Returns a body whose bytes count towards the rate.
pub(crate) fn metered(body: ProxyBody) -> ProxyBody {
    let counted = body.inspect_frame(|frame| {
        BYTES.fetch_add(frame.data_ref().map_or(0, Bytes::len), Relaxed);
        if !IS_SAMPLING.swap(true, Relaxed) {
            tokio::spawn(sample());
        }
    });
    counted.boxed_unsync()
}

async fn sample() {
    let is_bulk = async || {
        tokio::time::sleep(PERIOD).await;
        BYTES.swap(0, Relaxed) >= BULK_BYTES
    };
    if is_bulk().await {
        let former = SETTINGS.map(|(name, value)| Some((name, exchange(name, value)?)));
        while is_bulk().await {}
        for (name, value) in former.into_iter().flatten() {
            exchange(name, value);
        }
    }
    IS_SAMPLING.store(false, Relaxed);
}

/// Changes a setting of jemalloc that is a `size_t` or an `ssize_t`. Returns its former value, or `None` if there is no such setting.
#[expect(unsafe_code, reason = "mallctl is a C function")]
fn exchange(name: &CStr, mut value: isize) -> Option<isize> {
    let (mut former, mut size) = (0_isize, size_of::<isize>());
    let (old, new) = ((&raw mut former).cast(), (&raw mut value).cast());
    // SAFETY: both pointers are valid for `size` bytes during the call, and jemalloc rejects a setting of another size.
    let code = unsafe { tikv_jemalloc_sys::mallctl(name.as_ptr(), old, &raw mut size, new, size) };
    (code == 0).then_some(former)
}

#[cfg(test)]
mod tests {
    use evenkeel_member::proxy::stream::whole;

    use super::*;

    #[tokio::test(start_paused = true)]
    async fn the_settings_last_as_long_as_the_rate() {
        let (name, bulk) = SETTINGS[0];
        let current = || {
            let value = exchange(name, 0).unwrap();
            exchange(name, value);
            value
        };
        let usual = current();
        let periods = [
            (100, usual),
            (BULK_BYTES, bulk),
            (BULK_BYTES, bulk),
            (100, usual),
            (BULK_BYTES, bulk),
            (0, usual),
        ];
        for (bytes, expected) in periods {
            metered(whole(vec![0; bytes])).collect().await.unwrap();
            tokio::time::sleep(PERIOD + Duration::from_millis(1)).await;
            assert_eq!(current(), expected, "after {bytes} bytes");
        }
    }
}
