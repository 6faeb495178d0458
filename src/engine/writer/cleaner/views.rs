//! Makes views of the present state and of past ones. Revokes views that are too old, and the oldest ones while views
//! keep too much memory or space.

use crate::base::locks::Mutex;
use crate::base::lsn::Lsn;
use crate::base::states::Moment;
use crate::base::time::NEVER;
use crate::engine::log::buffer::AppendGuard;
use crate::engine::page::views::ReadPoint;
use crate::engine::snapshots::find::{FoundState, StateFinder};
use crate::engine::writer::append::Appender;
use crate::engine::writer::cleaner::state::CleanerState;
use crate::engine::writer::past::timeline::Timeline;
use crate::engine::writer::shared::WriterCore;
use crate::error::HistoryError;
use arc_swap::ArcSwapOption;
use std::any::Any;
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};
use std::time::Duration;

/// The longest time for which readers share one view. If a hundredth of `view_time` is shorter, that applies instead.
const SHARED_MAX: Duration = Duration::from_millis(100);

/// Selects the state that a shared view shows. A shared view serves several readers at once.
#[derive(Clone, Copy)]
pub(crate) enum SharedViewState {
    Durable,
    /// The newest published state, which may not be durable yet.
    Newest,
}

/// A view that readers share until there is a newer state, with the data that they have derived from it.
pub(crate) struct SharedView {
    pub since: Duration,
    pub view: ReadPoint,
    pub state: Box<dyn Any + Send + Sync>,
}

/// The views of a writer, and their limits.
pub(crate) struct WriterViews {
    core: Arc<WriterCore>,
    timeline: Arc<Timeline>,
    cleaner_state: Arc<Mutex<CleanerState>>,
    /// Whether any view was ever opened. If so, the background thread wakes up to check whether one has been open for
    /// too long.
    taken: AtomicBool,
    /// The shared view for each [`SharedViewState`].
    shared: [ArcSwapOption<SharedView>; 2],
}

impl WriterViews {
    pub fn new(core: Arc<WriterCore>, timeline: Arc<Timeline>, cleaner_state: Arc<Mutex<CleanerState>>) -> WriterViews {
        WriterViews { core, timeline, cleaner_state, taken: AtomicBool::new(false), shared: Default::default() }
    }

    /// Pins the newest durable state.
    pub fn view(&self) -> ReadPoint {
        self.pin(|append| append.vdl())
    }

    /// Pins the newest state in the log buffer, which may not be durable yet. Once the volume has ended, this pins the
    /// durable state instead.
    pub fn newest(&self, appender: &Appender) -> ReadPoint {
        self.pin(|append| {
            if self.core.tickets.is_over() {
                return append.vdl();
            }
            // If the volume ends after this check, the new view is still revoked, because revoking also takes the
            // append lock.
            appender.appended().min(self.core.log_buffer.published())
        })
    }

