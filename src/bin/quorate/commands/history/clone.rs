//! The command `clone`: makes a new volume with the pages of a past state.
//!
//! Only the process that has the origin open for writing can share disk blocks with a clone, because it must keep them
//! from being reclaimed meanwhile. Where it cannot, the pages are read and copied.

use crate::cli_error::CliError;
use crate::commands::repair::cold::finish_coding;
use crate::context::{Context, close, note};
use crate::help::examples;
use crate::input::common_flags::{PARENT, VOLUME};
use crate::input::past_state;
use crate::input::volume_path::VolumePath;
use crate::output::render;
use quorate::{HistoryError, Lsn, View, Volume};
use serde_json::json;
use std::time::Duration;

/// The bytes that a modest disk writes in a second.
const DISK_RATE: u64 = 200 << 20;
/// A copy of fewer bytes begins without a word.
const TOLD_MIN: u64 = 64 << 20;

/// Copy the current state or a past state to a new volume
#[derive(clap::Args)]
#[command(after_help = examples(&["quorate clone db copy", "quorate clone db copy --at monday"]))]
pub struct CloneArguments {
    #[arg(help = VOLUME)]
    volume: VolumePath,
    #[arg(help = PARENT)]
    target: VolumePath,
    /// The state to clone: a snapshot name, an LSN, or a time (see `backtrack --help`) [default: the latest]
    #[arg(long, value_name = "RESTORE_POINT")]
    at: Option<String>,
}

pub fn run(ctx: &Context, arguments: &CloneArguments) -> Result<(), CliError> {
    let CloneArguments { volume: origin, target, at } = arguments;
    crate::commands::server_checks::check_outside(ctx, origin, at.as_deref(), "a clone")?;
    let lsn = Volume::in_new_directory(&target.0, || make_clone(ctx, origin, target, at.as_deref()))?.0;
    let health = Volume::open_read_only(target.0.clone(), &ctx.options)?.own_health();
    let id = health.volume.to_string();
    crate::commands::forks::note_left_out(ctx, origin, "cloned");
    if let Some(sealing) = &health.sealing {
        let ids = Vec::from_iter(sealing.keys.iter().map(|(id, _)| &**id));
        note(format!("the clone opens only with the keys that were given: {}", ids.join(", ")));
    }
    ctx.print(json!({ "cloned": id, "lsn": lsn }), format_args!("cloned the state at LSN {lsn} to volume {id}"))?;
    if health.whole() < health.slots.len() {
        return Err(CliError::partial(format!(
            "only {} of the clone's 6 copies are complete: check that its disks have space, and run `quorate repair` \
             on it",
            health.whole()
        )));
    }
    Ok(())
}

/// Makes a clone in empty directories, and returns the address of its state.
fn make_clone(ctx: &Context, origin: &VolumePath, target: &VolumePath, at: Option<&str>) -> Result<Lsn, CliError> {
    if let Ok(volume) = ctx.open_writer(origin) {
        let _on_signal = crate::interrupt::Cleanup::closing(&volume);
        let cloned = past_state::view(&volume, at).and_then(|view| {
            match view.share_to(target.0.clone(), &ctx.options)? {
                Some(clone) => close(clone),
                None => copy(ctx, &view, volume.own_health().page_size, target)?,
            }
            Ok(view.lsn())
        });
        close(volume);
        return cloned;
    }
    let reader = ctx.open_data(origin, at)?;
    let point = at.map(|at| past_state::find(&reader, at)).transpose()?.map(|found| found.point);
    // A writer that cannot be asked is no obstacle, and the copy meets any fault of the target again.
    if let Some(writer) = reader.running_writer().filter(|_| ctx.reads_as_writer())
        && let Ok(Some(lsn)) = writer.share_to(point.clone(), &target.0)
    {
        return Ok(lsn);
    }
    let view = match point {
        Some(point) => reader.view_at(point)?,
        None => reader.view(),
    };
    copy(ctx, &view, reader.own_health().page_size, target)?;
    Ok(view.lsn())
}

fn copy(ctx: &Context, view: &View, page_size: u32, target: &VolumePath) -> Result<(), HistoryError> {
    let bytes = 6 * view.page_count()? * u64::from(page_size);
    if bytes >= TOLD_MIN {
        let time = render::duration(Duration::from_secs(bytes.div_ceil(DISK_RATE)));
        let [bytes, rate] = [bytes, DISK_RATE].map(render::bytes);
        note(format!(
            "this clone cannot share blocks: the six copies need up to {bytes}, which takes {time} at {rate}/s"
        ));
    }
    view.clone_to(target.0.clone(), &ctx.options).inspect(|clone| finish_coding(ctx, clone)).map(close)
}
