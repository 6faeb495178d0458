//! Stops a build that cannot work with one sentence, before the compiler would report each call that is missing.

use std::env::var;

/// The features that make calls of Linux outside of `os`. `serve` and `full` include them.
const NEED_LINUX: [&str; 3] = ["cli", "mount", "fuzzing"];

fn main() {
    println!("cargo::rerun-if-changed=src/build.rs");
    let system = var("CARGO_CFG_TARGET_OS").unwrap_or_default();
    let is_on = |feature: &&str| var(format!("CARGO_FEATURE_{}", feature.to_uppercase())).is_ok();
    if var("CARGO_CFG_UNIX").is_err() {
        println!(
            "cargo::error=quorate needs Linux, or macOS for development, and this build is for {system}: use a Linux machine or container."
        );
    } else if let Some(feature) = NEED_LINUX.into_iter().find(is_on).filter(|_| system != "linux") {
        println!(
            "cargo::error=quorate's feature `{feature}` needs Linux, and this build is for {system}: turn it off, with the features that include it, or use a Linux machine or container."
        );
    }
}
