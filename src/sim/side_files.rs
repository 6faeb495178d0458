//! Side files on simulated disks. Changes meet power cuts and full disks, and one disk at a time is away, replaced or
//! damaged. A read must give the last acknowledged value, or a later one whose outcome was unknown.

use crate::base::locks::Mutex;
use crate::base::lsn::{Slot, SlotSet};
use crate::base::states::HistoryBreak;
use crate::engine::format::backup_note::BackupNote;
use crate::engine::format::file_name::{FENCE, SETTINGS};
use crate::engine::format::settings::SettingsRecord;
use crate::engine::slot::side::SideFile;
use crate::engine::slot::side::backup_files::NoteFile;
use crate::engine::slot::side::break_files::BreakFiles;
use crate::engine::slot::side::dir::{SideAccess, SideContents, SideDir, SideWriteMode};
use crate::engine::slot::side::dirs::SideDirs;
use crate::engine::slot::side::settings_file::{self, SettingsFile};
use crate::error::SettingsError;
use crate::sim::random::Random;
use std::collections::BTreeMap;
use std::io;
use std::path::Path;
use std::sync::Arc;
use std::time::UNIX_EPOCH;
use uuid::Uuid;

const VOLUME: Uuid = Uuid::from_u128(1);
const SETTINGS_FILE: SettingsFile = SettingsFile { volume: Some(VOLUME), mode: 0o600 };
const BREAKS: BreakFiles = BreakFiles { volume: VOLUME, mode: 0o600 };
const FENCE_FILE: NoteFile = NoteFile { is_fence: true, mode: 0o600 };

#[derive(Default)]
struct SideFileMachine {
    /// The files of six slots, and then of three AZs.
    files: [BTreeMap<String, Vec<u8>>; 9],
    away: Option<usize>,
    full: [bool; 3],
    /// The changes that succeed before the power is cut. The one that meets the cut is torn.
    changes_left: Option<usize>,
    is_off: bool,
}

struct SimulatedDir {
    machine: Arc<Mutex<SideFileMachine>>,
    number: usize,
}

fn disk_of(dir: usize) -> usize {
    if dir < 6 { dir / 2 } else { dir - 6 }
}

impl SimulatedDir {
    fn with_files<T>(&self, work: impl FnOnce(&mut BTreeMap<String, Vec<u8>>) -> T) -> io::Result<T> {
        let mut machine = self.machine.lock();
        if machine.is_off || machine.away == Some(disk_of(self.number)) {
            return Err(io::ErrorKind::NotFound.into());
        }
        Ok(work(&mut machine.files[self.number]))
    }

    /// `change` is told whether the power is cut during it.
    fn change(&self, change: impl FnOnce(&mut BTreeMap<String, Vec<u8>>, bool)) -> io::Result<()> {
        let is_cut = self.machine.lock().changes_left == Some(0);
        self.with_files(|files| change(files, is_cut))?;
        let mut machine = self.machine.lock();
        machine.changes_left = machine.changes_left.map(|left| left.saturating_sub(1));
        machine.is_off = is_cut;
        if is_cut { Err(io::ErrorKind::Interrupted.into()) } else { Ok(()) }
    }
}

impl SideDir for SimulatedDir {
    fn path(&self) -> &Path {
        Path::new("simulated")
    }

    fn names(&self) -> io::Result<Vec<String>> {
        self.with_files(|files| files.keys().cloned().collect())
    }

    fn read(&self, name: &str, _: usize) -> io::Result<Option<SideContents>> {
        let contents = |bytes: &Vec<u8>| SideContents { bytes: Ok(bytes.clone()), modified: UNIX_EPOCH, locker: None };
        self.with_files(|files| files.get(name).map(contents))
    }

    fn write(&self, name: &str, bytes: &[u8], _: SideAccess, mode: SideWriteMode) -> io::Result<()> {
        assert!(mode != SideWriteMode::New || !self.with_files(|files| files.contains_key(name))?, "{name} exists");
        if self.machine.lock().full[disk_of(self.number)] {
            return Err(io::ErrorKind::StorageFull.into());
        }
        self.change(|files, is_cut| {
            // A sector is written whole, or not at all.
            if !is_cut || !files.contains_key(name) {
                files.insert(name.into(), bytes[..if is_cut { bytes.len() / 200 } else { bytes.len() }].into());
            }
        })
    }

    fn rename(&self, from: &str, to: &str) -> io::Result<()> {
        self.change(|files, _| {
            let bytes = files.remove(from).unwrap();
            files.insert(to.into(), bytes);
        })
    }

