//! Finds the WAL that is new in a state of PostgreSQL's files. It does no I/O of its own.
//!
//! A page counts if its header has its own address. Only the last such page can still change. The replica checks each record, so
//! one that is half written does no harm.

#![allow(clippy::host_endian_bytes, reason = "PostgreSQL writes its WAL in the byte order of its machine")]

use super::recipe::ReplicaFailure;
use crate::cluster::error::ClusterError;

/// The bytes of a page's header, and of that of a segment's first page.
const HEADER: usize = 24;
const LONG_HEADER: usize = 40;
const RECORD_MIN: usize = 24;
const ALIGNMENT: usize = 8;
/// The most bytes of one write, and of a timeline's history.
pub const WRITE_MAX: usize = 1 << 20;

/// One state of the directory `pg_wal`.
pub trait WalFiles {
    fn names(&self) -> Result<Vec<String>, ClusterError>;
    /// Returns fewer bytes at the end of a file, and none if it is missing.
    fn read(&self, name: &str, offset: u64, len: usize) -> Result<Vec<u8>, ClusterError>;
}

/// A write to a replica's `pg_wal`.
pub struct WalWrite {
    pub name: String,
    /// None for the history of a timeline, which must appear all at once.
    pub offset: Option<u64>,
    pub bytes: Vec<u8>,
}

type WalSink<'a> = &'a mut dyn FnMut(WalWrite) -> Result<(), ClusterError>;

pub struct WalCursor {
    page_size: u64,
    pub segment_size: u64,
    timeline: u64,
    /// The address of the last page, and its bytes as they were passed on.
    address: u64,
    page: Vec<u8>,
    /// The end of the last complete record.
    pub end: u64,
}

/// Reads a position such as `1/6B37A0`.
pub fn parse_position(text: &str) -> Option<u64> {
    let (high, low) = text.split_once('/')?;
    Some(u64::from_str_radix(high, 16).ok()? << 32 | u64::from_str_radix(low, 16).ok()?)
}

fn history_name(timeline: u64) -> String {
    format!("{timeline:08X}.history")
}

fn outdated() -> ReplicaFailure {
    ReplicaFailure::outdated("the primary was rewound or upgraded, or has removed WAL that the replica needs")
}

impl WalCursor {
    /// The sizes must not be 0.
    pub fn new(page_size: u64, segment_size: u64, timeline: u64, checkpoint: u64) -> WalCursor {
        let address = checkpoint - checkpoint % page_size;
        WalCursor { page_size, segment_size, timeline, address, page: Vec::new(), end: 0 }
    }

    /// Passes on all that is new in `files`. Fails if they do not continue what was passed on before.
    pub fn advance(&mut self, files: &dyn WalFiles, sink: WalSink<'_>) -> Result<(), ReplicaFailure> {
        let names = files.names()?;
        let timelines = names.iter().filter_map(|name| u64::from_str_radix(name.strip_suffix(".history")?, 16).ok());
        loop {
            let is_there = self.copy_pages(files, sink)?;
            match timelines.clone().filter(|timeline| *timeline > self.timeline).min() {
                Some(next) => self.switch_to(next, files, sink)?,
                // A timeline that begins with a segment has no page at first.
                None if is_there || self.page.is_empty() && self.address == self.end => return Ok(()),
                None => return Err(outdated()),
            }
        }
    }

    /// Returns false if the last page is gone.
    fn copy_pages(&mut self, files: &dyn WalFiles, sink: WalSink<'_>) -> Result<bool, ReplicaFailure> {
        let Some(page) = self.read_page(files, self.address)? else { return Ok(false) };
        if self.last_end(&page) < self.last_end(&self.page) {
            return Err(outdated());
        }
        let mut write = self.write_at(self.address);
        let mut next = if page == self.page { self.next_page(files)? } else { Some((self.address, page)) };
        while let Some((address, page)) = next {
            if write.bytes.is_empty() {
                write = self.write_at(address);
            } else if address.is_multiple_of(self.segment_size) || write.bytes.len() >= WRITE_MAX {
                sink(std::mem::replace(&mut write, self.write_at(address)))?;
            }
            write.bytes.extend_from_slice(&page);
            self.address = address;
            self.end = self.end.max(self.last_end(&page).unwrap_or(0));
            self.page = page;
            next = self.next_page(files)?;
        }
        if !write.bytes.is_empty() {
            sink(write)?;
        }
        Ok(true)
    }

