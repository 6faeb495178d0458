//! A session of the server's own client, which stays open so that a question costs no process.

use crate::cluster::error::{ClusterError, at_path};
use crate::context::warn;
use rustix::event::{PollFd, PollFlags, Timespec, poll};
use rustix::io::Errno;
use std::io::{self, Read, Write};
use std::path::PathBuf;
use std::process::{Child, ChildStderr, ChildStdout, Command, Stdio};
use std::str::FromStr;
use std::time::Instant;

/// The statement that follows each question, and what the client prints for it.
const LAST: (&str, &str) = ("SELECT 1 AS quorate_end;\n", "quorate_end\n1\n");
/// The most bytes of an answer.
const ANSWER_MAX: usize = 16 << 20;
/// The time between two checks whether to give up.
const TURN: Timespec = Timespec { tv_sec: 0, tv_nsec: 50_000_000 };

/// When to give up a wait.
#[derive(Clone, Copy)]
pub struct WaitLimit<'a> {
    pub until: Instant,
    pub is_stopped: &'a dyn Fn() -> bool,
}

impl WaitLimit<'_> {
    pub fn is_reached(&self) -> bool {
        (self.is_stopped)() || Instant::now() > self.until
    }
}

/// The names and values of one row.
#[derive(PartialEq, Eq, Debug)]
pub struct ResultRow(pub Vec<(String, String)>);

impl ResultRow {
    pub fn text(&self, column: &str) -> Result<&str, ClusterError> {
        let value = self.0.iter().find(|(name, _)| name == column).map(|(_, value)| value.as_str());
        value.ok_or_else(|| ClusterError::new(format!("the server's response has no column {column}")))
    }

    pub fn number<T: FromStr>(&self, column: &str) -> Result<T, ClusterError> {
        let text = self.text(column)?;
        text.parse().map_err(|_| ClusterError::new(format!("the server's response has {text:?} for {column}")))
    }
}

/// Reads a line of names and the lines of values, with tabs between the columns.
pub fn rows(answer: &str) -> Vec<ResultRow> {
    let mut lines = answer.lines().map(|line| line.split('\t').map(String::from));
    let Some(names) = lines.next() else { return Vec::new() };
    lines.map(|values| ResultRow(names.clone().zip(values).collect())).collect()
}

/// The client ends when this is dropped, or when the thread that opened it ends.
pub struct ClientSession {
    program: PathBuf,
    child: Child,
    output: ChildStdout,
    /// It does not block.
    errors: ChildStderr,
    /// The text that the client has printed there since the last question began.
    said: Vec<u8>,
}

impl ClientSession {
    /// `client` must print as [`rows`] reads.
    pub fn open(client: &mut Command) -> Result<ClientSession, ClusterError> {
        let program = PathBuf::from(client.get_program());
        let piped = client.stdin(Stdio::piped()).stdout(Stdio::piped()).stderr(Stdio::piped());
        let mut child = piped.spawn().map_err(at_path(&program))?;
        let pipes = child.stdout.take().zip(child.stderr.take());
        let (output, errors) =
            pipes.ok_or_else(|| ClusterError::new(format!("{}: has no pipes", program.display())))?;
        let session = ClientSession { program, child, output, errors, said: Vec::new() };
        rustix::io::ioctl_fionbio(&session.errors, true).map_err(|e| at_path(&session.program)(e.into()))?;
        Ok(session)
    }

    /// Whether it can take another question. That holds after an error only if the client was told to go on.
    pub fn is_open(&self) -> bool {
        self.child.stdin.is_some()
    }

    /// Runs statements, of which at most one has rows. They must fit into a pipe.
    pub fn ask(&mut self, statements: &str, limit: WaitLimit<'_>) -> Result<Vec<ResultRow>, ClusterError> {
        self.said.clear();
        let question = format!("{statements}\n{}", LAST.0);
        if self.child.stdin.as_mut().is_none_or(|input| input.write_all(question.as_bytes()).is_err()) {
            return Err(self.last_words());
        }
        let mut answer = Vec::new();
        while !answer.ends_with(LAST.1.as_bytes()) {
            if limit.is_reached() || answer.len() > ANSWER_MAX {
                self.end();
                return Err(ClusterError::new(format!(
                    "{} did not receive a complete response in time",
                    self.program.display()
                )));
            }
            // The errors from 2000 on are those of the client of MariaDB or MySQL, which has lost its connection.
            if self.read_more(&mut answer).map_err(at_path(&self.program))? == Some(0) || self.has_said("ERROR 20") {
                return Err(self.last_words());
            }
        }
        if self.has_said("ERROR ") {
            return Err(self.failure());
        }
        Ok(rows(&String::from_utf8_lossy(&answer[..answer.len() - LAST.1.len()])))
    }

