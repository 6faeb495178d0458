//! Begins and ends the faults of a round.

use super::chart::LaneKind;
use super::directories::{self, AwayDirectory};
use super::family::{self, FORKS};
use super::lists::ListSet;
use super::plan::{InjectedFault, name_of};
use super::processes::{Downtime, Duty};
use super::round::TortureRound;
use super::wire::{CallKind, NodeCall};
use super::{Breach, Halt};
use crate::cli_error::at_path;
use crate::dev::temporary_directories::remove_tree;
use rustix::process::Signal;
use std::path::PathBuf;
use std::time::Duration;

const DAY: i64 = 86400;

/// The way to end a fault.
enum Undoing {
    Nothing,
    Start(Duty),
    Continue(Duty),
    PutBack(AwayDirectory),
    PutBucketBack(AwayDirectory),
    RemoveFillers(Vec<PathBuf>),
    SetClock,
    RemoveLink(PathBuf),
}

pub struct OngoingFault {
    fault: InjectedFault,
    begun: Duration,
    undoing: Undoing,
}

impl TortureRound<'_> {
    pub fn begin_fault(&mut self, fault: InjectedFault) -> Result<(), Halt> {
        self.note_serving_writer()?;
        let az = self.random.index(3);
        let disk = self.directories.disk(self.site, az);
        self.tell(format_args!("begin {} (disk {az}, writer {})", name_of(&fault), self.processes.writer().name()))?;
        let undoing = match fault {
            InjectedFault::KillWriter => {
                let undoing = self.kill(self.processes.writer());
                self.family.kill_writer();
                self.kill_sql_writer()?;
                undoing
            }
            InjectedFault::KillMember => {
                let member = self.any_member();
                self.kill(member)
            }
            InjectedFault::KillServer | InjectedFault::KillReplica => {
                self.kill_server(fault == InjectedFault::KillReplica)?;
                Undoing::Nothing
            }
            InjectedFault::KillBackup => self.kill(Duty::Backup),
            InjectedFault::KillStandby => self.kill(Duty::Standby),
            InjectedFault::StopWriter => self.stop(self.processes.writer())?,
            InjectedFault::StopMember => {
                let member = self.any_member();
                self.stop(member)?
            }
            InjectedFault::StopBackup => self.stop(Duty::Backup)?,
            InjectedFault::StopStandby => self.stop(Duty::Standby)?,
            InjectedFault::DiskAway => {
                Undoing::PutBack(AwayDirectory::take(self.directories.az(self.site, az), &disk)?)
            }
            InjectedFault::DiskHangs => {
                let link = self.directories.file(super::hung_disk::LINK);
                std::os::unix::fs::symlink(&disk, &link).map_err(at_path(&link))?;
                Undoing::RemoveLink(link)
            }
            InjectedFault::DiskWiped => {
                AwayDirectory::take(self.directories.az(self.site, az), &disk)?.replace()?;
                Undoing::Nothing
            }
            InjectedFault::DiskDamaged => {
                let slot = 2 * az + self.random.index(2);
                for depth in 0..=if self.features().forks { FORKS.len() } else { 0 } {
                    let volume = family::below(&self.directories.volume(self.site), depth)?;
                    directories::damage(&volume.slots()[slot], &mut self.random)?;
                }
                self.needs_scrub = true;
                Undoing::Nothing
            }
            InjectedFault::DiskFull => fill(vec![disk])?,
            InjectedFault::AllDisksFull => fill((0..3).map(|az| self.directories.disk(self.site, az)).collect())?,
            InjectedFault::BucketFull => fill(vec![self.directories.bucket_disk()])?,
            InjectedFault::BucketAway => {
                Undoing::PutBucketBack(AwayDirectory::take(self.directories.bucket(), &self.directories.bucket_disk())?)
            }
            InjectedFault::ForeignFiles => {
                directories::litter(&self.directories.bucket(), 2).map_err(at_path(&self.directories.bucket()))?;
                Undoing::Nothing
            }
            InjectedFault::ClockJump => {
                let days = [-400, -1, 1, 400][self.random.index(4)];
                self.shift_clock(days * DAY);
                Undoing::SetClock
            }
        };
        self.needs_verify |= fault.harms_a_disk();
        self.ongoing.push(OngoingFault { fault, begun: self.now(), undoing });
        Ok(())
    }

    pub fn end_faults(&mut self) -> Result<(), Halt> {
        while let Some(OngoingFault { fault, begun, undoing }) = self.ongoing.pop() {
            self.tell(format_args!("end {}", name_of(&fault)))?;
            let now = self.now();
            self.time_line.add(LaneKind::Fault, name_of(&fault), begun..now);
            match undoing {
                Undoing::Nothing => (),
                Undoing::Start(duty) => drop(self.processes.release(duty, Downtime::InjectedFault)),
                Undoing::Continue(duty) => self.go_on(duty)?,
                Undoing::PutBack(directory) => directory.put_back()?,
                Undoing::PutBucketBack(bucket) if bucket.place.join("log").exists() => {
                    return Err(Breach::Tells.of("a new backup was started in place of an unavailable bucket"));
                }
                Undoing::PutBucketBack(bucket) => {
                    remove_tree(&bucket.place)?;
                    bucket.put_back()?;
                }
                Undoing::RemoveFillers(disks) => disks.iter().try_for_each(|disk| directories::remove_filler(disk))?,
                Undoing::RemoveLink(link) => std::fs::remove_file(&link).map_err(at_path(&link))?,
                Undoing::SetClock => self.shift_clock(0),
            }
        }
        Ok(())
    }

    pub fn is_ongoing(&self, fault: InjectedFault) -> bool {
        self.ongoing.iter().any(|ongoing| ongoing.fault == fault)
    }

    /// A node that is not the writer.
    fn any_member(&mut self) -> Duty {
        let is_member = |duty: &Duty| {
            matches!(duty, Duty::Heir(_) | Duty::Serve(_) | Duty::Reader | Duty::SqlWriter(_))
                && *duty != self.processes.writer()
        };
        let members: Vec<Duty> = self.processes.duties.iter().copied().filter(is_member).collect();
        // The plan chooses these faults only where there is a member.
        members[self.random.index(members.len())]
    }

    fn kill(&mut self, duty: Duty) -> Undoing {
        self.processes.take_down(duty, Downtime::InjectedFault);
        Undoing::Start(duty)
    }

    fn stop(&mut self, duty: Duty) -> Result<Undoing, Halt> {
        self.processes.signal(duty, Signal::STOP)?;
        Ok(Undoing::Continue(duty))
    }

    /// Continues a stopped process. A node first gets the calls that it is most tempted to answer from its old state.
    fn go_on(&mut self, duty: Duty) -> Result<(), Halt> {
        let is_paused = self.board.ledger.lock().is_paused;
        if let Some(line) = self.processes.line(duty).filter(|line| !is_paused && !line.is_sql_writer()) {
            for kind in [CallKind::Commit, CallKind::FreshRead] {
                line.send(NodeCall { kind, reads: ListSet::STORE, appends: ListSet::default() });
            }
        }
        // A promotion may have given the process another duty.
        Ok(self.processes.duties.iter().try_for_each(|duty| self.processes.signal(*duty, Signal::CONT))?)
    }

    /// Sets the wall clock of the nodes, the backup and the commands. The machine's clock stays as it is.
    fn shift_clock(&mut self, seconds: i64) {
        self.processes.launch.clock_shift = seconds;
        for line in self.processes.running.values().filter_map(|process| process.line.as_ref()) {
            line.probe(CallKind::Clock(seconds));
        }
        self.family.kill_writer();
        self.processes.kill(Duty::Backup);
        self.processes.kill(Duty::Standby);
    }
}

fn fill(disks: Vec<PathBuf>) -> Result<Undoing, Halt> {
    disks.iter().try_for_each(|disk| directories::fill(disk))?;
    Ok(Undoing::RemoveFillers(disks))
}
