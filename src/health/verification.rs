//! The result of a verification, and the records of the log, as plain data.

use crate::base::lsn::{Lsn, PageId, Slot};
use crate::error::ReadError;
use std::fmt;

/// Errors, and unreadable pages, that are listed one by one.
pub(crate) const LISTED: usize = 4096;

/// The kinds of faults in a slot's copy.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
#[non_exhaustive]
pub enum DifferenceKind {
    /// It fails verification, or something else is in its place.
    Damaged,
    /// It verifies, but most other slots hold something else.
    Differs,
    /// There is nothing in its place, or only part of it.
    Missing,
}

impl fmt::Display for DifferenceKind {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(match self {
            DifferenceKind::Damaged => "damaged",
            DifferenceKind::Differs => "differs",
            DifferenceKind::Missing => "missing",
        })
    }
}

/// An error in one slot's copy. Adjacent errors are merged.
#[doc(alias = "CopyError")]
#[derive(Clone, PartialEq, Eq, Debug)]
#[non_exhaustive]
pub struct Difference {
    /// The slot.
    pub slot: Slot,
    /// The file's name in the slot's directory; empty if the whole slot is meant.
    pub file: String,
    /// The first wrong address; 0 for a superblock, a claim or a whole slot.
    pub lsn: Lsn,
    /// The end of the wrong range.
    pub end: Lsn,
    /// The kind of fault.
    pub kind: DifferenceKind,
    /// The page of the record there, if another copy identifies it.
    pub page: Option<PageId>,
    /// The details, in words.
    pub what: String,
    /// It is one of the last writes of a process that has not closed the volume, and is missing. The next open for writing
    /// completes it. If that process still runs, the write is late or the slot has lost it.
    pub unfinished: bool,
}

/// The result of [`Reader::verify`](crate::Reader::verify).
#[derive(Debug, Default)]
#[non_exhaustive]
pub struct Verification {
    /// The log was verified up to here.
    pub settled: Lsn,
    /// Log groups that were compared.
    pub groups: u64,
    /// Records in them, fillers and nodes of the page table included.
    pub records: u64,
    /// Bytes of log that were read, all copies together.
    pub bytes: u64,
    /// Pages that were read.
    pub pages: u64,
    /// Pages and page-table nodes that were not checked, because a writer relocated them during the verification and
    /// freed their old place.
    pub gone: u64,
    /// Errors in the copies, in the order of their addresses.
    pub differences: Vec<Difference>,
    /// Pages that cannot be read, and why.
    pub unreadable: Vec<(PageId, ReadError)>,
    /// Further errors and unreadable pages that are not listed.
    pub more: u64,
}

impl Verification {
    /// All six copies are complete and equal, and every page can be read.
    pub fn is_clean(&self) -> bool {
        self.differences.is_empty() && self.unreadable.is_empty() && self.more == 0
    }

    /// Lists an error, or counts it if the list is full.
    pub(crate) fn add(&mut self, d: Difference) {
        // An error that continues the slot's last one extends it. With six slots that one is among the last few.
        let last = self.differences.iter_mut().rev().take(12).find(|l| l.slot == d.slot);
        if let Some(last) = last.filter(|l| (l.kind, l.end, &l.file) == (d.kind, d.lsn, &d.file) && !d.lsn.is_none()) {
            last.end = d.end;
            last.unfinished &= d.unfinished;
        } else if self.differences.len() < LISTED {
            self.differences.push(d);
        } else {
            self.more += 1;
        }
    }

    /// A page that cannot be read.
    pub(crate) fn cannot_read(&mut self, page: PageId, e: ReadError) {
        if self.unreadable.len() < LISTED {
            self.unreadable.push((page, e));
        } else {
            self.more += 1;
        }
    }
}

/// The kind of a log record.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
#[non_exhaustive]
pub enum LogKind {
    /// The whole page.
    Image,
    /// The page size in bytes.
    Delta,
    /// Frees the page.
    Free,
    /// Fills the rest of a block.
    Filler,
    /// A node of the page table.
    Table,
    /// A checkpoint's manifest.
    Manifest,
    /// An encrypted record that the reader has no key for.
    Sealed,
}

impl fmt::Display for LogKind {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(match self {
            LogKind::Image => "image",
            LogKind::Delta => "delta",
            LogKind::Free => "free",
            LogKind::Filler => "filler",
            LogKind::Table => "table",
            LogKind::Manifest => "manifest",
            LogKind::Sealed => "sealed",
        })
    }
}

/// A record of the log.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
#[non_exhaustive]
pub struct LogRecord {
    /// Its address.
    pub lsn: Lsn,
    /// Its bytes in the log, padding included.
    pub len: u64,
    /// The writer's epoch.
    pub epoch: u64,
    /// Its kind.
    pub kind: LogKind,
    /// The page that it changes; `None` for other records.
    pub page: Option<PageId>,
    /// Where in the page a delta begins.
    pub offset: u32,
    /// Bytes of its payload.
    pub payload: usize,
    /// The page's previous record; 0 if there is none.
    pub prev: Lsn,
    /// The page image below a delta; 0 if it is not known.
    pub base: Lsn,
    /// The number of deltas from that image to this record; for a table node, its level.
    pub depth: u8,
    /// For a record that ends an MTR: the wall clock (microseconds since 1970), and the VDL known at that time.
    pub cpl: Option<(u64, Lsn)>,
}
