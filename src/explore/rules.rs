//! How often each thing may happen in a search, and the protocol's rules that a test can break.

use crate::base::lsn::{Lsn, format};
use crate::explore::state::BLOCK;

/// The events that may happen in a search, and how often.
#[derive(Clone, Copy, Debug, Default)]
pub struct MoveLimits {
    pub mtrs: usize,
    /// Also MTRs of two groups, which are appended one by one.
    pub halves: bool,
    /// Opens for writing.
    pub opens: u8,
    /// Opens for reading.
    pub reads: u8,
    pub kills: u8,
    /// Power cuts. All processes end, and each write in flight or in a cache is afterwards old, new or garbage.
    pub cuts: u8,
    /// A torn write may still prove a VDL.
    pub torn: bool,
    /// A write is submitted and completed in two moves, and the writes of a killed process may land later.
    pub flight: bool,
    /// Slots that become unavailable without a failed write, because they are slow, hang or disappear.
    pub leaves: u8,
    /// Writes, or steps of an open, that fail on a slot.
    pub fails: u8,
    pub rejoins: u8,
    /// Slots whose segments vanish while no process has the volume open.
    pub losses: u8,
    /// Slots that are replaced by blank disks.
    pub blanks: u8,
    /// Slots that are replaced by an old image.
    pub stales: u8,
    /// Only the segments of such an image are put back, while no process runs. It was taken of a slot without gaps.
    pub only_segments: bool,
    /// Copies of all slots.
    pub copies: u8,
    /// Sets of slots that change places with their copies. From then on two slots may be bad for the current history,
    /// and more let an open choose another history.
    pub restores: u8,
    /// Of two openings with the same count the later one draws the lower number.
    pub lower: bool,
    /// Groups that are damaged.
    pub rots: u8,
    /// Superblocks that are damaged.
    pub super_rots: u8,
    pub closes: u8,
    /// Slots whose tail files are merged.
    pub merges: u8,
    /// Slots whose old superblocks are removed.
    pub tidies: u8,
    /// Ranges that are zeroed ahead of the log, each on one slot.
    pub zeroings: u8,
    /// Slots whose gaps are repaired. If there may be any, openers list gaps, and no slot may rejoin.
    pub repairs: u8,
    /// For a longer log: each group fills a frame. A commit, a zeroing and a close take one move each, and all slots are in
    /// reach.
    pub lockstep: bool,
    /// Slots that may be damaged at once.
    pub hurt: usize,
    /// Openers may come while a writer lives, which is then overtaken.
    pub zombies: bool,
    /// An opener takes each step on all slots at once, also beside another process.
    pub whole_phases: bool,
    /// A fence check and a rejoin take two moves: reading the slots, and reporting the result to the writer.
    pub split: bool,
    /// There may be more faults than the promises cover. Then an open may be refused, but data may not be lost
    /// silently.
    pub beyond: bool,
}

/// A rule of the protocol that a test breaks on purpose. The search must find the promise that breaks.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
#[cfg_attr(not(test), allow(dead_code, reason = "only tests break rules"))]
pub enum ProtocolRule {
    /// VDL moves, and commits are acknowledged, only after a fence check.
    FenceCheckBeforeAck,
    /// An opener claims before it reads.
    ClaimBeforeReading,
    /// An opener checks the fence after its decision.
    FenceCheckBeforeOpening,
    /// The end of the log is on four slots before the decision.
    TailBeforeDecision,
    /// An opener copies the end of the log into tail files, because older writes to the segments may be in flight.
    TailInFilesOfItsOwn,
    /// An opener flushes the copies that it counts.
    FlushWhatCounts,
    /// An opener also flushes tail files of dead openers.
    FlushTailFiles,
    /// The log ends behind a whole MTR.
    EndAtCpl,
    /// The next epoch begins beyond all writes in flight.
    BeginBeyondReach,
    /// A slot rejoins at VDL.
    RejoinAtVdl,
    /// A slot that rejoins is read back before it is written again.
    RejoinReadsBack,
    /// No slot rejoins while a write to it is outstanding.
    RejoinWithNothingOutstanding,
    /// A slot rejoins only after a fence check.
    RejoinChecksFence,
    /// A blank slot has no vote.
    BlankHasNoVote,
    /// An epoch is claimed only once on a slot.
    ClaimsAreExclusive,
    /// The clean mark waits for outstanding writes.
    CleanWithNothingOutstanding,
    /// Tail files are merged only when no older write is in flight.
    MergeWhenDrained,
    /// A reader calls only those copies settled that no later opener can drop.
    SettledIsNotVisible,
    /// A reader flushes the copies that it calls settled.
    ReaderFlushes,
    /// Of two histories of the volume the current one continues, and not the one with the higher number.
    HistoriesAreCompared,
}

/// The bounds of a search, and the rule that is broken in it.
#[derive(Clone, Copy, Debug, Default)]
pub struct Setting {
    pub bounds: MoveLimits,
    pub broken: Option<ProtocolRule>,
}

impl Setting {
    pub fn breaks(&self, rule: ProtocolRule) -> bool {
        self.broken == Some(rule)
    }

    /// The end of a group that begins at `begin`.
    pub fn group_end(&self, begin: Lsn) -> Lsn {
        if self.bounds.lockstep { begin.floor(format::FRAME) + format::FRAME } else { begin + BLOCK }
    }
}
