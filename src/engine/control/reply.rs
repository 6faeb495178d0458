//! The replies to requests. Most are one line of numbers.

use super::{micros, numbers};
use crate::base::cold::Cold;
use crate::base::lsn::Lsn;
use crate::base::states::{Backtrack, Clock};
use crate::base::time::{micros_of, time_of};
use crate::engine::format::member_message::{decode_stuck, encode_stuck};
use crate::health::members::MemberInfo;
use crate::health::{Away, ColdHealth, Health, SlotHealth};
use std::time::{Duration, SystemTime};

/// A value that the writer sends in reply to a request on its control socket.
pub(crate) trait Reply: Sized {
    fn encode(&self) -> String;

    fn decode(text: &str) -> Option<Self>;
}

/// Reads exactly `N` numbers.
fn parse<const N: usize>(line: &str) -> Option<[u64; N]> {
    line.split(' ').map(|word| word.parse().ok()).collect::<Option<Vec<u64>>>()?.try_into().ok()
}

impl Reply for () {
    fn encode(&self) -> String {
        String::new()
    }

    fn decode(_: &str) -> Option<()> {
        Some(())
    }
}

impl Reply for String {
    fn encode(&self) -> String {
        self.clone()
    }

    fn decode(text: &str) -> Option<String> {
        Some(text.into())
    }
}

impl Reply for u64 {
    fn encode(&self) -> String {
        self.to_string()
    }

    fn decode(text: &str) -> Option<u64> {
        text.parse().ok()
    }
}

impl Reply for bool {
    fn encode(&self) -> String {
        u64::from(*self).encode()
    }

    fn decode(text: &str) -> Option<bool> {
        u64::decode(text).map(|number| number == 1)
    }
}

impl Reply for Lsn {
    fn encode(&self) -> String {
        self.0.encode()
    }

    fn decode(text: &str) -> Option<Lsn> {
        u64::decode(text).map(Lsn)
    }
}

/// The reply to a snapshot request: the new snapshot, without its name.
#[derive(PartialEq, Eq, Debug)]
pub(crate) struct NewSnapshot {
    pub lsn: Lsn,
    pub time: SystemTime,
    pub held: u64,
}

impl Reply for NewSnapshot {
    fn encode(&self) -> String {
        numbers([self.lsn.0, micros_of(self.time), self.held])
    }

    fn decode(text: &str) -> Option<NewSnapshot> {
        parse(text).map(|[lsn, time, held]| NewSnapshot { lsn: Lsn(lsn), time: time_of(time), held })
    }
}

impl Reply for Backtrack {
    fn encode(&self) -> String {
        let (by, at) = match self.clock {
            Clock::WentBack { by, at } => (micros(by), at.0),
            Clock::Steady => (0, 0),
        };
        numbers([self.lsn.0, micros_of(self.time), self.undo.0, by, at])
    }

    fn decode(text: &str) -> Option<Backtrack> {
        let [lsn, time, undo, by, at] = parse(text)?;
        let clock = if by > 0 { Clock::WentBack { by: Duration::from_micros(by), at: Lsn(at) } } else { Clock::Steady };
        Some(Backtrack { lsn: Lsn(lsn), time: time_of(time), clock, undo: Lsn(undo) })
    }
}

/// The reply has one line per member. Each line begins with numbers, the last of which are the bytes of the member's
/// address. Then come `name=value` words.
impl Reply for Vec<MemberInfo> {
    fn encode(&self) -> String {
        let line = |member: &MemberInfo| {
            let first = [member.pid.into(), member.tier.map_or(u64::MAX, u64::from), member.bytes_behind];
            let all = numbers(first.into_iter().chain(member.address.bytes().map(u64::from)));
            let stuck = member.stuck.as_ref().map(|stuck| format!(" stuck={}", encode_stuck(stuck)));
            format!("{all} seen={}{}\n", member.seen.0, stuck.unwrap_or_default())
        };
        self.iter().map(line).collect()
    }

    fn decode(text: &str) -> Option<Vec<MemberInfo>> {
        let member = |line: &str| {
            let all: Vec<u64> = line.split(' ').flat_map(str::parse).collect();
            let (&[pid, tier, bytes_behind], address) = all.split_first_chunk()?;
            let address = String::from_utf8_lossy(&address.iter().map(|byte| *byte as u8).collect::<Vec<_>>()).into();
            let named = |name| line.split(' ').find_map(|word| word.strip_prefix(name));
            let seen = named("seen=").and_then(Lsn::decode).unwrap_or(Lsn::NONE);
            let stuck = named("stuck=").and_then(decode_stuck);
            Some(MemberInfo { pid: pid as u32, tier: tier.try_into().ok(), address, bytes_behind, seen, stuck })
        };
        text.lines().map(member).collect()
    }
}

/// The progress of converting cold log to its chosen form.
#[derive(PartialEq, Eq, Debug)]
pub(crate) struct ColdProgress {
    pub is_done: bool,
    /// The state of the cold log, for a reply to another process. Its `trouble` field is not sent.
    pub cold: ColdHealth,
    pub device_bytes: u64,
}

impl Reply for ColdProgress {
    fn encode(&self) -> String {
        let ColdHealth { wanted, present, bytes_left, copy_bytes, fragment_bytes, reserve_bytes, .. } = self.cold;
        let forms = [self.is_done.into(), wanted.number().into(), present.number().into()];
        numbers(forms.into_iter().chain([bytes_left, copy_bytes, fragment_bytes, reserve_bytes, self.device_bytes]))
    }

