//! Hands the volume over to a failover candidate (*heir*), so that no commit has an unknown outcome (I72).
//!
//! The writer picks a candidate that answers a ping, and closes a *gate* at which new commits wait. Once all earlier
//! commits are acknowledged, it tells the candidate to claim the volume. The handover has succeeded when the writer's
//! own fence check finds that claim. If the handover fails and the writer is not fenced, the gate opens again.

use crate::base::bugs::seeded_bug;
use crate::engine::control::connection::send_message;
use crate::engine::control::member_message::MemberMessage;
use crate::engine::writer::members::connections::{MemberConnection, MemberServer};
use crate::engine::writer::replication::Replication;
use crate::engine::writer::shared::WriterCore;
use crate::error::HandOverError;
use std::sync::Arc;
use std::time::Duration;

/// How long a handover waits at most for slots that lag behind the quorum. The failover candidate copies to them any
/// log that they still lack.
const STRAGGLERS_TIMEOUT: Duration = Duration::from_millis(5);

/// Hands the volume over, and returns the new writer's epoch. `to` restricts the candidates to one process.
pub(crate) fn hand_over(
    core: &WriterCore,
    replication: &Replication,
    member_server: &MemberServer,
    to: Option<u32>,
    timeout: Duration,
) -> Result<u64, HandOverError> {
    core.check_open()?;
    // New commits wait during the handover, and would time out after `stall_max`. So limit the handover to half of that
    // time.
    let deadline = core.clock.now() + timeout.min(core.options.stall_max / 2).min(Duration::from_secs(3600));
    let heir = ready_heir(core, member_server, to, deadline)?;
    core.set_gate(true);
    seeded_bug!(GateOpen: core.set_gate(false));
    let result = behind_gate(core, replication, &heir, deadline);
    replication.check_fence();
    // The handover has succeeded only once the failover candidate has claimed the slots. Its reply alone does not prove
    // that.
    let result = result.and_then(|epoch| wait(core, deadline, || core.tickets.is_over().then_some(epoch)));
    core.set_gate(core.tickets.is_over());
    replication.notify();
    result
}

/// The responding candidate with the lowest tier. Within a tier, the last to have joined wins, because in an upgrade it
/// runs the new binary.
fn ready_heir(
    core: &WriterCore,
    member_server: &MemberServer,
    to: Option<u32>,
    deadline: Duration,
) -> Result<Arc<MemberConnection>, HandOverError> {
    let mut heirs: Vec<_> =
        member_server.connections().into_iter().rev().filter(|connection| connection.info.tier.is_some()).collect();
    heirs.retain(|connection| {
        to.is_none_or(|pid| pid == connection.info.pid) && connection.reports.lock().stuck.is_none()
    });
    heirs.sort_by_key(|connection| connection.info.tier);
    for (i, heir) in heirs.iter().enumerate() {
        heir.reports.lock().answer = None;
        send_message(&heir.socket, &MemberMessage::Ping);
        // If this failover candidate has not answered after a quarter of the remaining time, ask the next one as well.
        let until = if i + 1 < heirs.len() { (core.clock.now() * 3 + deadline) / 4 } else { deadline };
        let is_ready =
            |connection: &&Arc<MemberConnection>| connection.reports.lock().answer.take() == Some(MemberMessage::Pong);
        if let Ok(ready) = wait(core, until, || heirs[..=i].iter().find(is_ready).cloned()) {
            return Ok(ready);
        }
    }
    Err(if heirs.is_empty() { HandOverError::NoHeir } else { HandOverError::Late })
}

fn behind_gate(
    core: &WriterCore,
    replication: &Replication,
    heir: &MemberConnection,
    deadline: Duration,
) -> Result<u64, HandOverError> {
    // `tail` takes the append lock, so every commit that was admitted before the handover paused commits lies below the
    // returned address.
    let tail = core.log_buffer.tail();
    wait_until(core, deadline, || core.log_buffer.published() >= tail)?;
    replication.hurry();
    replication.poll();
    wait_until(core, deadline, || core.tickets.is_over() || replication.lock().quorum().vcl() >= tail)?;
    // With synchronous commit, the durable commits must also be shipped.
    let durable = replication.lock().quorum().vdl();
    wait_until(core, deadline, || core.tickets.is_over() || core.tickets.vdl() >= durable)?;
    core.check_open()?;
    drop(wait_until(core, core.clock.now() + STRAGGLERS_TIMEOUT, || !replication.lock().copies().is_busy()));
    // The candidate must start claiming the volume within half of the remaining time, so that it has time to finish.
    let for_claim = deadline.saturating_sub(core.clock.now()) / 2;
    send_message(&heir.socket, &MemberMessage::Take(core.clock.wall_us() + for_claim.as_micros() as u64));
    wait(core, deadline, || match heir.reports.lock().answer.take()? {
        MemberMessage::Took(epoch) => Some(Ok(epoch)),
        MemberMessage::Failed(why) => Some(Err(HandOverError::Heir(why))),
        _ => None,
    })?
}

fn wait_until(core: &WriterCore, deadline: Duration, holds: impl Fn() -> bool) -> Result<(), HandOverError> {
    wait(core, deadline, || holds().then_some(()))
}

fn wait<T>(core: &WriterCore, deadline: Duration, check: impl Fn() -> Option<T>) -> Result<T, HandOverError> {
    loop {
        let turn = core.progress.turn();
        match check() {
            Some(result) => return Ok(result),
            None if core.clock.now() >= deadline => return Err(HandOverError::Late),
            None => core.wait_for_progress(turn, Duration::from_millis(5)),
        }
    }
}