    /// After `pg_switch_wal` the rest of a segment stays empty.
    fn next_page(&self, files: &dyn WalFiles) -> Result<Option<(u64, Vec<u8>)>, ClusterError> {
        let next = self.address + self.page_size;
        for address in [next, next.next_multiple_of(self.segment_size)] {
            if let Some(page) = self.read_page(files, address)? {
                return Ok(Some((address, page)));
            }
        }
        Ok(None)
    }

    fn switch_to(&mut self, timeline: u64, files: &dyn WalFiles, sink: WalSink<'_>) -> Result<(), ReplicaFailure> {
        let history = files.read(&history_name(timeline), 0, WRITE_MAX)?;
        let (parent, begin) = branch_point(&String::from_utf8_lossy(&history)).ok_or_else(outdated)?;
        let segment = begin - begin % self.segment_size;
        let has_gap = segment > (self.address + 1).next_multiple_of(self.segment_size)
            || segment > self.address && self.read_page(files, self.address)?.is_none();
        if parent != self.timeline || begin < self.end || has_gap {
            return Err(outdated());
        }
        sink(WalWrite { name: history_name(timeline), offset: None, bytes: history })?;
        // The server searches for the newest timeline only up to the first number without a file.
        for unused in (parent + 1..timeline).rev() {
            sink(WalWrite { name: history_name(unused), offset: None, bytes: Vec::new() })?;
        }
        *self = WalCursor { timeline, address: segment, page: Vec::new(), end: begin, ..*self };
        Ok(())
    }

    fn write_at(&self, address: u64) -> WalWrite {
        WalWrite { name: self.segment_name(address), offset: Some(address % self.segment_size), bytes: Vec::new() }
    }

    fn segment_name(&self, address: u64) -> String {
        format!("{:08X}{:08X}{:08X}", self.timeline, address >> 32, (address & 0xffff_ffff) / self.segment_size)
    }

    fn read_page(&self, files: &dyn WalFiles, address: u64) -> Result<Option<Vec<u8>>, ClusterError> {
        let page = files.read(&self.segment_name(address), address % self.segment_size, self.page_size as usize)?;
        Ok((page.len() as u64 == self.page_size && page.get(8..16) == Some(&address.to_ne_bytes())).then_some(page))
    }

    /// The end of the last record that ends in `page`, which lies at the cursor's address.
    fn last_end(&self, page: &[u8]) -> Option<u64> {
        let len_at = |at: usize| Some(u32::from_ne_bytes(*page.get(at..)?.first_chunk()?) as usize);
        let header = if self.address.is_multiple_of(self.segment_size) { LONG_HEADER } else { HEADER };
        let first = header + len_at(16)?.next_multiple_of(ALIGNMENT);
        let next = |at: &usize| Some(at + len_at(*at).filter(|len| *len >= RECORD_MIN)?.next_multiple_of(ALIGNMENT));
        let ends = std::iter::successors(Some(first), next).filter(|end| (header + 1..=page.len()).contains(end));
        ends.last().map(|end| self.address + end as u64)
    }
}

/// The parent of a timeline, and the position at which it leaves that.
fn branch_point(history: &str) -> Option<(u64, u64)> {
    let mut words = history.trim_end().lines().last()?.split_whitespace();
    Some((words.next()?.parse().ok()?, parse_position(words.next()?)?))
}

#[cfg(test)]
mod tests {
    use super::*;
    use std::collections::BTreeMap;

    const PAGE: u64 = 128;
    const SEGMENT: u64 = 512;

    #[derive(Clone, Default, PartialEq, Debug)]
    struct Directory(BTreeMap<String, Vec<u8>>);

    impl WalFiles for Directory {
        fn names(&self) -> Result<Vec<String>, ClusterError> {
            Ok(self.0.keys().cloned().collect())
        }

