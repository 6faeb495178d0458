//! The processes that write SQLite's list as users of the loadable extension do: in turns, through the volume's writer. If
//! there is none, one of them becomes the writer until its connection closes.

use super::Halt;
use super::clients::NodeLine;
use super::lists::ListSet;
use super::processes::Duty;
use super::round::TortureRound;
use super::wire::{CallKind, NodeAnswer, NodeCall};

pub const NAMES: [&str; 2] = ["sql-writer-0", "sql-writer-1"];

impl NodeLine {
    pub fn is_sql_writer(&self) -> bool {
        NAMES.contains(&self.name)
    }
}

impl TortureRound<'_> {
    /// Kills one of them soon after the volume's writer has died, whose place it may have taken. It is started again.
    pub fn kill_sql_writer(&mut self) -> Result<(), Halt> {
        if self.features().sql {
            self.work(0..400)?;
            let duty = Duty::SqlWriter(self.random.index(NAMES.len()));
            self.tell(format_args!("kill {}", duty.name()))?;
            self.processes.kill(duty);
        }
        Ok(())
    }

    /// The reason why one of them cannot commit.
    pub fn lack_of_sql_writer(&mut self, duty: Duty, line: &NodeLine) -> Option<String> {
        let (_, answer) = line.send(NodeCall { kind: CallKind::Commit, reads: ListSet::SQL, appends: ListSet::SQL });
        let answer = line.wait_for(&answer);
        if matches!(answer, NodeAnswer::Done { .. }) {
            return None;
        }
        if self.processes.running.get(&duty).is_some_and(|process| process.may_be_stuck) {
            self.processes.kill(duty);
        }
        Some(format!("{} cannot commit: {}", duty.name(), answer.failure()))
    }
}
