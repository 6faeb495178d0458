//! Binary searches among the headers of a log's objects.

use super::RemoteLog;
use crate::base::lsn::Lsn;
use crate::engine::remote::RemoteResult;
use crate::engine::remote::log_object::LogObjectHeader;
use crate::error::RemoteError;
use std::sync::Arc;

impl RemoteLog {
    /// Binary search for the first log object from `from` on that satisfies `is_reached`. All later ones must satisfy
    /// it too.
    pub fn search(
        &self,
        from: Lsn,
        is_reached: impl Fn(&LogObjectHeader) -> bool,
    ) -> RemoteResult<Option<Arc<LogObjectHeader>>> {
        let Some(head) = &self.head else { return Ok(None) };
        bisect(from, head, |at| self.header_at(at).map(Some), is_reached)
    }

    /// Like `search`, but stops at the log object `last`. The search treats a lost log object as if `is_reached` had
    /// returned false for it.
    pub fn search_past_losses(
        &self,
        from: Lsn,
        last: &Arc<LogObjectHeader>,
        is_reached: impl Fn(&LogObjectHeader) -> bool,
    ) -> RemoteResult<Option<Arc<LogObjectHeader>>> {
        let header_at = |at| match self.header_at(at) {
            Err(RemoteError::Lost { .. }) => Ok(None),
            header => header.map(Some),
        };
        bisect(from, last, header_at, is_reached)
    }
}

fn bisect(
    mut low: Lsn,
    last: &Arc<LogObjectHeader>,
    header_at: impl Fn(Lsn) -> RemoteResult<Option<Arc<LogObjectHeader>>>,
    is_reached: impl Fn(&LogObjectHeader) -> bool,
) -> RemoteResult<Option<Arc<LogObjectHeader>>> {
    if !is_reached(last) {
        return Ok(None);
    }
    let mut high = last.clone();
    while low < high.name.from {
        let at = low + (high.name.from - low) / 2;
        match header_at(at)? {
            Some(middle) if is_reached(&middle) => high = middle,
            Some(middle) => low = middle.position.end,
            None => low = at + 1,
        }
    }
    Ok(Some(high))
}
