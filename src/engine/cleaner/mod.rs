//! Decides how space is reclaimed: which extent of the log is cleaned next, which live records must be relocated, and
//! when the cleaned extent can be punched. This module does no I/O; `writer::cleaner` reads and appends the records.
//!
//! A record is *live* while it is part of a page's current chain or of the page table, and *dead* afterwards. Space is
//! reclaimed one extent at a time, or in smaller units if the volume is small or its disks are full:
//!
//! 1. **Sample** (`liveness`). An extent's live data is estimated from one frame, and from the images that commits
//!    replace.
//! 2. **Choose** (`choice`). While the log exceeds about 1.2 times the live data, the extent with the most dead bytes
//!    for the cost is picked. The cost is its live bytes, which must be rewritten, plus an eighth of its size for
//!    reading it. Normally at least an eighth of the extent must be dead. Only log below the redo point is eligible,
//!    and none that is held for the backup.
//! 3. **Relocate** (`relocation`). A page whose image is in the extent is appended as a new image. A page with only
//!    deltas there has its deltas appended again, unless an image is smaller. Records are not moved verbatim, because
//!    that would need an extra hop per read or an index as large as the page table.
//! 4. **Free** (`queue`). The next checkpoint relocates the extent's page table nodes, and its manifest frees the
//!    range, unless a past state needs it (I45).
//! 5. **Punch** (`queue`, `holds`). The slots punch the range once four superblocks reference that manifest, no view or
//!    member holds an older page table, and a fence check is clear (I41, I70).
//!
//! The later an extent is cleaned, the less of it is live. While commits are running and the disks have space, cleaning
//! is therefore deferred until the log is about twice the live data (`allowance`). If the log outgrows the cleaner,
//! appends are slowed to just below the rate of cleaning (`pace`). Re-encryption uses the same steps to empty log that
//! is encrypted with an old key (`reseal_space`).
//!
//! # Why it is safe
//!
//! A wrong estimate only wastes work or space: samples rank the extents, but cleaning looks up every record, and a
//! relocation fails if a commit has changed the page meanwhile (I44). A crash loses only the relocation work, because
//! relocating does not change a page's contents, and only a manifest frees a range. That manifest's redo point is above
//! the relocated records. Addresses are never reused, so a slot can safely punch late or twice (I43).

pub(crate) mod allowance;
pub(crate) mod choice;
pub(crate) mod holds;
pub(crate) mod liveness;
pub(crate) mod pace;
pub(crate) mod queue;
pub(crate) mod relocation;
pub(crate) mod reseal_space;
