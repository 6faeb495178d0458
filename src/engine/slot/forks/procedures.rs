//! The steps of a creation, a reset and a removal of a named fork. A crash may come between any two calls.
//!
//! | change | first | decides | last |
//! |---|---|---|---|
//! | creation | the directories and the volume, durably | a checkpoint adds the pin | |
//! | reset | the new fork, beside the old one | a checkpoint exchanges the pins | renames; the old fork is deleted |
//! | removal | empty `.new-` directories | a checkpoint drops the pin | the directories are deleted |
//!
//! The caller keeps other processes from changing or opening the parent's forks meanwhile.

use crate::base::bugs::seeded_bug;
use crate::config::placement::AzPaths;
use crate::engine::slot::forks::directories::ForkTree;
use crate::engine::slot::forks::identity;
use crate::engine::slot::forks::swap::ForkSwap;
use crate::error::{ErrorKind, ForkError, OpenError, RemoteError};
use uuid::Uuid;

/// The operations on a parent volume that creating, resetting or removing one of its forks needs.
pub(crate) trait ForkParent {
    /// The identities and names of the parent's named forks. If the parent has no writer, a fork may be missing from
    /// the list: a killed process may have added the fork, and only the next writer will recover that change.
    fn pins(&self) -> Result<Vec<(Uuid, String)>, ForkError>;

    /// Makes the parent complete a checkpoint after which it pins no state for the fork `id`. The checkpoint is written
    /// even if no state was pinned.
    fn release(&self, id: Uuid) -> Result<(), ForkError>;

    /// Whether a process has the fork `name` open for writing.
    fn has_writer(&self, name: &str) -> Result<bool, ForkError>;

    /// Whether a process has this fork open.
    fn is_used(&self, id: Uuid) -> Result<bool, ForkError>;

    /// Whether the parent's history has diverged into branches.
    fn has_branches(&self) -> Result<bool, ForkError>;
}

/// The fork that a creation or a reset makes.
pub(crate) trait NewFork {
    /// Copies the settings of the fork `old`, which is being replaced, to the new fork. The new fork has no directories
    /// yet.
    fn inherit(&mut self, old: Uuid) -> Result<(), ForkError>;

    /// Durably creates the fork's volume in those of these empty AZs that are `present`, and returns its identity.
    fn build(&mut self, azs: &AzPaths, present: [bool; 3]) -> Result<Uuid, ForkError>;

    /// Makes the parent write a checkpoint that pins the state on which the fork is based. That checkpoint also unpins
    /// any state kept for an earlier fork of the same name.
    fn hold(&mut self, id: Uuid) -> Result<(), ForkError>;
}

/// The result of removing a fork.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub(crate) enum Removed {
    All,
    /// Only the fork's files were deleted. The parent still pins the fork's state, because the parent cannot be opened
    /// for writing.
    Files,
}

/// The creation, reset or removal of one named fork.
#[derive(Clone, Copy)]
pub(crate) struct ForkChange<'a> {
    pub parent: &'a dyn ForkParent,
    pub tree: ForkTree<'a>,
    pub name: &'a str,
}

/// The parent's pins, which are the states that it keeps for its forks. `own` is the pin with this fork's name, and
/// `others` are the rest.
struct Pins {
    own: Option<Uuid>,
    others: Vec<Uuid>,
}

