//! Measures how long each step of a commit takes, for `quorate bench`. Only the feature `spans` compiles the measuring
//! in; without it these functions do nothing.
//!
//! ```text
//! cargo run --release --features cli,spans -- bench VOLUME --only commit_1,commit_16,commit_pipelined_64
//! ```

/// The steps of a commit, in their order.
///
/// | step | is the time |
/// |---|---|
/// | `plan` | to look up the pages' newest versions |
/// | `lock`, `place` | to wait for the append lock, and to hold it |
/// | `encode` | to write records and checksums into the log buffer |
/// | `queue` | until its write is handed to the I/O thread. With several threads the group before is still being written |
/// | `device` | until it is durable on four slots, with the I/O thread's wake-ups. This is most of a lone commit |
/// | `look` | of the fence check |
/// | `wake` | until the waiting thread runs again, or until the program asks for the result |
#[cfg(feature = "spans")]
pub const STEPS: [&str; 8] = ["plan", "lock", "place", "encode", "queue", "device", "look", "wake"];

/// A point within the call that appends a commit.
#[derive(Clone, Copy)]
pub(crate) enum At {
    Begun,
    Planned,
    Locked,
    Placed,
    Encoded,
}

#[cfg(feature = "spans")]
pub use on::take;
#[cfg(feature = "spans")]
pub(crate) use on::*;

#[cfg(feature = "spans")]
mod on {
    use super::{At, STEPS};
    use crate::base::clock;
    use crate::base::locks::Mutex;
    use crate::base::lsn::Lsn;
    use std::cell::Cell;
    use std::collections::VecDeque;
    use std::time::{Duration, Instant};

    /// Moments of the engine that are kept. The oldest ones are dropped.
    const KEPT: usize = 1024;
    const OF_APPEND: usize = At::Encoded as usize + 1;

    thread_local! {
        static MARKS: Cell<[Option<Instant>; OF_APPEND]> = const { Cell::new([None; OF_APPEND]) };
    }

    static ENGINE: Mutex<Engine> = Mutex::new(Engine { sent: VecDeque::new(), reaped: None, decided: VecDeque::new() });
    static SPANS: Mutex<Vec<[Duration; STEPS.len()]>> = Mutex::new(Vec::new());

    struct Engine {
        /// The end of each write that was handed to a disk, and when.
        sent: VecDeque<(Lsn, Instant)>,
        /// When completions were handled last.
        reaped: Option<Instant>,
        /// Each VDL, when the completions for it were handled, and when it moved.
        decided: VecDeque<(Lsn, Instant, Instant)>,
    }

    fn keep<T>(all: &mut VecDeque<T>, one: T) {
        if all.len() == KEPT {
            all.pop_front();
        }
        all.push_back(one);
    }

    /// The appending thread has reached this point.
    pub fn mark(at: At) {
        let mut marks = MARKS.get();
        marks[at as usize] = Some(clock::now());
        MARKS.set(marks);
    }

    /// The moments of one commit.
    pub struct Marks([Option<Instant>; OF_APPEND]);

    impl Marks {
        /// The moments of the commit that this thread has just appended.
        pub fn of_append() -> Marks {
            Marks(MARKS.replace([None; OF_APPEND]))
        }

        /// The commit was acknowledged, and its waiting thread runs again.
        pub fn returned(&self, end: Lsn) {
            let now = clock::now();
            let engine = ENGINE.lock();
            // The commit's moments are among the newest.
            let sent = engine.sent.iter().rev().take_while(|s| s.0 >= end).last().map(|s| s.1);
            let decided = engine.decided.iter().rev().take_while(|d| d.0 >= end).last().map(|d| (d.1, d.2));
            drop(engine);
            let [Some(begun), Some(planned), Some(locked), Some(placed), Some(encoded)] = self.0 else { return };
            let (Some(sent), Some((reaped, decided))) = (sent, decided) else { return };
            let moments = [begun, planned, locked, placed, encoded, sent, reaped, decided, now];
            let mut spans = [Duration::ZERO; STEPS.len()];
            for (span, two) in spans.iter_mut().zip(moments.windows(2)) {
                *span = two[1].saturating_duration_since(two[0]);
            }
            SPANS.lock().push(spans);
        }
    }

    /// A write that ends at `to` was handed to a disk.
    pub fn sent(to: Lsn) {
        let mut engine = ENGINE.lock();
        if engine.sent.back().is_none_or(|last| last.0 < to) {
            keep(&mut engine.sent, (to, clock::now()));
        }
    }

    /// Completions were handled.
    pub fn reaped() {
        ENGINE.lock().reaped = Some(clock::now());
    }

    /// VDL has moved.
    pub fn decided(vdl: Lsn) {
        let mut engine = ENGINE.lock();
        let now = clock::now();
        let reaped = engine.reaped.unwrap_or(now);
        keep(&mut engine.decided, (vdl, reaped, now));
    }

    /// For each commit since the last call, how long each of [`STEPS`] took.
    pub fn take() -> Vec<[Duration; STEPS.len()]> {
        std::mem::take(&mut SPANS.lock())
    }
}

#[cfg(not(feature = "spans"))]
mod off {
    use super::At;
    use crate::base::lsn::Lsn;

    pub fn mark(_: At) {}

    pub struct Marks;

    impl Marks {
        pub fn of_append() -> Marks {
            Marks
        }

        pub fn returned(&self, _: Lsn) {}
    }

    pub fn sent(_: Lsn) {}

    pub fn reaped() {}

    pub fn decided(_: Lsn) {}
}

#[cfg(not(feature = "spans"))]
pub(crate) use off::*;
