//! The metadata record on simulated disks. Changes meet power cuts, kills, suspensions and full disks, and one disk at a time
//! is away, replaced or damaged. A read must give the last acknowledged value, or a later one whose outcome was unknown. Each
//! run begins with the side files of format 5.

use crate::base::locks::Mutex;
use crate::base::lsn::{Slot, SlotSet};
use crate::engine::format::file_name::METADATA;
use crate::engine::format::metadata::{BACKUP, BREAKS, FORKS};
use crate::engine::format::settings::SettingValues;
use crate::engine::slot::side::dir::{RecordFile, SideContents, SideDir};
use crate::engine::slot::side::dirs::SideDirs;
use crate::engine::slot::side::record::{Assurance, MetadataSlots};
use crate::engine::slot::side::stored_settings;
use crate::error::SettingsError;
use crate::sim::random::Random;
use std::collections::BTreeMap;
use std::io;
use std::path::Path;
use std::sync::Arc;
use std::time::UNIX_EPOCH;
use uuid::Uuid;

const VOLUME: Uuid = Uuid::from_u128(1);
const SECTOR: usize = 512;

#[derive(Default)]
struct SimulatedSideFile {
    cached: Vec<u8>,
    durable: Vec<u8>,
    /// The write of a suspended process, which keeps the lock until then.
    late: Option<(usize, Vec<u8>)>,
}

impl SimulatedSideFile {
    fn write(&mut self, offset: usize, bytes: &[u8]) {
        self.cached.resize(self.cached.len().max(offset + bytes.len()), 0);
        self.cached[offset..][..bytes.len()].copy_from_slice(bytes);
    }

    /// Keeps some of the sectors that were not flushed.
    fn cut_power(&mut self, random: &mut Random) {
        self.durable.resize(self.cached.len(), 0);
        for (old, new) in self.durable.chunks_mut(SECTOR).zip(self.cached.chunks(SECTOR)) {
            if random.one_in(2) {
                old.copy_from_slice(new);
            }
        }
        self.cached.clone_from(&self.durable);
        self.late = None;
    }
}

#[derive(Default)]
struct SideFileMachine {
    /// The files of six slots, and then of three AZs.
    files: [BTreeMap<String, SimulatedSideFile>; 9],
    away: Option<usize>,
    full: [bool; 3],
    /// For each directory, the calls that the present process makes there before it stops.
    calls_left: [Option<usize>; 9],
    /// The process stops because it is suspended, so its last write lands later.
    is_suspended: bool,
    /// Flushes do nothing.
    lies: bool,
}

#[derive(Clone)]
struct SimulatedDir {
    machine: Arc<Mutex<SideFileMachine>>,
    number: usize,
}

fn disk_of(dir: usize) -> usize {
    if dir < 6 { dir / 2 } else { dir - 6 }
}

impl SimulatedDir {
    fn with_files<T>(&self, work: impl FnOnce(&mut BTreeMap<String, SimulatedSideFile>) -> T) -> io::Result<T> {
        let mut machine = self.machine.lock();
        if machine.away == Some(disk_of(self.number)) {
            return Err(io::ErrorKind::NotFound.into());
        }
        Ok(work(&mut machine.files[self.number]))
    }

    /// Counts a call that changes something. It fails if the process has stopped.
    fn step(&self) -> io::Result<()> {
        match &mut self.machine.lock().calls_left[self.number] {
            Some(0) => return Err(io::ErrorKind::Interrupted.into()),
            Some(left) => *left -= 1,
            None => (),
        }
        Ok(())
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
        let bytes = self.with_files(|files| files.get(name).map(|file| file.cached.clone()))?;
        Ok(bytes.map(|bytes| SideContents { bytes: Ok(bytes), modified: UNIX_EPOCH, locker: None }))
    }

    fn create_file(&self, name: &str, bytes: &[u8], offsets: [usize; 2], _: u32) -> io::Result<()> {
        self.step()?;
        if self.machine.lock().full[disk_of(self.number)] {
            return Err(io::ErrorKind::StorageFull.into());
        }
        let mut file = SimulatedSideFile::default();
        offsets.into_iter().for_each(|offset| file.write(offset, bytes));
        file.durable.clone_from(&file.cached);
        self.with_files(|files| _ = files.entry(name.into()).or_insert(file))
    }

