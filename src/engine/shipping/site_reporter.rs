//! The thread that updates a site's record in the bucket, and reads the other sites' records. [`SiteWatch`] makes its
//! decisions.

use crate::base::clock;
use crate::base::locks::Mutex;
use crate::engine::format::backup_note::BackupNote;
use crate::engine::remote::calls::Calls;
use crate::engine::remote::site_table::{self, SiteRecord, Sites};
use crate::engine::remote::{RemoteResult, ownership};
use crate::engine::shipping::site_watch::{SiteFindings, SiteWatch};
use crate::engine::slot::placement::Azs;
use crate::engine::slot::side::stored_conditions;
use crate::error::{OpenError, RemoteError};
use crate::health::condition::{Condition, ConditionKind};
use crate::health::panics;
use crossbeam_channel::{Receiver, RecvTimeoutError, Sender};
use std::sync::Arc;
use std::time::{Duration, Instant};
use uuid::Uuid;

/// The time between two reads of the table of sites. A primary without synchronous commit reads less often, because no
/// standby can replace it automatically.
const TURN: Duration = Duration::from_secs(1);
const ASYNCHRONOUS_TURN: Duration = Duration::from_secs(5);
/// A process normally asks only for the next version of the table of sites. If it has found none for this long, it
/// lists all versions, because the next version may already be deleted.
const LIST_AFTER: Duration = Duration::from_secs(40);
/// How often a primary that has found no table of sites lists the table's versions in the bucket. Asking only for
/// version 1 is not enough: that version may have been deleted while the primary could not reach the bucket.
const LIST_EMPTY_AFTER: Duration = Duration::from_secs(300);
/// Each check of the table of sites also measures whether requests to the bucket are fast enough to keep a lease. After
/// this many slow checks in a row, a standby is not ready to take over.
const SLOW_TURNS: u32 = 3;
/// The longest wait for a stopping standby to store its last record in the table of sites.
const STOP_MAX: Duration = Duration::from_secs(2);

/// The primary or standby whose record a `SiteReporter` keeps up to date in the table of sites.
pub trait ReportedSite: Send + 'static {
    /// The record that the site should now have in the table of sites. `None` while another process or thread maintains
    /// that record.
    fn record(&mut self) -> Option<SiteRecord>;
    fn publish(&mut self, findings: SiteFindings);
    /// The lease period. A standby returns it only while it sees the primary renew the lease.
    fn lease(&self) -> Option<Duration>;
    fn is_primary(&self) -> bool;
}

/// The handle of the thread that updates this site's record in the bucket. Dropping it ends the thread without waiting
/// for the bucket.
pub struct SiteReporter {
    site: Arc<Mutex<Option<Box<dyn ReportedSite>>>>,
    last_record: Sender<SiteRecord>,
    ended: Receiver<()>,
}

impl SiteReporter {
    pub fn start(calls: Calls, site: impl ReportedSite) -> Result<SiteReporter, OpenError> {
        let site = Arc::new(Mutex::new(Some(Box::new(site) as Box<dyn ReportedSite>)));
        let (last_record, orders) = crossbeam_channel::bounded(1);
        let (running, ended) = crossbeam_channel::bounded(0);
        let watch = SiteWatch::new(clock::now(), ownership::token(&calls)?);
        let mut thread = ReporterThread {
            calls,
            site: site.clone(),
            watch,
            table: Sites::default(),
            current_at: None,
            listed_at: clock::now(),
            slow_turns: 0,
        };
        let run = move || {
            thread.run(&orders);
            drop(running);
        };
        panics::spawn("quorate-sites", None, run).map_err(OpenError::no_thread)?;
        Ok(SiteReporter { site, last_record, ended })
    }

    /// Tells the other sites at once that this site has stopped. If that fails, they notice that it has stopped
    /// reporting.
    pub fn stop(self) {
        let record = self.site.lock().as_mut().and_then(|site| site.record());
        let Some(record) = record else { return };
        let stopped = SiteRecord { error: Some("it was stopped".into()), is_starting: false, ..record };
        if self.last_record.send(stopped).is_ok() {
            _ = self.ended.recv_timeout(STOP_MAX);
        }
    }
}

impl std::fmt::Debug for SiteReporter {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        f.debug_struct("SiteReporter").finish_non_exhaustive()
    }
}

impl Drop for SiteReporter {
    fn drop(&mut self) {
        self.site.lock().take();
    }
}

struct ReporterThread {
    calls: Calls,
    site: Arc<Mutex<Option<Box<dyn ReportedSite>>>>,
    watch: SiteWatch,
    table: Sites,
    /// When `table` was last known to be the newest version of the table of sites. `None` if the versions must be
    /// listed again.
    current_at: Option<Instant>,
    listed_at: Instant,
    slow_turns: u32,
}

impl ReporterThread {
    fn with_site<T>(&self, call: impl FnOnce(&mut dyn ReportedSite) -> T) -> Option<T> {
        self.site.lock().as_deref_mut().map(call)
    }

    fn run(&mut self, orders: &Receiver<SiteRecord>) {
        // A primary waits one interval before it first writes its record to the table of sites, so that a short-lived
        // program makes no such request to the bucket.
        if self.with_site(|site| site.is_primary()) == Some(false) {
            self.turn();
        }
        while let Some(is_slow) = self.with_site(|site| site.is_primary() && site.lease().is_none()) {
            match orders.recv_timeout(if is_slow { ASYNCHRONOUS_TURN } else { TURN }) {
                Ok(last) => {
                    self.watch.set_own(clock::now(), last, false);
                    return drop(self.report());
                }
                Err(RecvTimeoutError::Timeout) => self.turn(),
                Err(RecvTimeoutError::Disconnected) => return,
            }
        }
    }

