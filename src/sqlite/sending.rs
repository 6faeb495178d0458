//! A transaction that writes, in a process that is not the volume's writer.
//!
//! Its changes stay here until the writer has committed them, so it outlives that writer. It has the turn all the while.
//! So if a writer dies in the commit, the next one's state tells the outcome: the database is as it was, or has the changes.

use crate::base::clock;
use crate::engine::control::connection::{Packet, send};
use crate::engine::control::control_socket;
use crate::error::NotHere;
use crate::os::process::is_stopped;
use crate::os::socket::{SHUTDOWN_KEEPS_PACKETS, peer};
use crate::sqlite::error::SqliteError;
use crate::sqlite::message::{BYTES_MAX, SentMessage};
use crate::sqlite::temporary::TemporaryFile;
use crate::store::api::file::ReadFile;
use crate::store::raw::transaction::FileVersion;
use crate::volume::member::Member;
use rustix::event::{PollFd, PollFlags, Timespec};
use rustix::net::Shutdown;
use std::collections::BTreeMap;
use std::io;
use std::os::fd::OwnedFd;
use std::time::Duration;

const BLOCK: u64 = BYTES_MAX as u64;
/// More changes move from memory to a temporary file. So do those that take a sixteenth of the memory limit.
const MEMORY_MAX: u64 = 16 << 20;
/// A wait checks this often whether the writer is gone or stopped.
const POLL_INTERVAL: Timespec = Timespec { tv_sec: 0, tv_nsec: 20_000_000 };
/// How long to wait for the writer's answer to a lock request, and for each step of a commit.
const LOCK_TIMEOUT: Duration = Duration::from_secs(2);
const STEP_TIMEOUT: Duration = Duration::from_secs(60);

/// Changes above one state of a file. A missing file is empty.
pub(super) struct UnsentChanges {
    /// The place of each changed block in `spool`.
    blocks: BTreeMap<u64, u64>,
    spool: TemporaryFile,
    /// The first `kept` bytes of the state still count.
    kept: u64,
    pub len: u64,
}

impl UnsentChanges {
    pub fn new(base: Option<&ReadFile>) -> UnsentChanges {
        let spool = TemporaryFile::new(crate::base::memory::share(MEMORY_MAX, 16));
        let len = base.map_or(0, ReadFile::len);
        UnsentChanges { blocks: BTreeMap::new(), spool, kept: len, len }
    }

    /// A whole block. Bytes behind the end are zeros.
    fn block(&mut self, base: Option<&ReadFile>, block: u64) -> Result<Vec<u8>, SqliteError> {
        let mut bytes = vec![0; BLOCK as usize];
        if let Some(place) = self.blocks.get(&block) {
            self.spool.read_at(*place, &mut bytes)?;
        } else if let Some(base) = base {
            base.read_at(block * BLOCK, &mut bytes[..self.kept.saturating_sub(block * BLOCK).min(BLOCK) as usize])?;
        }
        Ok(bytes)
    }

    fn put(&mut self, block: u64, bytes: &[u8]) -> io::Result<()> {
        let place = self.blocks.get(&block).copied().unwrap_or(self.spool.size());
        self.spool.write_at(place, bytes)?;
        self.blocks.insert(block, place);
        Ok(())
    }

    pub fn read_at(&mut self, base: Option<&ReadFile>, offset: u64, out: &mut [u8]) -> Result<usize, SqliteError> {
        let len = self.len.saturating_sub(offset).min(out.len() as u64) as usize;
        let mut done = 0;
        while done < len {
            let at = offset + done as u64;
            let part = &self.block(base, at / BLOCK)?[(at % BLOCK) as usize..];
            let count = part.len().min(len - done);
            out[done..done + count].copy_from_slice(&part[..count]);
            done += count;
        }
        Ok(len)
    }

    pub fn write_at(&mut self, base: Option<&ReadFile>, offset: u64, bytes: &[u8]) -> Result<(), SqliteError> {
        let mut done = 0;
        while done < bytes.len() {
            let at = offset + done as u64;
            let within = (at % BLOCK) as usize;
            let count = (BLOCK as usize - within).min(bytes.len() - done);
            let mut block = if count == BLOCK as usize { vec![0; count] } else { self.block(base, at / BLOCK)? };
            block[within..within + count].copy_from_slice(&bytes[done..done + count]);
            self.put(at / BLOCK, &block)?;
            done += count;
        }
        self.len = self.len.max(offset + bytes.len() as u64);
        Ok(())
    }

    pub fn set_len(&mut self, len: u64) -> Result<(), SqliteError> {
        self.blocks.split_off(&len.div_ceil(BLOCK));
        if self.blocks.contains_key(&(len / BLOCK)) {
            let mut last = self.block(None, len / BLOCK)?;
            last[(len % BLOCK) as usize..].fill(0);
            self.put(len / BLOCK, &last)?;
        }
        self.kept = self.kept.min(len);
        self.len = len;
        Ok(())
    }

