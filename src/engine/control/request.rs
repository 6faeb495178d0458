//! A request to the writer. Its text is a name followed by its arguments, one per line.

use super::{micros, numbers};
use crate::base::cold::Cold;
use crate::base::lsn::{Lsn, Slot};
use crate::base::time::{micros_of, time_of};
use crate::engine::checkpoint::fork_pin::ForkPin;
use crate::engine::disk::control_socket::REKEY;
use crate::engine::format::backup_note::BackupNote;
use crate::error::ErrorKind;
use crate::error::refusal::Refusal;
use crate::health::status::STATUS;
use std::time::{Duration, SystemTime};
use uuid::Uuid;

/// A request to the writer. Most correspond to methods of `Volume`. The reply is `()` unless a variant says otherwise.
#[derive(Clone, PartialEq, Eq, Debug)]
pub(crate) enum Request {
    /// Asks for the conditions of a writer or standby. Reply: a `ProcessStatus` as a `String`.
    Status,
    /// Asks for the writer's metrics. Reply: `String`.
    Metrics,
    /// Lists the members. Reply: `Vec<MemberInfo>`.
    Members,
    /// Creates a snapshot. Reply: `NewSnapshot`.
    Snapshot {
        name: String,
    },
    DeleteSnapshot {
        name: String,
    },
    ForgetRewinds,
    /// Stops the writer's database server cleanly. The server restarts if the volume still accepts writes after `hold`.
    StopServer {
        hold: Duration,
    },
    SetWindow {
        time: Duration,
        bytes: u64,
    },
    /// Rewinds the volume. Reply: `Backtrack`.
    Backtrack {
        to: StateName,
    },
    /// Makes a reflink clone. Reply: the `Lsn` of the cloned state, or 0 if a reflink clone is not possible.
    ShareTo {
        at: Option<StateName>,
        paths: Vec<String>,
    },
    /// Retains a state for a fork. For a named fork, `data_key` is the number of the data key that the fork was created
    /// with.
    HoldFork {
        fork: ForkPin,
        at: Option<StateName>,
        data_key: Option<u32>,
    },
    ReleaseFork {
        id: Uuid,
    },
    /// Changes the keys. `message` is the new keyring, encrypted with the current one.
    Rekey {
        message: Vec<u8>,
    },
    /// Re-encrypts old log. Reply: a `bool` for whether it has finished.
    Reseal {
        timeout: Duration,
    },
    /// Asks the SQLite extension to close the volume. Reply: a `bool` for whether it did.
    LetGo {
        only_if_idle: bool,
    },
    /// Hands the volume over to a failover candidate. Reply: the new writer's epoch, as a `u64`.
    HandOver {
        to: Option<u32>,
        timeout: Duration,
    },
    Drill {
        time: Duration,
        slots: Vec<Slot>,
    },
    /// Delivers the newest backup note; `None` ends the backup. Reply: the `Lsn` at which the acknowledged commits end.
    Backup {
        note: Option<BackupNote>,
    },
    SetUpstream {
        url: String,
    },
    SetCold {
        cold: Cold,
    },
    /// Waits until the cold log below `to` has its chosen form. Reply: `ColdProgress`.
    WaitCold {
        timeout: Duration,
        to: Lsn,
    },
    Scrub {
        with_forks: bool,
    },
    /// Waits for repair to finish. Reply: `UpkeepProgress`.
    WaitRepaired {
        timeout: Duration,
        with_forks: bool,
    },
    /// Reclaims space. Reply: `UpkeepProgress`.
    Compact {
        timeout: Duration,
    },
    /// Switches synchronous commit on or off.
    SetCommitMode {
        bucket: String,
        lease: Option<Duration>,
        keep: Option<Duration>,
    },
    /// Switches synchronous commit off by force, without contacting the bucket.
    ForceAsynchronous,
    /// Makes an empty commit. Reply: a `bool` for whether it was acknowledged in time.
    Confirm {
        timeout: Duration,
    },
    /// Stops following the bucket. Only a standby accepts this request.
    StopFollowing,
}

