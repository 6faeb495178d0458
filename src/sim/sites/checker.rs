//! The clients of all machines, and the promises that they were given. It knows nothing of faults, schedules or bugs.
//!
//! Each commit adds its number to a table, so a state tells which commits it has. A call may fail at any time. Only a wrong
//! answer is a finding.

use super::machine::{SiteMachine, writer_of};
use crate::{Commit, Lsn, PageCommit, ReadTxn, Store, StoreError, Table, View, Volume};
use std::collections::BTreeSet;
use std::time::Duration;

const COMMITS: Table<u64, u64> = Table::new("commits");
/// Its one value is replaced by each commit, which gives checkpoints and the cleaner their work.
const BALLAST: Table<u64, &[u8]> = Table::new("ballast");

/// A broken promise. It is the payload of the checker's panic.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub enum Finding {
    /// A primary lacks a commit that was acknowledged or shown.
    Lost,
    /// A machine's disks lack a commit that it has acknowledged.
    Discarded,
    /// A fresh read, or a commit without changes, has missed an acknowledged commit.
    Stale,
    TwoPrimaries,
    /// A primary has a commit that an acknowledged rewind has undone.
    Revived,
    /// The role has gone to a site that should not have got it.
    RoleMoved,
    /// The name of a replaced primary's next log object is free.
    Unfenced,
    /// A volume uses a bucket that is not its own.
    Admitted,
    /// A site has not done its work in time.
    Late,
}

pub fn report(finding: Finding, details: String) -> ! {
    println!("{finding:?}: {details}");
    // A backtrace would take longer than most schedules.
    std::panic::resume_unwind(Box::new(finding))
}

/// The numbers of some commits.
pub type CommitNumbers = BTreeSet<usize>;

fn commits_in(view: View) -> Option<CommitNumbers> {
    let table = ReadTxn::of(view).ok()?.table_or_empty(COMMITS).ok()?;
    table.iter().map(|entry| Some(entry.ok()?.0.value() as usize)).collect()
}

#[derive(Clone, Copy, PartialEq, Eq, Debug)]
enum CommitFate {
    Stays,
    /// A person has given this local commit up by a promotion. Its own machine still has to keep it.
    LeftBehind,
    MayBeUndone,
    Undone,
}

#[derive(Debug)]
struct TrackedCommit {
    machine: &'static str,
    epoch: u64,
    is_local: bool,
    is_acknowledged: bool,
    shown_at: Option<&'static str>,
    fate: CommitFate,
}

struct EmptyCommit {
    machine: &'static str,
    ticket: PageCommit,
    /// The acknowledged commits that its writer lacked when it began.
    missed: CommitNumbers,
}

#[derive(Default)]
pub struct Checker {
    ledger: Vec<TrackedCommit>,
    tickets: Vec<(usize, Commit)>,
    empty_commits: Vec<EmptyCommit>,
}

impl Checker {
    /// Begins a commit, also without a lease. Returns its number and its end.
    pub fn begin_commit(&mut self, machine: &mut SiteMachine, ballast: &[u8]) -> Option<(usize, Lsn)> {
        let volume = machine.last_writer()?;
        let writer = writer_of(&volume);
        let store = machine.store.insert(Store::over(volume).ok()?);
        let number = self.ledger.len();
        self.ledger.push(TrackedCommit {
            machine: machine.name,
            epoch: writer.epoch,
            is_local: writer.backup.mode().lease().is_none(),
            is_acknowledged: false,
            shown_at: None,
            fate: CommitFate::Stays,
        });
        let txn = store.write().ok()?;
        txn.table(COMMITS).ok()?.insert(number as u64, writer.epoch).ok()?;
        txn.table(BALLAST).ok()?.insert(0, ballast).ok()?;
        let ticket = txn.commit().ok()?;
        let end = ticket.lsn();
        self.tickets.push((number, ticket));
        Some((number, end))
    }

    /// Begins a commit without changes, and the confirmation that a fresh read waits for.
    pub fn begin_empty_commits(&mut self, machine: &SiteMachine) {
        let Some(volume) = machine.last_writer() else { return };
        let Some(found) = commits_in(volume.view()) else { return };
        for ticket in volume.begin().commit().into_iter().chain([volume.confirm()]) {
            let missed = &self.acknowledged() - &found;
            self.empty_commits.push(EmptyCommit { machine: machine.name, ticket, missed });
        }
    }

    fn select(&self, holds: impl Fn(&TrackedCommit) -> bool) -> CommitNumbers {
        (0..self.ledger.len()).filter(|number| holds(&self.ledger[*number])).collect()
    }

    pub fn acknowledged(&self) -> CommitNumbers {
        self.select(|entry| entry.is_acknowledged && entry.fate == CommitFate::Stays)
    }

    /// Whether a commit's ticket has resolved, in either way.
    pub fn is_decided(&mut self, number: usize) -> bool {
        self.poll_tickets();
        self.tickets.iter().all(|(waiting, _)| *waiting != number)
    }

    fn poll_tickets(&mut self) {
        self.tickets.retain(|(number, ticket)| {
            let result = ticket.wait_for(Duration::ZERO);
            self.ledger[*number].is_acknowledged = result.is_ok();
            matches!(result, Err(StoreError::Pending { .. }))
        });
        for empty in std::mem::take(&mut self.empty_commits) {
            match empty.ticket.wait_for(Duration::ZERO) {
                Ok(true) => self.refuse(Finding::Stale, empty.machine, empty.missed),
                Ok(false) => self.empty_commits.push(empty),
                Err(_) => (),
            }
        }
    }

