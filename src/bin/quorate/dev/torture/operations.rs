//! The operations of an operator. Each runs the real commands, and holds what they claim against the ledger.

use super::chart::LaneKind;
use super::directories::AwayDirectory;
use super::lists::{ENDS, ListEnd};
use super::plan::{BackupPlace, InjectedFault, Operation, name_of};
use super::processes::{Downtime, Duty};
use super::round::{CommandOutput, TortureRound};
use super::{Breach, Halt};
use crate::cli_error::CliError;
use crate::dev::temporary_directories::remove_tree;
use crate::input::volume_path::VolumePath;
use crate::output::render;
use quorate::Cold;
use std::ffi::OsString;
use std::time::{Duration, SystemTime};

/// The most keys of a volume.
const KEYS_MAX: usize = 8;

/// A state that the history window must keep.
#[derive(Clone, Copy)]
pub struct PastMark {
    /// The end of the first list at `lsn`.
    pub end: ListEnd,
    pub lsn: u64,
    /// A time after that commit, at which no call had the id `next_id` yet.
    pub time: SystemTime,
    pub next_id: u64,
    pub was_encrypted: bool,
}

/// The ends of the lists in the tables, as `scan` has printed them.
fn scanned_ends(output: &CommandOutput) -> Vec<ListEnd> {
    let number = |value: &serde_json::Value| value.as_u64().unwrap_or(0);
    let end_of = |list: usize| {
        let line = output.lines.iter().find(|line| line["key"] == list)?;
        Some(ListEnd { len: number(&line["value"][0]) as usize, id: number(&line["value"][1]) })
    };
    (0..super::lists::FILE_LIST).map(|list| end_of(list).unwrap_or_default()).collect()
}

