//! The requests that a process may send to the one that has the volume open for writing. They come through that one's
//! door, and both sides of each are here.
//!
//! A request is the name of a method of [`Volume`] and its arguments, one a line. An answer is one line with numbers.

use crate::base::cold::Cold;
use crate::base::lsn::{Lsn, Slot};
use crate::base::states::{Backtrack, Clock, Moment, Snapshot};
use crate::base::time::{micros_of, time_of};
use crate::config::keys::Keys;
use crate::config::options::Options;
use crate::config::placement::Placement;
use crate::engine::checkpoint::fork_pin::ForkPin;
use crate::engine::disk::control_socket;
use crate::engine::disk::short_timeout::with_short_timeout;
use crate::engine::format::backup_note::BackupNote;
use crate::engine::format::member_message::{decode_stuck, encode_stuck};
use crate::engine::seal::keyring::Keyring;
use crate::engine::slot::lock_holder::{LockText, is_stopped};
use crate::engine::slot::locks;
use crate::engine::slot::placement::{Azs, each_az};
use crate::engine::writer::lifecycle::open::OpenVolume;
use crate::error::{AskError, OpenError};
use crate::health::members::MemberInfo;
use crate::health::{ColdHealth, Health, Holder};
use crate::volume::Volume;
use crate::volume::history::Point;
use crate::volume::reader::Reader;
use std::io::ErrorKind;
use std::os::unix::fs::MetadataExt;
use std::path::PathBuf;
use std::sync::{Arc, OnceLock, Weak};
use std::time::{Duration, Instant};

/// The most time that one request waits for repair or reclaiming, so that others get their turn.
const TURN: Duration = Duration::from_millis(500);
/// How long the other process may take to answer. A snapshot waits for a checkpoint, at most for `stall_max`.
const ANSWER_MAX: Duration = Duration::from_secs(120);
/// How long after it took its lock the other process may need to open its door. A request waits until then.
const OPENING_MAX: Duration = Duration::from_secs(10);
/// The pause between two looks for that door.
const LOOK_AGAIN: Duration = Duration::from_millis(20);

/// The only request that a standby takes.
pub(crate) const STOP_FOLLOWING: &str = "stop_following";

/// The address of a writer that closes the volume on request, unless a transaction uses it.
pub(crate) const LETS_GO: &str = "the SQLite extension";
/// Closes this process's volume of an epoch, and returns whether it has. With true, only one that has no connection.
pub(crate) static ON_LET_GO: OnceLock<fn(u64, bool) -> bool> = OnceLock::new();
/// How long such a writer may take to close the volume.
const LET_GO_MAX: Duration = Duration::from_secs(5);

/// The result of [`ask_to_let_go`].
#[derive(Clone, Copy, PartialEq, Eq)]
pub(crate) enum LetGo {
    /// No process has the volume now, as far as is known.
    Free,
    /// The extension keeps it: its process uses it, is stopped, or has left its lock to a child.
    Stays,
    OtherProgram,
}

/// The epoch and the text of the highest lock that is held, and an AZ that has it.
fn highest_lock(azs: &Azs) -> Option<(u64, Option<LockText>, PathBuf)> {
    let look = |az: &std::path::Path| locks::highest_in(az).map(|(epoch, text)| (epoch, text, az.to_path_buf()));
    let found = with_short_timeout(|| each_az(azs.present(), look)).0.into_iter().flatten().flatten();
    found.max_by_key(|(epoch, text, _)| (*epoch, text.is_some()))
}

/// Asks the SQLite extension in another process to close the volume. If `is_patient`, it waits for a transaction, too.
pub(crate) fn ask_to_let_go(at: &Placement, options: &Options, is_patient: bool) -> LetGo {
    let Ok(azs) = with_short_timeout(|| Azs::open(at, options.allow_volatile, options.allow_remote)) else {
        return LetGo::Free;
    };
    let (begun, most) = (Instant::now(), if is_patient { LET_GO_MAX } else { TURN / 2 });
    loop {
        let Some((epoch, text, az)) = highest_lock(&azs) else { return LetGo::Free };
        match text {
            Some(text) if text.address != LETS_GO => return LetGo::OtherProgram,
            None if begun.elapsed() >= TURN => return LetGo::OtherProgram,
            None => (),
            Some(_) => {
                let Some(holder) = with_short_timeout(|| locks::holder(&azs)).0 else { return LetGo::Free };
                if holder.inherited || is_stopped(holder.pid) || begun.elapsed() >= most {
                    return LetGo::Stays;
                }
                // Without an answer the process is opening the volume, closing it, or ending.
                match control_socket::ask(&az, epoch, "let_go", TURN) {
                    Ok(Err(_)) if begun.elapsed() >= TURN => return LetGo::OtherProgram,
                    Ok(Ok(has)) if has == "0" && begun.elapsed() >= TURN / if is_patient { 1 } else { 10 } => {
                        return LetGo::Stays;
                    }
                    Ok(Ok(has))
                        if has == "1" && !control_socket::is_in(&az, epoch) && locks::highest_in(&az).is_none() =>
                    {
                        return LetGo::Free;
                    }
                    _ => (),
                }
            }
        }
        std::thread::sleep(Duration::from_millis(2));
    }
}