/// Identifies a past state in a request to another process.
#[derive(Clone, PartialEq, Eq, Debug)]
pub(crate) enum StateName {
    Lsn(Lsn),
    Time(SystemTime),
    Snapshot(String),
}

/// The text that stands for an absent argument in a request.
const NONE: &str = "-";

/// Encodes a state's name as two arguments, its kind and its value. `None` stands for the newest state.
fn encode_state(state: Option<&StateName>) -> Vec<String> {
    match state {
        None => vec!["newest".into(), NONE.into()],
        Some(StateName::Lsn(lsn)) => vec!["lsn".into(), lsn.0.to_string()],
        Some(StateName::Time(time)) => vec!["time".into(), micros_of(*time).to_string()],
        Some(StateName::Snapshot(name)) => vec!["snapshot".into(), name.clone()],
    }
}

fn decode_state(kind: &str, value: &str) -> Option<Option<StateName>> {
    Some(match kind {
        "newest" => None,
        "lsn" => Some(StateName::Lsn(Lsn(value.parse().ok()?))),
        "time" => Some(StateName::Time(time_of(value.parse().ok()?))),
        "snapshot" => Some(StateName::Snapshot(value.into())),
        _ => return None,
    })
}

impl Request {
    /// Encodes the request as text. Fails if an argument contains a line feed.
    pub fn encode(&self) -> Result<String, Refusal> {
        let (name, arguments) = self.name_and_arguments();
        if arguments.iter().any(|argument| argument.contains('\n')) {
            return Err(Refusal::new(ErrorKind::Invalid, "a name must not contain control characters"));
        }
        Ok([vec![name.into()], arguments].concat().join("\n"))
    }

    fn name_and_arguments(&self) -> (&'static str, Vec<String>) {
        let time = |time: &Duration| micros(*time).to_string();
        match self {
            Self::Status => (STATUS, vec![]),
            Self::Metrics => ("metrics", vec![]),
            Self::Members => ("members", vec![]),
            Self::Snapshot { name } => ("snapshot", vec![name.clone()]),
            Self::DeleteSnapshot { name } => ("delete_snapshot", vec![name.clone()]),
            Self::ForgetRewinds => ("forget_rewinds", vec![]),
            Self::SetWindow { time: window, bytes } => ("set_window", vec![time(window), bytes.to_string()]),
            Self::Backtrack { to } => ("backtrack", encode_state(Some(to))),
            Self::ShareTo { at, paths } => ("share_to", [encode_state(at.as_ref()), paths.clone()].concat()),
            Self::HoldFork { fork, at, data_key } => {
                let data_key = data_key.map_or(NONE.into(), |number| number.to_string());
                ("hold_fork", [vec![fork.encode()], encode_state(at.as_ref()), vec![data_key]].concat())
            }
            Self::ReleaseFork { id } => ("release_fork", vec![id.to_string()]),
            Self::Rekey { message } => (REKEY, vec![numbers(message.iter().copied().map(u64::from))]),
            Self::Reseal { timeout } => ("reseal", vec![time(timeout)]),
            Self::LetGo { only_if_idle: true } => ("let_go", vec!["idle".into()]),
            Self::LetGo { only_if_idle: false } => ("let_go", vec![]),
            Self::HandOver { to, timeout } => {
                ("hand_over", vec![to.map_or(u64::MAX, u64::from).to_string(), time(timeout)])
            }
            Self::Drill { time: length, slots } => {
                ("drill", [time(length)].into_iter().chain(slots.iter().map(|slot| slot.0.to_string())).collect())
            }
            Self::Backup { note: None } => ("backup", vec![]),
            Self::Backup { note: Some(note) } => ("backup", note.encode().split('\n').map(String::from).collect()),
            Self::SetUpstream { url } => ("upstream", vec![url.clone()]),
            Self::SetCold { cold } => ("set_cold", vec![cold.to_string()]),
            Self::WaitCold { timeout, to } => ("wait_cold", vec![time(timeout), to.0.to_string()]),
            Self::Scrub { with_forks } => ("scrub", vec![with_forks.to_string()]),
            Self::WaitRepaired { timeout, with_forks } => {
                ("wait_repaired", vec![time(timeout), with_forks.to_string()])
            }
            Self::Compact { timeout } => ("compact", vec![time(timeout)]),
            Self::SetCommitMode { bucket, lease, keep } => {
                let [lease, keep] = [lease, keep].map(|value| value.as_ref().map_or(NONE.into(), time));
                ("set_commit_mode", vec![bucket.clone(), lease, keep])
            }
            Self::ForceAsynchronous => ("force_asynchronous", vec![]),
            Self::Confirm { timeout } => ("confirm", vec![time(timeout)]),
            Self::StopServer { hold } => ("stop_server", vec![time(hold)]),
            Self::StopFollowing => ("stop_following", vec![]),
        }
    }

