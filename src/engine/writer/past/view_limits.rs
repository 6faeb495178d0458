//! Revokes views that are too old, and the oldest ones while views keep too much memory or space.

use crate::base::time::NEVER;
use crate::engine::page::views::ReadPoint;
use crate::engine::writer::Writer;
use arc_swap::ArcSwapOption;
use std::any::Any;
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};
use std::time::Duration;

/// The longest time for which readers share a view, or a hundredth of the age at which views are revoked.
const SHARED_MAX: Duration = Duration::from_millis(100);

/// A view that readers share while it is the newest durable one, in the form that they have given it.
pub(crate) struct SharedView {
    pub since: Duration,
    pub view: ReadPoint,
    pub state: Box<dyn Any + Send + Sync>,
}

/// Whether views have to be watched.
#[derive(Default)]
pub(crate) struct ViewLimits {
    /// Views were taken: the background thread wakes when one may have been kept for too long.
    pub taken: AtomicBool,
    pub shared: ArcSwapOption<SharedView>,
}

impl ViewLimits {
    /// The shared view must not keep log from being freed once its readers have ended.
    pub fn drop_shared(&self) {
        if self.shared.load().is_some() {
            self.shared.store(None);
        }
    }

    /// Ends views that passed a limit. Returns how long until the next one is too old.
    pub fn enforce(&self, w: &Writer, now: Duration) -> Option<Duration> {
        let most = SHARED_MAX.min(w.options.view_time / 100);
        let shared = self.shared.load().as_ref().map(|shared| (shared.since + most).saturating_sub(now));
        if shared == Some(Duration::ZERO) {
            self.drop_shared();
        }
        shared.filter(|left| !left.is_zero()).into_iter().chain(self.revoke(w, now)).min()
    }

    fn revoke(&self, w: &Writer, now: Duration) -> Option<Duration> {
        if !self.taken.load(Ordering::SeqCst) {
            return None;
        }
        // A view that is taken from now on is not too old before this time has passed.
        let in_time = Some(w.options.view_time).filter(|time| *time < NEVER);
        let views = w.reads.views.lock().oldest();
        if views.is_empty() {
            return in_time;
        }
        let (old, views): (Vec<_>, Vec<_>) =
            views.into_iter().partition(|view| now.saturating_sub(view.since()) >= w.options.view_time);
        old.iter().for_each(|view| w.reads.revoke(view));
        // One view at a time: only the next turn shows how much log this one kept.
        if w.cleaner.state.lock().held_by_views() > w.options.view_bytes
            && let Some(oldest) = views.first()
        {
            w.reads.revoke(oldest);
        }
        let map = w.reads.pages.map();
        let mut seen: Vec<*const crate::engine::page::overlay::Layer> = vec![Arc::as_ptr(&map.current)];
        seen.extend(map.frozen.as_ref().map(Arc::as_ptr));
        let mut held = 0;
        // Newest first, so that the oldest views are beyond the limit.
        for view in views.iter().rev() {
            let Some(layers) = view.map() else { continue };
            for layer in layers.frozen.iter().chain([&layers.current]) {
                if !seen.contains(&Arc::as_ptr(layer)) {
                    seen.push(Arc::as_ptr(layer));
                    held += layer.bytes();
                }
            }
            if held > w.options.overlay_bytes {
                w.reads.revoke(view);
            }
        }
        // Old versions that only views need make the current layer grow.
        if map.current.bytes() > 2 * w.options.overlay_bytes
            && let Some(oldest) = views.first()
        {
            w.reads.revoke(oldest);
        }
        let oldest = views.iter().map(|view| view.since()).min();
        in_time.map(|time| oldest.map_or(time, |oldest| (oldest + time).saturating_sub(now)))
    }
}