    fn refuse(&self, finding: Finding, machine: &str, wrong: CommitNumbers) {
        if let Some(first) = wrong.first() {
            report(finding, format!("at {machine}, the commits {wrong:?}; the first is {:?}", self.ledger[*first]));
        }
    }

    fn read(&mut self, machine: &SiteMachine, view: View) -> Option<CommitNumbers> {
        let found = commits_in(view)?;
        for number in &found {
            self.ledger[*number].shown_at.get_or_insert(machine.name);
        }
        Some(found)
    }

    /// Asks all tickets, writers and members.
    pub fn check(&mut self, machines: &[SiteMachine]) {
        self.poll_tickets();
        for machine in machines {
            let of_members = machine.members.iter().map(|member| member.view());
            for view in of_members.chain(machine.last_writer().map(|volume| volume.view())) {
                self.read(machine, view);
            }
        }
        let primaries = Vec::from_iter(machines.iter().filter_map(|machine| Some((machine, machine.primary()?))));
        // The first is asked again, because it may have been replaced between the two answers.
        if let [(first, volume), (second, _), ..] = &primaries[..]
            && first.primary().is_some_and(|now| writer_of(&now).epoch == writer_of(volume).epoch)
        {
            report(Finding::TwoPrimaries, first.describe() + &second.describe());
        }
        for (machine, volume) in &primaries {
            self.check_primary(machine, volume);
        }
    }

    fn check_primary(&self, machine: &SiteMachine, volume: &Volume) {
        let Some(found) = commits_in(volume.view()) else { return };
        let writer = (machine.name, writer_of(volume).epoch);
        // A standby may show a commit while its own writer still waits for the bucket's answer.
        let was_shown = |entry: &TrackedCommit| entry.shown_at.is_some() && (entry.machine, entry.epoch) != writer;
        let promised =
            self.select(|entry| entry.fate == CommitFate::Stays && (entry.is_acknowledged || was_shown(entry)));
        self.refuse(Finding::Lost, machine.name, &promised - &found);
        self.refuse(Finding::Revived, machine.name, &self.select(|entry| entry.fate == CommitFate::Undone) & &found);
    }

    /// Opens a reader.
    pub fn check_disks(&mut self, machine: &SiteMachine) {
        let Ok(reader) = Volume::open_read_only(machine.path(), &machine.options()) else { return };
        self.read(machine, reader.view());
        let Some(found) = commits_in(reader.view_visible()) else { return };
        let stays = |entry: &TrackedCommit| {
            entry.is_acknowledged && matches!(entry.fate, CommitFate::Stays | CommitFate::LeftBehind)
        };
        let own = self.select(|entry| entry.machine == machine.name && stays(entry));
        self.refuse(Finding::Discarded, machine.name, &own - &found);
    }

    /// Checks that a machine alone has every acknowledged commit.
    pub fn check_last_copy(&self, machine: &SiteMachine) {
        let reader = Volume::open_read_only(machine.path(), &machine.options());
        let whole = reader.ok().filter(|reader| reader.own_health().repair.bytes_left == 0);
        let found = whole.and_then(|reader| commits_in(reader.view_visible())).unwrap_or_default();
        self.refuse(Finding::Discarded, machine.name, &self.acknowledged() - &found);
    }

    pub fn check_fresh_reads(&mut self, machine: &SiteMachine, timeout: Duration) {
        for member in &machine.members {
            if let Some(found) = member.view_fresh(timeout).ok().and_then(|view| self.read(machine, view)) {
                self.refuse(Finding::Stale, machine.name, &self.acknowledged() - &found);
            }
        }
    }

    /// Whether there is a primary, and the members of all machines show its state.
    pub fn do_all_agree(&mut self, machines: &[SiteMachine]) -> bool {
        let state = machines.iter().find_map(SiteMachine::primary).and_then(|volume| commits_in(volume.view()));
        self.check(machines);
        let mut members = machines.iter().flat_map(|machine| &machine.members);
        state.is_some_and(|state| {
            state.is_superset(&self.acknowledged())
                && members.all(|member| commits_in(member.view()).as_ref() == Some(&state))
        })
    }

    /// A person promotes a standby, and so accepts that it lacks local commits.
    pub fn promotion_is_ordered(&mut self) {
        self.set_fate(&self.select(|entry| entry.is_local && entry.fate == CommitFate::Stays), CommitFate::LeftBehind);
    }

    /// A person rewinds this machine's volume to `target`. Returns the commits that this undoes.
    pub fn rewind_is_ordered(&mut self, machine: &SiteMachine, target: View) -> Option<CommitNumbers> {
        let own = self.select(|entry| entry.machine == machine.name && entry.fate == CommitFate::Stays);
        let undone = &own - &commits_in(target)?;
        self.set_fate(&undone, CommitFate::MayBeUndone);
        Some(undone)
    }

    pub fn rewind_is_acknowledged(&mut self, undone: &CommitNumbers) {
        self.set_fate(undone, CommitFate::Undone);
    }

    fn set_fate(&mut self, commits: &CommitNumbers, fate: CommitFate) {
        for number in commits {
            self.ledger[*number].fate = fate;
        }
    }
}
