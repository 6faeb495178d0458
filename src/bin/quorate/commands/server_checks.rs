//! The checks and warnings of commands about a database server's peers, outside files and space.

use crate::cli_error::CliError;
use crate::commands::settings;
use crate::context::{Context, warn};
use crate::input::past_state;
use crate::input::volume_path::VolumePath;
use crate::server_files;
use quorate::{Condition, ConditionKind, Health, ReadTxn, Reader, Relation, View};

/// A state that holds no store, or cannot be read, has no server that could run. The command itself reports what it cannot read.
pub fn outside(view: View) -> Option<String> {
    ReadTxn::of(view).and_then(|state| server_files::outside(&state)).ok()?
}

/// Refuses `what`, such as "a rewind", if the server has data outside in the state `at`. Without one it is the newest.
pub fn check_outside(ctx: &Context, path: &VolumePath, at: Option<&str>, what: &str) -> Result<(), CliError> {
    let reader = ctx.reads_as_writer().then(|| ctx.open_reader(path).ok()).flatten();
    let Some(found) = reader.as_ref().and_then(|reader| outside(past_state::view(reader, at).ok()?)) else {
        return Ok(());
    };
    let why = format!("{found}, so {what} would leave a damaged database");
    if settings::read(ctx, path)?.ignores_outside_files() {
        warn(why);
        return Ok(());
    }
    Err(CliError::new(format!(
        "{why}: move that data into the server's directory, or set outside-files=ignore with `quorate settings`"
    )))
}

/// Fails a restore test or a verification if the server has data outside in this state of a backup. A bucket alone has no
/// setting that allows that.
pub fn check_backup(ctx: &Context, named: &VolumePath, state: View) -> Result<(), CliError> {
    let Some(found) = outside(state) else { return Ok(()) };
    let why = format!("{found}, so the backup is missing part of the database");
    if named.url().is_none() && settings::read(ctx, named)?.ignores_outside_files() {
        warn(why);
        return Ok(());
    }
    Err(CliError::new(format!(
        "{why}: move that data into the server's directory, or set outside-files=ignore and specify the volume"
    )))
}

/// The rewind itself reports a state that cannot be read.
pub fn warn_of_unlogged(ctx: &Context, path: &VolumePath, to: &str) {
    let loses = |reader: Reader| {
        server_files::loses_unlogged_rows(&ReadTxn::of(past_state::view(&reader, Some(to)).ok()?).ok()?).ok()
    };
    if ctx.open_reader(path).ok().and_then(loses) == Some(true) {
        warn("PostgreSQL will run crash recovery on that state, which empties its unlogged tables");
    }
}

/// A condition that the library cannot find, because it needs to know the files of each server.
pub fn add_conditions(reader: &Reader, relation: Relation, health: &mut Health) {
    let is_listed = |it: &Condition| it.kind() == Some(ConditionKind::FilesOutside) && it.relation == relation;
    let Some(cause) = outside(reader.view()).filter(|_| !health.conditions.iter().any(is_listed)) else { return };
    let cause = if relation == Relation::Itself { cause } else { format!("{relation}: {cause}") };
    let mut condition = Condition::new(ConditionKind::FilesOutside, cause);
    condition.relation = relation;
    health.conditions.push(condition);
    health.conditions.sort_by_key(|condition| std::cmp::Reverse(condition.severity));
}

/// Reports a stopped server that is short of space. While a server runs, its mount does that.
#[cfg(feature = "mount")]
pub fn add_lack_of_space(ctx: &Context, path: &VolumePath, reader: &Reader, health: &mut Health) {
    let is_locked = health.sealing.as_ref().is_some_and(|sealing| !sealing.unlocked);
    let has_server = || match is_locked {
        true => settings::read(ctx, path)
            .is_ok_and(|all| all.get(settings::Setting::Engine).or(all.get(settings::Setting::Served)).is_some()),
        false => ReadTxn::of(reader.view()).is_ok_and(|state| server_files::has_server(&state)),
    };
    // A standby needs no writable mount, and an unfinished restore would read its pages from the bucket.
    if health.holder.is_some() || health.upstream.is_some() || !has_server() {
        return;
    }
    let unknown = |why: &str, action: &str| {
        let cause = format!("the database server is stopped, and its free space cannot be measured: {why}");
        let mut condition = Condition::new(ConditionKind::CheckIncomplete, cause);
        condition.action = action.into();
        condition
    };
    let condition = match (!is_locked).then(|| quorate::mount::lack_of_space(reader, health)) {
        None => unknown("no key was given", "check with the key, or start the server"),
        Some(Err(e)) => unknown(&e.to_string(), "fix the cause"),
        Some(Ok(None)) => return,
        Some(Ok(Some(mut condition))) => {
            condition.cause.insert_str(0, "the database server is stopped and short of space: ");
            condition
        }
    };
    health.conditions.push(condition);
    health.conditions.sort_by_key(|condition| std::cmp::Reverse(condition.severity));
}

/// Those whom a rewind would cut off. The server's next start adds those of the past state.
pub fn peers(ctx: &Context, path: &VolumePath) -> Vec<String> {
    let slots =
        ctx.open_reader(path).ok().and_then(|reader| server_files::slots(&ReadTxn::of(reader.view()).ok()?).ok());
    let mut all = [slots.unwrap_or_default(), super::cluster::peers(ctx, path)].concat();
    all.sort();
    all.dedup();
    all
}

/// Call it after a rewind. The condition `peers_stale` then holds until they are back.
pub fn record_stale(ctx: &Context, path: &VolumePath, peers: Vec<String>) {
    let mut all = settings::read(ctx, path).map(|settings| settings.stale_peers()).unwrap_or_default();
    all.extend(peers);
    let Some(message) = server_files::stale_peers_message(&all) else { return };
    warn(message);
    if let Err(e) = settings::change(ctx, path, |settings| settings.set_stale_peers(&(&settings.stale_peers() | &all)))
    {
        warn(format!("cannot record them as a condition: {}", e.message));
    }
}