    pub fn decode(text: &str) -> Result<Request, Refusal> {
        let lines: Vec<&str> = text.split('\n').collect();
        Request::of_lines(&lines)
            .ok_or_else(|| Refusal::new(ErrorKind::Other, format!("the request {:?} is malformed", lines[0])))
    }

    fn of_lines(lines: &[&str]) -> Option<Request> {
        let time = |micros: &str| micros.parse().ok().map(Duration::from_micros);
        Some(match *lines {
            [STATUS] => Self::Status,
            ["metrics"] => Self::Metrics,
            ["members"] => Self::Members,
            ["snapshot", name] => Self::Snapshot { name: name.into() },
            ["delete_snapshot", name] => Self::DeleteSnapshot { name: name.into() },
            ["forget_rewinds"] => Self::ForgetRewinds,
            ["set_window", window, bytes] => Self::SetWindow { time: time(window)?, bytes: bytes.parse().ok()? },
            ["backtrack", kind, to] => Self::Backtrack { to: decode_state(kind, to)?? },
            ["share_to", kind, at, ref paths @ ..] => {
                Self::ShareTo { at: decode_state(kind, at)?, paths: paths.iter().copied().map(String::from).collect() }
            }
            ["hold_fork", fork, kind, at, data_key] => {
                let fork = ForkPin::decode(fork)?;
                let data_key = if fork.name.is_some() { Some(data_key.parse().ok()?) } else { None };
                Self::HoldFork { fork, at: decode_state(kind, at)?, data_key }
            }
            ["release_fork", id] => Self::ReleaseFork { id: id.parse().ok()? },
            [REKEY, message] => Self::Rekey { message: parse_all(message.split(' '))? },
            ["reseal", timeout] => Self::Reseal { timeout: time(timeout)? },
            ["let_go"] => Self::LetGo { only_if_idle: false },
            ["let_go", "idle"] => Self::LetGo { only_if_idle: true },
            ["hand_over", to, timeout] => {
                Self::HandOver { to: to.parse::<u64>().ok()?.try_into().ok(), timeout: time(timeout)? }
            }
            ["drill", length, ref slots @ ..] => {
                let slots = parse_all(slots.iter().copied())?.into_iter().map(Slot).collect();
                Self::Drill { time: time(length)?, slots }
            }
            ["backup"] => Self::Backup { note: None },
            ["backup", ref note @ ..] => Self::Backup { note: Some(BackupNote::decode(&note.join("\n"))?) },
            ["upstream", url] => Self::SetUpstream { url: url.into() },
            ["set_cold", cold] => Self::SetCold { cold: cold.parse().ok()? },
            ["wait_cold", timeout, to] => Self::WaitCold { timeout: time(timeout)?, to: Lsn(to.parse().ok()?) },
            ["scrub", with_forks] => Self::Scrub { with_forks: with_forks.parse().ok()? },
            ["wait_repaired", timeout, with_forks] => {
                Self::WaitRepaired { timeout: time(timeout)?, with_forks: with_forks.parse().ok()? }
            }
            ["compact", timeout] => Self::Compact { timeout: time(timeout)? },
            ["set_commit_mode", bucket, lease, keep] => {
                let optional = |text| if text == NONE { Some(None) } else { time(text).map(Some) };
                Self::SetCommitMode { bucket: bucket.into(), lease: optional(lease)?, keep: optional(keep)? }
            }
            ["force_asynchronous"] => Self::ForceAsynchronous,
            ["confirm", timeout] => Self::Confirm { timeout: time(timeout)? },
            ["stop_server", hold] => Self::StopServer { hold: time(hold)? },
            ["stop_following"] => Self::StopFollowing,
            _ => return None,
        })
    }
}