        fn read(&self, name: &str, offset: u64, len: usize) -> Result<Vec<u8>, ClusterError> {
            Ok(self.0.get(name).into_iter().flatten().skip(offset as usize).take(len).copied().collect())
        }
    }

    impl Directory {
        fn apply(&mut self, write: WalWrite) {
            let len = write.offset.map_or(write.bytes.len(), |_| SEGMENT as usize);
            let file = self.0.entry(write.name).or_insert(vec![0; len]);
            file[write.offset.unwrap_or(0) as usize..][..write.bytes.len()].copy_from_slice(&write.bytes);
        }

        /// Writes a page with `rest` bytes of an earlier record, and then records of these lengths.
        fn page(mut self, timeline: u64, address: u64, rest: u32, records: &[u32]) -> Directory {
            let mut bytes = vec![0; PAGE as usize];
            bytes[8..16].copy_from_slice(&address.to_ne_bytes());
            bytes[16..20].copy_from_slice(&rest.to_ne_bytes());
            let mut at = rest as usize + if address.is_multiple_of(SEGMENT) { LONG_HEADER } else { HEADER };
            for len in records {
                bytes[at..at + 4].copy_from_slice(&len.to_ne_bytes());
                at += len.next_multiple_of(8) as usize;
            }
            self.apply(WalWrite { bytes, ..WalCursor::new(PAGE, SEGMENT, timeline, 0).write_at(address) });
            self
        }

        fn history(mut self, timeline: u64, text: &str) -> Directory {
            self.0.insert(history_name(timeline), text.into());
            self
        }
    }

    /// Its last record ends at 0x260.
    fn first() -> Directory {
        Directory::default().page(1, 512, 0, &[30, 24])
    }

    /// The replica's files and the end of its log, after the first state and then `second`.
    fn follow(second: &Directory) -> Result<(Directory, u64), ReplicaFailure> {
        let mut cursor = WalCursor::new(PAGE, SEGMENT, 1, 552);
        let mut replica = Directory::default();
        for state in [&first(), second] {
            cursor.advance(state, &mut |write| {
                replica.apply(write);
                Ok(())
            })?;
        }
        cursor.advance(second, &mut |write| panic!("{} is written again", write.name))?;
        Ok((replica, cursor.end))
    }

    #[test]
    fn new_pages_are_copied_and_only_complete_records_count() {
        let unfinished = first().page(1, 512, 0, &[30, 24, 144]).page(1, 640, 112, &[]);
        let finished = unfinished.clone().page(1, 768, 8, &[]);
        let switched = first().page(1, 1024, 0, &[24]);
        for (state, end) in [(first(), 608), (unfinished, 608), (finished, 800), (switched, 1088)] {
            assert_eq!(follow(&state), Ok((state, end)));
        }
    }

    #[test]
    fn a_recycled_segment_is_not_copied() {
        let mut recycled = first();
        recycled.0.insert(format!("{:08X}{:016X}", 1, 2), first().0.into_values().next().unwrap());
        assert_eq!(follow(&recycled), Ok((first(), 608)));
    }

    #[test]
    fn a_promotion_is_followed_across_unused_timelines() {
        let promoted = first().page(3, 512, 0, &[30, 24, 24]).history(3, "1\t0/260\tno recovery target\n");
        assert_eq!(follow(&promoted), Ok((promoted.history(2, ""), 632)));
        let at_a_segment = first().history(2, "1\t0/400\n");
        assert_eq!(follow(&at_a_segment), Ok((at_a_segment, 1024)));
    }

    #[test]
    fn another_history_or_a_gap_is_refused() {
        let later = Directory::default().page(2, 1024, 0, &[24]);
        for state in [
            first().page(1, 512, 0, &[30]),
            Directory::default().page(1, 1024, 0, &[24]),
            first().page(2, 512, 0, &[30, 48]).history(2, "1\t0/248\n"),
            first().page(3, 512, 0, &[30, 24]).history(3, "1\t0/248\n\n2\t0/260\n"),
            later.history(2, "1\t0/440\n"),
        ] {
            assert_eq!(follow(&state), Err(outdated()));
        }
    }
}
