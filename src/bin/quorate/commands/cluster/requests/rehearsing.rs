//! Has a planned step rehearsed: by the running `serve`, which has the server's environment and keys, or else in this process.

use crate::cli_error::CliError;
use crate::cluster::control::{self, Served};
use crate::cluster::error::ClusterError;
use crate::cluster::rehearsal::{self, PlannedStep, Rehearsal};
use crate::cluster::server::recorded::ServerRecord;
use crate::commands::cluster::RehearsalArguments;
use crate::commands::serve::config_without_serve;
use crate::commands::settings::{self, Setting};
use crate::context::{Context, note, warn};
use crate::input::past_state::Found;
use crate::input::volume_path::VolumePath;
use crate::server_files;
use quorate::{Point, ReadTxn};
use serde_json::{Value, json};

fn refusal(e: ClusterError) -> ClusterError {
    ClusterError::new(format!(
        "the rehearsal on a temporary fork failed, so nothing has changed: {e}. Fix that and try again, or, if you accept that the real step does the same, add --no-rehearsal"
    ))
}

/// The request for a step that leads to a state. Without one it leads to the newest.
pub fn request_for(step: &str, at: Option<&Found>) -> Value {
    match at.map(|found| &found.point) {
        Some(Point::Snapshot(name)) => json!({ "request": step, "snapshot": name }),
        _ => json!({ "request": step, "lsn": at.map(|found| found.moment.lsn.0) }),
    }
}

/// `request` is that of the step itself.
pub fn by_serve(served: Served, request: &Value, flags: RehearsalArguments) -> Result<(), CliError> {
    let request = json!({ "request": "rehearse", "step": request, "dry_run": flags.dry_run });
    let answer = served.ask_within(request, rehearsal::TIME_MAX + control::ANSWER_MAX)?;
    if let Some(faults) = answer["faults"].as_str() {
        return Err(refusal(ClusterError::new(faults)).into());
    }
    report(answer["skipped"].as_str(), flags);
    Ok(())
}

pub fn report(skipped: Option<&str>, flags: RehearsalArguments) {
    match skipped {
        Some(why) => warn(format!("there was no rehearsal, because {why}")),
        None if flags.dry_run => note("the rehearsal succeeded: the server starts, and lets its accounts in"),
        None => (),
    }
}

/// Rehearses the rewind of `path`, or with a `parent` its reset, if `serve` runs a server on it or has done so.
pub fn rehearse_state(
    ctx: &Context,
    path: &VolumePath,
    parent: Option<&VolumePath>,
    at: Option<&Found>,
    flags: RehearsalArguments,
) -> Result<(), CliError> {
    // A reset also replaces a fork that cannot be opened.
    let Some(reader) = ctx.open_reader(path).ok().filter(|_| !flags.no_rehearsal) else { return Ok(()) };
    if let Some(served) = control::find(|| ctx.open_reader(path))? {
        return by_serve(served, &request_for(if parent.is_some() { "reset" } else { "rewind" }, at), flags);
    }
    let mut settings = match settings::read(ctx, path) {
        Err(_) if parent.is_some() && ctx.destroys && !flags.dry_run => {
            report(Some("the fork's settings cannot be read"), flags);
            return Ok(());
        }
        settings => settings?,
    };
    if settings.proven_choice().is_none() {
        return Ok(());
    }
    let source = ctx.open_reader(parent.unwrap_or(path))?;
    let point = at.map(|found| found.point.clone());
    let state = point.clone().map_or_else(|| Ok(source.view()), |point| source.view_at(point))?;
    if settings.ignores_outside_files()
        && let Some(what) = server_files::outside(&ReadTxn::of(state)?)?
    {
        report(Some(&what), flags);
        return Ok(());
    }
    // An earlier rewind may have taken the database away.
    if !server_files::has_server(&ReadTxn::of(reader.view())?) {
        return Ok(());
    }
    let engine = crate::commands::serve::engine(&settings, &reader.view())?;
    // Root may be rehearsing for a user who runs `serve`.
    if rustix::process::geteuid().is_root()
        && settings.get(Setting::User).is_none()
        && let Some(user) = ServerRecord::read(&ReadTxn::of(reader.view())?, engine.kind())?.and_then(|it| it.user)
    {
        settings.set(Setting::User, &user)?;
    }
    let config =
        config_without_serve(ctx, path, engine, &settings).map_err(|e| refusal(ClusterError::new(e.message)))?;
    let is_stopped = &crate::signals::stop_flag()?;
    let rehearsal = Rehearsal {
        config: &config,
        volume: &reader.own_health().volume.to_string(),
        step: if parent.is_some() { PlannedStep::Reset } else { PlannedStep::Rewind },
        fork: &|options| source.scratch_fork(point.clone(), options),
        present: None,
        is_stopped,
    };
    rehearsal.run().map_err(refusal)?;
    report(None, flags);
    Ok(())
}
