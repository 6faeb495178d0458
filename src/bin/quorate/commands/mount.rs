//! The command `mount`: serves the stored files as a file system, in the foreground.

use crate::cli_error::CliError;
use crate::context::Context;
use crate::help::examples;
use crate::input::common_flags::{CACHE, VOLUME};
use crate::input::parse;
use crate::input::volume_path::VolumePath;
use std::path::PathBuf;
#[cfg(feature = "mount")]
use {
    crate::context::{note, warn},
    crate::memory,
    crate::signals::stop_signals,
    crate::store::freeing_after,
    quorate::Store,
    quorate::mount::{Mount, Notice},
    serde_json::json,
};

/// Opens a store for a long time, runs `work` on it, and closes it.
#[cfg(feature = "mount")]
fn with_store(
    mut ctx: Context,
    path: &VolumePath,
    cache: u64,
    work: impl FnOnce(&Context, &Store) -> Result<(), CliError>,
) -> Result<(), CliError> {
    ctx.options = ctx.options.cache_bytes(cache).on_event_with_condition(crate::output::events::log);
    let volume = ctx.open_writer(path)?;
    crate::output::copies::warn_of_missing(&volume.own_health());
    let store = Store::over(volume.clone()).map_err(CliError::from);
    let result = store.and_then(|store| freeing_after(&store, |store| work(&ctx, store)));
    crate::context::close(volume);
    result
}

/// Mount the stored files as a file system
///
/// Runs until it is stopped or the directory is unmounted. A scratch fork can be mounted while another process is the
/// writer, and changes to it are discarded on unmount.
#[derive(clap::Args)]
#[command(after_help = examples(&["quorate mount db /mnt/db", "quorate mount db /mnt/monday --at monday"]))]
pub struct MountArguments {
    #[arg(help = VOLUME)]
    volume: VolumePath,
    /// An empty directory
    directory: PathBuf,
    #[arg(long, value_name = "SIZE", value_parser = parse::size, help = CACHE)]
    cache: Option<u64>,
    /// Let the kernel cache PostgreSQL's tables and indexes. PostgreSQL must use its standard 8 KiB pages
    #[arg(long)]
    cache_postgres: bool,
    /// Mount a scratch fork of the latest state
    #[arg(long)]
    scratch: bool,
    /// Mount a scratch fork of a past state: a snapshot name, an LSN, or a time (see `backtrack --help`)
    #[arg(long, value_name = "RESTORE_POINT")]
    at: Option<String>,
}

#[cfg(feature = "mount")]
pub fn run(ctx: Context, arguments: &MountArguments) -> Result<(), CliError> {
    let MountArguments { volume: ref path, ref directory, cache, cache_postgres, scratch, ref at } = *arguments;
    let serve = |ctx: &Context, store: &Store| {
        let mut signals = stop_signals(&[])?;
        let waiting = signals.handle();
        let mount = Mount::new(store, directory, move |notice| match notice {
            Notice::Unmounted => waiting.close(),
            Notice::PostgreSql | Notice::MariaDb => note(notice),
            _ => warn(notice),
        })?;
        let mount = mount.queue_writes()?;
        if cache_postgres && !mount.cache_postgres(8 << 10) {
            warn("--cache-postgres has no effect: it needs Linux 6.18.3 or later, or a recent 6.6 or 6.12");
        }
        let at = directory.display().to_string();
        ctx.print(json!({ "mounted": at }), format_args!("mounted at {at}; stop with Ctrl-C, or unmount it"))?;
        signals.forever().next();
        Ok(mount.unmount()?)
    };
    let cache = memory::cache(cache, memory::CACHE, 4);
    if scratch || at.is_some() {
        // Dropping the fork closes it, and leaves out the freeing of pages that nobody will read.
        serve(&ctx, &Store::over(ctx.scratch_fork(path, at.as_deref(), cache)?)?)
    } else {
        with_store(ctx, path, cache, serve)
    }
}

#[cfg(not(feature = "mount"))]
pub fn run(_: Context, _: &MountArguments) -> Result<(), CliError> {
    Err(crate::help::not_built_in("mount"))
}