impl TortureRound<'_> {
    pub fn do_operation(&mut self, operation: Operation) -> Result<(), Halt> {
        let begun = self.now();
        self.tell(format_args!("begin {}", name_of(&operation)))?;
        self.note_serving_writer()?;
        let done = match operation {
            Operation::HandOver => self.insist(&["hand-over".into(), self.volume()]).map(drop),
            Operation::Compact => self.insist(&["compact".into(), self.volume()]).map(drop),
            Operation::Rewind => self.rewind(false),
            Operation::MajorUpgrade => self.rewind(true),
            Operation::Import => self.import(),
            Operation::AddKey => self.change_keys(true),
            Operation::ReplaceKey => self.change_keys(false),
            Operation::Clone => self.copy("clone", self.volume(), self.now()),
            Operation::Fork => self.fork(),
            Operation::Reset => self.reset_fork(),
            Operation::ReadPast => self.read_past(),
            Operation::ThreeSlots => self.read_three_slots(),
            Operation::ShortRuns => self.make_short_runs(),
            Operation::Restore => self.restore(),
            Operation::BackupOnce => self.back_up_once(false),
            Operation::BackupAnew => self.back_up_once(true),
            Operation::Switch => self.switch(),
            Operation::Promote => self.promote_after_disaster(),
            Operation::Restart => self.change_options(),
            Operation::Upgrade => self.upgrade(),
            Operation::Readers => self.change_readers(),
            Operation::Sleep => self.sleep(),
            Operation::Recode => {
                let others = [Cold::Off, Cold::TwoPlusFour, Cold::ThreePlusThree].into_iter();
                let others: Vec<Cold> = others.filter(|form| *form != self.features().cold).collect();
                let form = others[self.random.index(others.len())];
                self.change_cold(form)
            }
        };
        let now = self.now();
        self.time_line.add(LaneKind::Operation, name_of(&operation), begun..now);
        done
    }

    /// Gives all settled log this form.
    pub fn change_cold(&mut self, form: Cold) -> Result<(), Halt> {
        let output = self.insist(&["cold".into(), self.volume(), form.to_string().into()])?;
        let facts = output.lines.last().map(|line| line["cold"].clone()).unwrap_or_default();
        if facts["present"] != form.to_string() {
            return Err(Breach::Tells.of(format!("`cold {form}` succeeded but reported {facts}")));
        }
        self.needs_verify = true;
        Ok(())
    }

    /// Goes back to a snapshot or a commit while ballast is written. The lists must be exactly as they were.
    /// With `upgrades` the server gets a new major version in between.
    fn rewind(&mut self, upgrades: bool) -> Result<(), Halt> {
        let mut jolt = self.jolt.take();
        let (before, lsn) = self.audit()?;
        let by_snapshot = upgrades || !self.features().window || self.random.index(2) == 0;
        let point = match by_snapshot {
            true => self.persist("`quorate snapshot`", |round| {
                // A command that has failed may have taken its name all the same.
                let name = OsString::from(format!("before-{}", round.random.next()));
                Ok(round.command(&["snapshot".into(), round.volume(), name.clone()])?.succeeded().map(|_| name))
            })?,
            false => lsn.to_string().into(),
        };
        self.resume_clients();
        if upgrades {
            self.jolt = jolt.take();
            self.upgrade_major_version()?;
        }
        self.work(200..1200)?;
        self.audit()?;
        self.jolt = jolt;
        self.insist(&["backtrack".into(), self.volume(), "--to".into(), point])?;
        let (after, _) = self.lists_of_writer()?;
        if after != before {
            return Err(Breach::Tells.of("`backtrack` succeeded, but the lists do not match its restore point"));
        }
        self.board.ledger.lock().restart(after);
        self.begin_new_history();
        Ok(())
    }

    /// The clients stay paused until every node shows the new history.
    fn begin_new_history(&mut self) {
        self.mark = None;
        self.first_id = self.board.ledger.lock().next_id;
    }

    /// Processes that keep a key must go on. The others must fail until they are started with the new one.
    fn change_keys(&mut self, keeps_old_keys: bool) -> Result<(), Halt> {
        if !keeps_old_keys || self.keys.len() == KEYS_MAX {
            self.keys.clear();
        }
        if self.keys.is_empty() {
            self.processes.running.values_mut().for_each(|process| process.may_be_stuck = true);
        }
        let key = self.new_key()?;
        self.keys.push(key);
        let keys = self.keys.iter().map(Into::into);
        let set = Vec::from_iter(["key".into(), "set".into(), self.volume()].into_iter().chain(keys));
        if self.processes.launch.keys.len() == 1 && self.features().shipping != BackupPlace::Off {
            // The first key needs closed forks, and a backup that runs without it.
            let first = self.processes.launch.keys.pop();
            self.close_family()?;
            self.persist("the first `quorate key set`", |round| {
                round.processes.release(Duty::Backup, Downtime::GaveUp);
                Ok(round.command(&set)?.succeeded())
            })?;
            self.processes.launch.keys.extend(first);
            self.processes.running.values_mut().for_each(|process| process.may_be_stuck = true);
            self.family.bring_up();
        } else {
            self.insist(&set)?;
        }
        self.check_keys_of_forks()?;
        let reseal = ["reseal".into(), self.volume()];
        if self.random.index(2) == 0 && self.command(&reseal)?.succeeded().is_err() {
            // A backup that is locked out holds the old log, until it is started with the new key.
            self.settle()?;
            self.insist(&reseal)?;
        }
        Ok(())
    }

    /// Makes a new volume by `clone` or `restore`. It must have all that was acknowledged before `complete_to`, unless the
    /// command warns.
    fn copy(&mut self, command: &str, source: OsString, complete_to: Duration) -> Result<(), Halt> {
        let place = self.directories.file("copy");
        let copy = VolumePath(quorate::Placement::new([&place]));
        let target = copy.to_argument();
        let mut arguments = vec![command.into(), source, target.clone()];
        arguments.extend((command == "restore").then(|| "--wait".into()));
        let output = self.persist(&format!("`quorate {command}`"), |round| {
            remove_tree(&place)?;
            let mut output = round.command(&arguments)?;
            // A backup that was killed may lack the newest fork. The ledger knows which ones it must have.
            if command == "restore" && output.status == Some(3) {
                output.status = Some(0);
            }
            Ok(output.succeeded())
        })?;
        let lists = self.lists_of_copy(&target)?;
        let is_excused = command == "clone" && output.has_warned();
        self.board.ledger.lock().enter_copy(command, if is_excused { Duration::ZERO } else { complete_to }, &lists);
        if command == "restore" {
            self.enter_copies_of_forks(command, &copy)?;
        }
        Ok(remove_tree(&place)?)
    }

    /// Makes a named fork, which must have all that was acknowledged before. It must stay as it is while its parent is written
    /// and compacted, and the parent must not get what the fork writes.
    fn fork(&mut self) -> Result<(), Halt> {
        const NAME: &str = "trial";
        let begun = self.now();
        let create = ["fork".into(), self.volume(), NAME.into()];
        let remove = [&create[..], &["--remove".into()]].concat();
        self.persist("`quorate fork`", |round| {
            let created = round.command(&create)?.succeeded();
            if created.is_err() {
                // A command that has failed may have taken the name all the same.
                round.command(&remove)?;
            }
            Ok(created)
        })?;
        let fork = self.directories.volume(self.site).0.fork(NAME).map_err(CliError::from)?;
        let fork = VolumePath(fork).to_argument();
        let lists = self.lists_of_copy(&fork)?;
        self.board.ledger.lock().enter_copy("fork", begun, &lists);
        self.work(200..1200)?;
        self.insist(&["compact".into(), self.volume()])?;
        if self.lists_of_copy(&fork)? != lists {
            return Err(Breach::Keeps.of("a fork has changed with its parent"));
        }
        // The checkpoint of the window is the first record of the fork's log.
        self.insist(&["window".into(), fork.clone(), "1h".into()])?;
        // The next audit would miss the ends of the parent's lists.
        let drop_ends = ["drop".into(), fork.clone(), ENDS.name().into()];
        self.insist_unless_done(&drop_ends, "no table")?;
        self.insist(&["tables".into(), fork])?;
        self.insist_unless_done(&remove, "there is no fork")
    }

    /// Repeats a command until it succeeds, or says with `words` that an earlier try has done its work.
    pub fn insist_unless_done(&mut self, arguments: &[OsString], words: &str) -> Result<(), Halt> {
        self.persist(&format!("`quorate {}`", arguments[0].display()), |round| {
            let result = round.command(arguments)?.succeeded().map(drop);
            Ok(result.or_else(|why| if why.contains(words) { Ok(()) } else { Err(why) }))
        })
    }

    pub fn restore(&mut self) -> Result<(), Halt> {
        let shipped = self.board.ledger.lock().shipped;
        self.copy("restore", self.url(), shipped)
    }

    /// Runs the backup as a timer would. A run that fails or is killed must not spoil what was shipped before.
    fn back_up_once(&mut self, anew: bool) -> Result<(), Halt> {
        self.processes.take_down(Duty::Backup, Downtime::Operation);
        // A volume that got its key later may still have unencrypted pages, which are not uploaded again.
        let anew = anew && (self.features().encrypted || self.keys.is_empty());
        if anew && self.is_ongoing(InjectedFault::BucketAway) {
            // That flag asks for a new backup in the empty place.
            self.end_faults()?;
        }
        self.work(0..500)?;
        let mut arguments = vec!["backup".into(), "run".into(), "--once".into(), self.volume(), self.url()];
        arguments.extend(anew.then(|| "--anew".into()));
        let begun = self.now();
        let output = self.command(&arguments)?;
        if output.status == Some(0) && !output.has_warned() {
            self.board.ledger.lock().shipped = begun;
            self.family.note_shipped(begun);
        }
        self.restore()?;
        self.bring_up();
        Ok(())
    }

    /// Reads an early state by its address and by its time, from the volume and from the bucket.
    fn read_past(&mut self) -> Result<(), Halt> {
        let Some(mark) = self.mark else { return Ok(()) };
        let has_bucket = self.features().shipping != BackupPlace::Off && mark.was_encrypted != self.keys.is_empty();
        for source in [Some(self.volume()), has_bucket.then(|| self.url())].into_iter().flatten() {
            let scan = |at: String| ["scan".into(), source.clone(), ENDS.name().into(), "--at".into(), at.into()];
            let end = scanned_ends(&self.insist(&scan(mark.lsn.to_string()))?)[0];
            if end != mark.end {
                return Err(
                    Breach::Keeps.of(format!("the state at LSN {} has {end:?}, and had {:?}", mark.lsn, mark.end))
                );
            }
            // After a jump of the clock a time may name no state, or several.
            let output = self.command(&scan(render::rfc3339(mark.time)))?;
            let end = scanned_ends(&output)[0];
            if output.status == Some(0) && !output.has_warned() && (end.len < mark.end.len || end.id >= mark.next_id) {
                return Err(Breach::Tells.of("`scan --at` shows the state of another time, and does not warn"));
            }
        }
        Ok(())
    }

    /// Kills the writer, and takes a disk and one more slot away. A read must have each commit, or say how to see it.
    fn read_three_slots(&mut self) -> Result<(), Halt> {
        self.jolt = None;
        self.take_down_writers();
        let az = self.random.index(3);
        let other = (az + 1) % 3;
        let slot = self.directories.volume(self.site).slots()[2 * other + self.random.index(2)].clone();
        let disk_away = AwayDirectory::take(self.directories.az(self.site, az), &self.directories.disk(self.site, az))?;
        let slot_away = AwayDirectory::take(slot, &self.directories.disk(self.site, other))?;
        let mut scan = vec!["scan".into(), self.volume(), ENDS.name().into()];
        let mut output = self.insist(&scan)?;
        if output.has_warned() && output.stderr.contains("--visible") {
            scan.push("--visible".into());
            output = self.insist(&scan)?;
        }
        let acknowledged = self.board.ledger.lock().acknowledged;
        if scanned_ends(&output).iter().zip(acknowledged).any(|(end, len)| end.len < len) {
            return Err(Breach::Tells.of("with three slots `scan` hides a commit that was acknowledged"));
        }
        slot_away.put_back()?;
        disk_away.put_back()?;
        self.needs_verify = true;
        self.bring_up();
        Ok(())
    }

    /// A planned switch while the clients go on. It loses nothing, so the ledger goes on, too.
    fn switch(&mut self) -> Result<(), Halt> {
        self.processes.take_down(Duty::Backup, Downtime::Operation);
        let output = self.insist(&["switch".into(), self.volume()])?;
        let end = output.lines.last().map(|facts| facts["switched"].to_string()).unwrap_or_default();
        self.take_down_writers();
        self.promote(&["--end".into(), end.into()])?;
        // The old volume's reader is about to follow a standby, where no read is fresh.
        self.pause_clients()?;
        self.swap_sites()
    }

    /// The volume's processes die, and the standby is promoted. It must have all that counted as shipped.
    fn promote_after_disaster(&mut self) -> Result<(), Halt> {
        let forks_left_behind = self.audit_family()?;
        self.take_down_writers();
        self.pause_clients()?;
        self.promote(&[])?;
        self.end_faults()?;
        let promoted = self.lists_of_copy(&self.standby())?;
        let left_behind = self.lists_of_copy(&self.volume())?;
        let shipped = self.board.ledger.lock().shipped;
        self.board.ledger.lock().enter_copy("promotion", shipped, &promoted);
        self.close_ledger(&left_behind, promoted)?;
        self.promote_family(&forks_left_behind)?;
        self.begin_new_history();
        self.swap_sites()
    }

    fn promote(&mut self, options: &[OsString]) -> Result<(), Halt> {
        self.processes.hold(Duty::Standby, Downtime::Operation);
        let arguments = [&["promote".into(), self.standby()], options].concat();
        self.persist("`quorate promote`", |round| {
            let Err(why) = round.command(&arguments)?.succeeded() else { return Ok(Ok(())) };
            // A command that was killed may have done its work.
            let info = round.ask(&["info".into(), round.standby()])?.succeeded();
            let is_promoted =
                info.is_ok_and(|info| info.lines.iter().all(|facts| facts["upstream"]["follows"] != true));
            Ok(if is_promoted { Ok(()) } else { Err(why) })
        })?;
        self.processes.kill(Duty::Standby);
        Ok(())
    }

    /// Lets the promoted standby be written and shipped, and the old volume follow it.
    fn swap_sites(&mut self) -> Result<(), Halt> {
        self.end_faults()?;
        if std::mem::take(&mut self.needs_scrub) {
            // A volume that was given up cannot be scrubbed, so the new standby begins on empty disks.
            self.processes.kill(Duty::Reader);
            for az in 0..3 {
                AwayDirectory::take(self.directories.az(self.site, az), &self.directories.disk(self.site, az))?
                    .replace()?;
            }
        }
        self.site = 1 - self.site;
        self.processes.swap_volumes();
        self.bring_up();
        Ok(())
    }
}
