//! A member as a client of simulated runs. Its laws: it never goes back, it shows exactly the whole MTRs below its
//! address, and every later epoch has them. Within the promise it reaches the board's VDL, and never diverges.

use crate::base::lsn::{Lsn, PageId, SLOTS, Slot, SlotSet};
use crate::engine::disk::{Fleet, SlotDir, SlotDirs};
use crate::engine::follower::Follower;
use crate::engine::log::board::Board;
use crate::engine::page::views::ReadPoint;
use crate::engine::recovery::open::recover;
use crate::engine::recovery::recover::FollowedEpoch;
use crate::engine::seal::key_store::KeyStore;
use crate::engine::slot::access::VolumeAccess;
use crate::engine::writer::Writer;
use crate::error::{CommitId, FollowError, ReadError};
use crate::sim::model::{Model, PageImages};
use crate::sim::openers::SimFleet;
use crate::sim::run::{Passed, Sim};
use std::io;
use std::sync::Arc;
use std::time::Duration;

pub struct SimMember {
    process: usize,
    follower: Follower,
    /// An earlier view, and its state.
    kept: Option<(ReadPoint, PageImages)>,
}

/// The slots for a process that keeps its keys.
struct MemberFleet<'a>(SimFleet<'a>, Arc<KeyStore>);

impl Fleet for MemberFleet<'_> {
    fn each<T: Send + 'static>(
        &self,
        set: SlotSet,
        call: impl Fn(Slot, &dyn SlotDir) -> io::Result<T> + Send + Sync + 'static,
    ) -> [Option<io::Result<T>>; SLOTS] {
        self.0.each(set, call)
    }

    fn dirs(&self) -> SlotDirs {
        self.0.dirs()
    }
}

impl VolumeAccess for MemberFleet<'_> {
    fn key_store(&self) -> Option<Arc<KeyStore>> {
        Some(self.1.clone())
    }
}

/// Gives the follower a writer's board. It is small, so that the slots are needed, too.
pub fn attach(follower: &Follower, w: &Writer) -> Result<bool, FollowError> {
    follower.attach(w.reads.pages.reader.history(), Some(w.replication.board(|| Arc::new(Board::private(32 << 10)))))
}

pub fn catch_up(follower: &Follower) -> Result<(), FollowError> {
    follower.board_vdl().map_or_else(|| follower.read_files(), |vdl| follower.reach(vdl, Duration::ZERO))
}

/// Settles the outcomes that the follower knows, and returns the state that it must show.
pub fn expected(follower: &Follower, model: &mut Model) -> Result<PageImages, String> {
    for i in 0..model.mtrs.len() {
        if let Ok(present) = follower.outcome(CommitId { lsn: model.mtrs[i].end, epoch: model.mtrs[i].epoch }) {
            model.settle(i, present, "a member", false)?;
        }
    }
    let (history, seen) = (model.complete(&follower.history()), follower.seen());
    Ok(model.after(|m| m.end <= seen && history.holds(m.epoch, Lsn(m.end.0 - 1))))
}

impl Sim {
    pub fn followed_epoch(&self) -> Option<FollowedEpoch> {
        let member = self.member.borrow();
        let lives = |member: &&SimMember| self.world.lock().is_alive(member.process);
        member.as_ref().filter(lives).filter(|_| !self.beyond_promise.get())?.follower.followed_epoch()
    }

    pub fn member_leaves(&self) {
        self.member.take().inspect(|member| self.world.lock().kill(member.process));
    }

    pub fn member_step(&self) -> Passed {
        let mut place = self.member.borrow_mut();
        place.take_if(|member| !self.world.lock().is_alive(member.process));
        self.world.lock().atlas.forget_failed_calls();
        if !self.promised() || self.beyond_promise.get() {
            return Ok(());
        }
        let Some(member) = place.as_mut() else {
            *place = self.join()?;
            return Ok(());
        };
        let (follower, process, before) = (&member.follower, member.process, member.follower.seen());
        let fleet = SimFleet { sim: self, process, visible: SlotSet::ALL };
        let refresh =
            || follower.refresh(&MemberFleet(SimFleet { ..fleet }, follower.reads.pages.reader.key_store.clone()));
        let result = match (self.below(8), &*self.running[self.below(2)].borrow()) {
            (0, _) => refresh(),
            (1..3, Some(writer)) => attach(follower, &writer.shared).map(drop),
            _ => catch_up(follower).or_else(|_| refresh().and_then(|()| catch_up(follower))).inspect(|()| {
                let is_behind = follower.board_vdl() > Some(follower.seen());
                self.keep_failure(if is_behind { Err("L1: a member stays behind its board".into()) } else { Ok(()) });
            }),
        };
        self.world.lock().note(format_args!("member p{process} at {}: {}", follower.seen(), result.is_ok()));
        if !self.promised() {
            self.world.lock().kill(process);
            return Ok(());
        }
        match result {
            Err(e) if matches!(e, FollowError::Diverged { .. }) || !self.is_excused(process) => {
                Err(format!("A1: a member: {e}"))
            }
            _ if follower.seen() < before => Err(format!("S2: a member goes back from {before}")),
            _ => self.check_member(member),
        }
    }

    fn join(&self) -> Result<Option<SimMember>, String> {
        let process = self.world.lock().start_process();
        self.world.lock().reads_only(process);
        let (fleet, mut options) = (SimFleet { sim: self, process, visible: SlotSet::ALL }, Sim::options(false, false));
        options.epochs_told = self.world.lock().epochs_told();
        match recover(&fleet).map_err(FollowError::from).and_then(|found| Follower::new(&fleet, &found, &options)) {
            Ok(follower) if self.promised() => return Ok(Some(SimMember { process, follower, kept: None })),
            Err(e) if !self.is_excused(process) => return Err(format!("A1: a join is refused: {e}")),
            _ => self.world.lock().kill(process),
        }
        Ok(None)
    }

    /// A read may fail: calls have failed, or the process has a directory open that nobody repairs.
    fn is_excused(&self, process: usize) -> bool {
        let (promised, w) = (self.promised(), self.world.lock());
        let replaced = Slot::ALL.into_iter().any(|slot| w.holds_replaced_directory(process, slot));
        !promised || replaced || w.atlas.has_failed_calls() || !w.is_alive(process)
    }

    fn check_member(&self, member: &mut SimMember) -> Passed {
        let newest = (member.follower.view(Duration::ZERO), expected(&member.follower, &mut self.model.borrow_mut())?);
        for ((view, state), page) in
            member.kept.iter().chain([&newest]).flat_map(|v| (0..30).map(move |p| (v, PageId(p))))
        {
            match view.read(page) {
                // This member holds nothing.
                Err(ReadError::ReadPointGone(_)) if !self.world.lock().freed().ranges().is_empty() => (),
                Err(ReadError::Lost { .. }) if self.is_excused(member.process) => (),
                got => self.check_page(page, got, state.get(&page), "a member's read")?,
            }
        }
        if self.one_in(8) {
            member.kept = Some(newest);
            member.follower.reads.pages.forget(Lsn::NONE);
        }
        Ok(())
    }
}
