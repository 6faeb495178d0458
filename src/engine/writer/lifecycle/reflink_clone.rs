//! Reflink clones, which share blocks with their origin. A clone gets superblocks as if an open had ended the log at
//! VDL, and reflinks of the segments (I48). It is then opened and rewound to the view's state. Until its last step,
//! every clone is marked as unfinished (I49).

use crate::base::bugs::seeded_bug;
use crate::base::lsn::{Lsn, SLOTS, Slot};
use crate::config::options::{Options, Window};
use crate::config::placement::Placement;
use crate::engine::disk::Fleet;
use crate::engine::format::file_name::FileName;
use crate::engine::format::superblock::Superblock;
use crate::engine::page::cache::PageIndex;
use crate::engine::page::views::ReadPoint;
use crate::engine::quorum::WRITE_QUORUM;
use crate::engine::slot::fork_places;
use crate::engine::slot::placement::Azs;
use crate::engine::slot::workers::start;
use crate::engine::slot::{left_over, reflink, superblock_io};
use crate::engine::writer::Writer;
use crate::engine::writer::checkpoint::steps::Checkpoint;
use crate::engine::writer::lifecycle::open::{OpenVolume, new_directories, new_id};
use crate::engine::writer::past::retention_change::RetentionChange;
use crate::engine::writer::tickets::CommitStatus;
use crate::error::{HistoryError, OpenError};
use std::io;
use std::sync::Arc;
use std::time::Duration;
use uuid::Uuid;

/// How long a clone waits for slots that are behind. Slots that do not have everything by then are repaired in the
/// clone.
const BEHIND_MAX: Duration = Duration::from_secs(1);
const POLL_INTERVAL: Duration = Duration::from_millis(5);
/// How long a reflink clone waits for proof that this process is still the writer. After that, the clone is made by
/// copying pages instead.
const FENCE_CHECK_TIMEOUT: Duration = Duration::from_secs(5);

/// The log and the superblocks with which a clone starts.
pub(crate) struct CloneBase {
    /// The end of the clone's log: everything below is durable.
    pub end: Lsn,
    /// The clone's first superblocks, for the slots that have everything below `end`.
    pub superblocks: Vec<Superblock>,
    /// This view keeps all log that the manifest needs from being freed.
    held: Option<ReadPoint>,
}

impl CloneBase {
    /// Whether the view that pins the log is still valid, so that nothing that the clone needs was freed.
    pub fn is_held(&self) -> bool {
        let held = self.held.as_ref().is_some_and(|view| view.layers().is_some());
        seeded_bug!(CloneSharesHole: held = true);
        held
    }
}

impl Writer {
    /// The starting point for a clone of the state at `at`. It waits until that state is durable on all slots. None if
    /// fewer than four slots are complete after a second.
    pub fn beginning(&self, volume: Uuid, at: Lsn) -> Option<CloneBase> {
        let until = self.clock.now() + BEHIND_MAX;
        loop {
            let beginning = self.beginning_now(volume);
            let slots = beginning.superblocks.len();
            let late = self.clock.now() >= until;
            if slots == SLOTS && at <= beginning.end || late {
                return (slots >= WRITE_QUORUM).then_some(beginning);
            }
            if self.options.stagger {
                self.replication.hurry();
                self.replication.poll();
            }
            self.wait_for_progress(self.progress.turn(), POLL_INTERVAL);
        }
    }

    /// The starting point for a clone, with the slots that are complete now.
    pub fn beginning_now(&self, volume: Uuid) -> CloneBase {
        // Take the view before looking up the manifest, so that log which a later manifest frees is kept.
        let held = Some(self.view());
        seeded_bug!(CloneSharesHole: held = None);
        let mut replicator = self.replication.lock();
        let end = self.tickets.vdl();
        let superblocks = replicator.superblocks().for_clone(volume, end);
        drop(replicator);
        CloneBase { end, superblocks, held }
    }

    /// Whether the clone's log has everything that the state at `at` needs. The clone lacks all log that its first
    /// manifest lists as freed. That is so even if the original volume still keeps that log for a view, and even if
    /// some superblocks do not reference the manifest yet. The manifest frees nothing that a retained past state needs.
    pub fn is_in(&self, beginning: &CloneBase, map: &PageIndex, at: Lsn) -> bool {
        if at > beginning.end {
            return false;
        }
        let running = self.checkpointer.running();
        let kept = self.timeline.retention().can_restore(map.redo, at);
        match running.as_ref().and_then(Checkpoint::gives_back) {
            Some(past) => kept && past.can_restore(map.redo, at),
            None => kept || !self.cleaner.freed_since(map.generation),
        }
    }

    /// Whether the clone is sure to have all its log, because none was freed while the segments were being reflinked.
    /// The clone's view keeps log from being freed, unless the view was revoked or another writer has taken over. To
    /// prove that no writer has taken over, this appends a filler and waits until it is acknowledged.
    fn was_there(&self, beginning: &CloneBase) -> bool {
        let still = |end| {
            self.replication.wait_decided(end, FENCE_CHECK_TIMEOUT);
            matches!(self.tickets.status(end), CommitStatus::Durable)
        };
        self.appender.append_filler().is_ok_and(still) && beginning.is_held()
    }

