//! The second and third law: `info --check` tells the truth, and everything becomes well after the faults.

use super::family::FORKS;
use super::lists::ListEnd;
use super::operations::PastMark;
use super::plan::{BackupPlace, InjectedFault, name_of};
use super::processes::{Downtime, Duty};
use super::round::{RECOVERY_MAX, TortureRound};
use super::wire::{CallKind, NodeAnswer, NodeCall};
use super::{Breach, Halt};
use std::collections::BTreeSet;
use std::ffi::OsString;
use std::time::{Duration, Instant, SystemTime};

/// A fault that needs a person must be a condition within this time.
const ALARM_MAX: Duration = Duration::from_secs(45);
/// The time between two calls of `info --check`.
const CHECK_PAUSE: Duration = Duration::from_millis(250);

/// The answer of `info --check`.
struct CheckAnswer {
    is_ok: bool,
    text: String,
    /// The name of each condition, and what it tells a person to do.
    conditions: BTreeSet<(String, String)>,
    /// All of them are of the closed fork, so no writer ends them.
    is_of_closed_fork: bool,
}

/// The progress of the volume after the faults, as far as the clients can tell.
#[derive(Default)]
pub struct Recuperation {
    /// The end of the first list after a new commit, and that commit's address.
    pub commit: Option<(ListEnd, u64)>,
    /// When that commit began, in a cluster.
    pub begun: Duration,
    pub is_shipped: bool,
}