/// Opens the volume for writing. A process that has it open only for SQLite's connections is asked to close it.
pub(super) fn open_after_asking(at: &Placement, options: &Options) -> Result<OpenVolume, OpenError> {
    let begun = Instant::now();
    loop {
        match OpenVolume::open(at, options, false) {
            Err(OpenError::Locked { .. })
                if begun.elapsed() < LET_GO_MAX && ask_to_let_go(at, options, true) == LetGo::Free => {}
            result => return result,
        }
    }
}

impl Volume {
    /// Has the SQLite extension close the volume if it keeps it open without a connection, and waits for that.
    #[doc(hidden)]
    pub fn end_lingering(at: &Placement, options: &Options) {
        let Ok(azs) = with_short_timeout(|| Azs::open(at, options.allow_volatile, options.allow_remote)) else {
            return;
        };
        let Some((epoch, Some(text), _)) = highest_lock(&azs) else { return };
        let works = |holder: Holder| holder.epoch == epoch && !holder.inherited && !is_stopped(holder.pid);
        let with_door = || azs.present().into_iter().flatten().find(|az| control_socket::is_in(az, epoch));
        let begun = Instant::now();
        // Without a door the process is opening the volume or closing it, or will never have one.
        let mut most = TURN;
        while text.address == LETS_GO
            && begun.elapsed() < most
            && with_short_timeout(|| locks::holder(&azs)).0.is_some_and(works)
        {
            if let Some(az) = with_door() {
                if control_socket::ask(az, epoch, "let_go\nidle", TURN).is_ok() || control_socket::is_in(az, epoch) {
                    return;
                }
                most = LET_GO_MAX;
            }
            std::thread::sleep(Duration::from_millis(2));
        }
    }
}

#[cfg(feature = "sqlite")]
impl Volume {
    /// Like [`Volume::open`], but it asks no process to close the volume.
    pub(crate) fn open_unless_held(at: &Placement, options: &Options) -> Result<Volume, OpenError> {
        Volume::opened_by(crate::health::event::Action::Opened, options, || OpenVolume::open(at, options, false))
    }

    /// Tells this writer from those of other epochs and volumes.
    pub(crate) fn writer_name(&self) -> String {
        format!("{} {}", self.handle.writer.geometry.volume, self.epoch())
    }

    pub(crate) fn epoch(&self) -> u64 {
        self.handle.writer.epoch
    }

    /// False once the volume has ended, or another process has taken over.
    pub(crate) fn is_still_writer(&self) -> bool {
        self.notice_successor();
        self.takes_writes()
    }

    /// Gives up the locks of a volume that has ended. Its views can still be read.
    pub(crate) fn retire(&self) {
        self.handle.retire();
    }

    /// Closes the volume, and leaves unused pages to the next writer.
    pub(crate) fn close_for_successor(&self) -> Result<(), crate::error::CloseError> {
        self.handle.writer.cleaner.free_step.lock().take();
        self.handle.close(TURN)
    }

    /// Has the volume end when a slot goes away, in place of making that slot anew.
    pub(crate) fn end_at_a_loss(&self, ends: bool) {
        self.handle.writer.replicator().ends_at_a_loss = ends;
    }

    /// The redo point of the last rewind.
    pub(crate) fn rewound_at(&self) -> Lsn {
        self.handle.writer.timeline.retention.lock().last_rewind()
    }
}