    /// Converts a state of the original volume into a read point (a page index and an LSN) of this clone.
    pub fn as_own(&self, map: &PageIndex, at: Lsn) -> ReadPoint {
        let map = Arc::new(PageIndex { generation: self.reads.pages.map().generation, ..map.clone() });
        self.reads.view_of(map, at, self.clock.now())
    }

    /// Removes the unfinished mark from a complete clone. Once this returns, four superblocks have no mark.
    pub fn finish_clone(&self) -> Result<(), HistoryError> {
        self.replicator().superblocks().finish_clone();
        let window = self.timeline.retention().window;
        self.checkpoint_with(RetentionChange::Window(window), self.history_deadline())
    }

    /// Rewinds this clone to the state that the original volume had at `at`, and drops all other states. `map` is the
    /// original volume's page index for that state.
    pub fn begin_as(&self, map: &PageIndex, at: Lsn, window: Window) -> Result<(), HistoryError> {
        self.checkpointer.rewind(self.as_own(map, at), at, self.history_deadline())?;
        self.checkpointer.take_with(RetentionChange::Alone(window), self.history_deadline())
    }
}

impl OpenVolume {
    /// Makes a clone that shares blocks. None if that is not possible: nothing is left of the clone then, and the pages
    /// must be copied.
    pub fn share(
        &self,
        view: &ReadPoint,
        to: &Placement,
        options: &Options,
    ) -> Result<Option<OpenVolume>, HistoryError> {
        // A fork cannot be cloned by reflinks, because its segments lack the pages that it inherits.
        if self.writer.geometry.is_fork {
            return Ok(None);
        }
        let Some(origin) = self.azs() else { return Ok(None) };
        options.check()?;
        fork_places::check_outside(to)?;
        let volume = new_id()?;
        // Pause erasure coding before the superblocks are built, so that the clone gets no fragment above its redo
        // point.
        let Some(no_swaps) = self.writer.replication.hold_coding() else { return Ok(None) };
        let Some(beginning) = self.writer.beginning(volume, view.lsn()) else { return Ok(None) };
        if !view.layers().is_some_and(|map| self.writer.is_in(&beginning, &map, view.lsn())) {
            return Ok(None);
        }
        let (azs, locks) = new_directories(to, options, self.writer.epoch + 1, true)?;
        let remove = || azs.remove(to).map_err(|(path, source)| OpenError::Io { path, source });
        // Write the superblocks first, because they mark the clone as unfinished.
        name(&azs, options, &beginning.superblocks)?;
        let pg_size = self.writer.geometry.pg_size;
        let mut shared = true;
        for slot in beginning.superblocks.iter().map(|s| s.slot) {
            let into = azs.slot(slot);
            let done =
                reflink::segments(&origin.slot(slot), self.writer.epoch, &into, pg_size, beginning.end, azs.file_mode);
            shared = done.map_err(|source| OpenError::Io { path: into, source })?;
            if !shared {
                break;
            }
        }
        drop(no_swaps);
        let map = view.layers().filter(|_| shared && self.writer.was_there(&beginning));
        let Some(map) = map else {
            left_over::clear(&azs.slots()).map_err(|(path, source)| OpenError::Io { path, source })?;
            drop(locks);
            remove()?;
            return Ok(None);
        };
        drop(beginning);
        let clone = OpenVolume::open_clone(to, options)?;
        drop(locks);
        match clone.writer.begin_as(&map, view.lsn(), options.window.unwrap_or_default()) {
            // A revoked view loses its overlay layers. This view still has its layers, so it stayed valid while the
            // clone was made.
            Ok(()) if view.layers().is_some() => {
                clone.writer.finish_clone()?;
                Ok(Some(clone))
            }
            // Give up the reflink clone, so that the pages are copied instead. Either the view of the cloned state was
            // revoked, or the clone has freed log that this state needs. This is rare, because a volume frees no log in
            // the first ten seconds after it is opened.
            Ok(()) | Err(HistoryError::GivenBack(_)) => {
                drop(clone);
                remove()?;
                Ok(None)
            }
            Err(error) => Err(error),
        }
    }
}

/// Writes claims and superblocks. From here on the directories hold an unfinished clone.
fn name(azs: &Azs, options: &Options, superblocks: &[Superblock]) -> Result<(), OpenError> {
    let workers = start(azs, options)?;
    let mut all = [const { None }; SLOTS];
    for superblock in superblocks.iter() {
        all[superblock.slot.index()] = Some(superblock.clone());
    }
    let slots = superblocks.iter().map(|s| s.slot).collect();
    let answers = workers.each(slots, move |slot, dir| -> io::Result<()> {
        let Some(superblock) = &all[slot.index()] else { return Ok(()) };
        dir.create_new(FileName::Claim(superblock.number))?;
        superblock_io::write_super(dir, superblock)
    });
    for (slot, answer) in Slot::ALL.into_iter().zip(answers) {
        if let Some(Err(source)) = answer {
            return Err(OpenError::Io { path: azs.slot(slot), source });
        }
    }
    Ok(())
}