    /// Calls `each` with the steps that make these changes, until it returns false. Returns whether it never did.
    pub fn replay(
        &mut self,
        mut each: impl FnMut(SentMessage) -> Result<bool, SqliteError>,
    ) -> Result<bool, SqliteError> {
        let mut should_continue = each(SentMessage::SetLen(self.kept))?;
        let mut next = 0;
        while should_continue && let Some(block) = self.blocks.range(next..).next().map(|(block, _)| *block) {
            let mut bytes = self.block(None, block)?;
            bytes.truncate((self.len - block * BLOCK).min(BLOCK) as usize);
            should_continue = each(SentMessage::Write(block * BLOCK, bytes))?;
            next = block + 1;
        }
        Ok(should_continue && each(SentMessage::SetLen(self.len))?)
    }

    /// Whether a file has all changed blocks. A commit may have cut off pages that are not in use.
    pub fn are_in(&mut self, file: &ReadFile) -> Result<bool, SqliteError> {
        let mut found = vec![0; BLOCK as usize];
        let fits = !self.blocks.is_empty() && (1..=self.len).contains(&file.len());
        let is_present = |step| {
            let SentMessage::Write(offset, bytes) = step else { return Ok(true) };
            let len = file.read_at(offset, &mut found[..bytes.len()])?;
            Ok(found[..len] == bytes[..len])
        };
        Ok(fits && self.replay(is_present)?)
    }
}

/// The end of an attempt to commit.
pub(super) enum SendOutcome {
    Committed(FileVersion),
    NotCommitted,
    /// The writer has begun the commit, and is gone or does not answer.
    InDoubt,
}

/// A connection to the writer, for one write lock.
pub(super) struct WriterConnection {
    socket: OwnedFd,
    member: Member,
    pub epoch: u64,
}

impl WriterConnection {
    /// Asks for a lock, and returns the writer's answer. None if there is no writer that takes transactions, and answers.
    pub fn lock(member: &Member, lock: &SentMessage) -> Result<Option<(WriterConnection, u8)>, SqliteError> {
        let Some((epoch, name, azs)) = member.other_writer() else { return Ok(None) };
        // If a shutdown discarded queued packets, `receive` could miss that a commit has begun. On such systems each
        // process becomes the writer in turn instead.
        if !SHUTDOWN_KEEPS_PACKETS {
            return Ok(None);
        }
        let socket = azs.iter().find_map(|az| control_socket::connect(az, epoch, Duration::from_millis(20)).ok());
        let Some(socket) = socket else { return Ok(None) };
        if send(&socket, &Packet::Transaction(name), None).is_err() {
            return Ok(None);
        }
        let connection = WriterConnection { socket, member: member.clone(), epoch };
        if !connection.send(lock) {
            return Ok(None);
        }
        match connection.receive(LOCK_TIMEOUT) {
            Some(SentMessage::Locked(code)) => Ok(Some((connection, code))),
            Some(SentMessage::Failed { is_full, why }) => Err(SqliteError::Writer { is_full, why }),
            _ => Ok(None),
        }
    }

    /// Waits until the socket is ready. Returns false after `timeout`, or once the writer is gone or stopped. A child
    /// of the writer may keep the socket open, so a hang-up alone does not tell.
    fn wait(&self, flags: PollFlags, timeout: Duration) -> bool {
        let begun = clock::now();
        while !rustix::event::poll(&mut [PollFd::new(&self.socket, flags)], Some(&POLL_INTERVAL))
            .is_ok_and(|ready| ready > 0)
        {
            let is_present =
                matches!(self.member.writer(), Err(NotHere::Elsewhere { epoch, .. }) if epoch == self.epoch);
            if !is_present
                || clock::since(begun) >= timeout
                || peer(&self.socket).is_ok_and(|peer| is_stopped(peer.pid))
            {
                return false;
            }
        }
        true
    }

    fn send(&self, message: &SentMessage) -> bool {
        loop {
            match message.send(&self.socket) {
                Err(e) if e.kind() == io::ErrorKind::WouldBlock && self.wait(PollFlags::OUT, STEP_TIMEOUT) => (),
                sent => return sent.is_ok(),
            }
        }
    }

    fn receive(&self, timeout: Duration) -> Option<SentMessage> {
        if !self.wait(PollFlags::IN, timeout) {
            // From here on the writer cannot send, and so begins no commit. All that it has sent can still be read.
            rustix::net::shutdown(&self.socket, Shutdown::Read).ok()?;
        }
        SentMessage::receive(&self.socket, false).ok()
    }

    /// After an error nothing was committed.
    pub fn commit(&self, changes: &mut UnsentChanges) -> Result<SendOutcome, SqliteError> {
        let is_sent = changes.replay(|step| Ok(self.send(&step)))? && self.send(&SentMessage::Commit);
        let mut outcome = SendOutcome::NotCommitted;
        loop {
            match self.receive(if is_sent { STEP_TIMEOUT } else { Duration::ZERO }) {
                Some(SentMessage::Begun) => outcome = SendOutcome::InDoubt,
                Some(SentMessage::Committed(version)) => return Ok(SendOutcome::Committed(version)),
                Some(SentMessage::Failed { is_full, why }) => return Err(SqliteError::Writer { is_full, why }),
                _ => return Ok(outcome),
            }
        }
    }
}

impl Drop for WriterConnection {
    /// Waits until the writer has ended the lock and hung up, so that the next transaction does not meet that lock.
    fn drop(&mut self) {
        if rustix::net::shutdown(&self.socket, Shutdown::Write).is_ok() {
            self.wait(PollFlags::IN, LOCK_TIMEOUT);
        }
    }
}
