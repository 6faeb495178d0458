//! The files of a slot in the model as bytes, for the engine's functions that read a directory.

use crate::base::lsn::{Lsn, SLOTS, Slot, format};
use crate::engine::disk::SlotDir;
use crate::engine::format::file_name::FileName;
use crate::engine::format::group;
use crate::engine::format::record::{self, Cpl, RecordFields};
use crate::engine::format::superblock::{Durability, Geometry, ScrubMark, Superblock};
use crate::engine::quorum::epochs::EpochHistory;
use crate::engine::quorum::gaps::Gaps;
use crate::engine::quorum::vote::Join;
use crate::explore::disk::{EpochFile, GroupId, GroupState, LogCell, ModelDisk};
use crate::explore::state::{BLOCK, CPL, ModelWorld};
use crate::health::Gap;
use crate::os::WriteMode;
use std::io;
use std::ops::Range;
use uuid::Uuid;

pub const GEOMETRY: Geometry = Geometry {
    volume: Uuid::from_u128(1),
    log: Uuid::from_u128(2),
    page_size: 4096,
    block_size: BLOCK as u32,
    pg_size: format::EXTENT,
    is_fork: false,
};

/// The bytes of a group: a record, one that ends an MTR if the group has a CPL, and a filler. If the group is longer than
/// `limit` it cannot verify, and only its header is made.
fn group_bytes(world: &ModelWorld, id: GroupId, limit: usize) -> Vec<u8> {
    let g = world.group(id);
    let epoch = world.epoch(id);
    let seed = GEOMETRY.seed();
    let len = (g.end - g.begin) as usize;
    let mut bytes = vec![0; len.min(limit)];
    group::encode_header(&mut bytes, seed, g.begin, epoch, len as u64);
    if len > limit {
        return bytes;
    }
    let mut put = |from: usize, to: usize, cpl: Option<Cpl>| {
        record::encode(&mut bytes[from..to], seed, g.begin + from as u64, epoch, &RecordFields::filler(), cpl, &[]);
    };
    let last_block = len - BLOCK as usize;
    put(group::HEADER, last_block + 112, None);
    put(last_block + 112, last_block + CPL as usize, g.cpl.map(|_| Cpl { wall_us: 0, vdl: g.vdl }));
    put(last_block + CPL as usize, len, None);
    bytes
}

/// The first `limit` bytes at a group's address, which must be a block or more. Empty if nothing is there.
pub fn bytes_of(world: &ModelWorld, held: GroupState, limit: usize) -> Vec<u8> {
    match held {
        GroupState::Nothing => Vec::new(),
        GroupState::Garbage => vec![0xA5; BLOCK as usize],
        GroupState::Whole(g) => group_bytes(world, g, limit),
        GroupState::Torn(g) => {
            let mut bytes = group_bytes(world, g, limit);
            bytes[group::HEADER + 8] ^= 1;
            bytes
        }
    }
}

/// The superblock in a file. None if it does not verify.
pub fn superblock_in(world: &ModelWorld, file: &EpochFile, slot: Slot) -> Option<Superblock> {
    let history = world.openers[usize::from(file.by)].history.clone()?;
    (!file.rotten).then(|| superblock(slot, world.number(file.by), history, file.join, file.clean))
}

pub fn superblock(slot: Slot, number: u64, history: EpochHistory, join: Join, clean: Option<Lsn>) -> Superblock {
    Superblock {
        cold: Default::default(),
        commit: Default::default(),
        upstream: None,
        format: format::VERSION,
        geometry: GEOMETRY,
        slot,
        number,
        version: 1,
        incarnation: 1,
        history,
        join,
        clean,
        manifest: Lsn::NONE,
        redo: Lsn::NONE,
        durability: Durability::Dsync,
        unfinished: false,
        gaps: Vec::new(),
        unchecked: Gap::NONE,
        scrub: ScrubMark::default(),
        disks: Default::default(),
        mounts: [None; SLOTS],
    }
}

/// A slot's directory in which names and segments can be read. Zeroing changes nothing, and other writes fail.
pub struct ModelDir<'a> {
    pub world: &'a ModelWorld,
    pub disk: &'a ModelDisk,
    /// Space is allocated up to here.
    pub end: Lsn,
}

impl ModelDir<'_> {
    fn begin_of(&self, name: FileName) -> io::Result<Lsn> {
        match name {
            FileName::Segment(pg) if self.disk.segment => Ok(Lsn(pg * GEOMETRY.pg_size)),
            _ => Err(io::ErrorKind::NotFound.into()),
        }
    }

    /// The addresses that a write has reached.
    fn written(&self, cell: &LogCell) -> Gap {
        match cell.visible() {
            GroupState::Nothing => Gap::NONE,
            GroupState::Garbage => Gap { from: cell.at, to: cell.at + BLOCK },
            GroupState::Whole(g) | GroupState::Torn(g) => Gap { from: cell.at, to: self.world.group(g).end },
        }
    }
}

fn refused() -> io::Result<()> {
    Err(io::ErrorKind::ReadOnlyFilesystem.into())
}

impl SlotDir for ModelDir<'_> {
    fn list(&self) -> io::Result<Vec<FileName>> {
        let claims = (0..32).filter(|n| self.disk.claims >> n & 1 == 1).map(FileName::Claim);
        let epochs = self.disk.supers.iter().map(|file| FileName::Epoch(self.world.number(file.by)));
        let segments = (0..=self.end.0 / GEOMETRY.pg_size).filter(|_| self.disk.segment).map(FileName::Segment);
        Ok(claims.chain(epochs).chain(segments).collect())
    }

    /// A read begins where a group does.
    fn read(&self, name: FileName, offset: u64, limit: usize) -> io::Result<Vec<u8>> {
        let from = self.begin_of(name)? + offset;
        let mut bytes = Vec::with_capacity(limit);
        for cell in self.disk.log.iter().filter(|cell| (from..from + limit as u64).contains(&cell.at)) {
            bytes.resize((cell.at - from) as usize, 0);
            bytes.extend(bytes_of(self.world, cell.visible(), limit - bytes.len()));
        }
        bytes.extend_from_slice(&vec![0; limit - bytes.len()]);
        Ok(bytes)
    }

    fn holes(&self, name: FileName, range: Range<u64>, limit: usize) -> io::Result<Vec<Range<u64>>> {
        let begin = self.begin_of(name)?;
        let mut holes = Gaps::from(vec![Gap { from: begin + range.start, to: begin + range.end }]);
        for zeros in self.disk.zeroed.as_slice().iter() {
            holes.remove(*zeros);
        }
        for cell in &self.disk.log {
            holes.remove(self.written(cell));
        }
        Ok(holes.as_slice().iter().take(limit).map(|hole| hole.from - begin..hole.to - begin).collect())
    }

    fn zero(&self, _: FileName, _: u64, _: usize, _: WriteMode) -> io::Result<()> {
        Ok(())
    }

    fn create_new(&self, _: FileName) -> io::Result<()> {
        refused()
    }

    fn write_at(&self, _: FileName, _: u64, _: &[u8]) -> io::Result<()> {
        refused()
    }

    fn allocate(&self, _: FileName, _: u64, _: u64) -> io::Result<()> {
        refused()
    }

    fn flush(&self, _: FileName) -> io::Result<()> {
        refused()
    }

    fn drain(&self, _: FileName) -> io::Result<()> {
        refused()
    }

    fn punch(&self, _: FileName, _: u64, _: u64) -> io::Result<()> {
        refused()
    }

    fn remove(&self, _: FileName) -> io::Result<()> {
        refused()
    }
}
