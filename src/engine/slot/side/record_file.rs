//! The files of the metadata record in one slot.
//!
//! A file has two places, which alternate in stripes, so that both can grow. The *flushed* place is only written while the
//! *working* place is durable, and the other way round. So a power cut tears one at most. A change that need not be durable
//! goes to the working place alone. No change needs space unless the record grows.
//!
//! A writer locks the file, and merges what it holds into the new record. So a file never loses an entry, however late a write
//! lands. A writer that finds the file locked takes the next one, because the holder may be suspended. Readers merge all files.

use super::dir::{RecordFile, SideDir};
use super::old_files;
use crate::engine::format::file_name::METADATA;
use crate::engine::format::metadata::{BACKUP, IMPORTED, Metadata, PlacedMetadata, RECORD_BYTES_MAX};
use std::io;
use uuid::Uuid;

/// The largest unit in which a drive writes, so that a write cannot disturb the other place.
const STRIPE: usize = crate::engine::format::superblock::PLACE;
const BLOCK: usize = 4096;
const WORKING: usize = 0;
const FLUSHED: usize = 1;

/// The records in the places of a slot's files, with `None` for a damaged place. It is empty if the slot has no record.
#[derive(Clone, Default, Debug)]
pub(super) struct SlotRecords(pub Vec<Option<Metadata>>);

impl SlotRecords {
    pub fn good(&self) -> impl Iterator<Item = &Metadata> {
        self.0.iter().flatten()
    }

    pub fn of(&self, volume: Uuid) -> impl Iterator<Item = &Metadata> {
        self.good().filter(move |record| record.volume == volume)
    }

    pub fn is_damaged(&self) -> bool {
        !self.0.is_empty() && self.good().next().is_none()
    }

    /// Whether each place has the entry as `record` has it, or a newer one.
    pub fn has_everywhere(&self, record: &Metadata, name: &str) -> bool {
        let has = |own: &Metadata| own.volume == record.volume && own.entries.get(name) >= record.entries.get(name);
        !self.0.is_empty() && self.0.iter().all(|place| place.as_ref().is_some_and(has))
    }
}

/// Decodes the working and the flushed place of a file.
fn places(dir: &dyn SideDir, file: &dyn RecordFile) -> io::Result<[Option<PlacedMetadata>; 2]> {
    let decode = |place: usize| -> io::Result<_> {
        let mut bytes = file.read_at(place * STRIPE, BLOCK)?;
        let len = Metadata::encoded_len(&bytes).unwrap_or(0).min(RECORD_BYTES_MAX);
        if len > BLOCK {
            bytes.clear();
            for i in 0..len.div_ceil(STRIPE) {
                bytes.extend(file.read_at((2 * i + place) * STRIPE, STRIPE)?);
            }
        }
        Ok(Metadata::decode(bytes.into()))
    };
    let mut places = [decode(WORKING)?, decode(FLUSHED)?];
    for placed in places.iter_mut().flatten() {
        tie_token(dir, &mut placed.record)?;
    }
    Ok(places)
}

/// Mixes the backup's token with the directory's identity, or undoes that. So the token survives when quorate carries the
/// record to a new directory, but not when another program copies the file.
fn tie_token(dir: &dyn SideDir, record: &mut Metadata) -> io::Result<()> {
    if let Some(entry) = record.entries.get_mut(BACKUP)
        && let Some((token, text)) = entry.value.split_first_chunk()
        && *token != [0; 8]
    {
        // The top bit keeps a token that equals the identity from becoming 0.
        let tied = u64::from_le_bytes(*token) ^ dir.identity()? ^ 1 << 63;
        entry.value = [&tied.to_le_bytes(), text].concat().into();
    }
    Ok(())
}

/// Reads a slot's records. An error means that the slot is away.
pub(super) fn load(dir: &dyn SideDir) -> io::Result<SlotRecords> {
    let mut all = SlotRecords::default();
    for name in METADATA {
        // A read can meet the writes of both places, so damage counts only if it lasts.
        let mut found = load_file(dir, name)?;
        if found.as_ref().is_some_and(SlotRecords::is_damaged) {
            found = load_file(dir, name)?;
        }
        let Some(found) = found else { break };
        all.0.extend(found.0);
    }
    if all.good().all(|record| record.get(IMPORTED).is_none()) {
        all.0.extend(old_files::settings(dir)?);
    }
    Ok(all)
}