/// Answers a request. The handle does not keep the volume open.
pub(crate) fn answer(volume: &Weak<OpenVolume>, request: &str) -> Result<String, String> {
    let Some(handle) = volume.upgrade() else { return Err("the volume is closed: open it again".into()) };
    let volume = Volume { handle };
    let words: Vec<&str> = request.split('\n').collect();
    match words[..] {
        ["snapshot", name] => {
            let s = volume.snapshot(name).map_err(|e| e.to_string())?;
            Ok(numbers(&[s.lsn.0, micros_of(s.time), s.held]))
        }
        ["delete_snapshot", name] => volume.delete_snapshot(name).map(|()| String::new()).map_err(|e| e.to_string()),
        ["set_window", micros, bytes] => {
            let [micros, bytes] = parse(&[micros, bytes])?;
            let set = volume.set_window(Duration::from_micros(micros), bytes);
            set.map(|()| String::new()).map_err(|e| e.to_string())
        }
        ["backtrack", kind, to] => {
            let done = volume.backtrack(decode_point(kind, to)?).map_err(|e| e.to_string())?;
            let (by, at) = match done.clock {
                Clock::WentBack { by, at } => (by.as_micros() as u64, at.0),
                Clock::Steady => (0, 0),
            };
            Ok(numbers(&[done.lsn.0, micros_of(done.time), done.undo.0, by, at]))
        }
        ["share_to", kind, at, ref paths @ ..] => {
            // The AZs' owner may ask a process of root, and must not get files made with root's rights.
            let me = rustix::process::geteuid().as_raw();
            if volume.health().azs.iter().any(|az| az.path.metadata().is_ok_and(|az| az.uid() != me)) {
                return Ok(numbers(&[0]));
            }
            let view = if kind == "newest" { Ok(volume.view()) } else { volume.view_at(decode_point(kind, at)?) };
            let view = view.map_err(|e| e.to_string())?;
            match view.share_to(Placement::new(paths.to_vec()), &Options::default()).map_err(|e| e.to_string())? {
                Some(clone) => clone.close().map(|()| numbers(&[view.lsn().0])).map_err(|e| e.to_string()),
                None => Ok(numbers(&[0])),
            }
        }
        ["hold_fork", fork, kind, at, data_key] => {
            let fork = ForkPin::decode(fork).ok_or("the request names no fork")?;
            let at = (kind != "newest").then(|| decode_point(kind, at)).transpose()?;
            let data_key = fork.name.as_ref().map(|_| data_key.parse()).transpose();
            let data_key = data_key.map_err(|_| "the request names no data key")?;
            volume.hold_fork(fork, at, data_key).map(|()| String::new()).map_err(|e| e.to_string())
        }
        ["release_fork", id] => {
            let id = id.parse().map_err(|_| "the request names no fork")?;
            volume.handle.release_fork(id).map(|()| String::new()).map_err(|e| e.to_string())
        }
        ["rekey", message] => {
            volume.handle.writer.check_keys_may_change().map_err(|e| e.to_string())?;
            let (writer, message) =
                (&volume.handle.writer, message.split(' ').flat_map(str::parse).collect::<Vec<u8>>());
            let ring = Keyring::from_message(writer.geometry.log, &message, writer.key_store().ring().as_deref());
            let ring = ring.ok_or(
                "the request was not made with the volume's present key, or this process lacks the feature `encrypt`",
            )?;
            writer.rekey_to(&ring).map(|()| String::new()).map_err(|e| e.to_string())
        }
        ["reseal", micros] => {
            let [micros] = parse(&[micros])?;
            let done = volume.reseal(Duration::from_micros(micros).min(TURN));
            done.map(|done| numbers(&[done.into()])).map_err(|e| e.to_string())
        }
        ["let_go"] | ["let_go", "idle"] => {
            let epoch = volume.handle.writer.epoch;
            drop(volume);
            Ok(numbers(&[ON_LET_GO.get().is_some_and(|let_go| let_go(epoch, words.len() > 1)).into()]))
        }
        ["metrics"] => Ok(volume.health().prometheus()),
        ["members"] => Ok(volume.health().members.iter().map(encode_member).collect()),
        ["hand_over", pid, micros] => {
            let [pid, micros] = parse(&[pid, micros])?;
            let epoch = volume.handle.hand_over(pid.try_into().ok(), Duration::from_micros(micros));
            epoch.map(|epoch| numbers(&[epoch])).map_err(|e| e.to_string())
        }
        ["drill", micros, ref slots @ ..] => {
            let ([micros], slots) = (parse(&[micros])?, slots.iter().flat_map(|slot| slot.parse().map(Slot)));
            let begun = volume.drill(&slots.collect::<Vec<_>>(), Duration::from_micros(micros));
            begun.map(|()| String::new()).map_err(|e| e.to_string())
        }
        ["backup", ref lines @ ..] => {
            let (w, note) = (&volume.handle.writer, BackupNote::decode(&lines.join("\n")));
            let is_other = |note: &BackupNote| w.backup.note().is_some_and(|own| own.bucket != note.bucket);
            match &note {
                None if !lines.is_empty() => return Err("it cannot read the note: it runs another release".into()),
                _ if w.backup.has_shipper() && note.as_ref().is_none_or(|note| is_other(note) && !note.is_fenced) => {
                    return Err("it ships the log itself; open it without `Options::backup`".into());
                }
                _ => w.backup.set(w, note),
            }
            Ok(numbers(&[w.tickets.vdl().0]))
        }
        #[cfg(feature = "backup")]
        ["upstream", url] => {
            let set = crate::bucket::Bucket::url(url).and_then(|bucket| volume.set_upstream(bucket));
            set.map(|()| String::new()).map_err(|e| e.to_string())
        }
        ["set_cold", cold] => {
            let set = cold.parse().and_then(|cold| volume.set_cold(cold));
            set.map(|()| String::new()).map_err(|e| e.to_string())
        }
        ["wait_cold", micros, to] => {
            let [micros, to] = parse(&[micros, to])?;
            let w = &volume.handle.writer;
            let done = w.wait_cold(Lsn(to).min(w.appended()), Duration::from_micros(micros).min(TURN));
            let done = done.map_err(|e| e.to_string())?;
            let Health { cold, device_bytes, .. } = volume.health();
            let forms = [u8::from(done), cold.wanted.number(), cold.present.number()].map(u64::from);
            let bytes_left = w.bytes_to_code(Lsn(to));
            let bytes = [bytes_left, cold.copy_bytes, cold.fragment_bytes, cold.reserve_bytes, device_bytes];
            Ok(numbers(&[&forms[..], &bytes].concat()))
        }
        ["scrub"] => {
            volume.scrub();
            Ok(String::new())
        }
        ["wait_repaired", micros] => {
            let [micros] = parse(&[micros])?;
            let repaired = volume.wait_repaired(Duration::from_micros(micros).min(TURN));
            Ok(state(repaired, &volume.health()))
        }
        ["compact", micros] => {
            let [micros] = parse(&[micros])?;
            let compact = volume.compact(Duration::from_micros(micros).min(TURN));
            Ok(state(compact, &volume.health()))
        }
        _ => Err(format!("this process knows no request {:?}: it runs another release", words[0])),
    }
}