    fn turn(&mut self) {
        let Some((Some(mut own), lease)) = self.with_site(|site| (site.record(), site.lease())) else { return };
        let slow_link = (self.slow_turns >= SLOW_TURNS && own.tier.is_some()).then(|| SLOW_LINK.to_string());
        own.error = own.error.or(slow_link.clone());
        self.watch.set_own(clock::now(), own, lease.is_some());
        let begun = clock::now();
        let version = self.table.version;
        let reported = self.report();
        // Estimate how long one request to the bucket takes, to tell whether this site could keep a lease. A renewal
        // takes three requests, and two renewals must fit into the lease period. Updating the table of sites has just
        // taken up to two requests for each new version.
        let requests = 1 + 2 * self.table.version.saturating_sub(version).min(4) as u32;
        if lease.is_none_or(|lease| clock::since(begun) < (lease / 6).max(TURN / 2)) {
            self.slow_turns = 0;
        } else if lease.is_some_and(|lease| clock::since(begun) / requests > lease / 6) {
            self.slow_turns = self.slow_turns.saturating_add(1);
        }
        let error = reported.err().map(|e| e.to_string());
        let mut findings = self.watch.findings(clock::now(), &self.table, error.as_deref());
        findings.of_own = findings.of_own.or(slow_link);
        self.with_site(|site| site.publish(findings));
    }

    fn report(&mut self) -> RemoteResult<()> {
        for _ in 0..site_table::TRIES {
            if let Err(e) = self.read() {
                self.watch.failed();
                return Err(e);
            }
            let now = clock::now();
            let Some(next) = self.watch.step(now, &self.table) else { return Ok(()) };
            match next.store(&self.calls) {
                Ok(true) => {
                    self.watch.stored(now, &std::mem::replace(&mut self.table, next));
                    self.current_at = Some(now);
                    return Ok(());
                }
                Ok(false) => (),
                Err(RemoteError::Lost { .. }) => self.current_at = None,
                Err(e) => return Err(e),
            }
        }
        Err(site_table::overtaken(&self.calls))
    }

    fn read(&mut self) -> RemoteResult<()> {
        let begun = clock::now();
        let version = self.table.version;
        let may_miss_table = self.table.version == 0 && begun - self.listed_at > LIST_EMPTY_AFTER;
        if may_miss_table || self.current_at.is_none_or(|at| begun - at > LIST_AFTER) {
            self.table = self.table.list_again(&self.calls)?;
            self.listed_at = begun;
        } else {
            self.table.refresh(&self.calls)?;
            // No new version of the table of sites was found. If the table lists sites, new versions were expected, so
            // this does not prove that the table is current. For an empty table it counts as proof.
            if self.table.version == version && !self.table.records.is_empty() {
                return Ok(());
            }
        }
        self.current_at = Some(begun);
        Ok(())
    }
}

pub const SLOW_LINK: &str = "its requests to the bucket take too long for the lease";

/// The name of this site in the table of sites, made from the host name and the volume's directories.
pub fn site_name(azs: &Azs) -> String {
    let first = &azs.paths[0];
    let common = if first.ends_with("az-0") { first.parent() } else { None };
    format!("{}:{}", rustix::system::uname().nodename().to_string_lossy(), common.unwrap_or(first).display())
}

/// The condition that keeps a primary from serving. `ServerDown` comes last, because the other conditions may cause it.
pub fn why_not_serving(conditions: &[Condition]) -> Option<&Condition> {
    use ConditionKind::*;
    let find = |kind| conditions.iter().find(|condition| condition.kind() == Some(kind));
    // If the log is near its size limit, keep the primary role despite a lack of space, because another site would have
    // the same limit.
    let is_at_limit = find(LogNearLimit).is_some();
    if !is_at_limit && let Some(condition) = [OutOfSpace, MountFull].into_iter().find_map(find) {
        return Some(condition);
    }
    [NoWriteQuorum, MountStuck, WriterSilent, ServerDown].into_iter().find_map(find)
}

/// The primary's record for the table of sites, given its writer's conditions. `None` unless the volume owns the
/// backup.
pub fn primary_record(azs: &Azs, volume: Uuid, note: &BackupNote, conditions: &[Condition]) -> Option<SiteRecord> {
    let error = why_not_serving(conditions).map(|condition| condition.cause.clone());
    let name = site_name(azs);
    let record = SiteRecord {
        volume,
        name,
        is_primary: true,
        lsn: note.shipped,
        term: note.term,
        error,
        ..SiteRecord::default()
    };
    (note.term > 0 && !note.is_fenced).then_some(record)
}

/// Stores a primary's `SiteNotReady` condition about other sites in a file, so that all processes of its volume see the
/// condition. It reads no disk while the condition is known to be absent.
#[derive(Default)]
pub struct FindingsFile {
    is_absent: bool,
}

impl FindingsFile {
    pub fn set(&mut self, azs: &Azs, cause: Option<String>) {
        if self.is_absent && cause.is_none() {
            return;
        }
        let kind = ConditionKind::SiteNotReady;
        let stored = stored_conditions::read_of(azs, [kind]).pop().map(|stored| stored.cause);
        let wanted = cause.map(|cause| Condition::new(kind, cause).cause);
        self.is_absent = stored.is_none() && wanted.is_none();
        if stored != wanted {
            // Ignore a failure: the write is retried at the next report, and other conditions report disks that refuse
            // writes.
            drop(stored_conditions::set(azs, kind, wanted.map(Into::into)));
        }
    }
}
