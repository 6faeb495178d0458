//! The command `create`: makes a new volume in empty directories.

use crate::cli_error::{CliError, is_of_key};
use crate::context::{Context, close, warn};
use crate::help::examples;
use crate::input::shared::{VOLUME, WINDOW_BYTES};
use crate::input::volume_path::VolumePath;
use crate::input::{misnamed, parse};
use crate::output::render;
use quorate::{OpenError, Volume};
use serde_json::json;
use std::time::Duration;

/// Make a new volume in one directory or in three
///
/// The directories must be empty. A single directory is made if it is missing.
#[derive(clap::Args)]
#[command(after_help = examples(&["quorate create db", "quorate create /disk-a/db,/disk-b/db,/disk-c/db --window 2h"]))]
pub struct CreateArguments {
    #[arg(help = VOLUME)]
    volume: VolumePath,
    /// The size of a page: a power of two from 4KiB to 64KiB
    #[arg(long, value_name = "SIZE", default_value = "16KiB", value_parser = parse::page_size)]
    page_size: u32,
    /// The size of a protection group, the part of the log that one file holds: a multiple of 64MiB, up to 1024GiB
    #[arg(long, value_name = "SIZE", default_value = "10GiB", value_parser = parse::pg_size)]
    pg_size: u64,
    /// How long past states are kept (the history window): 90s, 2h30m, 7d, or off
    #[arg(long, value_name = "TIME", default_value = "off", value_parser = parse::window)]
    window: Duration,
    #[arg(long, value_name = "SIZE", default_value = "10GiB", value_parser = parse::size, help = WINDOW_BYTES)]
    window_bytes: u64,
}

/// The error of a creation, with what the user may have overlooked.
fn explain(ctx: &Context, path: &VolumePath, e: OpenError) -> CliError {
    let has_volume = || Volume::open_read_only(path.0.clone(), &ctx.options).map_or_else(|e| is_of_key(&e), |_| true);
    let message = match &e {
        OpenError::NotEmpty(_) if has_volume() => format!(
            "{}: is not empty, because a volume is there already; go on with that one, or name another place",
            path.to_argument().display()
        ),
        OpenError::Missing(_) => format!("{e}{}", misnamed::spaces_hint(path)),
        _ => return e.into(),
    };
    CliError { message, ..e.into() }
}

/// `quorate create`: makes the volume, and warns if AZs share a disk.
pub fn run(ctx: &Context, arguments: &CreateArguments) -> Result<(), CliError> {
    let CreateArguments { volume: ref path, page_size, pg_size, window, window_bytes } = *arguments;
    let mut options = ctx.options.clone().page_size(page_size).pg_size(pg_size);
    if !window.is_zero() {
        options = options.window(window, window_bytes);
    }
    let volume = Volume::in_new_directory(&path.0, || Volume::create(path.0.clone(), &options));
    let volume = volume.map_err(|e| explain(ctx, path, e))?;
    let health = volume.health();
    close(volume);
    if path.0.is_single() {
        warn(
            "all six copies are in one directory, so on one disk, which is one failure domain: name three directories on three disks",
        );
    } else if let Some(shared) = render::shared_device(&health.shared_devices) {
        warn(format!("{shared}: put them on different disks"));
    }
    let facts = json!({ "created": health.volume.to_string(), "page_size": page_size, "pg_size": pg_size });
    let page_size = render::bytes(u64::from(page_size));
    ctx.print(facts, format_args!("created volume {} with pages of {page_size}", health.volume))
}