/// How repair and reclaiming stand: whether they are done, numbers, and on a line of its own why the volume has ended.
fn state(done: bool, health: &Health) -> String {
    let (r, s) = (&health.repair, &health.space);
    let unavailable = health.slots.iter().filter(|s| s.away.is_some()).map(|s| 1 << s.slot.0).sum::<u64>();
    let no_holes = health.slots.iter().filter(|s| s.punches_refused > 0).map(|s| 1 << s.slot.0).sum::<u64>();
    let left = r.left.map_or(u64::MAX, |left| left.as_secs());
    let repair = [r.bytes_left, r.bytes_done, r.bytes_per_second, left, r.mends, r.mended_bytes, r.superblocks_mended];
    let wrong = [r.differences, r.unmendable as u64, unavailable, no_holes, health.device_bytes];
    let space = [s.allocated, s.live, s.dead, s.pinned, s.moved, s.given_back, s.reserve];
    let all = [&[u64::from(done)], &repair[..], &wrong, &space].concat();
    format!("{}\n{}", numbers(&all), health.ended.as_deref().unwrap_or_default())
}

fn numbers(all: &[u64]) -> String {
    all.iter().map(u64::to_string).collect::<Vec<_>>().join(" ")
}

/// Reads exactly as many numbers as the caller wants.
fn parse<const N: usize>(words: &[&str]) -> Result<[u64; N], String> {
    let all: Result<Vec<u64>, _> = words.iter().map(|word| word.parse()).collect();
    all.ok().and_then(|all| all.try_into().ok()).ok_or_else(|| format!("{words:?} are not {N} numbers"))
}

/// One line of numbers, which end with the bytes of the address. Named words follow, which older releases pass over.
fn encode_member(member: &MemberInfo) -> String {
    let first = [member.pid.into(), member.tier.map_or(u64::MAX, u64::from), member.bytes_behind];
    let all = numbers(&first.into_iter().chain(member.address.bytes().map(u64::from)).collect::<Vec<_>>());
    let stuck = member.stuck.as_ref().map(|stuck| format!(" stuck={}", encode_stuck(stuck))).unwrap_or_default();
    format!("{all} seen={}{stuck}\n", member.seen.0)
}

fn decode_member(line: &str) -> MemberInfo {
    let all: Vec<u64> = line.split(' ').flat_map(str::parse).collect();
    let ([pid, tier, bytes_behind], address) = split(&all);
    let address = String::from_utf8_lossy(&address.iter().map(|byte| *byte as u8).collect::<Vec<_>>()).into();
    let named = |name| line.split(' ').find_map(|word| word.strip_prefix(name));
    let seen = named("seen=").and_then(|seen| seen.parse().ok()).map_or(Lsn::NONE, Lsn);
    let stuck = named("stuck=").and_then(decode_stuck);
    MemberInfo { pid: pid as u32, tier: tier.try_into().ok(), address, bytes_behind, seen, stuck }
}

