//! Runs a call for several disks at once, each in a thread of its own.

use crate::engine::disk::limits::start_thread;
use crate::engine::disk::short_timeout::AnswerDeadline;
use crate::engine::slot::boxed_answer::BoxedAnswer;
use std::sync::Arc;
use std::time::Duration;

/// Calls `call` in parallel with each index for which `asked` is true. Returns the answers that arrive by the deadline.
/// Only good answers count toward the deadline's quorum.
pub(crate) fn side_by_side<T: Send + 'static>(
    asked: &[bool],
    deadline: AnswerDeadline,
    call: impl Fn(usize) -> T + Send + Sync + 'static,
    is_good: fn(&T) -> bool,
) -> Vec<Option<T>> {
    let boxed = move |i| {
        let answer = call(i);
        (is_good(&answer), BoxedAnswer::new(answer))
    };
    gather(asked, deadline, Arc::new(boxed)).into_iter().map(|answer| answer.map(BoxedAnswer::into_inner)).collect()
}

/// The non-generic part of `side_by_side`.
fn gather(
    asked: &[bool],
    mut deadline: AnswerDeadline,
    call: Arc<dyn Fn(usize) -> (bool, BoxedAnswer) + Send + Sync>,
) -> Vec<Option<BoxedAnswer>> {
    let (send, answers) = std::sync::mpsc::sync_channel(asked.len());
    for i in (0..asked.len()).filter(|i| asked[*i]) {
        let send = send.clone();
        let call = call.clone();
        let ask = move || {
            let answer = call(i);
            // Drop `call` before answering. It may hold locks, and the caller expects to be their last holder.
            drop(call);
            // An answer that arrives after the deadline is dropped, which releases any lock that it holds.
            drop(send.send((i, answer)));
        };
        if let Err(not_started) = start_thread("quorate-az", 256 << 10, Duration::ZERO, ask) {
            (not_started.work)();
        }
    }
    drop(send);
    let mut all: Vec<_> = asked.iter().map(|_| None).collect();
    while let Ok((i, (is_good, answer))) = answers.recv_timeout(deadline.left()) {
        if is_good {
            deadline.answered();
        }
        all[i] = Some(answer);
    }
    all
}