    /// The same for exactly one row.
    pub fn row(&mut self, statements: &str, limit: WaitLimit<'_>) -> Result<ResultRow, ClusterError> {
        self.ask(statements, limit)?.pop().ok_or_else(|| ClusterError::new(format!("{statements} returned no rows")))
    }

    /// Returns the number of new bytes, or none if a turn has passed without any.
    fn read_more(&mut self, answer: &mut Vec<u8>) -> io::Result<Option<usize>> {
        match poll(&mut [PollFd::new(&self.output, PollFlags::IN)], Some(&TURN)) {
            Ok(0) | Err(Errno::INTR) => return Ok(None),
            polled => polled?,
        };
        let mut bytes = [0; 4096];
        let length = self.output.read(&mut bytes)?;
        answer.extend(&bytes[..length]);
        Ok(Some(length))
    }

    /// Why the client has ended.
    fn last_words(&mut self) -> ClusterError {
        self.end();
        self.failure()
    }

    fn failure(&mut self) -> ClusterError {
        let said = self.read_errors();
        ClusterError::new(format!("{} failed: {}", self.program.display(), cause(&said)))
    }

    fn has_said(&mut self, beginning: &str) -> bool {
        self.read_errors().lines().any(|line| line.starts_with(beginning))
    }

    fn read_errors(&mut self) -> String {
        // It fails when the pipe is empty.
        let _ = (&mut self.errors).take((ANSWER_MAX - self.said.len()) as u64).read_to_end(&mut self.said);
        String::from_utf8_lossy(&self.said).into()
    }

    /// The client gets a turn to say goodbye, without which the server logs a warning.
    fn end(&mut self) {
        self.child.stdin = None;
        let waited = self.read_more(&mut Vec::new());
        if let Err(e) = self.child.kill().and_then(|()| self.child.wait()).and(waited) {
            warn(format!("{}: cannot be stopped: {e}", self.program.display()));
        }
    }
}

/// The line that tells of the error. The others may repeat a statement, with its password.
fn cause(said: &str) -> &str {
    let is_error = |line: &&str| ["ERROR", "FATAL", "error"].iter().any(|word| line.contains(word));
    said.lines().find(is_error).unwrap_or("it has lost its connection")
}

impl Drop for ClientSession {
    fn drop(&mut self) {
        self.end();
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use std::time::Duration;

    fn ask(script: &str, ms: u64) -> Result<Vec<ResultRow>, String> {
        let limit = WaitLimit { until: Instant::now() + Duration::from_millis(ms), is_stopped: &|| false };
        let mut session = ClientSession::open(Command::new("sh").args(["-c", script])).unwrap();
        session.ask("question", limit).map_err(|e| e.message)
    }

    #[test]
    fn an_answer_counts_only_if_it_is_whole() {
        let whole = ask(r"read -r _; printf 'a\tb\n1\t\nquorate_'; sleep 0.1; printf 'end\n1\n'; read -r _", 60_000);
        assert_eq!(whole, Ok(vec![ResultRow(vec![("a".into(), "1".into()), ("b".into(), String::new())])]));
        assert_eq!(ask(r"read -r _; printf 'quorate_end\n1\n'; read -r _", 60_000), Ok(Vec::new()));
        let failed = ask(r"printf 'a\n1\n'; printf 'CREATE USER secret\nERROR 7\n' >&2", 60_000);
        assert_eq!(failed, Err("sh failed: ERROR 7".into()));
        assert_eq!(ask("exec sleep 60", 10), Err("sh did not receive a complete response in time".into()));
    }
}
