//! Gives the volume to an heir. Commits wait at a gate, and the heir claims the volume only when all earlier ones are
//! durable. So no commit has an unknown outcome.

use crate::base::bugs::seeded_bug;
use crate::engine::disk::connection::send_message;
use crate::engine::format::member_message::MemberMessage;
use crate::engine::writer::Writer;
use crate::engine::writer::members::server::{Connection, MemberServer};
use crate::error::HandOverError;
use std::sync::Arc;
use std::sync::atomic::Ordering;
use std::time::Duration;

/// The longest wait for the slots behind the quorum. The heir copies what they lack.
const STRAGGLERS: Duration = Duration::from_millis(5);

/// Returns the heir's epoch. `to` is its process, if it must be a certain one.
pub(crate) fn hand_over(
    w: &Writer,
    member_server: &MemberServer,
    to: Option<u32>,
    most: Duration,
) -> Result<u64, HandOverError> {
    w.check_open()?;
    // Commits at the gate must not run out of time.
    let deadline = w.clock.now() + most.min(w.options.stall_max / 2).min(Duration::from_secs(3600));
    let heir = ready_heir(w, member_server, to, deadline)?;
    w.members.gate.store(true, Ordering::SeqCst);
    seeded_bug!(GateOpen: w.members.gate.store(false, Ordering::SeqCst));
    let result = behind_gate(w, &heir, deadline);
    w.check_fence();
    // Only the claim counts, and not the word of a member.
    let result = result.and_then(|epoch| wait(w, deadline, || w.tickets.is_over().then_some(epoch)));
    w.members.gate.store(w.tickets.is_over(), Ordering::SeqCst);
    w.notify();
    result
}

/// The heir with the lowest tier that answers. Of equal ones it is the last to have joined, which is the new binary.
fn ready_heir(
    w: &Writer,
    member_server: &MemberServer,
    to: Option<u32>,
    deadline: Duration,
) -> Result<Arc<Connection>, HandOverError> {
    let mut heirs: Vec<_> =
        member_server.connections().into_iter().rev().filter(|connection| connection.info.tier.is_some()).collect();
    heirs.retain(|connection| {
        to.is_none_or(|pid| pid == connection.info.pid) && connection.heard.lock().stuck.is_none()
    });
    heirs.sort_by_key(|connection| connection.info.tier);
    for (i, heir) in heirs.iter().enumerate() {
        heir.heard.lock().answer = None;
        send_message(&heir.socket, &MemberMessage::Ping);
        // After a quarter of the time that is left the next one is asked as well.
        let until = if i + 1 < heirs.len() { (w.clock.now() * 3 + deadline) / 4 } else { deadline };
        let is_ready =
            |connection: &&Arc<Connection>| connection.heard.lock().answer.take() == Some(MemberMessage::Pong);
        if let Ok(ready) = wait(w, until, || heirs[..=i].iter().find(is_ready).cloned()) {
            return Ok(ready);
        }
    }
    Err(if heirs.is_empty() { HandOverError::NoHeir } else { HandOverError::Late })
}

fn behind_gate(w: &Writer, heir: &Connection, deadline: Duration) -> Result<u64, HandOverError> {
    // This takes the append lock, so each commit that has passed the gate lies below.
    let tail = w.log_buffer.tail();
    wait(w, deadline, || (w.log_buffer.published() >= tail).then_some(()))?;
    w.replicator().hurry();
    w.poll();
    wait(w, deadline, || (w.tickets.is_over() || w.replicator().quorum().vcl() >= tail).then_some(()))?;
    w.check_open()?;
    drop(wait(w, w.clock.now() + STRAGGLERS, || (!w.replicator().is_busy()).then_some(())));
    // The other half is for a claim that is under way.
    let for_claim = deadline.saturating_sub(w.clock.now()) / 2;
    send_message(&heir.socket, &MemberMessage::Take(w.clock.wall_us() + for_claim.as_micros() as u64));
    wait(w, deadline, || match heir.heard.lock().answer.take()? {
        MemberMessage::Took(epoch) => Some(Ok(epoch)),
        MemberMessage::Failed(why) => Some(Err(HandOverError::Heir(why))),
        _ => None,
    })?
}

fn wait<T>(w: &Writer, deadline: Duration, check: impl Fn() -> Option<T>) -> Result<T, HandOverError> {
    loop {
        let turn = w.progress.turn();
        match check() {
            Some(result) => return Ok(result),
            None if w.clock.now() >= deadline => return Err(HandOverError::Late),
            None => w.wait_for_progress(turn, Duration::from_millis(5)),
        }
    }
}
