//! The messages between a member and the writer. Each is a word and numbers on one line, and then free text.

use crate::base::lsn::Lsn;
use crate::base::time::{micros_of, time_of};
use crate::engine::quorum::epochs::{EpochEntry, EpochHistory};
use crate::error::{Stuck, StuckKind};
use uuid::Uuid;

/// How many of the newest epochs a `Welcome` lists.
const EPOCHS: usize = 64;
/// The maximum length of the cause that a stuck member sends, in bytes.
const CAUSE_MAX: usize = 1000;
const STUCK_KINDS: [(StuckKind, &str); 3] =
    [(StuckKind::LockedOut, "locked"), (StuckKind::Diverged, "diverged"), (StuckKind::Unreadable, "unreadable")];

/// Encodes why a member is stuck as one word: the kind, time, LSN and hex-encoded cause, separated by colons.
pub fn encode_stuck(stuck: &Stuck) -> String {
    let kind = STUCK_KINDS.iter().find(|(kind, _)| *kind == stuck.kind).map_or("", |(_, word)| word);
    let cause: String = stuck.cause.bytes().take(CAUSE_MAX).map(|byte| format!("{byte:02x}")).collect();
    format!("{kind}:{}:{}:{cause}", micros_of(stuck.since), stuck.seen.0)
}

pub fn decode_stuck(word: &str) -> Option<Stuck> {
    let [kind, since, seen, cause] = word.split(':').collect::<Vec<_>>()[..] else { return None };
    let kind = STUCK_KINDS.iter().find(|(_, word)| *word == kind).map_or(StuckKind::Unreadable, |(kind, _)| *kind);
    let byte = |digits| u8::from_str_radix(str::from_utf8(digits).ok()?, 16).ok();
    let cause: Vec<u8> = cause.as_bytes().chunks(2).take(CAUSE_MAX).map(byte).collect::<Option<_>>()?;
    let cause = String::from_utf8_lossy(&cause).into();
    Some(Stuck { kind, since: time_of(since.parse().ok()?), seen: Lsn(seen.parse().ok()?), cause })
}

#[derive(Clone, PartialEq, Eq, Debug)]
pub enum MemberMessage {
    /// A member's first message.
    Hello {
        volume: Uuid,
        tier: Option<u8>,
        address: String,
    },
    /// The writer's answer to `Hello`, sent with the file descriptor of the shared log tail.
    Welcome(EpochHistory),
    /// The redo point of the oldest page table that the member still reads, and the newest state that the member has
    /// seen.
    Hold {
        redo: Lsn,
        seen: Lsn,
        /// Why the member is stuck. It is sent as the message's free text.
        stuck: Option<Stuck>,
    },
    /// The member has read a bad copy of the record at this address.
    BadCopy(Lsn),
    /// Asks the other side for a `Pong`. A member catches up before it answers.
    Ping,
    Pong,
    /// A failover candidate promises to send [`Leaves`](Self::Leaves) before it exits, and to send some message within
    /// this many microseconds.
    Stays(u64),
    Leaves,
    /// Tells a failover candidate to take over as the writer. It is allowed to claim the volume until this wall clock
    /// time, in microseconds.
    Take(u64),
    /// The failover candidate has opened this epoch.
    Took(u64),
    /// The failover candidate could not open the volume.
    Failed(String),
}

impl MemberMessage {
    pub fn encode(&self) -> String {
        match self {
            Self::Hello { volume, tier, address } => {
                let (high, low) = volume.as_u64_pair();
                format!("hello {high} {low} {}\n{address}", tier.unwrap_or(u8::MAX))
            }
            Self::Welcome(history) => {
                let newest = history.entries().iter().rev().take(EPOCHS).rev();
                newest.fold("welcome".into(), |text, e| format!("{text} {} {} {}", e.epoch, e.begin.0, e.end.0))
            }
            Self::Hold { redo, seen, stuck: None } => format!("hold {} {}", redo.0, seen.0),
            Self::Hold { redo, seen, stuck: Some(stuck) } => {
                format!("hold {} {}\n{}", redo.0, seen.0, encode_stuck(stuck))
            }
            Self::BadCopy(lsn) => format!("bad {}", lsn.0),
            Self::Ping => "ping".into(),
            Self::Pong => "pong".into(),
            Self::Stays(micros) => format!("stays {micros}"),
            Self::Leaves => "leaves".into(),
            Self::Take(until) => format!("take {until}"),
            Self::Took(epoch) => format!("took {epoch}"),
            Self::Failed(why) => format!("failed\n{why}"),
        }
    }

    pub fn decode(message: &str) -> Option<MemberMessage> {
        let (line, text) = message.split_once('\n').unwrap_or((message, ""));
        let mut words = line.split(' ');
        let word = words.next()?;
        let numbers = words.map(|n| n.parse().ok()).collect::<Option<Vec<u64>>>()?;
        Some(match (word, &numbers[..]) {
            ("hello", &[high, low, tier]) if text.len() <= crate::config::options::ADDRESS_MAX => {
                let tier = u8::try_from(tier).ok().filter(|tier| *tier != u8::MAX);
                Self::Hello { volume: Uuid::from_u64_pair(high, low), tier, address: text.into() }
            }
            ("welcome", all) => {
                let entry = |&[epoch, begin, end]: &[u64; 3]| EpochEntry { epoch, begin: Lsn(begin), end: Lsn(end) };
                Self::Welcome(EpochHistory::from_entries(all.as_chunks().0.iter().map(entry).collect()).ok()?)
            }
            ("hold", &[redo, seen]) => Self::Hold { redo: Lsn(redo), seen: Lsn(seen), stuck: decode_stuck(text) },
            ("bad", &[lsn]) => Self::BadCopy(Lsn(lsn)),
            ("stays", &[micros]) => Self::Stays(micros),
            ("leaves", []) => Self::Leaves,
            ("ping", []) => Self::Ping,
            ("pong", []) => Self::Pong,
            ("take", &[until]) => Self::Take(until),
            ("took", &[epoch]) => Self::Took(epoch),
            ("failed", []) => Self::Failed(text.into()),
            _ => return None,
        })
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn messages_keep_their_text_and_others_are_refused() {
        let all = "hello 7 8 255\na b\nc|hello 7 8 0\n|welcome 1 4096 18446744073709551615|hold 1 2|bad 9|ping|pong";
        let more = "take 5|took 6|failed\nwhy|hold 1 2\nlocked:7:2:c3a40a|stays 7|leaves";
        for text in all.split('|').chain(more.split('|')) {
            assert_eq!(MemberMessage::decode(text).unwrap().encode(), text);
        }
        for text in ["", "hello 2 7 8 0\n", "welcome", "hold 1", "bad -1", "ping 1"] {
            assert_eq!(MemberMessage::decode(text), None, "{text}");
        }
    }
}
