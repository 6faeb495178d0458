//! The work that commits leave for later: merging journals and sorted runs, freeing pages, and counting format 2
//! tables.
//!
//! A commit stays cheap by deferring work. It appends to a journal instead of changing leaves, and it *detaches* a
//! removed table, range or value in constant time instead of freeing its pages. Detached parts, journals and sorted
//! runs are the store's *debt*. The catalog lists all of it, so it survives a crash, and any process can estimate it
//! from a sample of pages.
//!
//! The work advances in small steps, and three kinds of callers make them:
//!
//! 1. **Background threads** (`merger`, `free`, `recount`) exist only while they have work. A process starts them with
//!    its first commit, so one that only reads does none of this work unless it asks for it.
//! 2. **Commits pay** when the debt is beyond its bound (`debt`, `debt_rules`). The first commit checks the debt, and
//!    so does another after every 256 allocated pages. Beyond the bound, it frees two pages for each one allocated
//!    since the last check, less those already freed, and makes steps of overdue merges. Debt therefore cannot make a
//!    store grow, even if each process exits right after a commit.
//! 3. **A commit that finds the volume full** frees, merges and shrinks leaves (`shrink_leaves`), and then retries.
//!
//! The steps are safe for these reasons:
//!
//! - No step changes what a reader sees. A merge copies entries whose source stays in effect until a later MTR removes
//!   it. Freeing touches only unreferenced pages, and views still read their old versions from the log.
//! - A freeing step frees pages and replaces their catalog entries in one MTR (S3), so a crash neither leaks a page nor
//!   frees one twice. Recovery keeps a prefix of the log (S4), so a step need not wait for the previous one to be
//!   durable.
//! - Steps change pages only under the tree lock, and one lock each serializes the merge steps and the freeing steps. A
//!   step's MTR begins before its state is read, so a step that a rewind overtakes fails, and the work restarts.
//! - After an error the debt stays in the catalog. A merge that cannot finish raises the `MergeStuck` condition. While
//!   its steps fail, commits change the trees directly rather than wait for it.

// The modules, from the top down. Each imports only those below it.
pub(crate) mod debt;

pub(crate) mod merger;

pub(crate) mod merge;

mod run_merge;

mod run_rules;

mod debt_rules;

mod merge_failure;

pub(crate) mod shrink_leaves;

mod replaced_values;

pub(crate) mod recount;

pub(crate) mod free;

pub(crate) mod removal_reserve;

mod unreached;

pub(crate) mod reached;

pub(crate) mod lifetime;
