//! The retained states as bytes, for the manifest. First the counts, then the bases, pins, retained ranges and names of
//! pins, padded to a multiple of 8. The format page of the manual has the layout.

use crate::base::bugs::seeded_bug;
use crate::base::lsn::{Lsn, format};
use crate::config::options::Window;
use crate::engine::checkpoint::freed::LogRange;
use crate::engine::checkpoint::retention::{
    BASES_MAX, NAME_MAX, PINS_MAX, Pin, RETAINED_MAX, RestoreBase, RetainedRange, Retention,
};
use zerocopy::little_endian::{U32, U64};
use zerocopy::{FromBytes, Immutable, IntoBytes, KnownLayout, Unaligned};

#[derive(Clone, Copy, FromBytes, IntoBytes, Immutable, KnownLayout, Unaligned)]
#[repr(C)]
struct RawRetention {
    window_us: U64,
    window_bytes: U64,
    bases: U32,
    pins: U32,
    retained: U32,
    /// 1 if the byte limit has made the history window shorter than its configured duration, else 0.
    cut_short: U32,
}

#[derive(Clone, Copy, FromBytes, IntoBytes, Immutable, KnownLayout, Unaligned)]
#[repr(C)]
struct RawBase {
    lsn: U64,
    redo: U64,
    rewound: U64,
    wall_us: U64,
    age_us: U64,
    lowest_stamp: U64,
    highest_stamp: U64,
}

#[derive(Clone, Copy, FromBytes, IntoBytes, Immutable, KnownLayout, Unaligned)]
#[repr(C)]
struct RawPin {
    lsn: U64,
    base: U64,
    redo: U64,
    wall_us: U64,
    age_us: U64,
    name: U32,
    reserved: U32,
}

#[derive(Clone, Copy, FromBytes, IntoBytes, Immutable, KnownLayout, Unaligned)]
#[repr(C)]
struct RawRetainedRange {
    from: U64,
    to: U64,
    since: U64,
}

impl Retention {
    pub fn encode(&self, out: &mut Vec<u8>) {
        let raw = RawRetention {
            window_us: U64::new(self.window.time_us),
            window_bytes: U64::new(self.window.bytes),
            bases: U32::new(self.bases.len() as u32),
            pins: U32::new(self.pins.len() as u32),
            retained: U32::new(self.retained.len() as u32),
            cut_short: U32::new(self.cut_short.into()),
        };
        out.extend_from_slice(raw.as_bytes());
        for b in &self.bases {
            let numbers = [b.lsn.0, b.redo.0, b.rewound.0, b.wall_us, b.age_us, b.lowest_stamp, b.highest_stamp];
            let [lsn, redo, rewound, wall_us, age_us, lowest_stamp, highest_stamp] = numbers.map(U64::new);
            out.extend_from_slice(
                RawBase { lsn, redo, rewound, wall_us, age_us, lowest_stamp, highest_stamp }.as_bytes(),
            );
        }
        for p in &self.pins {
            let [lsn, base, redo, wall_us, age_us] = [p.lsn.0, p.base.0, p.redo.0, p.wall_us, p.age_us].map(U64::new);
            let name = U32::new(p.name.len() as u32);
            out.extend_from_slice(RawPin { lsn, base, redo, wall_us, age_us, name, reserved: U32::ZERO }.as_bytes());
        }
        for e in &self.retained {
            let [from, to, since] = [e.range.from.0, e.range.to.0, e.since.0].map(U64::new);
            out.extend_from_slice(RawRetainedRange { from, to, since }.as_bytes());
        }
        for p in &self.pins {
            out.extend_from_slice(p.name.as_bytes());
        }
        out.resize(out.len().next_multiple_of(8), 0);
    }

    /// Decodes the retained states, and also returns the remaining bytes. Returns `None` if the input is invalid.
    pub fn decode(bytes: &[u8]) -> Option<(Retention, &[u8])> {
        let (raw, rest) = RawRetention::read_from_prefix(bytes).ok()?;
        let bases = raw.bases.get() as usize;
        let pins = raw.pins.get() as usize;
        let retained = raw.retained.get() as usize;
        if bases > BASES_MAX || pins > PINS_MAX || retained > RETAINED_MAX || raw.cut_short.get() > 1 {
            return None;
        }
        let (bases, rest) = <[RawBase]>::ref_from_prefix_with_elems(rest, bases).ok()?;
        let (pins, rest) = <[RawPin]>::ref_from_prefix_with_elems(rest, pins).ok()?;
        let (retained, rest) = <[RawRetainedRange]>::ref_from_prefix_with_elems(rest, retained).ok()?;
        let lsn = |n: U64| Some(Lsn(n.get())).filter(|l| l.0 < format::NUMBER_LIMIT);
        let base = |b: &RawBase| {
            Some(RestoreBase {
                lsn: lsn(b.lsn)?,
                redo: lsn(b.redo)?,
                rewound: lsn(b.rewound)?,
                wall_us: b.wall_us.get(),
                age_us: b.age_us.get(),
                lowest_stamp: b.lowest_stamp.get(),
                highest_stamp: b.highest_stamp.get(),
            })
        };
        let mut bases: Vec<RestoreBase> = bases.iter().map(base).collect::<Option<_>>()?;
        // A manifest of release 0.3.0 lists the empty volume among the retained checkpoints, even if the first real
        // checkpoint has the same redo point. Drop that duplicate entry.
        let lists_empty = matches!(&bases[..], [empty, first, ..] if empty.lsn.is_none() && empty.redo == first.redo);
        seeded_bug!(WindowOfNewFork: lists_empty = false);
        if lists_empty {
            bases.remove(0);
        }
        if bases.windows(2).any(|w| w[0].redo >= w[1].redo) {
            return None;
        }
        let mut names = rest;
        let mut named_pins = Vec::with_capacity(pins.len());
        let mut names_len = 0;
        for p in pins {
            let len = p.name.get() as usize;
            if len > NAME_MAX || p.reserved.get() != 0 {
                return None;
            }
            let (name, after) = names.split_at_checked(len)?;
            names = after;
            names_len += len;
            named_pins.push(Pin {
                name: String::from_utf8(name.to_vec()).ok()?,
                lsn: lsn(p.lsn)?,
                wall_us: p.wall_us.get(),
                age_us: p.age_us.get(),
                base: lsn(p.base)?,
                redo: lsn(p.redo)?,
            });
        }
        let padding = names_len.next_multiple_of(8) - names_len;
        let (zeros, rest) = names.split_at_checked(padding)?;
        let is_aligned = |l: Lsn| l.0.is_multiple_of(format::FRAME);
        let entry = |e: &RawRetainedRange| {
            let range = LogRange { from: lsn(e.from)?, to: lsn(e.to)? };
            let since = lsn(e.since)?;
            let is_valid = range.from < range.to && is_aligned(range.from) && is_aligned(range.to);
            is_valid.then_some(RetainedRange { range, since })
        };
        let retained: Vec<RetainedRange> = retained.iter().map(entry).collect::<Option<_>>()?;
        let window = Window { time_us: raw.window_us.get(), bytes: raw.window_bytes.get() };
        let cut_short = raw.cut_short.get() == 1;
        if zeros.iter().any(|byte| *byte != 0) {
            return None;
        }
        Some((Retention { window, cut_short, bases, pins: named_pins, retained }, rest))
    }
}
