//! Programs, scripts and data of the releases since 0.2.0 keep working. A later release adds its own files beside these,
//! and takes nothing out.
#![allow(deprecated, reason = "programs of earlier releases use what later ones deprecate")]

// These tests pass if they compile.
#[cfg(all(feature = "full", feature = "sim", feature = "redb", feature = "metrics"))]
#[rustfmt::skip]
mod api_0_2_0;
#[cfg(all(feature = "full", feature = "sim", feature = "redb", feature = "metrics"))]
#[rustfmt::skip]
mod api_0_3_0;
#[cfg(all(feature = "full", feature = "sim", feature = "redb", feature = "metrics"))]
#[rustfmt::skip]
mod api_0_4_0;
#[cfg(all(feature = "full", feature = "sim"))]
mod command;
#[cfg(feature = "full")]
mod data;
#[cfg(feature = "full")]
mod downgrade;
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
mod rolling;
#[cfg(feature = "full")]
mod server;
#[cfg(feature = "full")]
mod site;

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
