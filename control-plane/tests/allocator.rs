//! How the control plane's allocator is set. It is told when it is built (`.cargo/config.toml`), and a build that did not
//! hear of it works, in a third more memory: nobody would notice.

use tikv_jemalloc_ctl::config::malloc_conf;

#[test]
fn the_allocator_gives_back_what_is_freed() {
    let settings = malloc_conf::read().expect("the settings of the build");
    let settings = settings.trim_end_matches('\0');
    for wanted in [
        "narenas:1",
        "oversize_threshold:16384",
        "dirty_decay_ms:1000",
        "muzzy_decay_ms:0",
        "lg_tcache_max:13",
        "tcache_nslots_small_max:1000",
        "lg_tcache_nslots_mul:4",
    ] {
        assert!(
            settings.split(',').any(|setting| setting == wanted),
            "{wanted} is not among {settings:?}"
        );
    }
}
