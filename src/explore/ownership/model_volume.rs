//! A volume without files. Its log is a row of commits, and each log object has one of them.

use crate::base::lsn::{Lsn, format};
use crate::config::options::Options;
use crate::engine::format::superblock::Geometry;
use crate::engine::quorum::epochs::EpochHistory;
use crate::engine::remote::RemoteResult;
use crate::engine::remote::log::RemoteLog;
use crate::engine::remote::log_object::{LogObject, LogObjectBody, LogObjectHeader, Position};
use crate::engine::remote::objects::LogObjectName;
use crate::engine::remote::ownership::Claimed;
use crate::engine::shipping::BackupResult;
use crate::engine::shipping::claimant::LocalLog;
use crate::engine::shipping::following::{ShownState, StandbyVolume};
use std::sync::{Arc, LazyLock};
use std::time::Duration;
use uuid::Uuid;

/// No wait of this length ends during a search.
pub const HOUR: Duration = Duration::from_secs(3600);
/// The authors up to this one are twins, and share an epoch.
const LAST_TWIN: u8 = 2;
const COMMIT_BYTES: u64 = 10;

/// A set of commits, with a byte for each position and a bit in it for each author.
pub type CommitSet = u64;

pub fn commit(at: u8, author: u8) -> CommitSet {
    1 << (8 * at + author)
}

pub fn address(at: u8) -> Lsn {
    Lsn(COMMIT_BYTES * u64::from(at + 1))
}

/// The number of commits below an address.
pub fn count_below(lsn: Lsn) -> u8 {
    (lsn.0 / COMMIT_BYTES).saturating_sub(1) as u8
}

/// The authors of a log's commits, with four bits for each.
#[derive(Clone, Copy, Default, PartialEq, Eq, Debug)]
pub struct CommitRow(u32);

impl CommitRow {
    /// The log that ends with this log object, whose header stores it in place of the hash of the audit file.
    pub fn of(object: &LogObjectHeader) -> CommitRow {
        let [a, b, c, d, ..] = object.audit;
        CommitRow(u32::from_le_bytes([a, b, c, d]))
    }

    pub fn at(self, at: u8) -> u8 {
        (self.0 >> (4 * at) & 15) as u8
    }

    pub fn with(self, author: u8) -> CommitRow {
        CommitRow(self.0 | u32::from(author) << (4 * self.end()))
    }

    pub fn end(self) -> u8 {
        (32 - self.0.leading_zeros()).div_ceil(4) as u8
    }

    pub fn below(self, end: u8) -> CommitRow {
        CommitRow(self.0 & ((1 << (4 * end)) - 1))
    }

    pub fn commits(self) -> CommitSet {
        (0..self.end()).fold(0, |all, at| all | commit(at, self.at(at)))
    }

    fn history(self) -> EpochHistory {
        let begins = (1..self.end()).filter(|at| self.at(*at) > LAST_TWIN && self.at(*at) != self.at(at - 1));
        begins.fold(EpochHistory::first(address(0)), |history, at| {
            history.succeed(address(at), (8 * at + self.at(at)).into(), address(at))
        })
    }

    /// Builds the log object after `before`, and returns it with its end. No new state is complete below `goal`.
    pub fn cut(self, term: u64, before: &Position, goal: Lsn) -> RemoteResult<(LogObjectName, Vec<u8>, Position)> {
        let at = count_below(before.end);
        let log = self.below(at + 1);
        let mut body = LogObjectBody::default();
        body.add(address(at), &[log.at(at); COMMIT_BYTES as usize]);
        let end = address(at + 1);
        let complete = if end < goal { before.complete } else { end };
        // An upload in the far future keeps the wall clock out of the ages of branches.
        let position = Position { end, state: end, complete, uploaded: 1 << 40, ..Position::default() };
        let mut audit = [0; 32];
        audit[..4].copy_from_slice(&log.0.to_le_bytes());
        let name = LogObjectName { term, from: before.end };
        let groups = body.groups.clone();
        let header = LogObjectHeader { name, base_before: Lsn::NONE, position, audit, history: log.history(), groups };
        Ok((name, body.encode(&header)?, position))
    }
}

#[derive(Clone, Copy, Default, Debug)]
pub struct ModelVolume {
    pub id: u8,
    pub log: CommitRow,
    /// The last term that it has owned or followed.
    pub term: u64,
    /// The volume has appended a log object to a log other than the one which that object continues.
    pub is_mixed: bool,
}

impl LocalLog for ModelVolume {
    fn geometry(&self) -> Geometry {
        let volume = Uuid::from_u128(u128::from(self.id) + 1);
        Geometry {
            volume,
            log: Uuid::max(),
            page_size: 4096,
            block_size: 4096,
            pg_size: format::EXTENT,
            is_fork: false,
        }
    }

    fn history(&self) -> EpochHistory {
        self.log.history()
    }

    fn durable(&self) -> BackupResult<Lsn> {
        Ok(address(self.log.end()))
    }

    fn has_last_group(&self, _: &RemoteLog, object: &LogObjectHeader) -> BackupResult<Option<bool>> {
        let at = count_below(object.name.from);
        Ok(Some(self.log.at(at) == CommitRow::of(object).at(at)))
    }
}

impl StandbyVolume for ModelVolume {
    fn state(&self) -> ShownState<'_> {
        static OPTIONS: LazyLock<Options> =
            LazyLock::new(|| Options::default().poll(HOUR, HOUR).stall_max(HOUR).destroy(true));
        ShownState {
            geometry: self.geometry(),
            history: self.history(),
            end: address(self.log.end()),
            manifest: Lsn::NONE,
            term: self.term,
            is_unfinished: false,
            options: &OPTIONS,
        }
    }

    fn enter_term(&mut self, term: u64) -> BackupResult<()> {
        self.term = term;
        Ok(())
    }

    fn apply(&mut self, object: &LogObject, _: &RemoteLog) -> BackupResult<()> {
        let log = CommitRow::of(&object.header);
        if log.end() > self.log.end() {
            self.log = self.log.with(log.at(log.end() - 1));
            self.is_mixed |= self.log != log;
        }
        Ok(())
    }

    fn jump(&mut self, _: Lsn, log: &RemoteLog) -> BackupResult<()> {
        self.log = CommitRow::of(&*log.newest_complete()?);
        self.enter_term(log.lineage.term)
    }

    fn check_slots(&mut self) -> BackupResult<()> {
        Ok(())
    }

    fn fill_from_redo(&mut self, _: &RemoteLog) -> BackupResult<()> {
        Ok(())
    }

    fn store_mode(&mut self, _: &RemoteLog) -> BackupResult<()> {
        Ok(())
    }

    /// Threads that read ahead would make their requests in any order.
    fn fetch(log: &RemoteLog, at: Lsn) -> RemoteResult<Vec<Arc<LogObject>>> {
        Ok(vec![log.object_at(at, Lsn::NONE)?])
    }

    fn test_store(_: &Claimed) -> RemoteResult<()> {
        Ok(())
    }
}
