//! Keeps the accounts of MariaDB or MySQL in order while the server runs, and tells the endpoints when a login may begin.
//!
//! No login begins after the end of a token until the server has lost that token. So if its removal fails, nobody gets in.

use super::accounts::AccountSession;
use super::reloads::ReloadWatch;
use crate::cluster::error::ClusterError;
use crate::cluster::server::kinds::Engine;
use crossbeam_channel::{Receiver, RecvTimeoutError, Sender};
use jiff::Timestamp;
use parking_lot::Mutex;
use std::sync::{Arc, Weak};
use std::time::{Duration, Instant};

/// A login causes a check if the last one is older. The load of a dump may have brought open accounts or old tokens.
const CHECK_AGE_MAX: Duration = Duration::from_secs(1);
/// The pause after a token could not be removed.
const RETRY_PAUSE: Duration = Duration::from_millis(500);
/// A replica has this long to get a change of the accounts.
const REPLICA_DELAY_MAX: Duration = Duration::from_secs(3);

/// It is called when a login may begin, or with the reason why it may not.
pub type LoginPermit = Box<dyn FnOnce(Result<(), String>) + Send>;

enum GuardJob {
    Login(LoginPermit),
    Run(Box<dyn FnOnce(&mut AccountSession) + Send>),
}

/// One for a process. It has a thread while the writer's server runs.
#[derive(Clone, Default)]
pub struct AccountGuard(Arc<Mutex<GuardState>>);

#[derive(Default)]
struct GuardState {
    /// The queue holds one job for each login and request that waits.
    jobs: Option<Sender<GuardJob>>,
    /// It grows with each start of the server, so that the thread of an earlier one changes nothing.
    run: u64,
    /// From this second on the server may have a token that has ended.
    next_end: Option<i64>,
    checked_at: Option<Instant>,
    changed_at: Option<Instant>,
    refuses_empty_passwords: bool,
    reloads: Weak<ReloadWatch>,
}

impl GuardState {
    fn has_ended_token(&self, now: Timestamp) -> bool {
        self.next_end.is_some_and(|end| now.as_second() >= end)
    }

    /// `is_disguised` tells that the server takes the client for one on loopback.
    fn needs_check(&self, now: Timestamp, age: Option<Duration>, is_disguised: bool) -> bool {
        self.has_ended_token(now)
            || is_disguised
            || !self.refuses_empty_passwords
            || age.is_none_or(|age| age >= CHECK_AGE_MAX)
    }
}

impl AccountGuard {
    /// Call it when the server is ready. `on_problem` hears why no login can begin, and when that is over.
    pub fn start(
        &self,
        session: AccountSession,
        may_have_tokens: bool,
        on_problem: impl Fn(Option<String>) + Send + 'static,
    ) -> Result<(), ClusterError> {
        let (jobs, inbox) = crossbeam_channel::unbounded();
        let mut state = self.0.lock();
        let run = state.run + 1;
        let changed_at = may_have_tokens.then(Instant::now);
        *state = GuardState {
            jobs: Some(jobs),
            run,
            next_end: may_have_tokens.then_some(0),
            changed_at,
            ..GuardState::default()
        };
        let guard = self.clone();
        crate::cluster::spawn("accounts", move || guard.work(run, session, &inbox, on_problem)).map(drop)
    }

    pub fn stop(&self) {
        let mut state = self.0.lock();
        state.jobs = None;
        state.run += 1;
    }

    /// It does not wait. `permit` is dropped if the server ends meanwhile.
    pub fn before_login(&self, engine: Engine, is_remote: bool, permit: LoginPermit) {
        let state = self.0.lock();
        let now = Timestamp::now();
        match &state.jobs {
            Some(jobs)
                if state.needs_check(
                    now,
                    state.checked_at.map(|at| at.elapsed()),
                    is_remote && engine == Engine::Mysql,
                ) =>
            {
                drop(jobs.send(GuardJob::Login(permit)));
            }
            None if state.has_ended_token(now) => {
                permit(Err("a token has expired, and only the writer can remove it".into()))
            }
            _ => permit(Ok(())),
        }
    }

    /// Has [`awaits_reload`](Self::awaits_reload) ask this watch of PostgreSQL, while it lasts.
    pub fn wait_for_reloads(&self, watch: Weak<ReloadWatch>) {
        self.0.lock().reloads = watch;
    }

    /// Whether a login could still meet rules that a reload was meant to replace.
    pub fn awaits_reload(&self) -> bool {
        self.0.lock().reloads.upgrade().is_some_and(|watch| watch.is_pending())
    }