fn encode_point(point: Point) -> (&'static str, String) {
    match point {
        Point::Lsn(lsn) => ("lsn", lsn.to_string()),
        Point::View(view) => ("lsn", view.lsn().to_string()),
        Point::Time(time) => ("time", micros_of(time).to_string()),
        Point::Snapshot(name) => ("snapshot", name),
    }
}

fn decode_point(kind: &str, to: &str) -> Result<Point, String> {
    let number = || parse(&[to]).map(|[number]| number);
    match kind {
        "lsn" => Ok(Point::Lsn(Lsn(number()?))),
        "time" => Ok(Point::Time(time_of(number()?))),
        "snapshot" => Ok(Point::Snapshot(to.into())),
        other => Err(format!("{other:?} is no kind of state")),
    }
}

/// The process that has a volume open for writing, seen from another process. It does what the methods of the same
/// names of [`Volume`] do there.
///
/// Only the user of that process and root may ask; if it runs as root, the volume's owner, too.
/// [`Options::door`](crate::Options::door) switches this off for the process that answers.
#[derive(Clone, Debug)]
pub struct RunningWriter {
    holder: Holder,
    azs: Vec<PathBuf>,
    /// The keys of the reader, and the identity of the log.
    keys: (Option<Arc<Keyring>>, uuid::Uuid),
}

impl Reader {
    /// The process that has the volume open for writing. None if there is none.
    ///
    /// ```
    /// # use quorate::{Options, Volume};
    /// # fn main() -> Result<(), Box<dyn std::error::Error>> {
    /// # let dir = tempfile::tempdir_in(env!("CARGO_MANIFEST_DIR"))?;
    /// let volume = Volume::create(dir.path(), &Options::default())?;
    /// // In another process:
    /// let reader = Volume::open_read_only(dir.path(), &Options::default())?;
    /// let writer = reader.running_writer().ok_or("nobody writes the volume")?;
    /// writer.snapshot("before the upgrade")?;
    /// assert_eq!(volume.snapshots()[0].name, "before the upgrade");
    /// # volume.close()?;
    /// # Ok(()) }
    /// ```
    pub fn running_writer(&self) -> Option<RunningWriter> {
        let health = self.inner.health();
        let azs = health.azs.into_iter().filter(|az| az.present).map(|az| az.path).collect();
        Some(RunningWriter { holder: health.holder?, azs, keys: self.inner.keys() })
    }
}

impl RunningWriter {
    /// Its process, and its epoch.
    pub fn holder(&self) -> Holder {
        self.holder
    }

    /// Its [`Options::address`], as its lock file tells it.
    pub fn address(&self) -> String {
        let lock = self.azs.iter().filter_map(|az| locks::highest_in(az)).find(|lock| lock.0 == self.holder.epoch);
        lock.and_then(|(_, text)| text).map(|text| text.address).unwrap_or_default()
    }

    /// Whether it holds the lock, and will never take a request.
    #[doc(hidden)]
    pub fn refuses_requests(&self) -> bool {
        let mut locks = self.azs.iter().filter_map(|az| locks::highest_in(az));
        self.holder.inherited
            || locks.any(|(epoch, text)| epoch == self.holder.epoch && text.is_some_and(|text| !text.door))
    }

    /// See [`Health::members`].
    ///
    /// # Errors
    /// [`AskError`].
    pub fn members(&self) -> Result<Vec<MemberInfo>, AskError> {
        Ok(self.ask(&["members"])?.lines().map(decode_member).collect())
    }

    /// See [`Health::prometheus`]. Waits for four seconds at most.
    ///
    /// # Errors
    /// [`AskError`].
    pub fn prometheus(&self) -> Result<String, AskError> {
        self.ask_within(&["metrics"], super::status::SILENT_AFTER)
    }

    /// See [`Volume::hand_over`]. `to` is the [`MemberInfo::pid`] of the heir, if it must be a certain one.
    ///
    /// # Errors
    /// [`AskError`].
    pub fn hand_over(&self, to: Option<u32>, most: Duration) -> Result<u64, AskError> {
        let (to, micros) = (to.map_or(u64::MAX, u64::from), most.min(ANSWER_MAX / 2).as_micros());
        self.ask_numbers(&["hand_over", &to.to_string(), &micros.to_string()]).map(|[epoch]| epoch)
    }

