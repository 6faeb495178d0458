//! Copies the server's log to stderr, and keeps the line that tells why it has failed.

use crate::cluster::error::ClusterError;
use crossbeam_channel::{Receiver, RecvTimeoutError};
use parking_lot::Mutex;
use std::io::{BufRead, BufReader, PipeWriter, Read, Write};
use std::sync::Arc;
use std::time::Duration;

/// A longer line is copied in parts.
const LINE_MAX: u64 = 64 << 10;
/// The most characters that are kept of a line.
const CAUSE_MAX: usize = 400;
/// The longest wait for the last lines of a server that has ended.
const END_MAX: Duration = Duration::from_millis(200);
/// The marks of lines that tell of a crash.
const OF_CRASH: [&str; 4] = ["PANIC:  ", "was terminated by signal", "[FATAL]", " got signal "];
/// The marks of lines that tell why a start has failed. Later they tell only of single sessions.
const OF_START: [&str; 2] = ["FATAL:  ", "[ERROR]"];

pub struct ServerLog {
    notes: Arc<Mutex<LogNotes>>,
    /// It is disconnected at the log's end.
    ended: Receiver<()>,
}

#[derive(Default)]
struct LogNotes {
    is_ready: bool,
    cause: Option<String>,
}

impl LogNotes {
    /// The first such line has the cause, and later ones its effects.
    fn note(&mut self, line: &str) {
        let marks = OF_CRASH.iter().chain(OF_START.iter().filter(|_| !self.is_ready));
        let is_of_client = line.contains("the database system is");
        if self.cause.is_none() && !is_of_client && marks.into_iter().any(|mark| line.contains(mark)) {
            self.cause = Some(line.trim().chars().take(CAUSE_MAX).collect());
        }
    }
}

impl ServerLog {
    /// Returns it with the pipe for the server's stderr.
    pub fn new() -> Result<(ServerLog, PipeWriter), ClusterError> {
        let pipe =
            std::io::pipe().map_err(|e| ClusterError::new(format!("cannot make a pipe: {e}; raise `ulimit -n`")))?;
        let (open, ended) = crossbeam_channel::bounded(0);
        let notes = Arc::<Mutex<LogNotes>>::default();
        let log = ServerLog { notes: notes.clone(), ended };
        let mut lines = BufReader::new(pipe.0);
        crate::cluster::spawn("server log", move || {
            let _open = open;
            let mut line = Vec::new();
            while lines.by_ref().take(LINE_MAX).read_until(b'\n', &mut line).is_ok_and(|len| len > 0) {
                // The server goes on without a log, as it would with a stderr of its own.
                let _ = std::io::stderr().write_all(&line);
                notes.lock().note(&String::from_utf8_lossy(&line));
                line.clear();
            }
        })?;
        Ok((log, pipe.1))
    }

    pub fn server_is_ready(&self) {
        *self.notes.lock() = LogNotes { is_ready: true, cause: None };
    }

    /// Call it after the server's end.
    pub fn cause(&self) -> Option<String> {
        // A child of the server may keep the pipe open.
        let _: Result<(), RecvTimeoutError> = self.ended.recv_timeout(END_MAX);
        self.notes.lock().cause.clone()
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_cause_is_the_first_line_that_concerns_the_whole_server() {
        let starting = "FATAL:  the database system is starting up";
        let login = "FATAL:  password authentication failed";
        let full = "PANIC:  could not write to log file";
        let unknown = "[ERROR] unknown variable";
        for (is_ready, lines, cause) in [
            (false, &["LOG:  starting", unknown, "[ERROR] Aborting"][..], Some(unknown)),
            (false, &[starting, full], Some(full)),
            (true, &[login, full, "LOG:  WAL writer was terminated by signal 6"], Some(full)),
            (true, &[login, unknown], None),
        ] {
            let mut notes = LogNotes { is_ready, cause: None };
            lines.iter().for_each(|line| notes.note(line));
            assert_eq!(notes.cause.as_deref(), cause);
        }
    }
}