    /// Whether a replica that has all commits up to this moment is late with a change of the accounts.
    pub fn is_missed_by(&self, replicated: Instant) -> bool {
        self.0.lock().changed_at.is_some_and(|changed| replicated < changed) && replicated.elapsed() > REPLICA_DELAY_MAX
    }

    pub fn may_have_tokens(&self) -> bool {
        self.0.lock().next_end.is_some()
    }

    pub fn issue(&self, user: String, expires: i64) -> Result<String, ClusterError> {
        let guard = self.clone();
        self.with_session(move |session| {
            let mut state = guard.0.lock();
            state.next_end = state.next_end.into_iter().chain([expires]).min();
            drop(state);
            session.issue(&user, expires)
        })
    }

    /// Runs `work` on the thread, and waits for it.
    pub fn with_session<T: Send + 'static>(
        &self,
        work: impl FnOnce(&mut AccountSession) -> Result<T, ClusterError> + Send + 'static,
    ) -> Result<T, ClusterError> {
        let (reply, answer) = crossbeam_channel::bounded(1);
        let job = GuardJob::Run(Box::new(move |session| drop(reply.send(work(session)))));
        // Without a thread the job is dropped, and no answer comes.
        drop(self.0.lock().jobs.as_ref().map(|jobs| jobs.send(job)));
        answer
            .recv()
            .unwrap_or_else(|_| Err(ClusterError::new("the server is not running: see `quorate cluster status`")))
    }

    fn work(
        &self,
        run: u64,
        mut session: AccountSession,
        inbox: &Receiver<GuardJob>,
        on_problem: impl Fn(Option<String>),
    ) {
        let mut first = None;
        let mut told = None;
        loop {
            let mut permits = Vec::new();
            for job in first.into_iter().chain(inbox.try_iter()) {
                match job {
                    GuardJob::Login(permit) => permits.push(permit),
                    GuardJob::Run(work) => work(&mut session),
                }
            }
            let Some(result) = self.check(run, &mut session) else { return };
            permits.into_iter().for_each(|permit| permit(result.clone()));
            if std::mem::replace(&mut told, result.err()).is_some() != told.is_some() {
                on_problem(told.clone());
            }
            if told.is_some() {
                std::thread::sleep(RETRY_PAUSE);
            }
            let left = self.0.lock().next_end.map(|end| end.saturating_mul(1000) - Timestamp::now().as_millisecond());
            first = match inbox
                .recv_timeout(left.map_or(Duration::MAX, |left| Duration::from_millis(left.max(0).cast_unsigned())))
            {
                Err(RecvTimeoutError::Disconnected) => return,
                job => job.ok(),
            };
        }
    }

    /// Returns whether logins may begin, or none if the server has ended. A failed check stops them only after a token's end:
    /// the tables of the accounts are locked or missing while a dump is made or loaded.
    fn check(&self, run: u64, session: &mut AccountSession) -> Option<Result<(), String>> {
        let checked = session.check();
        let mut state = Some(self.0.lock()).filter(|state| state.run == run)?;
        let was_due = state.has_ended_token(Timestamp::now());
        state.checked_at = Some(Instant::now());
        match checked {
            Ok(facts) => {
                state.next_end = facts.next_end;
                state.refuses_empty_passwords = facts.refuses_empty_passwords;
                if facts.has_changed || was_due {
                    state.changed_at = state.checked_at;
                }
            }
            Err(e) if was_due => {
                return Some(Err(format!(
                    "new connections are waiting because an expired token cannot be removed: {e}; end the session \
                     that is locking the accounts, or run `quorate cluster restart`"
                )));
            }
            Err(_) => (),
        }
        Some(Ok(()))
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_login_passes_unchecked_only_after_a_recent_check_that_still_holds() {
        for (next_end, refuses_empty_passwords, age_ms, is_disguised, needs_check) in [
            (None, true, Some(999), false, false),
            (Some(101), true, Some(0), false, false),
            (Some(100), true, Some(0), false, true),
            (None, true, Some(1000), false, true),
            (None, true, None, false, true),
            (None, false, Some(0), false, true),
            (None, true, Some(0), true, true),
        ] {
            let state = GuardState { next_end, refuses_empty_passwords, ..GuardState::default() };
            let now = Timestamp::from_second(100).unwrap();
            assert_eq!(state.needs_check(now, age_ms.map(Duration::from_millis), is_disguised), needs_check);
        }
    }
}