    fn open_file(&self, name: &str) -> io::Result<Option<Box<dyn RecordFile + '_>>> {
        let exists = self.with_files(|files| files.contains_key(name))?;
        Ok(exists.then(|| Box::new(OpenSideFile(self.clone(), name.into())) as _))
    }

    fn lock_file(&self, name: &str) -> io::Result<Option<Box<dyn RecordFile + '_>>> {
        let is_free = self.with_files(|files| files[name].late.is_none())?;
        Ok(is_free.then(|| Box::new(OpenSideFile(self.clone(), name.into())) as _))
    }

    fn write_secret(&self, _: &str, _: &str) -> io::Result<()> {
        Err(io::ErrorKind::Unsupported.into())
    }

    fn remove(&self, name: &str) -> io::Result<()> {
        self.step()?;
        self.with_files(|files| drop(files.remove(name)))
    }

    fn identity(&self) -> io::Result<u64> {
        Ok(self.number as u64 + 2)
    }

    fn volume(&self) -> Option<Uuid> {
        Some(VOLUME)
    }

    fn try_lock(&self) -> io::Result<()> {
        self.with_files(|_| ())
    }

    fn announce_settings(&self) {}

    fn has_slots(&self) -> bool {
        true
    }
}

struct OpenSideFile(SimulatedDir, String);

impl OpenSideFile {
    fn with_file<T>(&self, work: impl FnOnce(&mut SimulatedSideFile) -> T) -> io::Result<T> {
        self.0.with_files(|files| work(files.get_mut(&self.1).unwrap()))
    }
}

impl RecordFile for OpenSideFile {
    fn read_at(&self, offset: usize, len: usize) -> io::Result<Vec<u8>> {
        self.with_file(|file| file.cached[offset.min(file.cached.len())..(offset + len).min(file.cached.len())].into())
    }

    fn write_at(&self, offset: usize, bytes: &[u8]) -> io::Result<()> {
        if let Err(stopped) = self.0.step() {
            let is_suspended = self.0.machine.lock().is_suspended;
            self.with_file(|file| file.late = is_suspended.then(|| (offset, bytes.into())))?;
            return Err(stopped);
        }
        let is_full = self.0.machine.lock().full[disk_of(self.0.number)];
        if is_full && self.with_file(|file| offset + bytes.len() > file.cached.len())? {
            return Err(io::ErrorKind::StorageFull.into());
        }
        self.with_file(|file| file.write(offset, bytes))
    }

    fn flush(&self) -> io::Result<()> {
        self.0.step()?;
        if self.0.machine.lock().lies { Ok(()) } else { self.with_file(|file| file.durable.clone_from(&file.cached)) }
    }
}

/// The values that a read may give: the last acknowledged one, and later ones whose outcome is unknown.
struct Possible(Vec<String>);

impl Possible {
    fn after(&mut self, value: String, is_acknowledged: bool) {
        if is_acknowledged {
            self.0.clear();
        }
        self.0.push(value);
    }
}

/// A machine with settings and a break, as format 5 has stored them.
fn old_machine(lies: bool) -> SideFileMachine {
    let mut machine = SideFileMachine { lies, ..SideFileMachine::default() };
    let text = format!("{VOLUME} 1\nstep=0\n");
    let settings = format!("{:08x}\n{text}", crc32fast::hash(text.as_bytes()));
    for (number, files) in machine.files.iter_mut().enumerate() {
        let (name, text) =
            if number < 6 { ("settings".into(), &*settings) } else { (format!("break-rewind-{VOLUME}-7"), "") };
        files.insert(name, SimulatedSideFile { cached: text.into(), durable: text.into(), late: None });
    }
    machine
}

