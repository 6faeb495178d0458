//! Records breaks in a volume's history, such as a rewind or a promotion: an empty file
//! `break-<kind>-<volume>-<number>` in each AZ. A rewind reverts all contents, so only a file outside the log can
//! report it to a program.

use super::dir::{SideAccess, SideDir, SideWriteMode};
use super::dirs::{SideDirs, SideError};
use super::{SideCopy, SideFile};
use crate::base::states::HistoryBreak;
use crate::base::time::{micros_of, wall_now};
use crate::engine::disk::short_timeout::with_short_timeout;
use crate::engine::format::file_name::BREAK;
use crate::engine::slot::placement::Azs;
use crate::error::OpenError;
use std::io;
use uuid::Uuid;

const KINDS: [(HistoryBreak, &str); 3] =
    [(HistoryBreak::Rewind, "rewind"), (HistoryBreak::Promotion, "promotion"), (HistoryBreak::Switch, "switch")];

/// For each kind of break in the history, such as a rewind or a promotion, the number of the newest one.
type Breaks = [Option<u64>; 3];

#[derive(Clone, Copy)]
pub(crate) struct BreakFiles {
    pub volume: Uuid,
    pub mode: u32,
}

impl BreakFiles {
    fn prefixes(self) -> [String; 3] {
        KINDS.map(|(_, name)| format!("{BREAK}{name}-{}-", self.volume))
    }

    fn list(self, dir: &dyn SideDir) -> io::Result<Breaks> {
        let names = dir.names()?;
        Ok(self.prefixes().map(|prefix| names.iter().filter_map(|name| name.strip_prefix(&prefix)?.parse().ok()).max()))
    }

    /// Records a break in the volume's history, such as a rewind, replacing the last break of that kind. Breaks are
    /// numbered, and the new one gets at least `number_min`.
    pub fn add(self, dirs: &SideDirs, kind: HistoryBreak, number_min: u64) -> Result<(), SideError> {
        let earlier = with_short_timeout(|| self.read(dirs)).into_iter().flatten().flatten().max();
        let number = earlier.unwrap_or(0).saturating_add(1).max(number_min);
        self.write(dirs, KINDS.map(|(known, _)| (known == kind).then_some(number)))
    }
}

impl SideFile for BreakFiles {
    type Value = Breaks;

    fn load(&self, dir: &dyn SideDir) -> SideCopy<Breaks> {
        match self.list(dir) {
            Ok([None, None, None]) => SideCopy::Absent,
            listed => listed.map_or(SideCopy::Away, SideCopy::Good),
        }
    }

    /// Stores the number of the newest break in the history of each kind, such as a rewind, in one directory. Never
    /// lowers a number.
    fn store(&self, dir: &dyn SideDir, breaks: &Breaks) -> io::Result<()> {
        for ((prefix, old), new) in self.prefixes().into_iter().zip(self.list(dir)?).zip(*breaks) {
            let Some(number) = new else { continue };
            if new <= old {
                continue;
            }
            let name = format!("{prefix}{number}");
            match old {
                Some(old) => dir.rename(&format!("{prefix}{old}"), &name)?,
                None => dir.write(&name, &[], SideAccess::Mode(self.mode), SideWriteMode::New)?,
            }
        }
        Ok(())
    }

    /// Takes the highest number for each kind of break in the history, such as a rewind. Each break is recorded in at
    /// least two AZs, so any two AZs together have all breaks.
    fn choose(&self, copies: &[SideCopy<Breaks>]) -> Option<Breaks> {
        copies.iter().filter_map(SideCopy::good).copied().reduce(|a, b| [0, 1, 2].map(|kind| a[kind].max(b[kind])))
    }

    fn is_lacking(&self, copy: &SideCopy<Breaks>, chosen: &Breaks) -> bool {
        copy.good() != Some(chosen)
    }
}

/// The newest break in the history of each kind (rewind, promotion or switchover) with its number, oldest first.
pub(crate) fn read(azs: &Azs, volume: Uuid) -> Vec<(u64, HistoryBreak)> {
    let breaks = with_short_timeout(|| BreakFiles { volume, mode: azs.file_mode }.read(&azs.side_dirs()));
    let numbered = breaks.into_iter().flatten().zip(KINDS).filter_map(|(number, (kind, _))| Some((number?, kind)));
    let mut all: Vec<_> = numbered.collect();
    all.sort_by_key(|(number, _)| *number);
    all
}

/// Durably records a break in the history, such as a rewind. Its number is at least the current time, so it also
/// exceeds the numbers recorded on disks that are unavailable now.
pub(crate) fn add(azs: &Azs, volume: Uuid, kind: HistoryBreak) -> Result<(), OpenError> {
    Ok(BreakFiles { volume, mode: azs.file_mode }.add(&azs.side_dirs(), kind, micros_of(wall_now()))?)
}
