//! Opens a standby and its forks for writing. The root comes last, so a promotion that is cut short can be repeated.

use crate::base::states::HistoryBreak;
use crate::config::options::Options;
use crate::config::placement::Placement;
use crate::engine::reader::open_without_parent;
use crate::engine::shipping::commit_mode;
use crate::engine::shipping::forks::place::FamilyPlace;
use crate::engine::slot::fork_places;
use crate::engine::slot::side::{backup_files, left_out_files};
use crate::engine::writer::lifecycle::locking::OpenMode;
use crate::error::OpenError;
use crate::health::event::Action;
use crate::volume::{Volume, shipping};

pub fn open(at: &Placement, options: &Options, bucket: &str, kind: HistoryBreak) -> Result<Volume, OpenError> {
    let has_term = options.backup.as_ref().is_some_and(|backup| backup.promoted.is_some());
    let synchronous = Some(if has_term { commit_mode::PROMOTED } else { commit_mode::FORCED });
    let open = if has_term { shipping::open_in_mode } else { shipping::open };
    let opened = open(at, options, OpenMode { is_clone: true, synchronous, ..OpenMode::default() })?;
    opened.writer.record(Action::Promoted, bucket, None);
    let volume = Volume::from(opened);
    if !has_term {
        volume.record_break(kind);
    }
    Ok(volume)
}

/// Makes the forks of a standby writable. One that never arrived keeps its pin, because the former writer may have it.
pub fn open_forks(parent: &FamilyPlace, options: &Options, kind: HistoryBreak) -> Result<(), OpenError> {
    let mut reader = open_without_parent(&parent.placement(), options)?;
    // Without a key no pin shows, and every fork would count as removed.
    if !parent.forks()?.is_empty() {
        reader.key_store().check_key()?;
    }
    reader.show_visible();
    let held: Vec<_> = reader.past().named_forks().collect();
    drop(reader);
    let options = &Options { upstream: options.upstream.clone(), window: None, on_event: None, ..options.of_fork() };
    for fork in parent.forks()? {
        let Some(own) = fork.superblock() else { continue };
        let is_usable = !own.unfinished && held.iter().any(|(id, _)| *id == own.geometry.log);
        let done = match is_usable {
            true => open_fork(&fork, own.is_standby(), options, kind),
            false if own.is_standby() => fork.delete(options).map(drop),
            false => Ok(()),
        };
        done.map_err(|e| match e {
            OpenError::Key(_) | OpenError::Fork { .. } => e,
            _ => OpenError::Fork {
                path: fork.placement().paths()[0].clone(),
                why: format!("{e}; to promote without it, run `quorate fork --remove` first"),
            },
        })?;
    }
    let azs = parent.azs(options)?;
    let present = fork_places::names(&azs)?;
    left_out_files::write(&azs, held.iter().filter(|(_, name)| !present.contains(name)).map(|(id, _)| *id).collect())
}

fn open_fork(fork: &FamilyPlace, is_standby: bool, options: &Options, kind: HistoryBreak) -> Result<(), OpenError> {
    if !is_standby {
        // It has stayed here since the volume was a writer.
        fork.forks()?.iter().try_for_each(|inner| open_fork(inner, false, options, kind))?;
        return backup_files::remove_fence(&fork.azs(options)?);
    }
    open_forks(fork, options, kind)?;
    // The open has made it a writer, also without a clean close.
    open(&fork.placement(), options, "", kind).map(|volume| drop(volume.close()))
}
