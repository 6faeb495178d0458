//! Six slots in memory, so that opening a volume takes microseconds.

use crate::base::locks::Mutex;
use crate::base::lsn::{SLOTS, Slot, SlotSet};
use crate::engine::disk::{Fleet, SlotDir, SlotDirs};
use crate::engine::format::file_name::FileName;
use crate::engine::slot::access::VolumeAccess;
use std::collections::BTreeMap;
use std::io;
use std::sync::Arc;

/// A file's length, and its bytes up to the last one that is not zero.
#[derive(Clone, Default)]
pub struct FileImage {
    pub bytes: Vec<u8>,
    pub len: u64,
}

/// The directories of the six slots.
#[derive(Default)]
pub struct Slots(pub [Arc<MemoryDir>; SLOTS]);

/// A slot's directory.
#[derive(Default)]
pub struct MemoryDir(pub Mutex<BTreeMap<FileName, FileImage>>);

impl SlotDir for MemoryDir {
    fn list(&self) -> io::Result<Vec<FileName>> {
        Ok(self.0.lock().keys().copied().collect())
    }

    fn create_new(&self, name: FileName) -> io::Result<()> {
        match self.0.lock().entry(name) {
            std::collections::btree_map::Entry::Vacant(entry) => drop(entry.insert(FileImage::default())),
            std::collections::btree_map::Entry::Occupied(_) => return Err(io::ErrorKind::AlreadyExists.into()),
        }
        Ok(())
    }

    fn read(&self, name: FileName, offset: u64, len_max: usize) -> io::Result<Vec<u8>> {
        let files = self.0.lock();
        let file = files.get(&name).ok_or(io::ErrorKind::NotFound)?;
        let n = file.len.saturating_sub(offset).min(len_max as u64) as usize;
        let there = file.bytes.get(offset as usize..).unwrap_or_default();
        if let Some(bytes) = there.get(..n) {
            return Ok(bytes.to_vec());
        }
        let mut bytes = vec![0; n];
        bytes[..there.len()].copy_from_slice(there);
        Ok(bytes)
    }

    fn write_at(&self, name: FileName, offset: u64, bytes: &[u8]) -> io::Result<()> {
        let mut files = self.0.lock();
        let file = files.entry(name).or_default();
        let at = offset as usize;
        // In the test build `resize` fills byte by byte, which would hide the engine's share of the instruction counts.
        file.bytes.extend_from_slice(&vec![0; at.saturating_sub(file.bytes.len())]);
        let (within, beyond) = bytes.split_at(bytes.len().min(file.bytes.len() - at));
        file.bytes[at..][..within.len()].copy_from_slice(within);
        file.bytes.extend_from_slice(beyond);
        file.len = file.len.max(offset + bytes.len() as u64);
        Ok(())
    }

    fn allocate(&self, name: FileName, offset: u64, len: u64) -> io::Result<()> {
        let mut files = self.0.lock();
        let file = files.entry(name).or_default();
        file.len = file.len.max(offset + len);
        Ok(())
    }

    fn flush(&self, name: FileName) -> io::Result<()> {
        self.0.lock().get(&name).map(drop).ok_or(io::ErrorKind::NotFound.into())
    }

    fn drain(&self, _: FileName) -> io::Result<()> {
        Ok(())
    }

    fn punch(&self, name: FileName, offset: u64, len: u64) -> io::Result<()> {
        if let Some(file) = self.0.lock().get_mut(&name) {
            let from = file.bytes.len().min(offset as usize);
            let to = file.bytes.len().min((offset + len) as usize);
            file.bytes[from..to].fill(0);
        }
        Ok(())
    }

    fn remove(&self, name: FileName) -> io::Result<()> {
        self.0.lock().remove(&name);
        Ok(())
    }
}

impl Fleet for Slots {
    fn each<T: Send + 'static>(
        &self,
        set: SlotSet,
        call: impl Fn(Slot, &dyn SlotDir) -> io::Result<T> + Send + Sync + 'static,
    ) -> [Option<io::Result<T>>; SLOTS] {
        Slot::ALL.map(|slot| set.contains(slot).then(|| call(slot, &*self.0[slot.index()])))
    }

    fn dirs(&self) -> SlotDirs {
        Slot::ALL.map(|slot| Some(self.0[slot.index()].clone() as Arc<dyn SlotDir>))
    }
}

impl VolumeAccess for Slots {}