    /// Pins the state that ends at the address that the closure `at` returns. The closure runs under the append lock.
    fn pin(&self, at: impl FnOnce(&AppendGuard<'_>) -> Lsn) -> ReadPoint {
        let now = self.core.clock.now();
        if !self.core.reads.is_here() {
            // In a forked child process, return a view whose reads fail with `Forked`.
            return self.core.reads.view_at(Lsn::NONE, now);
        }
        // Under the append lock no version is dropped between reading the address and pinning it.
        let append = self.core.log_buffer.lock();
        let view = self.core.reads.view_at(self.timeline.cap(at(&append)), now);
        drop(append);
        // Wake the background thread when the first view is opened, so that it starts to enforce the limits on views.
        if !self.taken.swap(true, Ordering::SeqCst) {
            self.core.background.wake_now();
        }
        view
    }

    /// Calls `look` with a `StateFinder` for past states, and keeps the log that they need from being freed meanwhile.
    pub fn with_state_finder<R>(
        &self,
        look: impl FnOnce(&StateFinder<'_>, u64) -> Result<R, HistoryError>,
    ) -> Result<R, HistoryError> {
        self.core.reads.check_open()?;
        // This view keeps log from being freed until the closure `look` has returned.
        let held = self.view();
        let (past, generation, durable) = {
            let append = self.core.log_buffer.lock();
            // Hold the append lock, so that no rewind falls between reading the retained states, the page index's
            // generation and VDL.
            let durable = self.timeline.cap(append.vdl());
            (self.timeline.retention().clone(), self.core.reads.pages.map().generation, durable)
        };
        let history = self.core.reads.pages.reader.history();
        let found = look(
            &StateFinder {
                reader: &self.core.reads.pages.reader,
                history: &history,
                past: &past,
                durable,
                unsettled: None,
            },
            generation,
        );
        drop(held);
        found
    }

    /// Finds a past state.
    pub fn find(
        &self,
        find: impl FnOnce(&StateFinder<'_>) -> Result<FoundState, HistoryError>,
    ) -> Result<FoundState, HistoryError> {
        self.with_state_finder(|finder, _| find(finder))
    }

    /// A view of a past state.
    pub fn view_of(
        &self,
        find: impl FnOnce(&StateFinder<'_>) -> Result<FoundState, HistoryError>,
    ) -> Result<(ReadPoint, Moment), HistoryError> {
        self.with_state_finder(|finder, generation| {
            let found = find(finder)?;
            let map = Arc::new(finder.map(&found, generation)?);
            let view = self.core.reads.view_of(map, found.moment.lsn, self.core.clock.now());
            Ok((view, found.moment))
        })
    }

    /// The view that readers share.
    #[inline]
    pub fn shared(&self, of: SharedViewState) -> arc_swap::Guard<Option<Arc<SharedView>>> {
        self.shared[of as usize].load()
    }

    /// Makes this the view that readers share from now on.
    pub fn share(&self, of: SharedViewState, view: SharedView) {
        if self.shared[of as usize].swap(Some(Arc::new(view))).is_none() {
            self.core.background.wake();
        }
    }

    /// Drops the views that readers share, so that these views do not keep log from being freed after their readers
    /// have finished.
    pub fn drop_shared(&self) {
        for shared in &self.shared {
            if shared.load().is_some() {
                shared.store(None);
            }
        }
    }

    /// Ends views that passed a limit. Returns how long until the next one is too old.
    pub fn enforce(&self, now: Duration) -> Option<Duration> {
        let shared_max = SHARED_MAX.min(self.core.options.view_time / 100);
        let since = self.shared.iter().filter_map(|shared| shared.load().as_ref().map(|shared| shared.since)).min();
        let shared = since.map(|since| (since + shared_max).saturating_sub(now));
        if shared == Some(Duration::ZERO) {
            self.drop_shared();
        }
        shared.filter(|left| !left.is_zero()).into_iter().chain(self.revoke(now)).min()
    }

    fn revoke(&self, now: Duration) -> Option<Duration> {
        if !self.taken.load(Ordering::SeqCst) {
            return None;
        }
        // Check again after `view_time` at the latest: a view that is opened from now on cannot expire sooner.
        let in_time = Some(self.core.options.view_time).filter(|time| *time < NEVER);
        let views = self.core.reads.views.lock().oldest();
        if views.is_empty() {
            return in_time;
        }
        let (old, views): (Vec<_>, Vec<_>) =
            views.into_iter().partition(|view| now.saturating_sub(view.since()) >= self.core.options.view_time);
        for view in &old {
            self.core.reads.revoke(view);
        }
        // Revoke only one view at a time, because how much log that releases is known only after the cleaner has run
        // again.
        if self.cleaner_state.lock().held_by_views() > self.core.options.view_bytes
            && let Some(oldest) = views.first()
        {
            self.core.reads.revoke(oldest);
        }
        let map = self.core.reads.pages.map();
        let mut seen: Vec<*const crate::engine::page::overlay::Layer> = vec![Arc::as_ptr(&map.current)];
        seen.extend(map.frozen.as_ref().map(Arc::as_ptr));
        let mut held = 0;
        // Add up the views' memory from the newest to the oldest, so that the oldest views are the ones that exceed the
        // limit.
        for view in views.iter().rev() {
            let Some(layers) = view.map() else { continue };
            for layer in layers.frozen.iter().chain([&layers.current]) {
                if !seen.contains(&Arc::as_ptr(layer)) {
                    seen.push(Arc::as_ptr(layer));
                    held += layer.bytes();
                }
            }
            if held > self.core.options.overlay_bytes {
                self.core.reads.revoke(view);
            }
        }
        // The overlay's current layer grows if it must keep old page versions for views, so revoke the oldest view if
        // the layer is too large.
        if map.current.bytes() > 2 * self.core.options.overlay_bytes
            && let Some(oldest) = views.first()
        {
            self.core.reads.revoke(oldest);
        }
        let oldest = views.iter().map(|view| view.since()).min();
        in_time.map(|time| oldest.map_or(time, |oldest| (oldest + time).saturating_sub(now)))
    }
}