    fn remove(&self, name: &str) -> io::Result<()> {
        self.change(|files, _| drop(files.remove(name)))
    }

    fn try_lock(&self) -> io::Result<()> {
        self.with_files(|_| ())
    }

    fn has_slots(&self) -> bool {
        true
    }
}

/// The values that a read may give: the last acknowledged one, and later ones whose outcome is unknown.
struct Possible(Vec<Option<u64>>);

impl Possible {
    fn after(&mut self, value: u64, is_acknowledged: bool) {
        if is_acknowledged {
            self.0.clear();
        }
        self.0.push(Some(value));
    }
}

fn step_of(record: &SettingsRecord) -> u64 {
    record.settings["step"].parse().unwrap()
}

/// Returns the number of acknowledged changes, or the first wrong read. Without `fills` a new disk stays empty.
fn run(seed: u64, fills: bool) -> Result<usize, String> {
    let mut random = Random::new(seed);
    let machine = Arc::new(Mutex::new(SideFileMachine::default()));
    let dir = |number| Arc::new(SimulatedDir { machine: machine.clone(), number }) as Arc<dyn SideDir>;
    let slots = SideDirs::simulated((0..6).map(dir), 4);
    let azs = SideDirs::simulated((6..9).map(dir), 2);
    let all: SlotSet = Slot::ALL.into_iter().collect();
    let mut settings = Possible(vec![None]);
    let mut rewinds = Possible(vec![None]);
    let mut is_fenced = false;
    let mut acknowledged = 0;
    for step in 1..200 {
        machine.lock().changes_left = random.one_in(3).then(|| random.below(18));
        machine.lock().full = [(); 3].map(|()| random.one_in(8));
        match random.below(8) {
            0 | 1 => {
                let set = |values: &mut BTreeMap<_, _>| {
                    values.insert("step".into(), step.to_string());
                    Ok::<_, ()>(())
                };
                match settings_file::change(&slots, all, VOLUME, 0o600, step, set) {
                    Ok(_) => {
                        acknowledged += 1;
                        settings.after(step, true);
                    }
                    Err(SettingsError::InDoubt(_)) => settings.after(step, false),
                    Err(_) => (),
                }
            }
            2 => rewinds.after(step, BREAKS.add(&azs, HistoryBreak::Rewind, step).is_ok()),
            3 => is_fenced |= FENCE_FILE.write(&azs, Arc::new(BackupNote::default())).is_ok(),
            4 if random.one_in(3) => {
                is_fenced = false;
                drop(azs.change(|dir| dir.remove(FENCE)));
            }
            4 | 5 => machine.lock().away = random.one_in(2).then(|| random.below(3)),
            fault => {
                let disk = random.below(3);
                let mut now = machine.lock();
                *now = SideFileMachine { files: std::mem::take(&mut now.files), ..SideFileMachine::default() };
                if fault == 6 {
                    (0..9).filter(|dir| disk_of(*dir) == disk).for_each(|dir| now.files[dir].clear());
                    // A new disk does not get the fence: one that was away may have a fence that has ended.
                    is_fenced = false;
                } else if let Some(bytes) = now.files[2 * disk].get_mut(SETTINGS) {
                    bytes[0] ^= 1;
                }
                drop(now);
                if fills {
                    SETTINGS_FILE.fill_slots(&slots, all).unwrap();
                    BREAKS.fill(&azs, &azs).unwrap();
                }
            }
        }
        machine.lock().is_off = false;
        let wrong = |what: &str| Err(format!("seed {seed}, step {step}: {what}"));
        match SETTINGS_FILE.newest(&SETTINGS_FILE.copies(&slots)) {
            Ok(read) if settings.0.contains(&read.as_ref().map(step_of)) => (),
            // The only copy of a first change that was not acknowledged is damaged.
            Err(SettingsError::Damaged) if settings.0.contains(&None) => return Ok(acknowledged),
            read => return wrong(&format!("the settings are {read:?}, and not among {:?}", settings.0)),
        }
        if !rewinds.0.contains(&BREAKS.read(&azs).and_then(|breaks| breaks[0])) {
            return wrong("a break is lost");
        }
        if is_fenced && FENCE_FILE.read(&azs).is_none() {
            return wrong("the fence is lost");
        }
    }
    Ok(acknowledged)
}

#[test]
fn no_acknowledged_change_is_lost() {
    let acknowledged: usize = (0..100).map(|seed| run(seed, true).unwrap()).sum();
    assert!(acknowledged > 1000, "only {acknowledged} changes");
}

#[test]
fn a_loss_is_noticed_if_new_disks_stay_empty() {
    assert!((0..20).any(|seed| run(seed, false).is_err()));
}
