//! The log buffer: the tail of the log in memory, where many threads append MTRs concurrently and the replicator picks
//! up groups to write. It does no I/O. `buffer` orders the appends, `ring` provides the memory, and `board` shares the
//! newest durable log with other processes.
//!
//! An MTR passes through these steps:
//!
//! 1. **Reserve.** Under the append lock, the MTR gets its addresses, which fixes the commit order. If the ring is
//!    full, the slots have not allocated the space, or the volume is at its size limit, the reservation fails and the
//!    log is unchanged. The caller decides whether to wait.
//! 2. **Fill.** Without the lock, the thread encodes its records into the ring. Reservations do not overlap, so threads
//!    fill in parallel and may finish in any order.
//! 3. **Publish.** The thread marks its reservation as filled, and `published` advances to the oldest unfilled one.
//!    Records below `published` can be read. Every reservation must be published, because all later ones wait for it.
//! 4. **Close.** Records collect in the open group until the writer closes it or its 1 MiB frame is full. Closing
//!    writes the group's header and pads it to a whole block. It can happen before the records are filled.
//! 5. **Write.** The replicator takes a closed group once all of it is published, and the slots write it straight from
//!    the ring. When VDL has passed a frame, the ring may replace that frame.
//!
//! Access to the ring's memory is safe because each range has one writer and is read only after it is published. A
//! record belongs to its reservation, and group headers and padding to the holder of the append lock. Publishing in
//! order means that no record is read or written to a slot while an earlier one is incomplete (C39).
//!
//! A closed group never changes, and the next group starts in a new block, so every write of a block carries the same
//! bytes (I3). Frames are reference counted: one that a hung write still holds is replaced by a spare instead of being
//! reused, so that the write cannot carry new bytes to an old address (C38). Before the clean mark is written, the
//! buffer is shut and refuses all further reservations (I26).

pub(crate) mod board;
pub(crate) mod buffer;
pub(crate) mod ring;
