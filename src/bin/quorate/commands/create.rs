//! The command `create`: makes a new volume in empty directories.

mod capacity;

use crate::cli_error::{CliError, at_path, is_of_key};
use crate::commands::repair::cold::warn_of_risk;
use crate::commands::settings::{self, Setting};
use crate::context::{Context, close, warn};
use crate::help::examples;
use crate::input::common_flags::{VOLUME, WINDOW_BYTES};
use crate::input::volume_path::VolumePath;
use crate::input::{misnamed, parse};
use crate::output::render;
use quorate::{Cold, ColdError, OpenError, Volume};
use serde_json::json;
use std::time::Duration;

/// A choice of the window and the settings.
#[derive(Clone, Copy, PartialEq, Eq, clap::ValueEnum)]
enum VolumeTemplate {
    /// Requires separate disks, and enables a 1d history window, 2+4 erasure coding and deletion protection
    Production,
    /// Accepts any disks, sets a 1h history window, and lets `serve` sleep after 5m without connections
    Dev,
}

impl VolumeTemplate {
    fn window(self) -> Duration {
        match self {
            VolumeTemplate::Production => Duration::from_hours(24),
            VolumeTemplate::Dev => Duration::from_hours(1),
        }
    }

    fn setting(self) -> (Setting, &'static str) {
        match self {
            VolumeTemplate::Production => (Setting::Protection, "on"),
            VolumeTemplate::Dev => (Setting::SleepAfter, "5m"),
        }
    }
}

/// Create a volume in one, two or three directories
///
/// The directories must be empty. A single directory is created if it does not exist.
#[derive(clap::Args)]
#[command(after_help = examples(&["quorate create db", "quorate create /disk-a/db,/disk-b/db,/disk-c/db --template production", "quorate create db --window 2h"]))]
pub struct CreateArguments {
    #[arg(help = VOLUME)]
    volume: VolumePath,
    /// Apply a preset history window and settings
    #[arg(long, value_enum)]
    template: Option<VolumeTemplate>,
    /// Page size: a power of two from 4KiB to 64KiB
    #[arg(long, value_name = "SIZE", default_value = "16KiB", value_parser = parse::page_size)]
    page_size: u32,
    /// Write 512-byte blocks. Safe only on disks where a power failure cannot damage the sectors next to a write
    #[arg(long)]
    small_blocks: bool,
    /// Amount of log stored in each file (a protection group): a multiple of 64MiB, up to 1TiB
    #[arg(long, value_name = "SIZE", default_value = "10GiB", value_parser = parse::pg_size)]
    pg_size: u64,
    /// How long past states are kept (the history window): 90s, 2h30m, 7d, or off [default: set by the template,
    /// otherwise off]
    #[arg(long, value_name = "TIME", value_parser = parse::window)]
    window: Option<Duration>,
    #[arg(long, value_name = "SIZE", default_value = "10GiB", value_parser = parse::size, help = WINDOW_BYTES)]
    window_bytes: u64,
    /// Erasure coding for older data: 2+4 uses half the space, 3+3 a third [default: set by the template, otherwise
    /// off]
    #[arg(long, value_name = "FORM")]
    cold: Option<Cold>,
}

/// The error of a creation, with what the user may have overlooked.
fn explain(ctx: &Context, path: &VolumePath, e: OpenError) -> CliError {
    let has_volume = || Volume::open_read_only(path.0.clone(), &ctx.options).map_or_else(|e| is_of_key(&e), |_| true);
    let message = match &e {
        OpenError::NotEmpty(_) if has_volume() => format!(
            "{} is not empty: it already contains a volume; use that volume, or choose another location",
            path.to_argument().display()
        ),
        OpenError::Missing(_) => format!("{e}{}", misnamed::spaces_hint(path)),
        _ => return e.into(),
    };
    CliError { message, ..e.into() }
}

/// Gives a new volume the form that the user has named, or else that of the template where the file systems allow it.
fn choose_cold(volume: &Volume, named: Option<Cold>, is_production: bool) -> Result<(), ColdError> {
    let Some(form) = named.or(is_production.then_some(Cold::TwoPlusFour)) else { return Ok(()) };
    match volume.set_cold(form) {
        Err(e @ ColdError::NoHoles(_)) if named.is_none() => {
            warn(format!("the volume keeps six full copies, because {e}"));
            Ok(())
        }
        other => other,
    }
}

