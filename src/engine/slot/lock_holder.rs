//! The text of a lock file, which identifies the process that took the lock: its PID, epoch, boot ID and PID namespace.
//! More words may follow on the line, and unknown words are ignored. The process's address, if it has one, starts on
//! the second line.
//!
//! A PID alone is not enough. In a container it names another process, and a lock can outlive its process in a child
//! that was forked while the volume was open.

use crate::health::Holder;
use crate::os::process;
use std::fs::Metadata;

/// The process that took a lock, according to the text in its file.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(crate) struct LockText {
    pid: u32,
    boot: String,
    /// The PID namespace. Empty in the locks of older releases.
    namespace: String,
    /// True if the lock's holder accepts requests on its control socket as soon as it has opened the volume.
    pub takes_requests: bool,
    /// True if no earlier process has a write in flight, and this process keeps a record lock on the lock file until
    /// its own writes have ended.
    pub quiet: bool,
    /// True if the lock's holder rewrites the first block of a SQLite file in each SQLite commit, which earlier
    /// releases do not do.
    pub marks: bool,
    pub address: String,
}

/// The word in a lock file that sets [`LockText::takes_requests`].
const TAKES_REQUESTS: &str = "door";
/// The word in a lock file that sets [`LockText::quiet`].
const QUIET: &str = "quiet";
/// The word in a lock file that sets [`LockText::marks`].
const MARKS: &str = "marks";

impl LockText {
    /// The lock text for this process.
    pub fn own() -> LockText {
        LockText {
            pid: std::process::id(),
            boot: process::boot(),
            namespace: process::namespace(),
            takes_requests: false,
            quiet: false,
            marks: true,
            address: String::new(),
        }
    }

    pub fn encode(&self, epoch: u64) -> String {
        let words = [(self.takes_requests, TAKES_REQUESTS), (self.marks, MARKS), (self.quiet, QUIET)];
        let words: String = words.iter().filter(|(is_set, _)| *is_set).map(|(_, word)| format!(" {word}")).collect();
        let line = format!("{} {epoch} {} {}{words}\n", self.pid, self.boot, self.namespace);
        if self.address.is_empty() { line } else { format!("{line}{}\n", self.address) }
    }

    pub fn decode(text: &str) -> Option<LockText> {
        let mut words = text.lines().next()?.split(' ');
        let pid = words.next()?.parse().ok()?;
        let boot = words.nth(1).unwrap_or_default();
        let namespace = words.next().unwrap_or_default();
        let words: Vec<&str> = words.collect();
        let takes_requests = words.contains(&TAKES_REQUESTS);
        let quiet = words.contains(&QUIET);
        let address = text.split_once('\n').and_then(|(_, rest)| rest.strip_suffix('\n')).unwrap_or_default().into();
        Some(LockText {
            pid,
            boot: boot.into(),
            namespace: namespace.into(),
            takes_requests,
            quiet,
            marks: words.contains(&MARKS),
            address,
        })
    }

    /// Whether the PID belongs to the same boot and namespace as `own`, as far as the text shows.
    fn is_of(&self, own: &LockText) -> HolderOrigin {
        if self.boot != own.boot {
            HolderOrigin::Elsewhere
        } else if self.namespace.is_empty() {
            HolderOrigin::Unknown
        } else if self.namespace == own.namespace {
            HolderOrigin::Here
        } else {
            HolderOrigin::Elsewhere
        }
    }
}

/// Where the process that took a lock runs.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum HolderOrigin {
    Here,
    /// The lock's holder runs in another container, or on another machine.
    Elsewhere,
    /// The lock file was written by an older release, which recorded no PID namespace.
    Unknown,
}

/// Identifies the holder of a held lock from the text in its file. The PID is 0 unless that process is alive and in
/// this namespace.
pub(crate) fn parse_holder(epoch: u64, text: &str, lock: &Metadata) -> Holder {
    let unnamed = Holder { pid: 0, epoch, inherited: false };
    let Some(text) = LockText::decode(text) else { return unnamed };
    let origin = text.is_of(&LockText::own());
    if origin == HolderOrigin::Elsewhere {
        return unnamed;
    }
    let name = format!("lock-{epoch}");
    match process::has_open(text.pid, &name, lock) {
        Some(true) => Holder { pid: text.pid, ..unnamed },
        // Trust the PID in the lock file if that process's open files cannot be listed, for example because it belongs
        // to another user.
        None if origin == HolderOrigin::Here => Holder { pid: text.pid, ..unnamed },
        Some(false) if origin == HolderOrigin::Here => match process::holder_of(&name, lock) {
            None if process::is_exiting(text.pid) => Holder { pid: text.pid, ..unnamed },
            child => Holder { pid: child.unwrap_or(0), epoch, inherited: true },
        },
        _ => unnamed,
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use std::fs;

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
        for (takes_requests, quiet) in [(true, false), (false, true), (true, true)] {
            let text = LockText { takes_requests, quiet, ..own.clone() };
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
        if cfg!(quorate_posix) {
            // The files of a process are not known there.
            return;
        }
        file.lock().unwrap();
        assert_eq!(holder(&LockText { pid: ended.id(), ..own.clone() }), named(own.pid, true));
        // An older release does not tell the namespace. A process that shows the open lock is the holder all the same.
        assert_eq!(holder(&LockText { namespace: String::new(), ..own.clone() }), named(own.pid, false));
        assert_eq!(holder(&LockText { pid: ended.id(), namespace: String::new(), ..own }), named(0, false));
    }
}
