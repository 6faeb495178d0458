//! The text of a lock file, which names the process that took the lock: its number, its epoch, the boot, and the
//! namespace that its number belongs to. Words may follow on the line; unknown ones do not matter. The process's address
//! follows from the second line on, if it has one.
//!
//! A number alone tells little: in a container the same number means another process, and a lock outlives its process in
//! a child that was forked while the volume was open.

use crate::health::Holder;
use std::ffi::OsString;
use std::fs::{self, Metadata};
use std::os::unix::fs::MetadataExt;
use std::path::{Path, PathBuf};

/// The process that took a lock, according to the text in its file.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(crate) struct LockText {
    pid: u32,
    boot: String,
    /// Empty in locks of older releases.
    namespace: String,
    /// The process takes requests as soon as it has opened the volume.
    pub door: bool,
    /// No write of an earlier process is in flight, and a record lock on this file covers those of this one.
    pub quiet: bool,
    /// Each commit of SQLite gives the first block of its file a new version.
    pub marks: bool,
    pub address: String,
}

/// The word for [`LockText::door`].
const DOOR: &str = "door";
/// The word for [`LockText::quiet`].
const QUIET: &str = "quiet";
/// The word for [`LockText::marks`].
const MARKS: &str = "marks";

impl LockText {
    /// This process.
    pub fn own() -> LockText {
        let boot = fs::read_to_string("/proc/sys/kernel/random/boot_id").unwrap_or_default();
        // A link to `pid:[4026531836]`.
        let link = fs::read_link("/proc/self/ns/pid").unwrap_or_default();
        let namespace = link.to_string_lossy().chars().filter(char::is_ascii_digit).collect();
        LockText {
            pid: std::process::id(),
            boot: boot.trim().into(),
            namespace,
            door: false,
            quiet: false,
            marks: true,
            address: String::new(),
        }
    }

    pub fn encode(&self, epoch: u64) -> String {
        let words = [(self.door, DOOR), (self.marks, MARKS), (self.quiet, QUIET)];
        let words: String = words.iter().filter(|(said, _)| *said).map(|(_, word)| format!(" {word}")).collect();
        let line = format!("{} {epoch} {} {}{words}\n", self.pid, self.boot, self.namespace);
        if self.address.is_empty() { line } else { format!("{line}{}\n", self.address) }
    }

    pub fn decode(text: &str) -> Option<LockText> {
        let mut words = text.lines().next()?.split(' ');
        let pid = words.next()?.parse().ok()?;
        let (boot, namespace) = (words.nth(1).unwrap_or_default(), words.next().unwrap_or_default());
        let words: Vec<&str> = words.collect();
        let (door, quiet) = (words.contains(&DOOR), words.contains(&QUIET));
        let address = text.split_once('\n').and_then(|(_, rest)| rest.strip_suffix('\n')).unwrap_or_default().into();
        Some(LockText {
            pid,
            boot: boot.into(),
            namespace: namespace.into(),
            door,
            quiet,
            marks: words.contains(&MARKS),
            address,
        })
    }

    /// Whether the number names a process here, as far as the text tells.
    fn is_of(&self, own: &LockText) -> HolderOrigin {
        match self.boot == own.boot {
            true if self.namespace.is_empty() => HolderOrigin::Unknown,
            true if self.namespace == own.namespace => HolderOrigin::Here,
            _ => HolderOrigin::Elsewhere,
        }
    }
}

/// Where the process lives that took a lock.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum HolderOrigin {
    Here,
    /// In another container, or on another machine.
    Elsewhere,
    /// The text is of a release that did not tell.
    Unknown,
}

/// The holder of a lock that is held, by the text in its file. Its number is 0 unless that process lives and is of this
/// namespace.
pub(crate) fn parse_holder(epoch: u64, text: &str, lock: &Metadata) -> Holder {
    let unnamed = Holder { pid: 0, epoch, inherited: false };
    let Some(text) = LockText::decode(text) else { return unnamed };
    let origin = text.is_of(&LockText::own());
    if origin == HolderOrigin::Elsewhere {
        return unnamed;
    }
    let name = format!("lock-{epoch}");
    match has_open(text.pid, &name, lock) {
        Some(true) => Holder { pid: text.pid, ..unnamed },
        // Another user's process does not show its files.
        None if origin == HolderOrigin::Here => Holder { pid: text.pid, ..unnamed },
        Some(false) if origin == HolderOrigin::Here => {
            let processes = fs::read_dir("/proc").into_iter().flatten().flatten();
            let mut pids = processes.filter_map(|p| p.file_name().to_str()?.parse().ok());
            match pids.find(|pid| holds(*pid, &name, lock)) {
                None if is_exiting(&stat_of(text.pid)) => Holder { pid: text.pid, ..unnamed },
                child => Holder { pid: child.unwrap_or(0), epoch, inherited: true },
            }
        }
        _ => unnamed,
    }
}

/// Whether the process lives and has the lock file open, beside the caller's own descriptor, by which it asks. None if it
/// lives and does not show its files.
pub(super) fn has_open(pid: u32, name: &str, lock: &Metadata) -> Option<bool> {
    let own = usize::from(pid == std::process::id());
    match descriptors(pid, name, lock) {
        Some(mut descriptors) => Some(descriptors.nth(own).is_some()),
        None => (!directory_of(pid).exists()).then_some(false),
    }
}

