//! Lists the log objects of some terms without passing over those of other terms.
//!
//! A bucket with versions keeps a marker for each deleted object, and a listing scans every marker in its way. A listing
//! has no end name, so only its prefix and its limit keep it away from the terms that were pruned long ago. Each pruning
//! leaves a record of the terms that still have objects.

use crate::engine::remote::RemoteResult;
use crate::engine::remote::calls::{Calls, PAGE};
#[cfg(feature = "backup")]
use crate::engine::remote::log;
use crate::engine::remote::objects::{LINEAGES, LOG_OBJECTS, LogObjectName, number_of};
#[cfg(feature = "backup")]
use crate::engine::remote::objects::{OBJECT_MAX, Span, framed, numbered, put_numbers, take_numbers, unframed};
#[cfg(feature = "backup")]
use std::collections::BTreeSet;
use std::ops::RangeInclusive;

pub type TermRange = RangeInclusive<u64>;

/// Up to this many terms are listed one by one.
const FEW_TERMS: u64 = 4;
#[cfg(feature = "backup")]
const MAGIC: &[u8; 8] = b"QUORKEPT";
/// The record of a pruning has the name of its term's lineage, with this ending. Records are never deleted, so a
/// listing of lineages reaches its limit before it gets to the markers of old lineages.
const RECORD: &str = ".pruned";

/// The term in the name of a pruning's record.
pub fn pruned_in(name: &str) -> Option<u64> {
    number_of(LINEAGES, name.strip_suffix(RECORD)?)
}

/// Calls `each` with the name and length of the objects of `terms` that sort after `after`, newest first, until it
/// returns false. `terms` is in ascending order. Returns the number of listings, without their further pages.
pub fn list(
    calls: &Calls,
    terms: &[TermRange],
    after: &str,
    mut each: impl FnMut(&str, u64) -> RemoteResult<bool>,
) -> RemoteResult<u64> {
    let mut after = after.to_string();
    let mut listings = 0;
    for range in terms.iter().rev() {
        let (oldest, mut term) = (*range.start().max(&1), *range.end());
        while term >= oldest {
            // Nothing follows the first term, so a listing of the whole log ends with it.
            let takes_rest = oldest == 1 && term > 1;
            let own = LogObjectName::prefix(term);
            let (prefix, begin) = match (takes_rest, after > own) {
                (true, is_within) => (LOG_OBJECTS, if is_within { after.as_str() } else { own.as_str() }),
                (false, is_within) => (own.as_str(), if is_within { after.as_str() } else { "" }),
            };
            let mut goes_on = true;
            listings += 1;
            calls.list_each(prefix, begin, |name, len| {
                goes_on = each(name, len)?;
                Ok(goes_on)
            })?;
            if takes_rest || !goes_on {
                return Ok(listings);
            }
            term -= 1;
            if term >= oldest + FEW_TERMS {
                // Each closed term keeps at least its closing mark, so this many names do not lead beyond the range.
                let limit = (term - oldest).min(PAGE as u64) as usize;
                after = after.max(LogObjectName::prefix(term));
                listings += 1;
                let page = calls.list(LOG_OBJECTS, &after, limit)?;
                let is_last = page.len() < limit;
                for (name, len) in page {
                    term = LogObjectName::parse(&name).map_or(term, |(name, _)| name.term);
                    if term < oldest {
                        break;
                    } else if !each(&name, len)? {
                        return Ok(listings);
                    }
                    after = name;
                }
                if is_last {
                    break;
                }
            }
        }
    }
    Ok(listings)
}

/// The terms up to `newest` that may have more than their closing mark. These are all terms, unless the bucket has a
/// readable record of a pruning.
#[cfg(feature = "backup")]
pub fn in_use(calls: &Calls, newest: u64) -> RemoteResult<Vec<TermRange>> {
    let is_known = |name: &str, _| Ok(pruned_in(name).filter(|term| *term <= newest).map(|_| name.to_string()));
    let record = log::first_listed(calls, LINEAGES, "", is_known)?;
    let bytes = record.map(|name| calls.read(&name, 0..OBJECT_MAX)).transpose()?.flatten();
    let mut terms = bytes.and_then(|bytes| decode(&bytes)).unwrap_or_default();
    let last = terms.pop().map_or(1, |last| *last.start());
    terms.push(last..=newest);
    Ok(terms)
}