fn load_file(dir: &dyn SideDir, name: &str) -> io::Result<Option<SlotRecords>> {
    let damaged = || SlotRecords(vec![None]);
    let file = match dir.open_file(name) {
        Err(e) if matches!(e.raw_os_error(), Some(libc::EACCES | libc::ELOOP)) => return Ok(Some(damaged())),
        opened => opened?,
    };
    let records = |places: [Option<PlacedMetadata>; 2]| SlotRecords(places.map(|placed| Some(placed?.record)).into());
    Ok(file.map(|file| places(dir, &*file).map_or_else(|_| damaged(), records)))
}

/// One write of a record to the slots.
pub(super) struct RecordWrite {
    pub record: Metadata,
    pub is_durable: bool,
    /// The slots are known to belong to the record's volume.
    pub are_slots_own: bool,
    /// The files get room for a record of at least this length.
    pub room: usize,
    /// The permission bits of a new file.
    pub mode: u32,
}

impl RecordWrite {
    /// Merges the record into a slot's. A durable write goes to each free file, so that none keeps a replaced secret.
    pub fn run(&self, dir: &dyn SideDir) -> io::Result<()> {
        let volume = self.record.volume;
        if !self.are_slots_own && load(dir)?.of(volume).next().is_none() && dir.volume() != Some(volume) {
            return Err(io::Error::new(io::ErrorKind::NotFound, "the slot is blank, or belongs to another volume"));
        }
        let mut is_written = false;
        for name in METADATA {
            let is_missing = dir.open_file(name)?.is_none();
            if is_written && (!self.is_durable || is_missing) {
                break;
            }
            if is_missing {
                // A file begins with a record in both places, so one without is damaged, even if it is empty.
                let mut empty = Metadata::new(volume).encode(0);
                empty.resize(BLOCK, 0);
                dir.create_file(name, &empty, [WORKING * STRIPE, FLUSHED * STRIPE], self.mode)?;
            }
            if let Some(file) = dir.lock_file(name)? {
                self.run_in(dir, &*file)?;
                is_written = true;
            }
        }
        if is_written { Ok(()) } else { Err(io::ErrorKind::WouldBlock.into()) }
    }

    fn run_in(&self, dir: &dyn SideDir, file: &dyn RecordFile) -> io::Result<()> {
        let old = places(dir, file)?;
        let mut record = self.record.clone();
        for own in old.iter().flatten().filter(|own| own.record.volume == self.record.volume) {
            record.merge(&own.record);
        }
        tie_token(dir, &mut record)?;
        let len = record.encode(0).len().max(self.room).next_multiple_of(BLOCK);
        if len > RECORD_BYTES_MAX {
            return Err(io::Error::new(io::ErrorKind::FileTooLarge, "the volume's metadata would exceed 4 MiB"));
        }
        let write = |place: usize, count: u64| {
            let mut bytes = record.encode(count);
            // Zeros replace the rest of a longer record.
            bytes.resize(len.max(old[place].as_ref().map_or(0, |old| old.len)), 0);
            let mut stripes = bytes.chunks(STRIPE).enumerate();
            stripes.try_for_each(|(i, stripe)| file.write_at((2 * i + place) * STRIPE, stripe))
        };
        let [working, flushed] = old.each_ref().map(|placed| Some(placed.as_ref()?.count));
        let count = working.max(flushed).unwrap_or(0);
        if working < flushed {
            // The last writer died after it wrote the flushed place, and perhaps before the flush.
            file.flush()?;
            write(WORKING, count)?;
        }
        let grows = old[FLUSHED].as_ref().is_none_or(|old| len > old.len.next_multiple_of(BLOCK));
        if self.is_durable || grows {
            file.flush()?;
            write(FLUSHED, count.saturating_add(1))?;
            file.flush()?;
        }
        write(WORKING, count.saturating_add(1))
    }
}