/// Returns the number of acknowledged changes, or the first wrong read. Without `fills` a new disk stays empty.
fn run(seed: u64, fills: bool, lies: bool) -> Result<usize, String> {
    let mut random = Random::new(seed);
    let machine = Arc::new(Mutex::new(old_machine(lies)));
    let dir = |number| Arc::new(SimulatedDir { machine: machine.clone(), number }) as Arc<dyn SideDir>;
    let dirs =
        MetadataSlots::simulated(SideDirs::simulated((0..6).map(dir), 4), SideDirs::simulated((6..9).map(dir), 2));
    let read = || dirs.clone().read();
    let all: SlotSet = Slot::ALL.into_iter().collect();
    let mut settings = Possible(vec!["0".into()]);
    let mut entries = [(BREAKS, Possible(vec!["7 0 0".into()])), (FORKS, Possible(vec![String::new()]))];
    let mut acknowledged = 0;
    for step in 1..100 {
        let stops = random.one_in(3);
        let mut now = machine.lock();
        now.calls_left = [(); 9].map(|()| stops.then(|| random.below(6)));
        now.is_suspended = random.one_in(4);
        now.full = [(); 3].map(|()| random.one_in(8));
        drop(now);
        let len = [0, 700, 700, 5000, 20_000][random.below(5)];
        let value = format!("{step:02}").repeat(len / 2);
        match random.below(10) {
            0 | 1 => {
                let set = |values: &mut SettingValues| {
                    values.insert("step".into(), value.clone());
                    Ok::<_, ()>(())
                };
                match stored_settings::change(dirs.clone(), all, set) {
                    Ok(_) => settings.after(value, true),
                    Err(SettingsError::InDoubt(_)) => settings.after(value, false),
                    Err(_) => (),
                }
            }
            2 | 3 => {
                let (name, possible) = &mut entries[random.below(2)];
                let is_acknowledged = read().write([(*name, value.clone().into())], Assurance::Quorum).is_ok();
                acknowledged += usize::from(is_acknowledged);
                possible.after(value, is_acknowledged);
            }
            4 | 5 => drop(read().write([(BACKUP, value.into())], Assurance::Progress)),
            6 => drop(read().fill(all)),
            7 => machine.lock().away = random.one_in(2).then(|| random.below(3)),
            fault => {
                let disk = random.below(3);
                let mut now = machine.lock();
                *now = SideFileMachine { files: std::mem::take(&mut now.files), lies, ..SideFileMachine::default() };
                if fault == 8 {
                    (0..9).filter(|dir| disk_of(*dir) == disk).for_each(|dir| now.files[dir].clear());
                } else if let Some(file) = now.files[2 * disk].get_mut(METADATA[0]) {
                    file.cached.fill(1);
                    file.durable.fill(1);
                }
                drop(now);
                // It fails if suspended processes have locked all files, or the only record is damaged.
                if fills && read().fill(all).is_err() {
                    return Ok(acknowledged);
                }
            }
        }
        let (is_cut, resumes) = (random.one_in(4), random.one_in(3));
        for file in machine.lock().files.iter_mut().flat_map(BTreeMap::values_mut) {
            if let Some((offset, bytes)) = file.late.take_if(|_| resumes) {
                file.write(offset, &bytes);
            }
            if is_cut {
                file.cut_power(&mut random);
            }
        }
        let copies = read();
        let stored = copies.settings().map(|mut values| values.remove("step"));
        if !stored.is_ok_and(|value| value.is_some_and(|value| settings.0.contains(&value))) {
            return Err(format!("seed {seed}, step {step}: the settings are wrong"));
        }
        for (name, possible) in &entries {
            if !possible.0.iter().any(|value| value == copies.current.text(name).unwrap_or_default()) {
                return Err(format!("seed {seed}, step {step}: {name} is wrong"));
            }
        }
    }
    Ok(acknowledged)
}

#[test]
fn no_acknowledged_change_is_lost() {
    let acknowledged: usize = (0..100).map(|seed| run(seed, true, false).unwrap()).sum();
    assert!(acknowledged > 800, "only {acknowledged} changes");
}

#[test]
fn a_loss_is_noticed_if_new_disks_stay_empty_or_flushes_do_nothing() {
    assert!((0..50).any(|seed| run(seed, false, false).is_err()));
    assert!((0..50).any(|seed| run(seed, true, true).is_err()));
}
