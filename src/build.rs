//! Stops the build for any system but Linux, before the compiler would report each call that is missing there.

fn main() {
    println!("cargo::rerun-if-changed=src/build.rs");
    if let Ok(system) = std::env::var("CARGO_CFG_TARGET_OS")
        && system != "linux"
    {
        println!(
            "cargo::error=quorate runs on Linux only, and this build is for {system}: use a Linux machine or container."
        );
    }
}
