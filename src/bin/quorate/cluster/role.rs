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
/// The time between two checks of the lease. No event reports its end.
const LEASE_POLL: Duration = Duration::from_millis(250);
/// The same while the volume is not synchronous.
const MODE_POLL: Duration = Duration::from_secs(5);
/// Clients are held for this time while the next writer may be waiting for its bucket.
const VACANCY_MAX: Duration = Duration::from_secs(5);

pub enum RoleNews {
    /// This process writes the volume in that epoch.
    Writer(Volume, u64),
    /// It has ceased to.
    Lost,
    /// Another process writes it, and has this address.
    Standby(String),
    /// Why it cannot follow the writer, or become the writer.
    Problem(String),
    /// The writer of a synchronous volume has lost its lease for this reason.
    LeaseLost(String),
    /// It may take clients again, for this reason.
    LeaseBack(&'static str),
    /// No process of this site can write the volume now.
    NotPrimary,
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

/// `must_leave` tells whether clients should go to another site. Its argument is whether another process holds the volume.
pub fn watch(
    member: Member,
    driver: Sender<DriverMessage>,
    must_leave: impl Fn(bool) -> bool + Send + 'static,
) -> Result<RoleWatch, ClusterError> {
    let is_over = Arc::<AtomicBool>::default();
    let watch = RoleWatch(is_over.clone());
    crate::cluster::spawn("role", move || {
        // The next driver has another member. The channel is gone only while the process ends.
        let tell = |news| _ = (!is_over.load(Ordering::SeqCst)).then(|| driver.send(DriverMessage::Role(news)));
        let mut stands_by = false;
        let mut has_written = false;
        let mut last_holder = None;
        let mut last_problem = None;
        while !is_over.load(Ordering::SeqCst) {
            let not_here = match member.wait_writer(if stands_by || has_written { STANDBY_POLL } else { FIRST_POLL }) {
                Ok(volume) => {
                    let epoch = volume.sync().id().epoch;
                    tell(RoleNews::Writer(volume.clone(), epoch));
                    let had_lease = wait_for_end(&member, &volume, epoch, tell);
                    tell(RoleNews::Lost);
                    if !had_lease {
                        return tell(RoleNews::NotPrimary);
                    }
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
            let is_overdue = matches!(not_here, NotHere::Vacant { since } if since >= VACANCY_MAX);
            let has_new_problem = health.trouble.is_some() && health.trouble != last_problem;
            if !has_writer && (has_new_problem || is_overdue && health.trouble.is_none()) && must_leave(false) {
                return tell(RoleNews::NotPrimary);
            }
            // The holder may be a process that has made the volume a standby.
            if let NotHere::Elsewhere { epoch, address } = &not_here
                && (last_holder.replace(*epoch) != Some(*epoch) || has_new_problem)
                && !address.ends_with(super::control::MARK)
                && must_leave(true)
            {
                return tell(RoleNews::NotPrimary);
            }
            if health.trouble != last_problem {
                last_problem = health.trouble.clone();
                health.trouble.into_iter().map(RoleNews::Problem).for_each(tell);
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

/// A notice of a state that never comes wakes its task only when the volume ends, or the member changes its role. Returns
/// whether the writer had its lease until then.
fn wait_for_end(member: &Member, volume: &Volume, epoch: u64, tell: impl Fn(RoleNews)) -> bool {
    let mut had_lease = true;

    let waker = Waker::from(Arc::new(Unpark(thread::current())));
    loop {
        let mut never = member.news(Lsn(Lsn::MAX.0 - 1));
        let waits = Pin::new(&mut never).poll(&mut Context::from_waker(&waker)).is_pending();
        if member.health().epoch != epoch || !matches!(member.writer(), Ok(_) | Err(NotHere::NoLease)) {
            return had_lease;
        }
        let loss = volume.why_no_lease();
        let (has_lease, is_synchronous) = (loss.is_none(), volume.uses_lease());
        if std::mem::replace(&mut had_lease, has_lease) != has_lease {
            let back = if is_synchronous { "the lease was renewed" } else { "commits no longer wait for the bucket" };
            tell(loss.map_or(RoleNews::LeaseBack(back), RoleNews::LeaseLost));
        }
        thread::park_timeout(if is_synchronous || !waits { LEASE_POLL } else { MODE_POLL });
    }
}