/// Whether the process holds the lock. One that only asks for the holder has the file open, too.
fn holds(pid: u32, name: &str, lock: &Metadata) -> bool {
    let is_exclusive = |line: &str| line.starts_with("lock:") && line.contains("FLOCK") && line.contains("WRITE");
    descriptors(pid, name, lock).into_iter().flatten().any(|number| {
        let info = fs::read_to_string(directory_of(pid).join("fdinfo").join(number));
        info.is_ok_and(|info| info.lines().any(is_exclusive))
    })
}

/// The numbers of a process's descriptors of the lock file. None if it does not show its files.
fn descriptors(pid: u32, name: &str, lock: &Metadata) -> Option<impl Iterator<Item = OsString>> {
    let files = fs::read_dir(directory_of(pid).join("fd")).ok()?;
    let is_lock = move |path: &Path| {
        // The name is compared first, because asking for a file on a disk that hangs would hang.
        fs::read_link(path).is_ok_and(|to| to.ends_with(name))
            && fs::metadata(path).is_ok_and(|file| (file.dev(), file.ino()) == (lock.dev(), lock.ino()))
    };
    Some(files.flatten().filter(move |file| is_lock(&file.path())).map(|file| file.file_name()))
}

fn directory_of(pid: u32) -> PathBuf {
    Path::new("/proc").join(pid.to_string())
}

/// The fields of `/proc/PID/stat` from the state on. Empty if there is no such process.
fn stat_of(pid: u32) -> String {
    // The state follows the program's name, which is in parentheses and may contain some.
    let stat = fs::read_to_string(directory_of(pid).join("stat")).unwrap_or_default();
    stat.rsplit_once(") ").map(|(_, rest)| rest.into()).unwrap_or_default()
}

/// Whether a process has begun to exit, and has not finished. It shows no files then, but holds its locks until its last
/// thread has ended.
fn is_exiting(stat: &str) -> bool {
    const FLAGS: usize = 6;
    const THREADS: usize = 17;
    const PF_EXITING: u64 = 4;
    let number = |field| stat.split(' ').nth(field).and_then(|text| text.parse::<u64>().ok()).unwrap_or(0);
    number(FLAGS) & PF_EXITING != 0 && (!stat.starts_with('Z') || number(THREADS) > 1)
}

/// Whether a signal or a debugger has stopped the process.
pub(crate) fn is_stopped(pid: u32) -> bool {
    stat_of(pid).starts_with(['T', 't'])
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_process_is_exiting_until_its_last_thread_has_ended() {
        let table = [
            ('S', 0x40_0100, 9, false),
            ('R', 0x40_050C, 1, true),
            ('Z', 0x40_850C, 2, true),
            ('Z', 0x40_850C, 1, false),
        ];
        for (state, flags, threads, expected) in table {
            let stat = format!("{state} 1 70 70 0 -1 {flags} 85 0 0 0 3 1 0 0 20 0 {threads} 0 4711");
            assert_eq!(is_exiting(&stat), expected, "{stat}");
        }
        assert!(!is_exiting(""));
    }

    #[test]
    fn a_lock_names_its_process_only_if_that_lives_here() {
        let temp = tempfile::tempdir_in(env!("CARGO_MANIFEST_DIR")).unwrap();
        let path = temp.path().join("lock-7");
        let file = fs::File::create(&path).unwrap();
        let _asks = fs::File::open(&path).unwrap();
        let (own, lock) = (LockText::own(), file.metadata().unwrap());
        let holder = |text: &LockText| parse_holder(7, &text.encode(7), &lock);
        let named = |pid, inherited| Holder { pid, epoch: 7, inherited };
        assert_eq!(LockText::decode(&own.encode(7)), Some(own.clone()));
        assert_eq!(LockText::decode("12 7 boot 99 /an address/of more words\n").unwrap().namespace, "99");
        for (door, quiet) in [(true, false), (false, true), (true, true)] {
            let text = LockText { door, quiet, ..own.clone() };
            assert_eq!(LockText::decode(&text.encode(7)), Some(text));
        }
        assert_eq!(holder(&own), named(own.pid, false));
        // The same number in another container, and after a restart of the machine.
        assert_eq!(holder(&LockText { namespace: "1".into(), ..own.clone() }), named(0, false));
        assert_eq!(holder(&LockText { boot: "another".into(), ..own.clone() }), named(0, false));
        // A process that has ended. This one is named only once it holds the lock, as a forked child would.
        let mut ended = std::process::Command::new("true").spawn().unwrap();
        ended.wait().unwrap();
        assert_eq!(holder(&LockText { pid: ended.id(), ..own.clone() }), named(0, true));
        file.lock().unwrap();
        assert_eq!(holder(&LockText { pid: ended.id(), ..own.clone() }), named(own.pid, true));
        // An older release does not tell the namespace. A process that shows the open lock is the holder all the same.
        assert_eq!(holder(&LockText { namespace: String::new(), ..own.clone() }), named(own.pid, false));
        assert_eq!(holder(&LockText { pid: ended.id(), namespace: String::new(), ..own }), named(0, false));
    }
}
