//! The named forks that last for a whole round. Each has a ledger of its own.
//!
//! One is open, and written during all faults and operations. Its fork is closed during them, and written between episodes.

use super::clients::{NodeLine, Switchboard};
use super::lists::Lists;
use super::plan::Jolt;
use super::processes::RunningProcess;
use super::read_lists::{commit_ballast, read_lists};
use super::round::TortureRound;
use super::wire::{CallKind, NodeCall};
use super::{Breach, Halt, RPO};
use crate::cli_error::CliError;
use crate::input::volume_path::VolumePath;
use parking_lot::Mutex;
use quorate::Placement;
use std::ffi::OsString;
use std::sync::Arc;
use std::time::{Duration, Instant};

/// The names of the forks, and of their nodes. Each is a fork of the one before.
pub const FORKS: [&str; 2] = ["open-fork", "closed-fork"];
const OPEN: usize = 0;
const CLOSED: usize = 1;
/// The time between two commits to the open fork.
const COMMIT_PAUSE: Duration = Duration::from_millis(150);

/// It is empty in a round without such forks.
#[derive(Default)]
pub struct TortureFamily {
    forks: Vec<TortureFork>,
    /// None while the open fork is neither written nor started again.
    next_commit: Option<Instant>,
}

struct TortureFork {
    board: Arc<Switchboard>,
    node: Option<RunningProcess>,
    /// When its creation or its last reset has ended.
    made: Duration,
}

impl TortureFork {
    /// Until then the backup may lack it, or have it as it was before a reset.
    fn is_shipped(&self) -> bool {
        self.made < self.board.ledger.lock().shipped
    }

    /// Whether its node runs.
    fn runs(&mut self) -> Result<bool, Halt> {
        let Some(node) = &mut self.node else { return Ok(false) };
        let Some(status) = node.child.0.try_wait().map_err(CliError::new)? else { return Ok(true) };
        self.node = None;
        match status.code() {
            Some(0 | 1) => Ok(false),
            _ => Err(Breach::Heals.of(format!("the writer of a fork has crashed ({status})"))),
        }
    }
}

impl TortureFamily {
    pub fn kill_writer(&mut self) {
        self.forks.iter_mut().for_each(|fork| fork.node = None);
    }

    pub fn take_down(&mut self) {
        self.next_commit = None;
        self.kill_writer();
    }

    pub fn bring_up(&mut self) {
        self.next_commit = self.forks.first().map(|_| Instant::now());
    }

    /// All that was acknowledged before this time counts as shipped.
    pub fn note_shipped(&self, before: Duration) {
        for mut ledger in self.forks.iter().map(|fork| fork.board.ledger.lock()) {
            ledger.shipped = ledger.shipped.max(before);
        }
    }

    /// A check that began at this time has said OK, so no backup is late.
    pub fn note_ok(&self, begun: Duration) {
        self.note_shipped(begun.saturating_sub(2 * RPO));
    }
}

/// The volume that lies `depth` forks below `root`.
pub fn below(root: &VolumePath, depth: usize) -> Result<VolumePath, CliError> {
    Ok(VolumePath(FORKS[..depth].iter().try_fold(root.0.clone(), |at: Placement, name| at.fork(name))?))
}

