//! The text of a lock file, which identifies the process that took the lock: its PID, epoch, boot ID and PID namespace.
//! More words may follow on the line, and unknown words are ignored. The process's address, if it has one, starts on
//! the second line.
//!
//! A PID alone is not enough. In a container it names another process, and a lock can outlive its process in a child
//! that was forked while the volume was open.

use crate::base::lsn::format::PROTOCOL;
use crate::health::Holder;
use crate::os::process;
use std::fs::Metadata;

/// The process that took a lock, according to the text in its file.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(crate) struct LockText {
    pid: u32,
    boot: String,
    /// The PID namespace.
    namespace: String,
    /// True if the lock's holder accepts requests of this release's protocol on its control socket, as soon as
    /// it has opened the volume.
    pub takes_requests: bool,
    /// True if no earlier process has a write in flight, and this process keeps a record lock on the lock file until
    /// its own writes have ended.
    pub quiet: bool,
    pub address: String,
}

/// The word in a lock file that sets [`LockText::takes_requests`].
fn socket_word() -> String {
    format!("door-{PROTOCOL}")
}

/// The word in a lock file that sets [`LockText::quiet`].
const QUIET: &str = "quiet";

impl LockText {
    /// The lock text for this process.
    pub fn own() -> LockText {
        LockText {
            pid: std::process::id(),
            boot: process::boot(),
            namespace: process::namespace(),
            takes_requests: false,
            quiet: false,
            address: String::new(),
        }
    }

    pub fn encode(&self, epoch: u64) -> String {
        let words = [(self.takes_requests, socket_word()), (self.quiet, QUIET.into())];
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
        let takes_requests = words.contains(&socket_word().as_str());
        let quiet = words.contains(&QUIET);
        let address = text.split_once('\n').and_then(|(_, rest)| rest.strip_suffix('\n')).unwrap_or_default().into();
        Some(LockText { pid, boot: boot.into(), namespace: namespace.into(), takes_requests, quiet, address })
    }
}

/// Identifies the holder of a held lock from the text in its file. The PID is 0 unless that process is alive and in
/// this namespace.
pub(crate) fn parse_holder(epoch: u64, text: &str, lock: &Metadata) -> Holder {
    let unnamed = Holder { pid: 0, epoch, inherited: false };
    let Some(text) = LockText::decode(text) else { return unnamed };
    let own = LockText::own();
    // The holder runs on another machine, or in another container.
    if text.boot != own.boot || text.namespace != own.namespace {
        return unnamed;
    }
    let name = format!("lock-{epoch}");
    match process::has_open(text.pid, &name, lock) {
        Some(true) => Holder { pid: text.pid, ..unnamed },
        // Trust the PID in the lock file if that process's open files cannot be listed, for example because it belongs
        // to another user.
        None => Holder { pid: text.pid, ..unnamed },
        Some(false) => match process::holder_of(&name, lock) {
            None if process::is_exiting(text.pid) => Holder { pid: text.pid, ..unnamed },
            child => Holder { pid: child.unwrap_or(0), epoch, inherited: true },
        },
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
        for other in ["door", &format!("door-{}", PROTOCOL + 1)] {
            assert!(!LockText::decode(&format!("12 7 boot 99 {other}\n")).unwrap().takes_requests);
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
    }
}