/// `quorate create`: makes the volume, and warns if AZs share a disk.
pub fn run(ctx: &Context, arguments: &CreateArguments) -> Result<(), CliError> {
    let CreateArguments { volume: ref path, template, page_size, small_blocks, pg_size, window, window_bytes, cold } =
        *arguments;
    let window = window.or(template.map(VolumeTemplate::window)).unwrap_or_default();
    let is_production = template == Some(VolumeTemplate::Production);
    if is_production && path.0.is_single() {
        return Err(CliError::usage(
            "a production volume needs two or three disks, with a directory on each: separate them with commas, as in \
             /disk-a/db,/disk-b/db,/disk-c/db",
        ));
    }
    if is_production && (window.is_zero() || window_bytes == 0) {
        return Err(CliError::usage(
            "a production volume needs a history window: specify a duration and a size above zero",
        ));
    }
    super::keys::check_kept_elsewhere(&ctx.key_files, path)?;
    let mut options = ctx.options.clone().page_size(page_size).small_blocks(small_blocks).pg_size(pg_size);
    if !window.is_zero() {
        options = options.window(window, window_bytes);
    }
    let volume = Volume::in_new_directory(&path.0, || Volume::create(path.0.clone(), &options));
    let volume = volume.map_err(|e| explain(ctx, path, e))?;
    let chosen = choose_cold(&volume, cold, is_production);
    let health = volume.health();
    close(volume);
    let remove = || path.slots().iter().try_for_each(|slot| std::fs::remove_dir_all(slot).map_err(at_path(slot)));
    if let Some(shared) = render::shared_device(&health).filter(|_| is_production) {
        // Only an open volume tells which disks lie below its directories.
        remove()?;
        return Err(CliError::new(format!(
            "{shared}: a production volume needs separate disks, so it was not created"
        )));
    }
    if let Err(e) = chosen {
        remove()?;
        let message = format!("{e}; no volume was created; use `--cold off` to create one with six full copies");
        return Err(CliError { message, ..e.into() });
    }
    if path.0.is_single() {
        warn(
            "all six copies are in one directory, so a single disk failure would lose them all: for redundancy, use \
             two or three directories on separate disks",
        );
    } else if let Some(shared) = render::shared_device(&health) {
        warn(format!("{shared}: put them on different disks"));
    }
    if small_blocks && health.block_size > 512 {
        let block = render::bytes(health.block_size.into());
        let reason = health.azs.iter().find_map(|az| Some(format!("{}: {}", az.path.display(), az.no_small_blocks?)));
        let reason = reason.unwrap_or_else(|| "its directories".into());
        warn(format!("the volume uses blocks of {block}, because small blocks are not safe in {reason}"));
    }
    warn_of_risk(&health);
    let capacity = capacity::measure(&health);
    let facts = json!({ "created": health.volume.to_string(), "page_size": page_size, "pg_size": pg_size,
        "block_size": health.block_size, "cold": health.cold.wanted.to_string(), "capacity_bytes": capacity });
    let mut text = format!("created volume {} with pages of {}", health.volume, render::bytes(u64::from(page_size)));
    if health.cold.wanted != Cold::Off {
        text += &format!(", {} erasure coding", health.cold.wanted);
    }
    if let Some((setting, value)) = template.map(VolumeTemplate::setting) {
        let change = format!("{}={value}", setting.name());
        settings::change(ctx, path, |settings| settings.set(setting, value)).map_err(|mut e| {
            e.message +=
                &format!("; the volume was created, so run `quorate settings VOLUME {change}` to finish setting it up");
            e
        })?;
        let window = if window.is_zero() {
            "no history window".into()
        } else {
            format!("a history window of {}", render::duration(window))
        };
        text += &format!(", {window}, and the setting {change}");
    }
    if let Some(bytes) = capacity {
        let history = if window.is_zero() { "" } else { " and history" };
        text += &format!("; there is space for about {} of data{history}", render::bytes(bytes));
    }
    ctx.print(facts, text)
}
