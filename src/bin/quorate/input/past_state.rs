//! Finds the past state that a user names. If there is none, the error tells which there are.

use crate::cli_error::CliError;
use crate::input::restore_point;
use crate::output::render;
use quorate::{Clock, HistoryError, Lsn, Moment, PastCheckpoint, Point, Reader, Snapshot, View, Volume};
use std::time::{Duration, SystemTime};

/// The states of a volume that is open for reading or for writing.
pub trait States {
    fn snapshots(&self) -> Vec<Snapshot>;
    fn checkpoints(&self) -> Vec<PastCheckpoint>;
    fn find(&self, point: Point) -> Result<Moment, HistoryError>;
    fn newest(&self) -> View;
    fn view_at(&self, point: Point) -> Result<View, HistoryError>;
}

macro_rules! states {
    ($($volume:ty),*) => {
        $(impl States for $volume {
            fn snapshots(&self) -> Vec<Snapshot> {
                self.snapshots()
            }

            fn checkpoints(&self) -> Vec<PastCheckpoint> {
                self.history()
            }

            fn find(&self, point: Point) -> Result<Moment, HistoryError> {
                self.find(point)
            }

            fn newest(&self) -> View {
                self.view()
            }

            fn view_at(&self, point: Point) -> Result<View, HistoryError> {
                self.view_at(point)
            }
        })*
    };
}
states!(Reader, Volume);

/// A state that a user has named.
pub struct Found {
    pub point: Point,
    pub moment: Moment,
    /// How the user's text was understood.
    pub description: String,
}

/// Finds the state that `text` names.
pub fn find(states: &impl States, text: &str) -> Result<Found, CliError> {
    let (point, description) = restore_point::parse(text, &states.snapshots()).map_err(CliError::usage)?;
    if let Point::Time(wanted) = point
        && wanted > SystemTime::now()
        && newest(states).is_none_or(|newest| wanted > newest)
    {
        return Err(CliError::new(format!("{description} is in the future: {}", kept(states))));
    }
    let moment = match states.find(point.clone()) {
        Err(HistoryError::NotKept { .. }) if matches!(point, Point::Time(_)) => {
            return Err(CliError::new(format!("{description} is not kept: {}", kept(states))));
        }
        found => found?,
    };
    Ok(Found { point, moment, description })
}

/// A view of the state that `text` names; without it, of the newest one.
pub fn view(states: &impl States, text: Option<&str>) -> Result<View, CliError> {
    match text {
        None => Ok(states.newest()),
        Some(text) => Ok(states.view_at(find(states, text)?.point)?),
    }
}

fn newest(states: &impl States) -> Option<SystemTime> {
    states.find(Point::Lsn(states.newest().lsn())).ok().map(|moment| moment.time)
}

/// The oldest and the newest moment that can be named.
fn kept(states: &impl States) -> String {
    let first = states.checkpoints().into_iter().next();
    let begins_empty = first.is_some_and(|first| first.lsn.0 == 0);
    let oldest = first.map(|first| if begins_empty { creation(states, first.from) } else { first.time });
    // A time of 0 is not known.
    let known = |time: Option<SystemTime>| time.filter(|time| *time > SystemTime::UNIX_EPOCH).map(render::local);
    let newest = newest(states);
    let went_back = if oldest > newest { ", because the system clock was set back" } else { "" };
    match (known(oldest), known(newest)) {
        (Some(oldest), Some(newest)) if begins_empty => {
            format!("the volume's oldest state is from {oldest}, and its newest from {newest}{went_back}")
        }
        (Some(oldest), Some(newest)) => format!(
            "the oldest retained state is from {oldest}, and the newest from {newest}{went_back}; snapshots are kept \
             separately, and `quorate window` sets how long future states are kept"
        ),
        _ => "`quorate history` shows which states are kept".into(),
    }
}

/// When the volume was created: its first page is committed in the first block of the log.
fn creation(states: &impl States, from: Lsn) -> SystemTime {
    let first_block = Lsn((from.0 + 4096).min(states.newest().lsn().0));
    states.find(Point::Lsn(first_block)).map_or(SystemTime::UNIX_EPOCH, |moment| moment.time)
}

/// The facts about a clock that was set back, for JSON.
pub fn clock_facts(clock: Clock) -> Option<serde_json::Value> {
    let facts = |by: Duration, at: Lsn| serde_json::json!({ "went_back_ms": by.as_millis() as u64, "at": at.0 });
    if let Clock::WentBack { by, at } = clock { Some(facts(by, at)) } else { None }
}