    fn decode(text: &str) -> Option<ColdProgress> {
        let [done, wanted, present, bytes_left, copy_bytes, fragment_bytes, reserve_bytes, device_bytes] = parse(text)?;
        let [wanted, present] = [wanted, present].map(|number| Cold::from_number(number).unwrap_or_default());
        let cold = ColdHealth { wanted, present, bytes_left, trouble: None, copy_bytes, fragment_bytes, reserve_bytes };
        Some(ColdProgress { is_done: done == 1, cold, device_bytes })
    }
}

/// The repair and reclaim statistics that only the writer knows.
#[derive(PartialEq, Eq, Debug)]
pub(crate) struct UpkeepProgress {
    pub is_done: bool,
    /// The arrays `repair`, `disks` and `space` hold the writer's statistics, in the order in which
    /// [`UpkeepProgress::of`] stores them.
    repair: [u64; 9],
    disks: [u64; 3],
    space: [u64; 7],
    ended: Option<String>,
}

impl UpkeepProgress {
    pub fn of(is_done: bool, health: &Health) -> UpkeepProgress {
        let Health { repair: r, space: s, .. } = health;
        let slots = |is_in: fn(&SlotHealth) -> bool| {
            health.slots.iter().filter(|slot| is_in(slot)).map(|slot| 1 << slot.slot.0).sum()
        };
        let left = r.left.map_or(u64::MAX, |left| left.as_secs());
        UpkeepProgress {
            is_done,
            repair: [
                r.bytes_left,
                r.bytes_done,
                r.bytes_per_second,
                left,
                r.mends,
                r.mended_bytes,
                r.superblocks_mended,
                r.differences,
                r.unmendable as u64,
            ],
            disks: [slots(|slot| slot.away.is_some()), slots(|slot| slot.punches_refused > 0), health.device_bytes],
            space: [s.allocated, s.live, s.dead, s.pinned, s.moved, s.given_back, s.reserve],
            ended: health.ended.clone(),
        }
    }

    /// Copies the writer's statistics into the `Health` that a reader has gathered.
    pub fn enter(self, health: &mut Health) {
        let Health { repair: r, space: s, .. } = health;
        let [bytes_left, bytes_done, rate, left, mends, mended_bytes, superblocks, differences, lost] = self.repair;
        r.bytes_left = bytes_left;
        r.bytes_done = bytes_done;
        r.bytes_per_second = rate;
        r.mends = mends;
        r.mended_bytes = mended_bytes;
        r.superblocks_mended = superblocks;
        r.differences = differences;
        r.unmendable = lost as usize;
        r.left = (left < u64::MAX).then(|| Duration::from_secs(left));
        [s.allocated, s.live, s.dead, s.pinned, s.moved, s.given_back, s.reserve] = self.space;
        let [unavailable, without_holes, device_bytes] = self.disks;
        health.device_bytes = device_bytes;
        for slot in &mut health.slots {
            let has_slot = |set: u64| set & 1 << slot.slot.0 != 0;
            slot.away = if has_slot(unavailable) { Some(slot.away.unwrap_or(Away::Absent)) } else { None };
            slot.punches_refused = has_slot(without_holes).into();
        }
        health.ended = self.ended;
    }
}

/// The reply is one line of numbers. If the volume has ended, a second line gives the reason.
impl Reply for UpkeepProgress {
    fn encode(&self) -> String {
        let figures = numbers([&[self.is_done.into()][..], &self.repair, &self.disks, &self.space].concat());
        format!("{figures}\n{}", self.ended.as_deref().unwrap_or_default())
    }

    fn decode(text: &str) -> Option<UpkeepProgress> {
        let (line, ended) = text.split_once('\n').unwrap_or((text, ""));
        let [done, figures @ ..] = parse::<20>(line)?;
        Some(UpkeepProgress {
            is_done: done == 1,
            repair: figures[..9].try_into().ok()?,
            disks: figures[9..12].try_into().ok()?,
            space: figures[12..].try_into().ok()?,
            ended: (!ended.is_empty()).then(|| ended.into()),
        })
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn check<R: Reply + PartialEq + std::fmt::Debug>(reply: R, text: &str) {
        assert_eq!(reply.encode(), text);
        assert_eq!(R::decode(text), Some(reply));
        assert_eq!(R::decode("no numbers"), None);
    }

    #[test]
    fn each_reply_returns_from_its_text() {
        check(true, "1");
        check(Lsn(8), "8");
        check(NewSnapshot { lsn: Lsn(8), time: time_of(9), held: 10 }, "8 9 10");
        let clock = Clock::WentBack { by: Duration::from_micros(4), at: Lsn(5) };
        check(Backtrack { lsn: Lsn(1), time: time_of(2), clock, undo: Lsn(3) }, "1 2 3 4 5");
        let member =
            MemberInfo { pid: 7, tier: Some(1), address: "a".into(), bytes_behind: 2, seen: Lsn(8), stuck: None };
        check(vec![member], "7 1 2 97 seen=8\n");
        let cold = ColdHealth { wanted: Cold::TwoPlusFour, bytes_left: 4, fragment_bytes: 5, ..ColdHealth::default() };
        check(ColdProgress { is_done: true, cold, device_bytes: 6 }, "1 2 0 4 0 5 0 6");
        let progress =
            UpkeepProgress { is_done: false, repair: [1; 9], disks: [2; 3], space: [3; 7], ended: Some("why".into()) };
        check(progress, "0 1 1 1 1 1 1 1 1 1 2 2 2 3 3 3 3 3 3 3\nwhy");
    }
}