    /// See [`Volume::drill`].
    ///
    /// # Errors
    /// [`AskError`].
    pub fn drill(&self, slots: &[Slot], time: Duration) -> Result<(), AskError> {
        let first = ["drill".into(), u64::try_from(time.as_micros()).unwrap_or(u64::MAX).to_string()];
        let words: Vec<String> = first.into_iter().chain(slots.iter().map(Slot::to_string)).collect();
        self.ask(&words.iter().map(String::as_str).collect::<Vec<_>>()).map(drop)
    }

    /// See [`Volume::snapshot`].
    ///
    /// # Errors
    /// [`AskError`], as for all methods here.
    pub fn snapshot(&self, name: &str) -> Result<Snapshot, AskError> {
        let [lsn, time, held] = self.ask_numbers(&["snapshot", name])?;
        Ok(Snapshot { name: name.into(), lsn: Lsn(lsn), time: time_of(time), held })
    }

    /// See [`Volume::delete_snapshot`].
    ///
    /// # Errors
    /// [`AskError`].
    pub fn delete_snapshot(&self, name: &str) -> Result<(), AskError> {
        self.ask(&["delete_snapshot", name]).map(drop)
    }

    /// See [`Volume::set_window`].
    ///
    /// # Errors
    /// [`AskError`].
    pub fn set_window(&self, time: Duration, bytes: u64) -> Result<(), AskError> {
        let micros = u64::try_from(time.as_micros()).unwrap_or(u64::MAX);
        self.ask(&["set_window", &micros.to_string(), &bytes.to_string()]).map(drop)
    }

    /// See [`Volume::backtrack`]. A view of this process means nothing to the other one: its address is used.
    ///
    /// # Errors
    /// [`AskError`].
    pub fn backtrack(&self, to: impl Into<Point>) -> Result<Backtrack, AskError> {
        let (kind, to) = encode_point(to.into());
        let [lsn, time, undo, by, at] = self.ask_numbers(&["backtrack", kind, &to])?;
        let went_back = Clock::WentBack { by: Duration::from_micros(by), at: Lsn(at) };
        let clock = if by > 0 { went_back } else { Clock::Steady };
        let moment = Moment { lsn: Lsn(lsn), time: time_of(time), clock };
        Ok(Backtrack { lsn: moment.lsn, time: moment.time, clock: moment.clock, undo: Lsn(undo) })
    }

    /// Has the process call [`View::share_to`](crate::View::share_to) for a past state, or for the newest one, and
    /// close the clone. Returns the state's address. None if the pages would have to be copied, if the process does not
    /// own the volume's directories, or if a path is not one line of UTF-8.
    ///
    /// # Errors
    /// The process cannot be asked, or the call has failed there.
    pub fn share_to(&self, at: Option<Point>, to: &Placement) -> Result<Option<Lsn>, AskError> {
        let (kind, at) = at.map_or(("newest", "-".into()), encode_point);
        let text = |path| std::path::absolute(path).ok()?.to_str().filter(|p| !p.contains('\n')).map(String::from);
        let Some(paths) = to.paths().iter().map(text).collect::<Option<Vec<_>>>() else { return Ok(None) };
        let request: Vec<&str> = ["share_to", kind, &at].into_iter().chain(paths.iter().map(String::as_str)).collect();
        let [lsn] = self.ask_numbers(&request)?;
        Ok((lsn > 0).then_some(Lsn(lsn)))
    }

    /// Has the process pin a past state for a fork, or the newest one.
    pub(super) fn hold_fork(&self, fork: &ForkPin, at: Option<Point>, data_key: Option<u32>) -> Result<(), AskError> {
        let (kind, at) = at.map_or(("newest", "-".into()), encode_point);
        let data_key = data_key.map_or("-".into(), |number| number.to_string());
        self.ask(&["hold_fork", &fork.encode(), kind, &at, &data_key]).map(drop)
    }

    pub(super) fn release_fork(&self, id: uuid::Uuid) -> Result<(), AskError> {
        self.ask(&["release_fork", &id.to_string()]).map(drop)
    }

    /// See [`Volume::rekey`]. The reader must have been opened with a present key. The new keys stay in this process.
    ///
    /// # Errors
    /// [`AskError`].
    pub fn rekey(&self, keys: &Keys) -> Result<(), AskError> {
        let message = Keyring::new(self.keys.1, keys)?.to_message(self.keys.0.as_deref());
        self.ask(&["rekey", &numbers(&message.into_iter().map(u64::from).collect::<Vec<_>>())]).map(drop)
    }