impl TortureRound<'_> {
    fn check(&mut self, of_standby: bool) -> Result<CheckAnswer, Halt> {
        let volume = if of_standby { self.standby() } else { self.volume() };
        let output = self.ask(&["info".into(), "--check".into(), volume])?;
        let facts = output.lines.last().cloned().unwrap_or_default();
        let text = |value: &serde_json::Value| value.as_str().unwrap_or_default().to_string();
        let listed = facts["conditions"].as_array().into_iter().flatten();
        let closed_fork = format!("fork {}:", FORKS.join("/"));
        let is_of_closed_fork = listed.clone().all(|one| text(&one["cause"]).starts_with(&closed_fork));
        let conditions: BTreeSet<_> = listed.map(|one| (text(&one["name"]), text(&one["action"]))).collect();
        let now = self.now();
        self.time_line.see_conditions(of_standby, conditions.iter().map(|(name, _)| name.as_str()), now);
        Ok(CheckAnswer { is_ok: output.status == Some(0), text: text(&facts["text"]), conditions, is_of_closed_fork })
    }

    /// Waits until `info --check` tells of a fault that has just begun, if it is one that needs a person. In a cluster, half
    /// of the writer's faults last until the other `serve` has taken over.
    pub fn expect_alarm(&mut self, fault: InjectedFault) -> Result<(), Halt> {
        if let (Some(cluster), InjectedFault::KillWriter | InjectedFault::StopWriter) = (self.cluster(), fault)
            && self.random.index(2) == 0
        {
            return self.expect_take_over(&cluster);
        }
        let features = self.features();
        let of_standbys: &[bool] = match fault {
            InjectedFault::DiskAway | InjectedFault::DiskHangs => &[false],
            InjectedFault::KillBackup | InjectedFault::StopBackup => &[false],
            InjectedFault::StopWriter if !features.heirs => &[false],
            InjectedFault::KillStandby | InjectedFault::StopStandby => &[true],
            InjectedFault::BucketAway if features.standby => &[false, true],
            InjectedFault::BucketAway => &[false],
            _ => &[],
        };
        let begun = Instant::now();
        for of_standby in of_standbys {
            while self.check(*of_standby)?.is_ok {
                if begun.elapsed() > ALARM_MAX {
                    let which = if *of_standby { "the standby" } else { "the volume" };
                    let time = ALARM_MAX.as_secs();
                    let fault = name_of(&fault);
                    return Err(Breach::Tells.of(format!("{which} is reported as OK after {time} s of {fault}")));
                }
                self.pass(CHECK_PAUSE)?;
            }
        }
        if fault == InjectedFault::DiskHangs { self.expect_checkpoints() } else { Ok(()) }
    }

    /// Waits until the writer has made two checkpoints, and then commits, while a disk hangs.
    fn expect_checkpoints(&mut self) -> Result<(), Halt> {
        let (begun, mut seen) = (Instant::now(), BTreeSet::new());
        while seen.len() < 3 || self.append(CallKind::Commit).is_err() {
            if begun.elapsed() > RECOVERY_MAX {
                return Err(Breach::Heals.of("commits or checkpoints stop while one disk hangs"));
            }
            let output = self.ask(&["info".into(), self.volume()])?;
            seen.extend(output.lines.last().and_then(|facts| facts["manifest"].as_u64()));
            self.pass(CHECK_PAUSE)?;
        }
        Ok(())
    }

    /// Ends the faults, and waits until all is well by the ledger and by `info --check`. A person's part is to do what
    /// the conditions say. Then the clients go on.
    pub fn settle(&mut self) -> Result<(), Halt> {
        self.end_faults()?;
        if std::mem::take(&mut self.needs_scrub) {
            self.insist(&["scrub".into(), self.volume()])?;
        }
        let begun = Instant::now();
        let mut progress = Recuperation::default();
        loop {
            self.processes.tend()?;
            let lack = self.lack(&mut progress)?;
            let checked = self.now();
            let mut answers = vec![self.check(false)?];
            if self.features().standby && progress.is_shipped {
                answers.push(self.check(true)?);
            }
            let alarm = answers.iter().find(|answer| !answer.is_ok).map(|answer| answer.text.clone());
            match (lack, alarm) {
                (None, None) => break self.family.note_ok(checked),
                (Some(lack), _) if begun.elapsed() < RECOVERY_MAX => {
                    self.tell(format_args!("not healthy: {}", lack.1))?
                }
                (None, _) if begun.elapsed() < RECOVERY_MAX => (),
                (Some((_, what)), None) => {
                    return Err(Breach::Tells.of(format!("everything is reported as OK, but {what}")));
                }
                (Some((law, what)), Some(alarm)) => return Err(law.of(format!("{what}; the check says: {alarm}"))),
                (None, Some(alarm)) => return Err(Breach::Heals.of(format!("a condition does not clear: {alarm}"))),
            }
            for answer in answers {
                let is_due = answer.is_of_closed_fork || begun.elapsed() > RECOVERY_MAX / 3;
                answer.conditions.iter().try_for_each(|(name, action)| self.obey(name, action, is_due))?;
            }
            self.pass((begun.elapsed() / 4).min(4 * CHECK_PAUSE))?;
        }
        if std::mem::take(&mut self.needs_verify) {
            self.verify("after `info --check` has said OK")?;
        }
        if let (None, Some((end, lsn))) = (&self.mark, progress.commit) {
            let time = SystemTime::now();
            // No call begins in the same microsecond.
            self.work(5..6)?;
            let next_id = self.board.ledger.lock().next_id;
            self.mark = Some(PastMark { end, lsn, time, next_id, was_encrypted: !self.keys.is_empty() });
        }
        self.resume_clients();
        self.wait_for_mount()
    }

    /// Compares the six copies, which something has just called whole.
    pub fn verify(&mut self, when: &str) -> Result<(), Halt> {
        let verified = self.command(&["verify".into(), self.volume()])?.succeeded();
        verified.map(drop).map_err(|why| Breach::Tells.of(format!("`verify` fails {when}: {why}")))
    }

    /// The first thing that a client still misses, and the law that is broken if that stays so.
    fn lack(&mut self, progress: &mut Recuperation) -> Result<Option<(Breach, String)>, Halt> {
        if let Some(cluster) = self.cluster() {
            return Ok(self.lack_of_cluster(&cluster, progress)?.map(|lack| (Breach::Heals, lack)));
        }
        let end = match progress.commit.map_or_else(|| self.append(CallKind::Commit), Ok) {
            Ok(commit) => progress.commit.insert(commit).0,
            Err(why) => return Ok(Some((Breach::Heals, format!("no commit succeeds: {why}")))),
        };
        if !progress.is_shipped && self.features().shipping != BackupPlace::Off {
            if let Err(why) = self.append(CallKind::Ship) {
                return Ok(Some((Breach::Heals, format!("no commit is shipped: {why}"))));
            }
            progress.is_shipped = true;
            self.processes.release(Duty::Standby, Downtime::Operation);
        }
        let nodes = self.processes.duties.iter().copied().filter(|duty| !matches!(duty, Duty::Backup | Duty::Standby));
        Ok(nodes.collect::<Vec<_>>().into_iter().find_map(|duty| self.lack_of_node(duty, end)))
    }

    fn append(&mut self, kind: CallKind) -> Result<(ListEnd, u64), String> {
        let mut reasons = Vec::new();
        for line in self.writers() {
            let (id, answer) = line.send(NodeCall::appending(kind));
            match line.wait_for(&answer) {
                NodeAnswer::Done { seen, lsn } => return Ok((ListEnd { len: seen[0].1.len + 1, id }, lsn)),
                other => reasons.push(format!("{}: {}", line.name, other.failure())),
            }
        }
        Err(reasons.join("; "))
    }

    /// A node must show the commit that ended the first list at `end`. A node that cannot must say so.
    fn lack_of_node(&mut self, duty: Duty, end: ListEnd) -> Option<(Breach, String)> {
        let name = duty.name();
        let Some(line) = self.processes.line(duty) else {
            return Some((Breach::Heals, format!("{name} does not start")));
        };
        if line.is_sql_writer() {
            return self.lack_of_sql_writer(duty, &line).map(|lack| (Breach::Heals, lack));
        }
        match line.wait_for(&line.probe(CallKind::Read)) {
            NodeAnswer::Done { seen, .. } if seen[0].1.len >= end.len && seen[0].1.id >= self.first_id => None,
            NodeAnswer::Done { .. } => Some((Breach::Tells, format!("{name} shows an old state as its newest"))),
            failure => {
                // After a promotion the new standby discards log, which its reader may have shown.
                let may_diverge = duty == Duty::StandbyReader && self.mark.is_none();
                if may_diverge || self.processes.running.get(&duty).is_some_and(|process| process.may_be_stuck) {
                    self.processes.kill(duty);
                }
                Some((Breach::Heals, format!("{name} cannot read: {}", failure.failure())))
            }
        }
    }

    /// Does what a condition tells a person to do. Work that a running writer does by itself gets its time first.
    fn obey(&mut self, name: &str, action: &str, is_due: bool) -> Result<(), Halt> {
        let has_asked = |command: &str| action.contains(&format!("quorate {command}"));
        let mut is_obeyed = has_asked("backup run") && self.processes.release(Duty::Backup, Downtime::GaveUp);
        if has_asked("follow") && self.processes.release(Duty::Standby, Downtime::GaveUp) {
            self.processes.standby_discards = has_asked("follow --destroy");
            is_obeyed = true;
        }
        for command in ["repair", "backup drill", "forget --faults"].into_iter().filter(|command| has_asked(command)) {
            if is_due {
                let arguments: Vec<OsString> = command.split(' ').map(Into::into).chain([self.volume()]).collect();
                is_obeyed |= self.command(&arguments)?.status == Some(0);
            }
        }
        if is_obeyed {
            self.time_line.count(name.into());
            self.tell(format_args!("followed the advice for {name}: {action}"))?;
        }
        Ok(())
    }
}
