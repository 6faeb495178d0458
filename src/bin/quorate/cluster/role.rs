//! Tells the driver when this process becomes the writer, and when that ends.

use super::driver::DriverMessage;
use crate::cluster::error::ClusterError;
use crossbeam_channel::Sender;
use quorate::{Lsn, Member, NotHere, StuckKind, Volume};
use std::pin::Pin;
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};
use std::task::{Context, Wake, Waker};
use std::thread::{self, Thread};
use std::time::Duration;

/// The time between two checks of a standby of its own health. A promotion ends the wait at once.
const STANDBY_POLL: Duration = Duration::from_secs(1);
/// The same before the first news.
const FIRST_POLL: Duration = Duration::from_millis(50);

pub enum RoleNews {
    /// This process writes the volume in that epoch.
    Writer(Volume, u64),
    /// It has ceased to.
    Lost,
    /// Another process writes it, and has this address.
    Standby(String),
    /// Why it cannot follow the writer, or become the writer.
    Trouble(String),
    /// It can never take over.
    Hopeless(String),
}

/// Dropping it lets the thread end once the member has left.
pub struct RoleWatch(Arc<AtomicBool>);

impl Drop for RoleWatch {
    fn drop(&mut self) {
        self.0.store(true, Ordering::SeqCst);
    }
}

pub fn watch(
    member: Member,
    driver: Sender<DriverMessage>,
    why_not_primary: impl Fn() -> Option<String> + Send + 'static,
) -> Result<RoleWatch, ClusterError> {
    let is_over = Arc::<AtomicBool>::default();
    let watch = RoleWatch(is_over.clone());
    crate::cluster::spawn("role", move || {
        // The next driver has another member. The channel is gone only while the process ends.
        let tell = |news| _ = (!is_over.load(Ordering::SeqCst)).then(|| driver.send(DriverMessage::Role(news)));
        let mut stands_by = false;
        let mut has_written = false;
        let mut last_trouble = None;
        while !is_over.load(Ordering::SeqCst) {
            let not_here = match member.wait_writer(if stands_by || has_written { STANDBY_POLL } else { FIRST_POLL }) {
                Ok(volume) => {
                    let epoch = volume.sync().id().epoch;
                    tell(RoleNews::Writer(volume, epoch));
                    wait_for_end(&member, epoch);
                    tell(RoleNews::Lost);
                    stands_by = false;
                    has_written = true;
                    continue;
                }
                Err(not_here) => not_here,
            };
            let health = member.health();
            // Without a writer, one that lacks the key would keep the ports, and clients would wait for ever.
            let has_writer = matches!(not_here, NotHere::Elsewhere { .. });
            let is_hopeless = |kind| kind == StuckKind::Diverged || kind == StuckKind::LockedOut && !has_writer;
            if let Some(stuck) = health.stuck.filter(|stuck| is_hopeless(stuck.kind)) {
                return tell(RoleNews::Hopeless(stuck.to_string()));
            }
            if health.trouble != last_trouble {
                if !has_writer
                    && health.trouble.is_some()
                    && let Some(why) = why_not_primary()
                {
                    return tell(RoleNews::Hopeless(format!("this site is no longer the primary: {why}")));
                }
                last_trouble = health.trouble.clone();
                health.trouble.into_iter().map(RoleNews::Trouble).for_each(tell);
            }
            if let NotHere::Elsewhere { address, .. } = not_here
                && !std::mem::replace(&mut stands_by, true)
            {
                tell(RoleNews::Standby(address));
            }
        }
    })?;
    Ok(watch)
}

struct Unpark(Thread);

impl Wake for Unpark {
    fn wake(self: Arc<Self>) {
        self.0.unpark();
    }
}

/// A notice of a state that never comes wakes its task only when the volume ends, or the member changes its role.
fn wait_for_end(member: &Member, epoch: u64) {
    let waker = Waker::from(Arc::new(Unpark(thread::current())));
    loop {
        let mut never = member.news(Lsn(Lsn::MAX.0 - 1));
        let waits = Pin::new(&mut never).poll(&mut Context::from_waker(&waker)).is_pending();
        if member.writer().is_err() || member.health().epoch != epoch {
            return;
        }
        if waits { thread::park() } else { thread::park_timeout(STANDBY_POLL) }
    }
}
