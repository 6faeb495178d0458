//! Programs and scripts for the last release keep working, and the data of all releases opens.

// This test passes if it compiles.
#[cfg(all(feature = "full", feature = "sim", feature = "redb", feature = "metrics"))]
#[rustfmt::skip]
mod api;
#[cfg(all(feature = "full", feature = "sim"))]
mod command;
#[cfg(feature = "full")]
mod data;
#[cfg(feature = "full")]
mod fork_keys;
#[cfg(feature = "full")]
mod fork_window;
#[cfg(feature = "full")]
mod format_4;
#[cfg(feature = "full")]
mod killed;
#[cfg(feature = "full")]
mod primary;
#[cfg(feature = "full")]
mod server;
#[cfg(feature = "full")]
mod versions;

#[test]
fn features_are_still_there() {
    let manifest = include_str!("../../Cargo.toml");
    let features = manifest.split("\n[").find(|section| section.starts_with("features]")).unwrap();
    let released = "default io-uring cli sim tracing metrics redb sqlite mount encrypt encrypt-aws-lc backup backup-s3 \
                    backup-gcs backup-azure full serde serve";
    for feature in released.split(' ') {
        assert!(features.contains(&format!("\n{feature} = [")), "{feature}");
    }
}
