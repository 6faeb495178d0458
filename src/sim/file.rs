//! A simulated file. It knows which blocks are readable, and which of them a power cut may revert or ruin.

mod frame;

pub use frame::{BlockHash, block_hash, hashed_len};

use crate::engine::format::superblock::{PLACE, Superblock, SuperblockCopies};
use crate::engine::format::tail_file::{GroupRanges, Seeds};
use crate::error::SuperFault;
use crate::sim::random::Random;
use frame::{BLOCKS, FRAME, FileFrame, zero_fill};
use std::borrow::Cow;
use std::cell::OnceCell;
use std::collections::{BTreeMap, BTreeSet};
use std::ops::Range;
use std::sync::{Arc, LazyLock};

pub const BLOCK: usize = 4096;
pub const SECTOR: usize = 512;

type FileBlock = Box<[u8; BLOCK]>;

/// The last durable bytes of a block, and a bit for each sector that was written since.
type Unflushed = (Option<FileBlock>, u8);

static ZEROS: LazyLock<Arc<Vec<u8>>> = LazyLock::new(|| Arc::new(vec![0; FRAME]));

/// A simulated file. Blocks that were never written read as zeros.
#[derive(Clone, Default)]
pub struct SimFile {
    frames: BTreeMap<u64, FileFrame>,
    /// Blocks that a power cut may revert or ruin.
    cached: BTreeMap<u64, Unflushed>,
    /// Whole frames that were punched. A power cut may bring them back.
    punched: BTreeMap<u64, FileFrame>,
    /// Blocks whose flush failed. Only another write makes them durable, not another flush.
    doomed: BTreeSet<u64>,
    /// Processes that had the file open when a flush failed. The next flush of each reports the error once.
    unreported: Vec<usize>,
    /// Blocks that cannot be read until they are written again.
    unreadable: BTreeSet<u64>,
    /// Blocks in which a misdirected write has landed.
    misdirected: BTreeSet<u64>,
    len: u64,
    /// The number of writes, which tells whether a late one lands after newer ones.
    pub writes: u64,
    /// The two copies of a superblock, decoded, until their bytes change.
    superblocks: [OnceCell<Result<Arc<Superblock>, SuperFault>>; 2],
    /// The bytes of a file of several frames, since somebody read all of it. Tail files are read again and again.
    whole: Option<Arc<Vec<u8>>>,
    /// The groups of a tail file, until its bytes change.
    groups: OnceCell<(Seeds, GroupRanges)>,
}

impl SimFile {
    /// The number of bytes in a range, at most `len_max`. None if some cannot be read.
    fn readable(&self, offset: u64, len_max: usize) -> Option<usize> {
        let n = (self.len.saturating_sub(offset)).min(len_max as u64) as usize;
        let (first, last) = (offset / BLOCK as u64, (offset + n as u64).div_ceil(BLOCK as u64));
        self.unreadable.range(first..last).next().is_none().then_some(n)
    }

    /// Reads at most `len_max` bytes. None if some cannot be read.
    pub fn read(&self, offset: u64, len_max: usize) -> Option<Vec<u8>> {
        let n = self.readable(offset, len_max)?;
        let mut bytes = Vec::with_capacity(n);
        while bytes.len() < n {
            let (index, from) = locate(offset + bytes.len() as u64);
            let len = (FRAME - from).min(n - bytes.len());
            let frame = self.frames.get(&index).map_or(&[][..], |f| &f.bytes);
            let there = frame.get(from..).unwrap_or_default();
            let end = bytes.len() + len;
            bytes.extend_from_slice(&there[..len.min(there.len())]);
            zero_fill(&mut bytes, end);
        }
        Some(bytes)
    }

