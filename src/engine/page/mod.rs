//! Reading pages: finds a page's newest record, and puts the page together from its chain of records.
//!
//! A read goes through [`views`] (at a read point), [`cache`] (cached pages, else the chain) and [`log_reader`]
//! (records from the slots). The [`overlay`] holds the pages that changed since the last checkpoint.

pub(crate) mod cache;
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
mod stripes;
pub(crate) mod summaries;
pub(crate) mod superseded;
pub(crate) mod views;
