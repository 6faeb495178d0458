//! Decides whether a running writer has lost acknowledged log, because its files were replaced or removed (I101, see
//! the protocol page).

use crate::base::lsn::{Lsn, SLOTS};
use crate::engine::quorum::WRITE_QUORUM;
use crate::engine::quorum::epochs::EpochEntry;
use crate::engine::quorum::gaps::Gaps;

/// What a writer knows about the log that one slot lacks.
#[derive(Clone, Copy)]
pub struct SlotLosses<'a> {
    /// The log that was found missing when the slot last tried to rejoin. None if it has not tried since it left.
    pub found: Option<&'a Gaps>,
    /// The gaps that repair has not filled yet. None while the slot is unavailable.
    pub unfilled: Option<&'a Gaps>,
}

/// The first address of the `kept` log that was found missing on at least four slots, and on every live one.
pub fn first_lost(slots: &[SlotLosses<'_>; SLOTS], kept: &[EpochEntry]) -> Option<Lsn> {
    let found = || slots.iter().filter_map(|slot| slot.found).flat_map(Gaps::as_slice);
    let is_lost = |at: &Lsn| {
        let has = |gaps: &Gaps| gaps.touches(*at, *at + 1);
        let lacks = |slot: &&SlotLosses<'_>| slot.found.is_some_and(has) && slot.unfilled.is_none_or(has);
        slots.iter().filter(lacks).count() >= WRITE_QUORUM && slots.iter().all(|s| s.unfilled.is_none() || lacks(&s))
    };
    // A lost range begins where a gap does, or at the first kept address after that.
    let unfilled = slots.iter().filter_map(|slot| slot.unfilled).flat_map(Gaps::as_slice);
    let next_kept = |from: Lsn| kept.iter().find(|entry| entry.end > from).map(|entry| entry.begin.max(from));
    found().chain(unfilled).filter_map(|gap| next_kept(gap.from)).filter(is_lost).min()
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::health::Gap;

    #[test]
    fn log_is_lost_once_four_slots_and_all_live_ones_lack_it() {
        let gaps = |from, to| Gaps::from(vec![Gap { from: Lsn(from), to: Lsn(to) }]);
        let (early, late, none) = (gaps(100, 500), gaps(300, 900), Gaps::default());
        let kept = [EpochEntry { epoch: 1, begin: Lsn(50), end: Lsn::MAX }];
        let away = SlotLosses { found: None, unfilled: None };
        let whole = SlotLosses { found: None, unfilled: Some(&none) };
        let refused = SlotLosses { found: Some(&early), unfilled: None };
        let rejoined = SlotLosses { found: Some(&late), unfilled: Some(&late) };
        let repaired = SlotLosses { found: Some(&late), unfilled: Some(&none) };
        let lost = [refused, refused, rejoined, rejoined, away, away];
        assert_eq!(first_lost(&lost, &kept), Some(Lsn(300)));
        assert_eq!(first_lost(&lost, &[EpochEntry { begin: Lsn(400), ..kept[0] }]), Some(Lsn(400)));
        assert_eq!(first_lost(&lost, &[EpochEntry { begin: Lsn(500), ..kept[0] }]), None, "it is freed");
        assert_eq!(first_lost(&[refused, refused, rejoined, away, away, away], &kept), None);
        assert_eq!(first_lost(&[refused, refused, rejoined, rejoined, rejoined, whole], &kept), None);
        assert_eq!(first_lost(&[refused, refused, rejoined, rejoined, rejoined, repaired], &kept), None);
    }
}
