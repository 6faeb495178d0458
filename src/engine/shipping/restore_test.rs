//! A restore test: reconstructs a state from the bucket alone, reads random pages of it, and records success there.

use crate::base::lsn::{Lsn, PageId};
use crate::base::page::Page;
use crate::config::options::Options;
use crate::engine::page::views::ReadPoint;
use crate::engine::remote::calls::Calls;
use crate::engine::remote::log::RemoteLog;
use crate::engine::remote::objects::{MARK, RESTORE_TESTS, numbered};
use crate::engine::shipping::error::BackupError;
use crate::engine::shipping::stored_states::{StoredState, StoredStates};
use crate::engine::shipping::{BackupResult, wall_seconds};
use crate::error::{ReadError, RemoteError};

/// The maximum number of page IDs that a restore test tries.
const PAGES_MAX: u64 = 1000;

/// The result of a restore test that has passed.
#[derive(Clone, Debug)]
#[non_exhaustive]
pub struct Drilled {
    /// The number of pages that were read.
    pub pages: u64,
    /// Why the result of the restore test was not recorded in the bucket: this process may not write there, or the
    /// bucket is full.
    pub no_proof: Option<RemoteError>,
}

/// Compares a state of the volume with the same state in the bucket. Returns the number of pages that were read.
pub fn compare_with(calls: &Calls, own: &ReadPoint, options: &Options) -> BackupResult<u64> {
    let options = options.clone().cache_bytes(8 << 20);
    let states = StoredStates::new(RemoteLog::open(calls)?, &options, Some(&own.reads().pages.reader.key_store))?;
    let gone = || BackupError::NotKept(format!("{} does not contain the state at LSN {}", calls.name(), own.lsn()));
    let state = StoredState::at(&states.log, own.lsn().min(states.log.end()))?.ok_or_else(gone)?;
    let report = run(&states, &state, Some(own))?;
    // Here it is an error if the result of the restore test cannot be recorded in the bucket, because a process that
    // ships must be able to write there.
    match report.no_proof {
        Some(refusal) => Err(refusal.into()),
        None => Ok(report.pages),
    }
}

/// Reads random pages of a state in the bucket, and compares them with the volume's view `own` if that is given.
pub fn run(states: &StoredStates, state: &StoredState, own: Option<&ReadPoint>) -> BackupResult<Drilled> {
    let open = states.open(state)?;
    let view = open.view()?;
    let changed = view.map()?.current.sorted(Lsn::MAX).last().map_or(0, |(page, _)| page.0 + 1);
    let ids = open.next_page.max(changed).max(view.reads().base().map_or(0, |base| base.marks().end));
    // Pick one page ID from each thousandth of the range of IDs, so that the restore test reads a small volume
    // completely.
    let step = ids.div_ceil(PAGES_MAX).max(1);
    let mut count = 0;
    for first in (0..ids).step_by(step as usize) {
        let page = PageId(first + getrandom::u64().unwrap_or(0) % step);
        let stored = read(&view, page)?;
        if let Some(own) = own
            && read(own, page)?.as_deref() != stored.as_deref()
        {
            return Err(BackupError::Differs { page, lsn: state.lsn });
        }
        count += u64::from(stored.is_some());
    }
    let no_proof = states.log.calls.create_if_allowed(&numbered(RESTORE_TESTS, wall_seconds()), MARK)?.err();
    Ok(Drilled { pages: count, no_proof })
}

/// Reads a page. `None` if it does not exist, or if a fork inherits the page from its parent and is read without that
/// parent.
fn read(view: &ReadPoint, page: PageId) -> Result<Option<Page>, ReadError> {
    match view.read(page) {
        Err(ReadError::Closed) if view.reads().pages.reader.geometry().is_fork && view.reads().check_open().is_ok() => {
            Ok(None)
        }
        Err(ReadError::NoSuchPage(_)) => Ok(None),
        other => other.map(Some),
    }
}
