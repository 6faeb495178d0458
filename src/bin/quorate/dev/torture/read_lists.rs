//! The first law: reads all lists of the volume or of a copy, and holds them against the ledger.

use super::clients::NodeLine;
use super::lists::Lists;
use super::round::{RECOVERY_MAX, TortureAttempt, TortureRound};
use super::wire::{CallKind, NodeAnswer};
use super::{Breach, Halt};
use crate::cli_error::CliError;
use std::ffi::OsStr;
use std::sync::Arc;
use std::time::Instant;

/// The node that opens a copy.
pub const AUDITOR: &str = "auditor";

/// Returns the address of the commit.
pub fn commit_ballast(line: &NodeLine) -> Result<u64, String> {
    match line.wait_for(&line.probe(CallKind::Ballast)) {
        NodeAnswer::Done { lsn, .. } => Ok(lsn),
        other => Err(other.failure().into()),
    }
}

pub fn read_lists(line: &NodeLine) -> TortureAttempt<Lists> {
    match line.probe(CallKind::Audit).recv_timeout(RECOVERY_MAX) {
        Ok(NodeAnswer::Audited(lists)) => Ok(Ok(lists)),
        Ok(NodeAnswer::Damaged(what)) => {
            Err(Breach::Keeps.of(format!("{} encountered damaged data: {what}", line.name)))
        }
        Ok(other) => Ok(Err(other.failure().into())),
        Err(_) => Err(Breach::Heals.of(format!("{} hangs in a read", line.name))),
    }
}

impl TortureRound<'_> {
    /// The nodes that may be the writer, the likely one first.
    pub fn writers(&self) -> Vec<Arc<NodeLine>> {
        let mut duties: Vec<_> = self.processes.duties.iter().copied().filter(|duty| duty.may_write()).collect();
        duties.sort_by_key(|duty| *duty != self.processes.writer());
        duties.into_iter().filter_map(|duty| self.processes.line(duty)).collect()
    }

    /// Keeps the clients from the lists, and waits for their last answers and the end of the mount. They go on writing ballast.
    pub fn pause_clients(&mut self) -> Result<(), Halt> {
        self.board.ledger.lock().is_paused = true;
        let is_busy = |round: &Self| round.processes.is_busy() || round.board.ledger.lock().is_mounted;
        let is_quiet = |round: &Self| if is_busy(round) { Err("a call has no answer".into()) } else { Ok(()) };
        self.persist("the wait for the clients' answers", |round| Ok(is_quiet(round)))
    }

    pub fn resume_clients(&self) {
        self.board.ledger.lock().is_paused = false;
    }

    /// The lists as the writer has them, and the address of a commit that has them. The clients are paused.
    pub fn lists_of_writer(&mut self) -> Result<(Lists, u64), Halt> {
        if let Some(cluster) = self.cluster() {
            return self.lists_of_cluster(&cluster);
        }
        self.persist("a commit and a read of all lists", |round| {
            let mut why = "no node runs".to_string();
            for line in round.writers() {
                // A commit that is acknowledged decides all earlier ones.
                if let Err(failure) = commit_ballast(&line) {
                    why = failure;
                    continue;
                }
                // The commit of a SQL writer that was killed can land until the lists are read.
                return Ok(read_lists(&line)?.and_then(|lists| Ok((lists, commit_ballast(&line)?))));
            }
            Ok(Err(why))
        })
    }

    /// Pauses the clients, and checks all their calls. Returns what [`lists_of_writer`](Self::lists_of_writer) does.
    pub fn audit(&mut self) -> Result<(Lists, u64), Halt> {
        self.pause_clients()?;
        let (lists, lsn) = self.lists_of_writer()?;
        self.close_ledger(&lists, lists.clone())?;
        Ok((lists, lsn))
    }

    /// Checks the ledger against the lists `last`, and begins it again with the lists `next`.
    pub fn close_ledger(&mut self, last: &Lists, next: Lists) -> Result<(), Halt> {
        let mut ledger = self.board.ledger.lock();
        ledger.check(last).map_err(|what| Breach::Keeps.of(what))?;
        ledger.restart(next);
        Ok(())
    }

    /// Opens a volume that no other process writes, reads all lists, and closes it.
    pub fn lists_of_copy(&mut self, volume: &OsStr) -> Result<Lists, Halt> {
        self.persist("a read of a copy", |round| {
            if let Some(cluster) = round.cluster() {
                return round.lists_of_served_copy(&cluster, volume, true);
            }
            let mut command = round.processes.launch.command();
            command.args(["torture-node", "--open"]).arg(volume);
            let mut auditor = round.processes.launch.start(AUDITOR, command, Some(&round.board))?;
            let Some(line) = auditor.line.take() else { return Ok(Err("the node has no pipes".into())) };
            let lists = read_lists(&line)?;
            line.close();
            let begun = Instant::now();
            while auditor.child.0.try_wait().map_err(CliError::new)?.is_none() {
                if begun.elapsed() > RECOVERY_MAX {
                    return Err(Breach::Heals.of("the close of a copy hangs"));
                }
                round.work(5..6)?;
            }
            Ok(lists)
        })
    }
}