    /// Hands the bytes of a range to `f`, without copying them if they lie in one frame. False if some cannot be read.
    pub fn read_with(&self, offset: u64, len_max: usize, f: &mut dyn FnMut(&[u8])) -> bool {
        let Some(n) = self.readable(offset, len_max) else { return false };
        let (index, from) = locate(offset);
        match self.frames.get(&index).and_then(|frame| frame.bytes.get(from..from + n)) {
            Some(bytes) => f(bytes),
            None => f(&self.read(offset, len_max).unwrap_or_default()),
        }
        true
    }

    /// The bytes of a range, borrowed if they lie together. None if some cannot be read.
    pub fn peek(&self, offset: u64, len_max: usize) -> Option<Cow<'_, [u8]>> {
        let n = self.readable(offset, len_max)?;
        let (index, from) = locate(offset);
        let frame = || self.frames.get(&index).and_then(|frame| frame.bytes.get(from..from + n));
        let whole = || self.whole.as_ref().and_then(|whole| whole.get(offset as usize..offset as usize + n));
        match frame().or_else(whole) {
            Some(bytes) => Some(Cow::Borrowed(bytes)),
            None => self.read(offset, n).map(Cow::Owned),
        }
    }

    /// Like [`SimFile::read_shared`], but of a whole frame only the part up to its highest write.
    pub fn read_written(&mut self, offset: u64, len_max: usize) -> Option<Arc<Vec<u8>>> {
        let n = self.readable(offset, len_max)?;
        let (index, from) = locate(offset);
        let highest_write = self.frames.get(&index).map_or(0, |frame| frame.highest_write.saturating_sub(from));
        if len_max == FRAME && from == 0 {
            self.read_shared(offset, n.min(highest_write))
        } else {
            self.read_shared(offset, len_max)
        }
    }

    /// The superblocks whose copies in the file verify. Blocks that cannot be read count as zeros, because they may lie
    /// behind the superblock's end.
    pub fn superblocks(&self) -> impl Iterator<Item = &Superblock> {
        (0..2).filter_map(|place| self.superblock(place).as_deref().ok())
    }

    fn superblock(&self, place: usize) -> &Result<Arc<Superblock>, SuperFault> {
        self.superblocks[place].get_or_init(|| {
            let at = (place * PLACE) as u64;
            let whole = self.peek(at, PLACE).unwrap_or_else(|| Cow::Owned(self.read_around(at, PLACE)));
            Superblock::decode(&whole).map(Arc::new)
        })
    }

    /// The decoded superblock, if `bytes` equal one of the file's two copies and that is decoded already.
    pub fn superblock_in(&self, bytes: &[u8]) -> Option<Arc<Superblock>> {
        let is_it = |place: &usize| self.peek((place * PLACE) as u64, PLACE).is_some_and(|there| *there == *bytes);
        let known = |place: &usize| self.superblocks[*place].get().is_some_and(Result::is_ok);
        let place = (0..2).filter(known).find(is_it)?;
        self.superblock(place).as_ref().ok().cloned()
    }

    /// Both copies of the superblock, decoded, if `bytes` are the ones that this file has shared.
    pub fn places(&self, bytes: &Arc<Vec<u8>>) -> Option<SuperblockCopies> {
        let is_it = self.frames.get(&0).is_some_and(|frame| Arc::ptr_eq(&frame.bytes, bytes));
        is_it.then(|| [0, 1].map(|place| self.superblock(place).as_deref().cloned().map_err(|fault| *fault)))
    }

    /// Whether the block was written, can be read and has this hash.
    pub fn has(&self, offset: u64, hash: BlockHash) -> bool {
        if hashed_len(hash) == SECTOR {
            return self.block(offset).is_some_and(|bytes| block_hash(&bytes[..SECTOR]) == hash);
        }
        let (index, from) = locate(offset);
        let frame = self.frames.get(&index).filter(|frame| frame.has(from / BLOCK));
        frame.is_some_and(|f| f.hash(from / BLOCK) == hash) && !self.unreadable.contains(&(offset / BLOCK as u64))
    }

    /// The hashes of the blocks of a range within a frame. None if some cannot be read, or lie beyond the end.
    pub fn hashes(&self, offset: u64, len: usize) -> Option<impl Iterator<Item = BlockHash>> {
        let (index, from) = locate(offset);
        let frame = self.frames.get(&index).filter(|_| from + len <= FRAME)?;
        let is_there = self.readable(offset, len)? == len;
        let hash = move |block: usize| match from.max(block * BLOCK)..(from + len).min((block + 1) * BLOCK) {
            part if part.len() == BLOCK => frame.hash(block),
            part => block_hash(frame.bytes.get(part.clone()).unwrap_or(&ZEROS[part])),
        };
        is_there.then(|| (from / BLOCK..(from + len).div_ceil(BLOCK)).map(hash))
    }

    /// Remembers a superblock that was just written at `offset`, so that it need not be decoded.
    pub fn remember_superblock(&mut self, offset: u64, superblock: Arc<Superblock>) {
        if let Some(known) =
            self.superblocks.get_mut(offset as usize / PLACE).filter(|_| offset.is_multiple_of(PLACE as u64))
        {
            *known = OnceCell::from(Ok(superblock));
        }
    }

    /// The groups in a tail file, if `bytes` are the ones that this file has shared. `find` searches them the first
    /// time.
    pub fn groups(&self, bytes: &Arc<Vec<u8>>, of: Seeds, find: &dyn Fn() -> GroupRanges) -> Option<GroupRanges> {
        let frame = self.frames.get(&0).map(|frame| &frame.bytes);
        if !frame.into_iter().chain(&self.whole).any(|own| Arc::ptr_eq(own, bytes)) {
            return None;
        }
        let (seeds, found) = self.groups.get_or_init(|| (of, find()));
        (*seeds == of).then(|| found.clone())
    }

    /// The part of a range of a frame up to its last written byte, borrowed. None if some cannot be read.
    pub fn peek_written(&self, offset: u64, len_max: usize) -> Option<&[u8]> {
        let n = self.readable(offset, len_max)?;
        let (index, from) = locate(offset);
        let bytes = self.frames.get(&index).and_then(|frame| frame.bytes.get(from..)).unwrap_or_default();
        Some(&bytes[..n.min(bytes.len())])
    }

    fn read_around(&self, offset: u64, len_max: usize) -> Vec<u8> {
        let mut bytes = Vec::new();
        for at in (0..len_max).step_by(BLOCK) {
            match self.read(offset + at as u64, BLOCK) {
                Some(block) if block.is_empty() => break,
                Some(block) => bytes.extend(block),
                None => zero_fill(&mut bytes, at + BLOCK),
            }
        }
        bytes
    }

    /// Forgets everything that was derived from the bytes of a range.
    fn forget_derived(&mut self, range: Range<u64>) {
        self.whole = None;
        self.groups.take();
        for (place, known) in self.superblocks.iter_mut().enumerate() {
            let at = (place * PLACE) as u64;
            if range.start < at + PLACE as u64 && at < range.end {
                known.take();
            }
        }
    }

    /// Reads at most `len_max` bytes, shared if they are a whole frame or all that there is of it. None if some cannot be
    /// read.
    pub fn read_shared(&mut self, offset: u64, len_max: usize) -> Option<Arc<Vec<u8>>> {
        let n = self.readable(offset, len_max)?;
        if n > FRAME && n as u64 == self.len {
            let whole = self.whole.take().or_else(|| self.read(0, n).map(Arc::new));
            self.whole.clone_from(&whole);
            return whole;
        }
        if n > FRAME || !offset.is_multiple_of(FRAME as u64) {
            return self.read(offset, len_max).map(Arc::new);
        }
        let Some(frame) = self.frames.get_mut(&(offset / FRAME as u64)) else {
            return Some(if n == FRAME { ZEROS.clone() } else { Arc::new(vec![0; n]) });
        };
        if frame.bytes.len() < n {
            zero_fill(frame.bytes_mut(n), n);
        }
        if frame.bytes.len() > n {
            return self.read(offset, len_max).map(Arc::new);
        }
        Some(frame.bytes.clone())
    }

    fn frame(&mut self, index: u64) -> (&mut FileFrame, usize) {
        (self.frames.entry(index / BLOCKS as u64).or_default(), (index % BLOCKS as u64) as usize)
    }

    fn copy_of(&self, index: u64) -> Option<FileBlock> {
        let (frame, block) = (self.frames.get(&(index / BLOCKS as u64))?, (index % BLOCKS as u64) as usize);
        let bytes = frame.has(block).then(|| frame.bytes.get(block * BLOCK..(block + 1) * BLOCK)).flatten()?;
        bytes.try_into().ok().map(Box::new)
    }

    /// The blocks that were written, in order.
    fn written(&self) -> Vec<u64> {
        self.frames.iter().flat_map(|(i, f)| f.blocks().map(move |b| i * BLOCKS as u64 + b as u64)).collect()
    }

    /// Lands those sectors of a write for which `keep` is true. If it is not `durable` a power cut may
    /// ruin them.
    pub fn land(&mut self, offset: u64, bytes: &[u8], durable: bool, mut keep: impl FnMut(usize) -> bool) {
        assert!(offset.is_multiple_of(SECTOR as u64), "writes are whole sectors");
        // A write that begins within a block is one of that block whose first sectors stay.
        let before = offset as usize % BLOCK / SECTOR;
        let offset = offset - (before * SECTOR) as u64;
        let bytes = if before == 0 { Cow::Borrowed(bytes) } else { [&ZEROS[..before * SECTOR], bytes].concat().into() };
        let mut keep = |sector: usize| sector >= before && keep(sector - before);
        self.writes += 1;
        let end = offset + bytes.len() as u64;
        self.forget_derived(offset..end.max(self.len));
        // Whole blocks in a row are written at once.
        let mut run = 0..0;
        for (i, chunk) in bytes.chunks(BLOCK).enumerate() {
            let index = offset / BLOCK as u64 + i as u64;
            let kept: [bool; BLOCK / SECTOR] =
                std::array::from_fn(|s| s * SECTOR < chunk.len() && keep(i * BLOCK / SECTOR + s));
            if !kept.contains(&true) {
                continue;
            }
            let sectors = (if i == 0 { before } else { 0 }..chunk.len().div_ceil(SECTOR)).map(|s| 1 << s).sum();
            if self.unreadable.remove(&index) && sectors != u8::MAX {
                // The write does not bring the other sectors back.
                let (frame, block) = self.frame(index);
                frame.block(block).fill(0xA5);
            }
            self.note_written(index, sectors, durable);
            if kept == [true; BLOCK / SECTOR] && chunk.len() == BLOCK {
                if run.end != i * BLOCK {
                    self.put(offset + run.start as u64, &bytes[run]);
                    run = i * BLOCK..i * BLOCK;
                }
                run.end += BLOCK;
                continue;
            }
            let (frame, block) = self.frame(index);
            let block = frame.block(block);
            for (s, sector) in chunk.chunks(SECTOR).enumerate().filter(|(s, _)| kept[*s]) {
                block[s * SECTOR..s * SECTOR + sector.len()].copy_from_slice(sector);
            }
        }
        self.put(offset + run.start as u64, &bytes[run]);
        for index in offset / FRAME as u64..end.div_ceil(FRAME as u64) {
            let frame = self.frames.entry(index).or_default();
            frame.highest_write = frame.highest_write.max((end - index * FRAME as u64).min(FRAME as u64) as usize);
        }
        self.len = self.len.max(end);
    }

    fn note_written(&mut self, index: u64, sectors: u8, durable: bool) {
        match self.cached.remove(&index) {
            Some((old, unflushed)) if !durable => _ = self.cached.insert(index, (old, unflushed | sectors)),
            Some((old, unflushed)) if unflushed & !sectors != 0 => {
                _ = self.cached.insert(index, (old, unflushed & !sectors))
            }
            None if !durable => _ = self.cached.insert(index, (self.copy_of(index), sectors)),
            _ => _ = self.doomed.remove(&index),
        }
    }

    /// Writes whole blocks.
    fn put(&mut self, mut offset: u64, mut bytes: &[u8]) {
        while !bytes.is_empty() {
            let (index, from) = locate(offset);
            let (here, rest) = bytes.split_at(bytes.len().min(FRAME - from));
            self.frames.entry(index).or_default().put(from / BLOCK, here);
            (offset, bytes) = (offset + here.len() as u64, rest);
        }
    }

    /// Makes everything durable that was written, except blocks that an earlier flush failed on.
    pub fn flush(&mut self) {
        let doomed = &self.doomed;
        self.punched.clear();
        self.cached.retain(|index, _| doomed.contains(index));
    }

    /// Fails a flush: the blocks that it should write stay readable, and no later flush writes them. False if there
    /// were none.
    pub fn fail_flush(&mut self, others: impl Iterator<Item = usize>) -> bool {
        self.doomed.extend(self.cached.keys());
        self.unreported.extend(others);
        !self.cached.is_empty()
    }

    /// Whether an earlier flush failed without the process's knowledge. If it must not fail now (`tell` is false) the
    /// data counts as flushed after all.
    pub fn reports_failed_flush(&mut self, process: usize, tell: bool) -> bool {
        let unreported =
            self.unreported.iter().position(|p| *p == process).map(|at| self.unreported.swap_remove(at)).is_some();
        if unreported && !tell {
            self.doomed.clear();
        }
        unreported && tell
    }

    /// Ruins everything that was not flushed: each sector is old, new or garbage. Returns the numbers of garbage
    /// sectors and of holes that are filled again.
    pub fn power_cut(&mut self, random: &mut Random) -> (u64, u64) {
        self.doomed.clear();
        let mut back = 0;
        for (index, frame) in std::mem::take(&mut self.punched) {
            let is_cut_off = index * FRAME as u64 + frame.highest_write as u64 > self.len;
            if random.one_in(2) && !self.frames.contains_key(&index) && !is_cut_off {
                self.forget_derived(index * FRAME as u64..(index + 1) * FRAME as u64);
                self.frames.insert(index, frame);
                back += 1;
            }
        }
        let cached = std::mem::take(&mut self.cached);
        (self.ruin(cached, random), back)
    }

    /// Drops the page cache: blocks whose flush failed get what the disk has of them.
    pub fn read_anew(&mut self, random: &mut Random) {
        let doomed = std::mem::take(&mut self.doomed);
        let lost = doomed.into_iter().filter_map(|index| Some((index, self.cached.remove(&index)?)));
        let lost = lost.collect();
        self.ruin(lost, random);
    }

    /// Makes each sector old, new or garbage. Returns the number of garbage ones.
    fn ruin(&mut self, lost: BTreeMap<u64, Unflushed>, random: &mut Random) -> u64 {
        let mut ruined = 0;
        for (index, (old, sectors)) in lost {
            self.forget_derived(0..u64::MAX);
            let (frame, block) = self.frame(index);
            if !frame.has(block) {
                continue;
            }
            let block = frame.block(block);
            for s in (0..BLOCK / SECTOR).filter(|s| sectors >> s & 1 == 1) {
                let range = s * SECTOR..(s + 1) * SECTOR;
                match (random.below(3), &old) {
                    (0, Some(old)) => block[range.clone()].copy_from_slice(&old[range]),
                    (0, None) => block[range].fill(0),
                    (1, _) => (),
                    _ => {
                        random.fill(&mut block[range]);
                        ruined += 1;
                    }
                }
            }
        }
        ruined
    }

    /// A block's bytes from `offset` on, if it was written and can be read.
    pub fn block(&self, offset: u64) -> Option<&[u8]> {
        let index = offset / BLOCK as u64;
        let frame = self.frames.get(&(index / BLOCKS as u64)).filter(|_| !self.unreadable.contains(&index))?;
        let block = (index % BLOCKS as u64) as usize;
        frame.has(block).then(|| frame.bytes.get(locate(offset).1..(block + 1) * BLOCK)).flatten()
    }

    /// Whether a power cut leaves the block as it is.
    pub fn is_durable(&self, offset: u64) -> bool {
        self.cached
            .get(&(offset / BLOCK as u64))
            .is_none_or(|(_, sectors)| sectors >> (offset as usize % BLOCK / SECTOR) & 1 == 0)
    }

    /// Whether a power cut changes nothing.
    pub fn is_flushed(&self) -> bool {
        self.cached.is_empty()
    }

    /// The offsets of blocks that a power cut may revert or ruin.
    #[cfg(test)]
    pub fn unflushed(&self) -> Vec<u64> {
        self.cached.keys().map(|index| index * BLOCK as u64).collect()
    }

    /// The offsets of blocks whose flush failed.
    pub fn doomed(&self) -> Vec<u64> {
        self.doomed.iter().map(|index| index * BLOCK as u64).collect()
    }

    pub fn overwrite_with_garbage(&mut self, blocks: Vec<u64>) {
        blocks.into_iter().for_each(|at| self.land(at, &[0xA5; BLOCK], true, |_| true));
    }

    pub fn allocate(&mut self, to: u64) {
        self.forget_derived(self.len..to);
        self.len = self.len.max(to);
    }

    pub fn length(&self) -> u64 {
        self.len
    }

    /// Makes a file without contents at least `len` bytes long.
    pub fn lengthen(&mut self, len: u64) {
        self.len = self.len.max(len);
    }

    /// Cuts the file at `len`.
    pub fn truncate_at(&mut self, len: u64) {
        if self.len > len {
            self.punch(len, self.len.next_multiple_of(BLOCK as u64) - len);
            self.punched.clear();
            self.unreadable.retain(|index| *index < len / BLOCK as u64);
            self.len = len;
        }
    }

    pub fn punch(&mut self, offset: u64, len: u64) {
        let range = offset / BLOCK as u64..(offset + len) / BLOCK as u64;
        self.forget_derived(offset..offset + len);
        let frames = range.start / BLOCKS as u64..range.end.div_ceil(BLOCKS as u64);
        let whole = range.start.div_ceil(BLOCKS as u64)..range.end / BLOCKS as u64;
        self.punched.extend(self.frames.extract_if(frames.clone(), |index, _| whole.contains(index)));
        for (index, frame) in self.frames.range_mut(frames) {
            let first = index * BLOCKS as u64;
            (0..BLOCKS).filter(|b| range.contains(&(first + *b as u64))).for_each(|b| frame.forget(b));
        }
        self.cached.retain(|index, _| !range.contains(index));
        self.doomed.retain(|index| !range.contains(index));
    }

    /// The first block in a range that was written, without misdirected writes.
    pub fn first_written(&self, from: u64, to: u64) -> Option<u64> {
        let (from, to) = (from / BLOCK as u64, to / BLOCK as u64);
        let frames = self.frames.range(from / BLOCKS as u64..to.div_ceil(BLOCKS as u64));
        let mut blocks = frames.flat_map(|(i, f)| f.blocks().map(move |b| i * BLOCKS as u64 + b as u64));
        blocks.find(|b| (from..to).contains(b) && !self.misdirected.contains(b)).map(|b| b * BLOCK as u64)
    }

    /// The first `len_max` runs of blocks in a range that were never written, or lie behind the end. They are clipped to
    /// the range, like those of a real file.
    pub fn holes(&self, range: Range<u64>, count_max: usize) -> Vec<Range<u64>> {
        let mut holes: Vec<Range<u64>> = Vec::new();
        let is_hole = |index: u64| {
            let frame = self.frames.get(&(index / BLOCKS as u64));
            index * BLOCK as u64 >= self.len || frame.is_none_or(|f| !f.has((index % BLOCKS as u64) as usize))
        };
        for index in (range.start / BLOCK as u64..range.end.div_ceil(BLOCK as u64)).filter(|index| is_hole(*index)) {
            let from = range.start.max(index * BLOCK as u64);
            let to = range.end.min((index + 1) * BLOCK as u64);
            let count = holes.len();
            match holes.last_mut().filter(|hole| hole.end == from) {
                Some(hole) => hole.end = to,
                None if count == count_max => break,
                None => holes.push(from..to),
            }
        }
        holes
    }

    /// Remembers where a misdirected write lands.
    pub fn mark_misdirected(&mut self, offset: u64, len: usize) {
        self.misdirected.extend(offset / BLOCK as u64..(offset + len as u64).div_ceil(BLOCK as u64));
    }

    /// Whether a misdirected write has ever landed in a range.
    pub fn has_misdirected(&self, from: u64, to: u64) -> bool {
        self.misdirected.range(from / BLOCK as u64..to / BLOCK as u64).next().is_some()
    }

    fn forget(&mut self, index: u64) {
        if let Some(frame) = self.frames.get_mut(&(index / BLOCKS as u64)) {
            frame.forget((index % BLOCKS as u64) as usize);
        }
    }

    /// Flips a bit of a random written block. False if there is none.
    pub fn rot(&mut self, random: &mut Random) -> bool {
        let Some(index) = random.pick(&self.written()) else { return false };
        self.forget_derived(0..u64::MAX);
        let (frame, block) = self.frame(index);
        frame.block(block)[random.below(BLOCK)] ^= 1 << random.below(8);
        true
    }

    /// Makes a random written block unreadable. False if there is none.
    pub fn make_unreadable(&mut self, random: &mut Random) -> bool {
        self.forget_derived(0..u64::MAX);
        random.pick(&self.written()).is_some_and(|i| self.unreadable.insert(i))
    }

    /// Makes the block at `offset` unreadable.
    #[cfg(test)]
    pub fn spoil_at(&mut self, offset: u64) {
        self.forget_derived(0..u64::MAX);
        self.unreadable.insert(offset / BLOCK as u64);
    }

    /// Cuts the file at a random block. False if it is empty.
    pub fn truncate_randomly(&mut self, random: &mut Random) -> bool {
        if self.len == 0 {
            return false;
        }
        let written = self.written();
        let blocks = written.last().map_or(0, |last| last + 1).max(1);
        let keep = random.below(blocks as usize) as u64;
        self.forget_derived(0..u64::MAX);
        self.len = keep * BLOCK as u64;
        written.into_iter().filter(|i| *i >= keep).for_each(|i| self.forget(i));
        for (index, frame) in &mut self.frames {
            let stays = self.len.saturating_sub(index * FRAME as u64) as usize;
            if frame.bytes.len() > stays {
                frame.forget_derived(stays / BLOCK..BLOCKS);
                frame.bytes_mut(stays).truncate(stays);
            }
        }
        self.cached.retain(|i, _| *i < keep);
        self.doomed.retain(|i| *i < keep);
        self.unreadable.retain(|i| *i < keep);
        true
    }

    /// A random block's offset, for a misdirected write.
    pub fn random_offset(&self, random: &mut Random) -> u64 {
        random.below((self.len / BLOCK as u64).max(1) as usize) as u64 * BLOCK as u64
    }
}

/// The frame of an offset, and the offset in that frame.
fn locate(offset: u64) -> (u64, usize) {
    (offset / FRAME as u64, (offset % FRAME as u64) as usize)
}
