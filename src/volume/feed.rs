//! Lets a thread follow a volume by receiving its durable states one after the other.

use crate::base::lsn::Lsn;
use crate::engine::member::Membership;
use crate::engine::writer::Writer;
use crate::error::{FollowError, HistoryError, ReadError, WriteError};
use crate::volume::Volume;
use crate::volume::history::{Point, find_state};
use crate::volume::member::{News, view_at};
use crate::volume::view::View;
use std::pin::Pin;
use std::sync::Arc;
use std::task::{Context, Waker};
use std::time::Duration;

/// A source of a volume's durable states. A feed keeps neither the volume open nor the membership alive.
pub(crate) enum Feed {
    Writer(Arc<Writer>),
    Member(Arc<Membership>),
}

/// Why a `Feed`, which follows the volume's durable states, will get no later state.
pub(crate) enum FeedEnd {
    Writer(WriteError),
    Member(FollowError),
}

impl Volume {
    pub(crate) fn feed(&self) -> Feed {
        Feed::Writer(self.handle.writer.clone())
    }
}

impl Feed {
    /// Fails in a forked child process.
    pub fn check_here(&self) -> Result<(), ReadError> {
        match self {
            Feed::Writer(writer) => writer.reads.check_here(),
            Feed::Member(member) => member.follower.reads.check_here(),
        }
    }

    pub fn volume(&self) -> uuid::Uuid {
        match self {
            Feed::Writer(writer) => writer.geometry.volume,
            Feed::Member(member) => member.follower.reads.pages.reader.volume(),
        }
    }

    /// How long a view may stay open before it is revoked.
    pub fn view_time(&self) -> Duration {
        match self {
            Feed::Writer(writer) => writer.options.view_time,
            Feed::Member(member) => member.options.view_time,
        }
    }

    /// Fails if no later state can come.
    pub fn check_live(&self) -> Result<(), FeedEnd> {
        match self {
            Feed::Writer(writer) => writer.check_open().map_err(FeedEnd::Writer),
            Feed::Member(member) => member.known().map(drop).map_err(FeedEnd::Member),
        }
    }

    /// The newest durable state.
    pub fn newest(&self) -> View {
        match self {
            Feed::Writer(writer) => View::new(writer.view()),
            Feed::Member(member) => View::new(member.view().0),
        }
    }

    /// A past state.
    pub fn at(&self, point: &Point) -> Result<View, HistoryError> {
        match self {
            Feed::Writer(writer) => Ok(View::new(writer.views.view_of(|finder| find_state(finder, point))?.0)),
            Feed::Member(member) => view_at(member, point),
        }
    }

    /// Reopens a view that this member took while it was the writer, if the member has since closed the volume. The
    /// pages have not moved, so the member can still read them.
    pub fn after_close(&self, view: &View) -> Option<View> {
        let Feed::Member(member) = self else { return None };
        let index = view.state().layers()?;
        if view.state().reads().check_open().is_ok() {
            return None;
        }
        Some(View::new(member.follower.reads.view_of(index, view.lsn(), member.now())))
    }

    /// Calls `sleep`, unless there is a state above `after` or the feed has ended. If either happens during the sleep,
    /// `waker` is woken. Returns whether `sleep` was called.
    pub fn sleep(&self, after: Lsn, waker: &Waker, sleep: impl FnOnce()) -> bool {
        let next = Lsn(after.0.saturating_add(1));
        match self {
            Feed::Writer(writer) => {
                let key = writer.notices.register(writer, next, waker.clone());
                let sleeps = writer.tickets.vdl() < next && !writer.tickets.is_over();
                if sleeps {
                    sleep();
                }
                if let Some(key) = key {
                    writer.notices.forget(key);
                }
                sleeps
            }
            Feed::Member(member) => {
                let mut news = News::new(member.clone(), after);
                let sleeps = Pin::new(&mut news).poll(&mut Context::from_waker(waker)).is_pending();
                if sleeps {
                    sleep();
                }
                sleeps
            }
        }
    }
}
