//! Reports the changes of directories, by inotify.

use crate::os::{DirectoryChange, Interest};
use rustix::event::{PollFd, PollFlags};
use rustix::fs::inotify::{self, CreateFlags, ReadFlags, WatchFlags};
use rustix::io::{Errno, retry_on_intr};
use std::io;
use std::mem::MaybeUninit;
use std::os::fd::{AsFd, BorrowedFd, OwnedFd};
use std::path::Path;

/// Whether a change can be read before the call that made it returns.
pub const IS_IMMEDIATE: bool = true;

/// Events that report the end of a watched directory.
const DIRECTORY_GONE: ReadFlags =
    ReadFlags::DELETE_SELF.union(ReadFlags::MOVE_SELF).union(ReadFlags::IGNORED).union(ReadFlags::UNMOUNT);

pub struct Watcher(OwnedFd);

impl Watcher {
    /// An error if the kernel has no instance to give.
    pub fn new() -> io::Result<Watcher> {
        Ok(Watcher(inotify::init(CreateFlags::NONBLOCK | CreateFlags::CLOEXEC)?))
    }

    /// Watches a directory, and returns the number of its watch. None if it is not there. An error if the kernel has no
    /// watch to give.
    pub fn add(&self, directory: &Path, interest: Interest) -> io::Result<Option<i32>> {
        let gone = WatchFlags::DELETE_SELF | WatchFlags::MOVE_SELF | WatchFlags::ONLYDIR;
        let removals = gone | WatchFlags::DELETE | WatchFlags::MOVED_FROM;
        let entries = WatchFlags::CREATE | WatchFlags::DELETE | WatchFlags::MOVED_TO;
        let flags = match interest {
            Interest::Itself => gone | WatchFlags::MASK_ADD,
            Interest::Removals => removals,
            Interest::Names => removals | entries | WatchFlags::CLOSE_WRITE | WatchFlags::ATTRIB,
            Interest::Entries => entries,
            Interest::EntriesAndWrites => entries | WatchFlags::CLOSE_WRITE,
        };
        match inotify::add_watch(&self.0, directory, flags) {
            Err(e @ (Errno::NOSPC | Errno::NOMEM)) => Err(e.into()),
            other => Ok(other.ok()),
        }
    }

    /// Passes the changes since the last call to `f`. It touches no disk.
    pub fn read(&self, mut f: impl FnMut(DirectoryChange<'_>)) {
        let mut buffer = [MaybeUninit::uninit(); 4096];
        let mut reader = inotify::Reader::new(&self.0, &mut buffer);
        loop {
            match reader.next() {
                Ok(event) => f(change_of(&event)),
                Err(Errno::AGAIN) => return,
                Err(Errno::INTR) => (),
                Err(_) => return f(DirectoryChange::Overflow),
            }
        }
    }

    /// Waits until there are changes. False if `stop` became readable first, or the wait failed.
    pub fn wait(&self, stop: impl AsFd) -> bool {
        let mut both = [PollFd::new(&stop, PollFlags::IN), PollFd::new(&self.0, PollFlags::IN)];
        retry_on_intr(|| rustix::event::poll(&mut both, None)).is_ok() && both[0].revents().is_empty()
    }

    /// A descriptor that is readable while there are changes. None if only [`Watcher::wait`] finds them.
    pub fn descriptor(&self) -> Option<BorrowedFd<'_>> {
        Some(self.0.as_fd())
    }
}

fn change_of<'a>(event: &'a inotify::Event<'_>) -> DirectoryChange<'a> {
    let name = event.file_name().and_then(|name| name.to_str().ok()).unwrap_or_default();
    match event.events() {
        flags if flags.contains(ReadFlags::QUEUE_OVERFLOW) => DirectoryChange::Overflow,
        flags if flags.intersects(DIRECTORY_GONE) => DirectoryChange::Gone(event.wd()),
        flags if flags.intersects(ReadFlags::DELETE | ReadFlags::MOVED_FROM) => {
            DirectoryChange::Removed(event.wd(), name)
        }
        flags if flags.contains(ReadFlags::MOVED_TO) => DirectoryChange::RenamedTo(event.wd(), name),
        flags if flags.contains(ReadFlags::CLOSE_WRITE) => DirectoryChange::Closed(event.wd(), name),
        flags if flags.contains(ReadFlags::ATTRIB) => DirectoryChange::AttributesSet(event.wd(), name),
        _ => DirectoryChange::Added(event.wd(), name),
    }
}
