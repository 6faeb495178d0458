//! Page reads. A page has no fixed location: it is rebuilt from its *chain* in the log, which is an image and the
//! deltas written on top of it. A read has a *read point*, and sees only the records below that LSN. It takes three
//! steps:
//!
//! 1. **Find the page's newest record** below the read point ([`cache`]): in the [`overlay`] of changes since the last
//!    checkpoint, in the frozen overlay of a running checkpoint, or in the page table. These three form a `PageIndex`.
//!    Recently used table entries are cached behind sequence locks, so readers do not contend (`entry_cache`).
//! 2. **Return the cached version** if there is one. The cache is keyed by the LSN of that record. Addresses are never
//!    reused (I43), so a cached version never becomes wrong.
//! 3. **Otherwise, read the chain** back to the image or a cached version, and apply the deltas. Each record comes from
//!    the log buffer, a member's shared log tail, or the slots ([`log_reader`]). A delta written for a cached page
//!    lists the addresses of its chain, so a cold read takes two round trips: one for the newest record, and one for
//!    all the others in parallel.
//!
//! One slot is enough for a read, without a quorum, because all slots have the same bytes at an address (I3) and each
//! record is verified on its own: its checksum, its address, and that its epoch covers the address (I17). Reads rotate
//! among the slots (`log_source`). A slow slot gets only an occasional read to detect its recovery, and incomplete,
//! unavailable or hung slots are tried last. If a copy is damaged, the read uses another and schedules a repair. It
//! fails only after trying copies, fragments (`stripes`), copies again (K8), tail files and any fallback bucket. Page
//! data is never memory-mapped, because an I/O error would kill the process.
//!
//! A *view* ([`views`]) is a `PageIndex` and a fixed read point. The overlay keeps the versions that open views may
//! need (C44), and log is not punched while a view holds an older page table (I41). A view can be revoked, so each
//! lookup is followed by a check that it has not been. A reader in another process may find its log punched: it then
//! gets `ReadPointGone` if the newest manifest frees the address, and `Lost` otherwise (`newest_freed`).
//!
//! A fork reads the pages that it has not written from its parent (`fork_base`).

pub(crate) mod cache;
pub(crate) mod cache_size;
pub(crate) mod cached;
pub(crate) mod digest;
pub(crate) mod entry_cache;
pub(crate) mod fork_base;
pub(crate) mod log_reader;
pub(crate) mod log_source;
mod log_window;
pub(crate) mod newest_freed;
pub(crate) mod overlay;
mod read_ahead;
mod requests;
mod stripes;
pub(crate) mod summaries;
pub(crate) mod superseded;
pub(crate) mod views;