fn parse_all<'a>(words: impl Iterator<Item = &'a str>) -> Option<Vec<u8>> {
    words.map(|word| word.parse().ok()).collect()
}

#[cfg(test)]
mod tests {
    use super::*;

    fn table() -> Vec<Request> {
        let timeout = Duration::from_millis(2);
        let id = Uuid::from_u128(1);
        let named = ForkPin { id, name: Some("trial".into()) };
        let scratch = ForkPin { id, name: None };
        let note = BackupNote { bucket: "b".into(), term: 3, ..BackupNote::default() };
        vec![
            Request::Status,
            Request::Metrics,
            Request::Members,
            Request::Snapshot { name: "a b".into() },
            Request::DeleteSnapshot { name: "a".into() },
            Request::ForgetRewinds,
            Request::SetWindow { time: timeout, bytes: 5 },
            Request::Backtrack { to: StateName::Lsn(Lsn(8)) },
            Request::Backtrack { to: StateName::Time(time_of(9)) },
            Request::ShareTo { at: None, paths: vec!["/a".into()] },
            Request::HoldFork { fork: named.clone(), at: Some(StateName::Snapshot("s".into())), data_key: Some(4) },
            Request::HoldFork { fork: scratch.clone(), at: None, data_key: None },
            Request::ReleaseFork { id },
            Request::Rekey { message: vec![0, 255] },
            Request::Reseal { timeout },
            Request::LetGo { only_if_idle: false },
            Request::LetGo { only_if_idle: true },
            Request::HandOver { to: Some(7), timeout },
            Request::HandOver { to: None, timeout },
            Request::Drill { time: timeout, slots: vec![Slot(0), Slot(5)] },
            Request::Backup { note: None },
            Request::Backup { note: Some(note) },
            Request::SetUpstream { url: "file:///b".into() },
            Request::SetCold { cold: Cold::TwoPlusFour },
            Request::WaitCold { timeout, to: Lsn(8) },
            Request::Scrub { with_forks: true },
            Request::WaitRepaired { timeout, with_forks: false },
            Request::Compact { timeout },
            Request::SetCommitMode { bucket: "b".into(), lease: Some(timeout), keep: None },
            Request::ForceAsynchronous,
            Request::Confirm { timeout },
            Request::StopServer { hold: timeout },
            Request::StopFollowing,
        ]
    }

    #[test]
    fn each_request_returns_from_its_text() {
        for request in table() {
            assert_eq!(Request::decode(&request.encode().unwrap()), Ok(request));
        }
    }

    #[test]
    fn a_part_of_a_text_is_refused_or_is_a_request_that_can_be_sent() {
        for text in table().iter().map(|request| request.encode().unwrap()) {
            for request in (0..text.len()).flat_map(|end| Request::decode(&text[..end])) {
                assert_eq!(Request::decode(&request.encode().unwrap()), Ok(request));
            }
        }
        assert!(Request::decode("scrub\nmore").is_err());
        assert_eq!(Request::Snapshot { name: "a\nb".into() }.encode().unwrap_err().kind, ErrorKind::Invalid);
    }
}
