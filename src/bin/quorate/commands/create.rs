//! The command `create`: makes a new volume in empty directories.

use crate::cli_error::{CliError, at_path};
use crate::context::{Context, close, warn};
use crate::input::parse;
use crate::input::shared::{VOLUME, WINDOW_BYTES};
use crate::input::volume_path::VolumePath;
use crate::output::render;
use quorate::Volume;
use rustix::fs::OFlags;
use serde_json::json;
use std::io::ErrorKind;
use std::os::unix::fs::{MetadataExt, OpenOptionsExt};
use std::path::Path;
use std::time::Duration;

const NO_LINK: OFlags = OFlags::DIRECTORY.union(OFlags::NOFOLLOW);

/// Makes a volume's only directory if it is missing and its parent is there, and removes it again if `make` fails. Three
/// directories must exist, because a missing one may be the place of a disk that is not mounted.
pub fn in_new_directory<R>(path: &VolumePath, make: impl FnOnce() -> Result<R, CliError>) -> Result<R, CliError> {
    let [directory] = path.0.paths() else { return make() };
    let above = directory.parent().filter(|above| !above.as_os_str().is_empty()).unwrap_or(Path::new("."));
    match std::fs::create_dir(directory).and_then(|()| give_to_owner_of(above, directory)) {
        Ok(()) => make().inspect_err(|_| drop(std::fs::remove_dir(directory))),
        Err(e) if e.kind() == ErrorKind::AlreadyExists => make(),
        Err(e) if e.kind() == ErrorKind::NotFound => {
            Err(CliError::new(format!("{}: no such directory; create it, or mount its disk", above.display())))
        }
        Err(e) => Err(at_path(directory)(e)),
    }
}

/// A directory that root makes belongs to the owner of the one above, who could not open the volume otherwise.
fn give_to_owner_of(above: &Path, directory: &Path) -> std::io::Result<()> {
    if !rustix::process::geteuid().is_root() {
        return Ok(());
    }
    let owner = std::fs::metadata(above)?;
    // By its descriptor: the owner could put a link in the directory's place.
    let directory = std::fs::File::options().read(true).custom_flags(NO_LINK.bits() as i32).open(directory)?;
    // In a container root may lack that right. The directory stays root's then.
    let _ = std::os::unix::fs::fchown(directory, Some(owner.uid()), Some(owner.gid()));
    Ok(())
}

/// Make a new volume in empty directories; a single directory is made if it is missing
#[derive(clap::Args)]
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

/// `quorate create`: makes the volume, and warns if AZs share a disk.
pub fn run(ctx: &Context, arguments: &CreateArguments) -> Result<(), CliError> {
    let CreateArguments { volume: ref path, page_size, pg_size, window, window_bytes } = *arguments;
    let mut options = ctx.options.clone().page_size(page_size).pg_size(pg_size);
    if !window.is_zero() {
        options = options.window(window, window_bytes);
    }
    let volume = in_new_directory(path, || Ok(Volume::create(path.0.clone(), &options)?))?;
    let health = volume.health();
    close(volume);
    if path.0.is_single() {
        warn(
            "all six copies are in one directory, so on one disk, which is one failure domain: name three directories on three disks",
        );
    } else if let Some((a, b)) = health.shared_devices.first() {
        warn(format!("AZ {a} and AZ {b} are on one device, which is one failure domain: put them on different disks"));
    }
    let facts = json!({ "created": health.volume.to_string(), "page_size": page_size, "pg_size": pg_size });
    let page_size = render::bytes(u64::from(page_size));
    ctx.print(facts, format_args!("created volume {} with pages of {page_size}", health.volume))
}
