//! Estimates what the log consists of, and the space that it would take in each form of cold log.

use crate::base::clock;
use crate::base::cold::Cold;
use crate::base::lsn::{Lsn, PageId, SLOTS};
use crate::engine::checkpoint::freed::{FreedRanges, LogRange, bytes_in};
use crate::engine::format::erasure_code::CELL;
use crate::engine::format::record::RecordKind;
use crate::engine::format::stripe::{STRIPE, dense_len};
use crate::engine::page::log_source::LogPlace;
use crate::engine::quorum::epochs::EpochEntry;
use crate::engine::reader::ReadOnlyVolume;
use crate::engine::slot::reserve;
use crate::error::SlotFault;
use crate::health::{FormSpace, SpaceUsage};
use std::time::Duration;

const SAMPLES_MAX: u64 = 256;
const SAMPLE_BYTES: u64 = 32 << 10;
/// The time limit for sampling the log to estimate its use of space. Slow disks therefore yield fewer samples.
const SAMPLING_TIMEOUT: Duration = Duration::from_secs(1);

/// The log that is not freed, and the part of it that can be erasure coded.
struct LogLayout {
    kept: Vec<EpochEntry>,
    codable: Vec<EpochEntry>,
    end: Lsn,
}

impl LogLayout {
    /// Determines which of the log in `kept` can be erasure coded: all but the last stripe and the partly freed
    /// stripes.
    fn new(kept: Vec<EpochEntry>, freed: &FreedRanges, end: Lsn) -> LogLayout {
        let mut in_copies = FreedRanges::default();
        for range in freed.ranges() {
            in_copies.add(LogRange { from: range.from.floor(STRIPE), to: range.to.ceil(STRIPE) });
        }
        let below = |entry: EpochEntry| EpochEntry { end: entry.end.min(end.floor(STRIPE)), ..entry };
        let codable = in_copies.outside(&kept).into_iter().map(below).filter(|entry| entry.begin < entry.end).collect();
        LogLayout { kept, codable, end }
    }

    fn bytes(&self) -> u64 {
        bytes_in(&self.kept, Lsn::NONE, self.end)
    }

    /// The range of log blocks that is read for the sample with this `number`.
    fn sample(&self, number: u64) -> Option<LogRange> {
        let mut offset = spread(number, self.bytes());
        for entry in &self.kept {
            let end = entry.end.min(self.end);
            let len = end.0.saturating_sub(entry.begin.0);
            if offset < len {
                let from = (entry.begin + offset).floor(SAMPLE_BYTES);
                let to = (from + SAMPLE_BYTES).min(end.ceil(CELL as u64));
                return Some(LogRange { from: from.max(entry.begin.floor(CELL as u64)), to });
            }
            offset -= len;
        }
        None
    }

    /// Estimates the disk space that the log would take with cold log stored as `form`. Each sample is a range of log
    /// and the fraction of it that is padding.
    fn space(&self, form: Cold, samples: &[(LogRange, f64)]) -> FormSpace {
        let is_coded = form != Cold::Off;
        let for_fragments = if is_coded { reserve::cold_size(self.bytes()) } else { 0 };
        let reserve_bytes = SLOTS as u64 * (reserve::full_size(self.bytes()) + for_fragments);
        let codable = if is_coded { bytes_in(&self.codable, Lsn::NONE, self.end) } else { 0 };
        let codable_samples = samples.iter().filter(|(range, _)| bytes_in(&self.codable, range.from, range.to) > 0);
        // A stripe's padding is left out of its fragments only if it is at least a sixteenth of the stripe.
        let left_out =
            Some(padding_in(codable, codable_samples)).filter(|padding| *padding >= codable / 16).unwrap_or(0);
        let fragments = (codable - left_out) * form.cost();
        let copies = SLOTS as u64 * (self.bytes() - codable);
        FormSpace { form, bytes: copies + fragments + reserve_bytes, reserve_bytes }
    }
}

/// The position of the sample with this `number`, between 0 and `end`. Steps of the golden ratio spread any number of
/// samples evenly, without a repeating pattern.
fn spread(number: u64, end: u64) -> u64 {
    let fraction = (number + 1).wrapping_mul(0x9E37_79B9_7F4A_7C15);
    ((u128::from(fraction) * u128::from(end)) >> 64) as u64
}

fn padding_in<'a>(bytes: u64, samples: impl Iterator<Item = &'a (LogRange, f64)>) -> u64 {
    let shares: Vec<f64> = samples.map(|(_, share)| *share).collect();
    (bytes as f64 * shares.iter().sum::<f64>() / shares.len().max(1) as f64) as u64
}