    /// See [`Volume::reseal`]. Waits for half a second at most.
    ///
    /// # Errors
    /// [`AskError`].
    pub fn reseal(&self, most: Duration) -> Result<bool, AskError> {
        Ok(self.ask_numbers(&["reseal", &most.min(TURN).as_micros().to_string()])? == [1])
    }

    /// Has a process that keeps a standby stop following, so that another one can promote it. It gives up its lock soon
    /// after.
    ///
    /// # Errors
    /// [`AskError`].
    pub fn stop_following(&self) -> Result<(), AskError> {
        self.ask(&[STOP_FOLLOWING]).map(drop)
    }

    /// See [`Volume::scrub`].
    ///
    /// # Errors
    /// [`AskError`].
    pub fn scrub(&self) -> Result<(), AskError> {
        self.ask(&["scrub"]).map(drop)
    }

    /// See [`Volume::set_upstream`]. The other process opens the bucket, with its own credentials.
    ///
    /// # Errors
    /// [`AskError`].
    #[cfg(feature = "backup")]
    pub fn set_upstream(&self, url: &str) -> Result<(), AskError> {
        self.ask(&["upstream", url]).map(drop)
    }

    /// See [`Volume::wait_repaired`]. Waits for half a second at most, and enters into `health` how repair stands
    /// there.
    ///
    /// # Errors
    /// [`AskError`].
    pub fn wait_repaired(&self, most: Duration, health: &mut Health) -> Result<bool, AskError> {
        self.ask_state("wait_repaired", most, health)
    }

    /// See [`Volume::compact`]. Works for half a second at most, and enters into `health` how the space stands there.
    ///
    /// # Errors
    /// [`AskError`].
    pub fn compact(&self, most: Duration, health: &mut Health) -> Result<bool, AskError> {
        self.ask_state("compact", most, health)
    }

    /// See [`Volume::set_cold`].
    ///
    /// # Errors
    /// [`AskError`].
    pub fn set_cold(&self, cold: Cold) -> Result<(), AskError> {
        self.ask(&["set_cold", &cold.to_string()]).map(drop)
    }

    /// See [`Volume::wait_cold`]; it is for the log below `health.tail`. Waits for half a second at most, and enters
    /// the progress into `health`. Its `bytes_left` leaves out later log.
    ///
    /// # Errors
    /// [`AskError`].
    pub fn wait_cold(&self, most: Duration, health: &mut Health) -> Result<bool, AskError> {
        let request = ["wait_cold", &most.min(TURN).as_micros().to_string(), &health.tail.to_string()];
        let [done, wanted, present, bytes_left, copy_bytes, fragment_bytes, reserve_bytes, all] =
            self.ask_numbers(&request)?;
        let [wanted, present] = [wanted, present].map(|number| Cold::from_number(number).unwrap_or_default());
        health.cold =
            ColdHealth { wanted, present, bytes_left, trouble: None, copy_bytes, fragment_bytes, reserve_bytes };
        health.device_bytes = all;
        Ok(done == 1)
    }

    fn ask_state(&self, request: &str, most: Duration, health: &mut Health) -> Result<bool, AskError> {
        let text = self.ask(&[request, &most.min(TURN).as_micros().to_string()])?;
        let (all, ended) = text.split_once('\n').unwrap_or((&text, ""));
        let all: [u64; 20] = self.numbers(all)?;
        let (r, s) = (&mut health.repair, &mut health.space);
        let ([done, bytes_left, bytes_done, rate, left, mends, mended_bytes], rest) = split(&all);
        (r.bytes_left, r.bytes_done, r.bytes_per_second) = (bytes_left, bytes_done, rate);
        r.left = (left < u64::MAX).then(|| Duration::from_secs(left));
        (r.mends, r.mended_bytes) = (mends, mended_bytes);
        let ([superblocks_mended, differences, unmendable, unavailable, no_holes, device_bytes], rest) = split(rest);
        (r.superblocks_mended, r.differences, r.unmendable) = (superblocks_mended, differences, unmendable as usize);
        let ([allocated, live, dead, pinned, moved, given_back, reserve], _) = split(rest);
        (s.allocated, s.live, s.dead, s.pinned) = (allocated, live, dead, pinned);
        (s.moved, s.given_back, s.reserve) = (moved, given_back, reserve);
        for slot in &mut health.slots {
            let is_in = |set: u64| set & 1 << slot.slot.0 != 0;
            slot.away = is_in(unavailable).then(|| slot.away.unwrap_or(crate::Away::Absent));
            slot.punches_refused = u64::from(is_in(no_holes));
        }
        health.device_bytes = device_bytes;
        health.ended = (!ended.is_empty()).then(|| ended.into());
        Ok(done == 1)
    }

