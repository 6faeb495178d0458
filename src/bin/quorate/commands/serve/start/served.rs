//! Keeps the setting `served`, by which the check knows that a database is down by accident.
//!
//! A process turns it on when it becomes the writer or follows a bucket. A writer that is told to stop turns it off while it
//! still has the volume, so it cannot overwrite the value of its successor.

use crate::cli_error::CliError;
use crate::cluster::control::MARK;
use crate::commands::settings::{self, Setting};
use crate::context::{Context, warn};
use crate::input::volume_path::VolumePath;
use quorate::Volume;
use std::sync::atomic::{AtomicBool, Ordering};

/// The facts about this process that decide the setting at its end.
#[derive(Default)]
pub struct ServeProgress {
    /// It has had a signal to stop.
    pub is_stopped: AtomicBool,
    /// That signal is part of a restart.
    pub is_restarted: AtomicBool,
    /// It has served or stood by.
    pub has_started: AtomicBool,
}

/// None if the volume has never been served.
pub fn read(ctx: &Context, path: &VolumePath) -> Result<Option<bool>, CliError> {
    Ok(settings::read(ctx, path)?.get(Setting::Served).map(|text| text == "on"))
}

/// A failure is only a warning, because full disks must not keep a database from starting or stopping.
pub fn write(ctx: &Context, path: &VolumePath, value: Option<bool>) {
    if read(ctx, path).is_ok_and(|stored| stored == value) {
        return;
    }
    let text = value.map_or("", |is_on| if is_on { "on" } else { "off" });
    if let Err(e) = settings::change(ctx, path, |settings| settings.enter(Setting::Served, text)) {
        warn(format!("cannot record for the check whether the database should be running: {}", e.message));
    }
}

impl ServeProgress {
    /// Whether it was told to stop, and is not meant to come back.
    pub fn is_stopped_for_good(&self) -> bool {
        self.is_stopped.load(Ordering::SeqCst) && !self.is_restarted.load(Ordering::SeqCst)
    }

    /// Records the end of this process, unless another one serves. `before` is the setting that it found.
    pub fn finish(&self, ctx: &Context, path: &VolumePath, before: Option<bool>, error: Option<&CliError>) {
        let is_stopped = self.is_stopped_for_good();
        let has_started = self.has_started.load(Ordering::SeqCst);
        let value = value_at_end(before, is_stopped, has_started, error.is_some_and(|e| e.exit_status == 2));
        // A volume that cannot be read is critical for that reason.
        if !read(ctx, path).is_ok_and(|stored| stored != value) {
            return;
        }
        let reader = Volume::open_read_only(path.0.clone(), &ctx.options.clone().keys(None).caretaker(true));
        if reader.is_ok_and(|reader| reader.running_writer().is_none_or(|writer| !writer.address().ends_with(MARK))) {
            write(ctx, path, value);
        }
    }
}

/// A failed start counts as an outage, unless the command line is invalid or the volume has never been served.
fn value_at_end(before: Option<bool>, is_stopped: bool, has_started: bool, is_misused: bool) -> Option<bool> {
    if is_stopped {
        Some(false)
    } else if !has_started && (is_misused || before.is_none()) {
        before
    } else {
        Some(true)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_a_stop_on_purpose_turns_the_setting_off() {
        let table = [
            ("a stop", Some(true), true, true, false, Some(false)),
            ("a stop during the start", Some(true), true, false, false, Some(false)),
            ("a late failure", None, false, true, false, Some(true)),
            ("a failed restart", Some(false), false, false, false, Some(true)),
            ("a failed first start", None, false, false, false, None),
            ("a wrong flag", Some(false), false, false, true, Some(false)),
            ("a wrong flag after a kill", Some(true), false, false, true, Some(true)),
        ];
        for (case, before, is_stopped, has_started, is_misused, after) in table {
            assert_eq!(value_at_end(before, is_stopped, has_started, is_misused), after, "{case}");
        }
    }
}
