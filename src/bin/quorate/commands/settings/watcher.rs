//! Tells a running process of changed settings, and gives the settings to new slots meanwhile.

use super::storage::is_uneven;
use super::{Settings, mend, read};
use crate::cli_error::CliError;
use crate::context::{Context, warn};
use crate::input::volume_path::VolumePath;
use quorate::ask_disk;
use quorate::backoff::Backoff;
use quorate::side_files::{METADATA, READ_MIN};
use rustix::event::{PollFd, PollFlags, Timespec, poll};
use rustix::fs::inotify::{self, CreateFlags, WatchFlags};
use std::io::{PipeReader, PipeWriter};
use std::mem::MaybeUninit;
use std::os::fd::OwnedFd;
use std::sync::Arc;
use std::thread::JoinHandle;
use std::time::{Duration, Instant};

/// The time between two checks without an event. No event reports a disk that is mounted over a directory.
const QUIET_MAX: Duration = Duration::from_secs(600);
/// The same if the kernel gives no watch, or the settings cannot be read.
const BLIND_MAX: Duration = Duration::from_secs(2);
/// A new slot gets the settings only once the writer has formatted it. The pause between two tries doubles from this one.
const MEND_MIN: Duration = Duration::from_millis(500);
/// The events of one change come within this time.
const SETTLING: Duration = Duration::from_millis(100);

/// The watch ends when this is dropped.
pub struct SettingsWatch {
    stop: Option<PipeWriter>,
    thread: Option<JoinHandle<()>>,
}

/// Calls `on_change` with the present settings, and then from another thread after each change.
pub fn watch(
    ctx: &Context,
    path: &VolumePath,
    mut on_change: impl FnMut(Settings) + Send + 'static,
) -> Result<SettingsWatch, CliError> {
    let failed = |e| CliError::new(format!("cannot watch the settings: {e}; raise `ulimit -n` and `ulimit -u`"));
    let (stopped, stop) = std::io::pipe().map_err(failed)?;
    let mut known = read(ctx, path)?;
    on_change(known.clone());
    let ctx = ctx.clone();
    let path = path.clone();
    let follow = move || {
        let events = inotify::init(CreateFlags::NONBLOCK | CreateFlags::CLOEXEC).ok().map(Arc::new);
        let mut problem = None;
        let mut backoff = Backoff::new(MEND_MIN, QUIET_MAX);
        loop {
            // The watches come first, so that no change is missed.
            let events = events.as_ref().filter(|events| add_watches(events, &path));
            mend(&ctx, &path);
            let settings = read(&ctx, &path).map_err(|e| e.message);
            let last_problem = std::mem::replace(&mut problem, settings.clone().err());
            match settings {
                Ok(settings) if settings != known => {
                    known = settings.clone();
                    on_change(settings);
                }
                Err(why) if problem != last_problem => warn(why),
                _ => (),
            }
            let timeout = if events.is_some() && problem.is_none() { QUIET_MAX } else { BLIND_MAX };
            let pause = if is_uneven(&path) {
                timeout.min(backoff.advance())
            } else {
                backoff.reset();
                timeout
            };
            if !wait(events.map(Arc::as_ref), &stopped, pause) {
                return;
            }
        }
    };
    let thread = std::thread::Builder::new().name("settings".into()).spawn(follow).map_err(failed)?;
    Ok(SettingsWatch { stop: Some(stop), thread: Some(thread) })
}

/// Watches the slots and the AZs as they are now. Returns whether each change touches a slot with a watch.
fn add_watches(events: &Arc<OwnedFd>, path: &VolumePath) -> bool {
    // A change of the settings touches the slots' directories.
    let flags =
        WatchFlags::CREATE | WatchFlags::MOVED_TO | WatchFlags::DELETE | WatchFlags::MOVE_SELF | WatchFlags::ATTRIB;
    let add = |slot: &&std::path::PathBuf| {
        let events = events.clone();
        let is_added = ask_disk(slot, move |slot| {
            // An AZ only tells of new slots. Without its watch they are found later.
            let _ = slot.parent().map(|az| inotify::add_watch(&*events, az, flags));
            inotify::add_watch(&*events, slot, flags).is_ok()
        });
        is_added == Some(true)
    };
    path.slots().iter().filter(add).count() >= READ_MIN
}

/// Waits until the settings may have changed. Returns false if the watch is to end.
fn wait(events: Option<&OwnedFd>, stopped: &PipeReader, timeout: Duration) -> bool {
    let mut deadline = Instant::now() + timeout;
    while let Some(left) = deadline.checked_duration_since(Instant::now()) {
        let mut waited = vec![PollFd::new(stopped, PollFlags::IN)];
        waited.extend(events.map(|events| PollFd::new(events, PollFlags::IN)));
        if poll(&mut waited, Timespec::try_from(left).ok().as_ref()).is_err() {
            std::thread::sleep(SETTLING);
        }
        if !waited[0].revents().is_empty() {
            return false;
        }
        if events.is_some_and(has_news) {
            deadline = deadline.min(Instant::now() + SETTLING);
        }
    }
    true
}

/// Takes all events. Those of segments and locks are no news.
fn has_news(events: &OwnedFd) -> bool {
    let mut buffer = [MaybeUninit::uninit(); 4096];
    let mut reader = inotify::Reader::new(events, &mut buffer);
    let mut has_news = false;
    while let Ok(event) = reader.next() {
        let name = event.file_name().map(|name| name.to_string_lossy());
        has_news |=
            name.is_none_or(|name| name == METADATA[0] || name.starts_with("epoch-") || name.starts_with("slot-"));
    }
    has_news
}

impl Drop for SettingsWatch {
    fn drop(&mut self) {
        self.stop = None;
        // The thread has printed its own panic.
        let _ = self.thread.take().map(JoinHandle::join);
    }
}
