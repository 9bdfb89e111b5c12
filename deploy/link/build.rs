//! The build script of both programs: has the functions that they run when idle linked next to each other.
//!
//! Those are a small part of a program and lie all over it, and Linux maps 64 kB around each page that is run: an idle control
//! plane had four fifths of its code in memory. The linker scripts beside this file name them, and `make-scripts.py` writes
//! those. A name that is not there any more does no harm.

use std::env::var;

fn main() {
    let (folder, program) = (env!("CARGO_MANIFEST_DIR"), env!("CARGO_PKG_NAME"));
    let script = format!("{folder}/../deploy/link/{program}.ld");
    println!("cargo::rerun-if-changed={script}");
    let is = |name, value| var(name).is_ok_and(|found| found == value);
    // GNU ld and lld read such a script. Of a linker that somebody chose it is not known.
    let flags = var("CARGO_ENCODED_RUSTFLAGS").unwrap_or_default();
    let is_chosen = var("RUSTC_LINKER").is_ok() || flags.contains("link");
    if is("PROFILE", "release") && is("CARGO_CFG_TARGET_OS", "linux") && !is_chosen {
        println!("cargo::rustc-link-arg-bins=-T{script}");
    }
}