impl TortureRound<'_> {
    fn relative(&self, depth: usize) -> Result<OsString, CliError> {
        Ok(below(&self.processes.launch.volumes[0], depth)?.to_argument())
    }

    /// Makes the forks that the round lacks.
    pub fn make_family(&mut self) -> Result<(), Halt> {
        while self.features().forks && self.family.forks.len() < FORKS.len() {
            let index = self.family.forks.len();
            let begun = self.now();
            self.insist_unless_done(&["fork".into(), self.relative(index)?, FORKS[index].into()], "already exists")?;
            self.add_fork("fork", begun)?;
        }
        self.family.bring_up();
        Ok(())
    }

    /// Begins the ledger of the next fork. It must have all that its parent has acknowledged before `begun`, and no more.
    fn add_fork(&mut self, what: &str, begun: Duration) -> Result<(), Halt> {
        let made = self.now();
        let lists = self.lists_of_copy(&self.relative(self.family.forks.len() + 1)?)?;
        let parent = self.family.forks.last().map_or(&self.board, |parent| &parent.board).clone();
        parent.ledger.lock().enter_copy(what, begun, &lists);
        let ledger = Mutex::new(parent.ledger.lock().fork(lists));
        let board = Arc::new(Switchboard { ledger, nodes: Mutex::default(), writer: Mutex::default() });
        self.family.forks.push(TortureFork { board, node: None, made });
        Ok(())
    }

    /// The fork's node, which is started if it does not run.
    fn line_of_fork(&mut self, index: usize) -> Result<Arc<NodeLine>, Halt> {
        let mut command = self.processes.launch.command();
        command.args(["torture-node", "--open"]).arg(self.relative(index + 1)?);
        let fork = &mut self.family.forks[index];
        if !fork.runs()? {
            fork.node = Some(self.processes.launch.start(FORKS[index], command, Some(&fork.board))?);
        }
        Ok(fork.node.as_ref().and_then(|node| node.line.clone()).ok_or_else(|| CliError::new("a node has no pipes"))?)
    }

    /// Sends the open fork a commit, if one is due.
    pub fn write_to_fork(&mut self) -> Result<(), Halt> {
        if self.family.next_commit.is_some_and(|due| due <= Instant::now()) {
            self.family.next_commit = Some(Instant::now() + COMMIT_PAUSE);
            let line = self.line_of_fork(OPEN)?;
            if !line.is_busy() {
                line.send(NodeCall::appending(CallKind::Commit));
            }
        }
        Ok(())
    }

    /// Appends to a fork, and checks all of its calls. The open fork is not written until it is brought up again.
    fn audit_fork(&mut self, index: usize) -> Result<Lists, Halt> {
        self.family.next_commit = None;
        let lists = self.persist(&format!("a commit and a read of {}", FORKS[index]), |round| {
            let line = round.line_of_fork(index)?;
            line.wait_for(&line.send(NodeCall::appending(CallKind::Commit)).1);
            if line.is_busy() {
                return Ok(Err("a call has no answer".into()));
            }
            commit_ballast(&line).map_or_else(|why| Ok(Err(why)), |_| read_lists(&line))
        })?;
        self.check_fork(index, &lists)?;
        Ok(lists)
    }

    fn check_fork(&self, index: usize, lists: &Lists) -> Result<(), Halt> {
        let mut ledger = self.family.forks[index].board.ledger.lock();
        let checked = ledger.damage.take().map_or_else(|| ledger.check(lists), Err);
        checked.map_err(|what| Breach::Keeps.of(format!("in {}: {what}", FORKS[index])))
    }

    fn close_fork(&mut self, index: usize) -> Result<(), Halt> {
        self.family.forks[index].node.iter().flat_map(|node| &node.line).for_each(|line| line.close());
        self.persist(&format!("the close of {}", FORKS[index]), |round| {
            Ok(if round.family.forks[index].runs()? { Err("it runs".into()) } else { Ok(()) })
        })
    }

    /// Checks both forks, and returns their lists. The open one stays open, and is not written.
    pub fn audit_family(&mut self) -> Result<Vec<Lists>, Halt> {
        if self.family.forks.is_empty() {
            return Ok(Vec::new());
        }
        let lists = vec![self.audit_fork(OPEN)?, self.audit_fork(CLOSED)?];
        self.close_fork(CLOSED)?;
        Ok(lists)
    }

    pub fn close_family(&mut self) -> Result<(), Halt> {
        if self.audit_family()?.is_empty() { Ok(()) } else { self.close_fork(OPEN) }
    }

    /// Puts the closed fork on the newest state of the open one. After a kill it must be readable, before or after that.
    pub fn reset_fork(&mut self) -> Result<(), Halt> {
        let reset = ["fork".into(), self.relative(CLOSED)?, FORKS[CLOSED].into(), "--reset".into()];
        let begun = self.now();
        if self.jolt == Some(Jolt::Command) {
            self.command(&reset)?;
            let lists = self.lists_of_copy(&self.relative(CLOSED + 1)?)?;
            if self.check_fork(CLOSED, &lists).is_err() {
                self.family.forks[OPEN].board.ledger.lock().enter_copy("killed reset", begun, &lists);
            }
        }
        self.insist(&reset)?;
        self.family.forks.truncate(CLOSED);
        self.add_fork("reset", begun)
    }

    /// After `key set` each fork must list the volume's keys, and open with the newest one alone.
    pub fn check_keys_of_forks(&mut self) -> Result<(), Halt> {
        let ids_at = |round: &mut Self, depth| {
            let list = ["key".into(), "list".into(), round.relative(depth)?];
            Ok::<_, Halt>(round.insist(&list)?.lines.last().map(|facts| facts["keys"].clone()))
        };
        for depth in 1..=self.family.forks.len() {
            if ids_at(self, depth)? != ids_at(self, 0)? {
                return Err(
                    Breach::Tells.of(format!("`key set` has succeeded, and {} has other keys", FORKS[depth - 1]))
                );
            }
            let mut read = vec!["tables".into(), self.relative(depth)?, "--key".into()];
            read.extend(self.keys.last().map(Into::into));
            self.persist("a read of a fork with the new key", |round| Ok(round.ask(&read)?.succeeded()))?;
        }
        Ok(())
    }

    /// Reads the shipped forks of a restored or promoted volume, and enters their lists into the ledgers.
    pub fn enter_copies_of_forks(&mut self, what: &str, copy: &VolumePath) -> Result<Vec<Lists>, Halt> {
        let mut all = Vec::new();
        while self.family.forks.get(all.len()).is_some_and(TortureFork::is_shipped) {
            let lists = self.lists_of_copy(&below(copy, all.len() + 1)?.to_argument())?;
            let mut ledger = self.family.forks[all.len()].board.ledger.lock();
            let shipped = ledger.shipped;
            ledger.enter_copy(what, shipped, &lists);
            all.push(lists);
        }
        Ok(all)
    }

    /// Goes on with the forks of the promoted standby, which were `left_behind` as these lists. Those that did not count as
    /// shipped are removed on both sites, because `follow` refuses to discard a whole fork.
    pub fn promote_family(&mut self, left_behind: &[Lists]) -> Result<(), Halt> {
        let sites = self.processes.launch.volumes.clone();
        let promoted = self.enter_copies_of_forks("promotion", &sites[1])?;
        for index in (promoted.len()..self.family.forks.len()).rev() {
            for site in &sites {
                let parent = below(site, index)?;
                if parent.0.paths()[0].exists() {
                    let remove = ["fork".into(), parent.to_argument(), FORKS[index].into(), "--remove".into()];
                    self.insist_unless_done(&remove, "there is no fork")?;
                }
            }
        }
        self.family.forks.truncate(promoted.len());
        for (index, lists) in promoted.into_iter().enumerate() {
            self.check_fork(index, &left_behind[index])?;
            self.family.forks[index].board.ledger.lock().restart(lists);
        }
        Ok(())
    }
}