impl<'a> ForkChange<'a> {
    fn swap(self) -> ForkSwap<'a> {
        ForkSwap { tree: self.tree, name: self.name }
    }

    fn pins(self) -> Result<Pins, ForkError> {
        let all = self.parent.pins()?;
        let own = all.iter().find(|(_, name)| name == self.name).map(|(id, _)| *id);
        Ok(Pins { own, others: all.into_iter().map(|(id, _)| id).filter(|id| Some(*id) != own).collect() })
    }

    pub fn create(mut self, new: &mut dyn NewFork) -> Result<(), ForkError> {
        let ForkChange { parent, tree, name } = self;
        let pins = self.pins()?;
        // If the parent's history has diverged into branches, do not reuse the directories of an unknown fork. That
        // fork may exist in another branch.
        if pins.own.is_some() || tree.names()?.contains(name) && parent.has_branches()? {
            return Err(ForkError::Exists(name.into()));
        }
        tree.check_name(name)?;
        self.tree = self.mounted()?;
        let tree = self.tree;
        tree.check_owner(name, &pins.others)?;
        self.release_leftover()?;
        if tree.names()?.contains(name) {
            tree.set_unpinned_aside(&parent.pins()?)?;
        }
        tree.delete(name, &pins.others)?;
        let made = self.build_and_pin(new);
        let is_refused = made.as_ref().is_err_and(|e| e.kind() != ErrorKind::OutcomeUnknown);
        if is_refused && self.pins().is_ok_and(|pins| pins.own.is_none()) {
            // Report the original error, not that of this cleanup. The next creation or removal of a fork deletes
            // anything that is left.
            let _ = tree.delete(name, &pins.others);
        }
        made
    }

    /// Creates the fork's directories and volume. Then makes the parent pin the state on which the fork is based.
    fn build_and_pin(self, new: &mut dyn NewFork) -> Result<(), ForkError> {
        self.tree.make(self.name, self.name)?;
        let id = new.build(&self.tree.paths(self.name), self.tree.present)?;
        new.hold(id)
    }

    /// The AZs in which a new fork is built.
    fn mounted(self) -> Result<ForkTree<'a>, ForkError> {
        let tree = self.tree.mounted();
        if tree.as_ref().is_ok_and(|tree| tree.present == self.tree.present) {
            return Ok(tree?);
        }
        // Open the parent for writing. If a disk was replaced, this recreates the parent's slots on it. If a disk is
        // not mounted, this creates nothing at its mount point.
        self.parent.release(Uuid::nil())?;
        Ok(self.tree.mounted()?)
    }

    /// Makes sure that leftover directories of this name never become a fork of the parent. The process that created
    /// them may have been killed during the checkpoint that adds the fork, and the parent's next writer could still
    /// recover that checkpoint.
    fn release_leftover(self) -> Result<(), ForkError> {
        seeded_bug!(LeftoverUnreleased: return Ok(()));
        let Some(leftover) = identity::of_fork(self.tree.files, &self.tree.existing(self.name)?)? else {
            return Ok(());
        };
        match self.parent.release(leftover.log) {
            // Ignore a parent that cannot be written, or whose writer accepts no requests. Such a parent cannot be in
            // the middle of pinning a state for the fork.
            Err(e) if is_unwritable(&e) || is_writer_unreachable(&e) => Ok(()),
            released => released,
        }
    }

    pub fn remove(self) -> Result<Removed, ForkError> {
        seeded_bug!(ResetOutlivesRemoval: return self.remove_settled());
        // First complete or undo any interrupted reset of the fork. Otherwise the reset could pin a state in the parent
        // again after this removal has unpinned the fork.
        self.settle()?;
        self.remove_settled()
    }

    fn remove_settled(self) -> Result<Removed, ForkError> {
        let ForkChange { parent, tree, name } = self;
        let pins = self.pins()?;
        self.check_unused(pins.own)?;
        // Refuse to remove a fork that has forks of its own, unless it has too few slots left to be opened. In that
        // case the user could not remove its forks first.
        if pins.own.is_some() && tree.has_forks_below(name)? && !tree.is_lost(name)? {
            return Err(ForkError::HasForks(name.into()));
        }
        tree.check_owner(name, &pins.others)?;
        let Some(id) = pins.own else {
            self.release_leftover()?;
            let was_there = tree.delete(name, &pins.others)?;
            return if was_there { Ok(Removed::All) } else { Err(ForkError::Missing(name.into())) };
        };
        seeded_bug!(FilesBeforePin: tree.delete(name, &pins.others)?;);
        self.swap().announce_removal()?;
        match parent.release(id) {
            Ok(()) => {
                tree.delete(name, &pins.others)?;
                Ok(Removed::All)
            }
            Err(e) if is_unwritable(&e) && tree.delete(name, &pins.others)? => Ok(Removed::Files),
            Err(e) => {
                if is_writer_unreachable(&e) {
                    // Report the original error, not that of this cleanup. The fork's next writer deletes anything that
                    // is left.
                    let _ = self.swap().delete_new();
                }
                Err(e)
            }
        }
    }

    fn check_unused(self, pinned: Option<Uuid>) -> Result<(), ForkError> {
        let has_writer = !self.tree.existing(self.name)?.is_empty() && self.parent.has_writer(self.name)?;
        let is_in_use = match pinned {
            Some(id) => has_writer || self.parent.is_used(id)?,
            None => has_writer,
        };
        if is_in_use {
            return Err(ForkError::InUse(self.name.into()));
        }
        Ok(())
    }

    pub fn reset(mut self, new: &mut dyn NewFork) -> Result<(), ForkError> {
        self.settle()?;
        let pins = self.pins()?;
        let old = pins.own.ok_or_else(|| ForkError::Missing(self.name.into()))?;
        self.tree = self.mounted()?;
        let ForkChange { tree, name, .. } = self;
        let swap = self.swap();
        tree.check_name(name)?;
        tree.check_owner(name, &pins.others)?;
        swap.check_disks()?;
        if tree.has_forks_below(name)? {
            return Err(ForkError::HasForks(name.into()));
        }
        // Make this the last check: whether a process has the fork open. Then a user who stops that process and retries
        // will not be refused for another reason.
        self.check_unused(Some(old))?;
        swap.delete_old()?;
        new.inherit(old)?;
        let built = swap.make_new().map_err(ForkError::from).and_then(|azs| new.build(&azs, tree.present));
        if built.is_err() {
            // Report the error of building the new fork, not that of this cleanup. The fork's next writer deletes
            // anything that is left.
            let _ = swap.delete_new();
        }
        let id = built?;
        seeded_bug!(ResetInTwoSteps: self.parent.release(old)?;);
        seeded_bug!(RenameBeforePin: swap.finish()?;);
        let Err(e) = new.hold(id) else { return swap.finish().map_err(|e| unfinished(name, &e.into())) };
        let settled = if is_writer_unreachable(&e) { self.follow_pin() } else { self.settle() };
        match settled.and_then(|()| Ok(swap.is_current(id)?)) {
            Ok(true) => Ok(()),
            Ok(false) => Err(e),
            Err(_) => Err(unfinished(name, &e)),
        }
    }

    /// Completes or undoes an interrupted reset of the fork, and makes the outcome of an interrupted removal final.
    pub fn settle(self) -> Result<(), ForkError> {
        let swap = self.swap();
        if swap.has_begun()? {
            swap.finish()?;
        }
        if !swap.has_new()? {
            return Ok(());
        }
        seeded_bug!(SettledUnconfirmed: return self.follow_pin());
        // A checkpoint that pins or unpins the fork's state may still be in flight, or on too few slots. One more
        // checkpoint of the parent makes the outcome final.
        match self.parent.release(Uuid::nil()) {
            Err(e) if !is_unwritable(&e) => Err(e),
            _ => self.follow_pin(),
        }
    }

    fn follow_pin(self) -> Result<(), ForkError> {
        let swap = self.swap();
        let pinned = self.pins()?.own;
        if pinned.is_none() || pinned != swap.new_identity()? {
            return Ok(swap.delete_new()?);
        }
        // Check that the old fork has no writer before the reset replaces it. Even now, a process without an encryption
        // key could have opened it to repair it.
        self.check_unused(None)?;
        Ok(swap.finish()?)
    }
}

pub(crate) fn unfinished(name: &str, cause: &ForkError) -> ForkError {
    ForkError::ResetUnfinished { name: name.into(), why: cause.to_string() }
}

/// Whether the error says that the parent cannot be written, because it is a standby, is fenced or is switching over.
pub(crate) fn is_unwritable(e: &ForkError) -> bool {
    use RemoteError::{Fenced, Switching};
    matches!(e, ForkError::Open(OpenError::Standby(_) | OpenError::Backup(Fenced { .. } | Switching { .. })))
}

/// Whether the error says that the parent has a writer to which this process cannot send requests.
fn is_writer_unreachable(e: &ForkError) -> bool {
    matches!(e, ForkError::Ask(e) if e.cause_of_refusal().is_none() && e.kind() == ErrorKind::Unavailable)
}