    fn ask_numbers<const N: usize>(&self, request: &[&str]) -> Result<[u64; N], AskError> {
        self.numbers(&self.ask(request)?)
    }

    fn numbers<const N: usize>(&self, text: &str) -> Result<[u64; N], AskError> {
        parse(&text.split(' ').collect::<Vec<_>>()).map_err(|why| AskError::Refused { pid: self.holder.pid, why })
    }

    fn ask(&self, request: &[&str]) -> Result<String, AskError> {
        self.ask_within(request, ANSWER_MAX)
    }

    /// Asks through the first door that opens. Waits for the door of a process that is still opening the volume.
    fn ask_within(&self, request: &[&str], most: Duration) -> Result<String, AskError> {
        let pid = self.holder.pid;
        if request.iter().any(|word| word.contains('\n')) {
            return Err(AskError::Refused { pid, why: "a name must not have control characters".into() });
        }
        if is_stopped(pid) {
            return Err(AskError::Stopped { pid });
        }
        let (begun, epoch) = (Instant::now(), self.holder.epoch);
        for tries in 0.. {
            let opening = self.azs.iter().filter_map(|az| locks::promised_door(az, epoch)).min();
            for az in &self.azs {
                let answer = control_socket::ask(az, epoch, &request.join("\n"), most);
                // There is no door in this AZ, or nobody behind it.
                let is_shut =
                    |e: &std::io::Error| matches!(e.kind(), ErrorKind::NotFound | ErrorKind::ConnectionRefused);
                if !answer.as_ref().is_err_and(is_shut) {
                    let answer = answer.map_err(|source| AskError::Io { pid, source })?;
                    return answer.map_err(|why| AskError::Refused { pid, why });
                }
            }
            // The clock that tells the lock's age may jump, so the time of this call is limited as well.
            match opening {
                Some(age) if age < OPENING_MAX && begun.elapsed() < OPENING_MAX.min(most) => {
                    std::thread::sleep(LOOK_AGAIN)
                }
                _ if tries > 0 => return Err(AskError::Opening { pid }),
                _ => break,
            }
        }
        Err(AskError::NoDoor { pid })
    }
}

/// The first numbers, and the rest.
fn split<const N: usize>(all: &[u64]) -> ([u64; N], &[u64]) {
    let (first, rest) = all.split_at(N.min(all.len()));
    (first.try_into().unwrap_or([0; N]), rest)
}

/// Opens the volume's door.
pub(crate) fn open_door(volume: &Arc<OpenVolume>) {
    let weak = Arc::downgrade(volume);
    volume.open_door(move |request| answer(&weak, request));
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::engine::disk::control_socket::ControlServer;
    use crate::engine::slot::locks::Locks;
    use crate::engine::slot::placement::Azs;
    use std::fs::File;
    use std::time::SystemTime;

    #[test]
    fn a_request_waits_for_a_process_that_is_still_opening_the_volume() {
        let temp = tempfile::tempdir_in(env!("CARGO_MANIFEST_DIR")).unwrap();
        let azs = Azs::create(&Placement::from(temp.path()), false, false, false).unwrap();
        let asks = |epoch| {
            let holder = Holder { pid: std::process::id(), epoch, inherited: false };
            RunningWriter { holder, azs: azs.paths.to_vec(), keys: Default::default() }.scrub()
        };
        let (_opening, _) = Locks::take(&azs, 7, true, "").unwrap();
        let az = azs.paths[1].clone();
        let opens = std::thread::spawn(move || {
            crate::waits::let_time_pass(Duration::from_millis(100));
            ControlServer::open(
                vec![control_socket::listen(&az, 7, 0o600).unwrap()],
                |_| Ok(String::new()),
                |_, _| Ok(()),
            )
            .unwrap()
        });
        asks(7).unwrap();
        drop(opens.join().unwrap());

        // No door comes: none was promised, the process has had the time, the clock went back, or the lock is free.
        let (without_door, _) = Locks::take(&azs, 8, false, "").unwrap();
        assert!(matches!(asks(8), Err(AskError::NoDoor { .. })));
        let now = SystemTime::now();
        for time in [now - Duration::from_secs(60), now + Duration::from_secs(60)] {
            for az in &azs.paths {
                File::options().write(true).open(az.join("lock-7")).unwrap().set_modified(time).unwrap();
            }
            assert!(matches!(asks(7), Err(AskError::NoDoor { .. })));
        }
        drop(without_door);
        assert!(matches!(asks(8), Err(AskError::NoDoor { .. })));
    }
}
