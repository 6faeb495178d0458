//! The breaks in a volume's history, such as a rewind or a promotion. A rewind reverts all contents, so only a record outside
//! the log can report it to a program.

use super::record::{Assurance, MetadataSlots};
use crate::base::states::HistoryBreak;
use crate::base::time::{micros_of, wall_now};
use crate::engine::format::metadata::{BREAKS, Metadata};
use crate::engine::slot::placement::Azs;
use crate::error::OpenError;
use uuid::Uuid;

const KINDS: [HistoryBreak; 3] = [HistoryBreak::Rewind, HistoryBreak::Promotion, HistoryBreak::Switch];

/// The number of the newest break of each kind, or 0.
type Breaks = [u64; 3];

pub(super) fn encode([rewind, promotion, switch]: Breaks) -> Vec<u8> {
    format!("{rewind} {promotion} {switch}").into()
}

fn decode(record: &Metadata) -> Breaks {
    let mut words = record.text(BREAKS).unwrap_or_default().split(' ');
    KINDS.map(|_| words.next().and_then(|word| word.parse().ok()).unwrap_or(0))
}

/// The newest break of each kind with its number, oldest first.
pub(crate) fn read(azs: &Azs, volume: Uuid) -> Vec<(u64, HistoryBreak)> {
    let breaks = decode(&MetadataSlots::of(azs).of_volume(volume).read_briefly().current);
    let mut all = Vec::from_iter(breaks.into_iter().zip(KINDS).filter(|(number, _)| *number > 0));
    all.sort_by_key(|(number, _)| *number);
    all
}

/// Durably records a break. Its number is at least the current time, so it also exceeds those on disks that are away.
pub(crate) fn add(azs: &Azs, volume: Uuid, kind: HistoryBreak) -> Result<(), OpenError> {
    let copies = MetadataSlots::of(azs).of_volume(volume).for_any_writer().read_briefly();
    let old = decode(&copies.current);
    let number = old.into_iter().fold(0, u64::max).saturating_add(1).max(micros_of(wall_now()));
    let new = std::array::from_fn(|i| if KINDS[i] == kind { number } else { old[i] });
    Ok(copies.write([(BREAKS, encode(new))], Assurance::Quorum)?)
}