impl ReadOnlyVolume {
    /// See [`Reader::usage`](crate::Reader::usage).
    pub fn usage(&self) -> SpaceUsage {
        let layout = LogLayout::new(self.recovered.kept(), &self.recovered.freed, self.recovered.log_end.end);
        let begun = clock::now();
        let samples: Vec<(LogRange, f64)> = (0..layout.bytes().div_ceil(CELL as u64).min(SAMPLES_MAX))
            .take_while(|_| self.reads.is_here() && clock::since(begun) < SAMPLING_TIMEOUT)
            .filter_map(|number| layout.sample(number))
            .filter_map(|range| Some((range, self.share_of_padding(range)?)))
            .collect();
        let live = if self.recovered.survey.key_store.is_locked() { None } else { Some(self.live_bytes(&layout)) };
        SpaceUsage {
            live,
            history: live.map(|live| self.bytes_of_past_states(&layout).min(layout.bytes().saturating_sub(live))),
            padding: padding_in(layout.bytes(), samples.iter()),
            forms: crate::base::cold::ALL.map(|form| layout.space(form, &samples)).into(),
        }
    }

    /// Estimates the live bytes: the records of the checkpoint's pages, by sampling, plus all log since its redo point.
    fn live_bytes(&self, layout: &LogLayout) -> u64 {
        let manifest = &self.recovered.newest().manifest;
        let view = self.view();
        let begun = clock::now();
        // During a restore, do not sample pages to estimate the live data, because the reads would wait for the bucket.
        let count = if self.reads.pages.reader.is_restoring() { 0 } else { manifest.next_page.min(SAMPLES_MAX) };
        let lengths: Vec<u64> = (0..count)
            .take_while(|_| self.reads.is_here() && clock::since(begun) < SAMPLING_TIMEOUT)
            .map(|number| PageId(spread(number, manifest.next_page)))
            .filter_map(|page| self.chain_len(page, view.head(page)?.lsn))
            .collect();
        let mean = lengths.iter().sum::<u64>().checked_div(lengths.len() as u64);
        let sampled = mean.map(|mean| mean * manifest.pages + bytes_in(&layout.kept, manifest.redo, layout.end));
        sampled.unwrap_or(u64::MAX).min(self.space().live)
    }

    /// The total size of the records in a page's chain, from the record at `at` down to the image. None if a writer has
    /// freed one of them.
    fn chain_len(&self, page: PageId, mut at: Lsn) -> Option<u64> {
        let mut len = 0;
        for _ in 0..u8::MAX {
            let record = self.reads.pages.record(page, at, CELL).ok()?;
            len += record.len;
            if record.fields.kind != RecordKind::Delta {
                break;
            }
            at = record.fields.prev;
        }
        Some(len)
    }

    /// The bytes of log within the history window, plus older log that is retained for past states.
    fn bytes_of_past_states(&self, layout: &LogLayout) -> u64 {
        let window = match self.past.bases.first() {
            Some(oldest) if self.past.window.time_us > 0 => oldest.redo,
            _ => layout.end,
        };
        let older = self.past.retained.iter().map(|r| bytes_in(&layout.kept, r.range.from, r.range.to.min(window)));
        older.sum::<u64>() + bytes_in(&layout.kept, window, layout.end)
    }

    /// The fraction of a range of log that is padding. None if no slot has the range, for example because a writer has
    /// freed it, or a restore has not fetched it yet.
    fn share_of_padding(&self, range: LogRange) -> Option<f64> {
        let attempt = |place: &LogPlace<'_>| {
            let bytes = place.read_shared((range.to - range.from) as usize).map_err(SlotFault::Io)?;
            match dense_len(&bytes) {
                0 => Err(SlotFault::NoCopy),
                dense => Ok(1.0 - dense as f64 / bytes.len() as f64),
            }
        };
        let lookup = self.reads.pages.reader.source.lookup();
        // Try the fragments first, because their headers are verified. `find` may have to guess how a stripe is laid
        // out, and the sampled bytes have no checksum that would reveal a wrong guess.
        if self.recovered.survey.cold().is_on()
            && let Some((share, _)) = lookup.in_fragments(range.from, &attempt)
        {
            return Some(share);
        }
        let (share, _) = lookup.find(range.from, &attempt).ok()?;
        Some(share)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn layout(freed: std::ops::Range<u64>, end: u64) -> LogLayout {
        let freed = FreedRanges::from_ranges(vec![LogRange { from: Lsn(freed.start), to: Lsn(freed.end) }]).unwrap();
        let kept = freed.outside(&[EpochEntry { epoch: 1, begin: Lsn(0), end: Lsn::MAX }]);
        LogLayout::new(kept, &freed, Lsn(end))
    }

    #[test]
    fn the_last_stripe_and_partly_freed_ones_stay_in_copies() {
        let layout = layout(9 << 20..17 << 20, 35 << 20);
        let codable: Vec<_> = layout.codable.iter().map(|entry| entry.begin.0 >> 20..entry.end.0 >> 20).collect();
        assert_eq!(codable, [0..8, 24..32]);
    }

    #[test]
    fn the_first_samples_of_a_huge_log_spread_over_all_that_is_kept() {
        let layout = layout(16 << 40..48 << 40, 64 << 40);
        let mut by_eighth = [0u32; 8];
        (0..32).for_each(|number| by_eighth[(layout.sample(number).unwrap().from.0 >> 43) as usize] += 1);
        assert_eq!(by_eighth[2..6], [0; 4]);
        assert!([0, 1, 6, 7].iter().all(|eighth| by_eighth[*eighth].abs_diff(8) <= 1), "{by_eighth:?}");
    }
}