/// Records that no term below `term` has more than its closing mark, except those of `spans` and those in `others`.
#[cfg(feature = "backup")]
pub fn record(calls: &Calls, term: u64, spans: &[Span], others: BTreeSet<u64>) -> RemoteResult<()> {
    let mut fields = Vec::new();
    for range in ranges(term, spans, others) {
        put_numbers(&mut fields, &[*range.start(), *range.end()]);
    }
    // An earlier pruning in the same term may have taken the name. Its record lists these terms too.
    calls.create(&(numbered(LINEAGES, term) + RECORD), &framed(MAGIC, &fields)).map(drop)
}

/// Joins terms into ranges, of which the last ends with `newest`. The terms between two spans that adjoin are included,
/// because pruning has deleted no log there.
#[cfg(feature = "backup")]
fn ranges(newest: u64, spans: &[Span], mut terms: BTreeSet<u64>) -> Vec<TermRange> {
    terms.extend(spans.iter().map(|span| span.term).chain([newest]));
    let continued_in = |term: u64| {
        let at = spans.binary_search_by_key(&term, |span| span.term).ok()?;
        spans.get(at + 1).map_or(Some(newest), |next| (next.from == spans[at].to).then_some(next.term))
    };
    let mut ranges = Vec::<TermRange>::new();
    for &term in terms.range(..=newest) {
        let end = continued_in(term).unwrap_or(term);
        match ranges.last_mut() {
            Some(last) if term <= last.end() + 1 => *last = *last.start()..=end.max(*last.end()),
            _ => ranges.push(term..=end),
        }
    }
    ranges
}

#[cfg(feature = "backup")]
fn decode(bytes: &[u8]) -> Option<Vec<TermRange>> {
    let fields = unframed(MAGIC, bytes).ok()?.chunks(16);
    let terms: Vec<_> = fields.map(|mut pair| take_numbers(&mut pair).map(|[a, b]| a..=b)).collect::<Option<_>>()?;
    terms.is_sorted_by(|a, b| a.end() < b.start()).then_some(terms)
}

#[cfg(feature = "backup")]
#[cfg(test)]
mod tests {
    use super::*;
    use crate::base::lsn::Lsn;
    use crate::bucket::Bucket;
    use crate::engine::remote::objects::MARK;

    #[test]
    fn ranges_end_where_log_was_deleted() {
        let spans =
            [(1, 0, 10), (7, 50, 60), (9, 60, 70)].map(|(term, from, to)| Span { term, from: Lsn(from), to: Lsn(to) });
        assert_eq!(ranges(12, &spans, [4, 8].into()), [1..=1, 4..=4, 7..=12]);
        assert_eq!(ranges(12, &[], [].into()), [RangeInclusive::new(12, 12)]);
    }

    #[test]
    fn a_listing_has_each_object_of_its_terms_once() {
        let dir = tempfile::tempdir().unwrap();
        let calls = Calls(Bucket::directory(dir.path()).unwrap());
        // Some terms have no object, and one has more than a listing across terms returns.
        let count = |term| if term == 22 { 30 } else { term % 3 };
        let of_term = |term| (0..count(term)).rev().map(move |from| LogObjectName { term, from: Lsn(from) });
        let all = Vec::from_iter((1..=30).rev().flat_map(of_term));
        all.iter().for_each(|name| assert!(calls.create(&name.to_string(), MARK).unwrap()));
        for terms in [&[(1, 29)][..], &[(2, 30)], &[(1, 1), (4, 16), (19, 26)], &[(1, 8), (10, 23)]] {
            let terms = Vec::from_iter(terms.iter().map(|(first, last)| *first..=*last));
            let mut found = Vec::new();
            let add = |name: &str, _| {
                found.push(LogObjectName::parse(name).unwrap().0);
                Ok(true)
            };
            list(&calls, &terms, "", add).unwrap();
            let is_wanted = |name: &LogObjectName| terms.iter().any(|range| range.contains(&name.term));
            assert_eq!(found, Vec::from_iter(all.iter().copied().filter(is_wanted)), "{terms:?}");
        }
    }
}
