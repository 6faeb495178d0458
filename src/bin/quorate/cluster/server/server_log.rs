//! Copies the server's log to stderr, and keeps the line that tells why it has failed.

use crate::cluster::error::ClusterError;
use crossbeam_channel::{Receiver, RecvTimeoutError};
use parking_lot::Mutex;
use std::io::{BufRead, BufReader, PipeWriter, Read, Write};
use std::sync::Arc;
use std::time::{Duration, Instant};

/// The account that asks MariaDB or MySQL whether it is ready. It does not exist.
pub const PING_USER: &str = "quorate_readiness_check";
/// A longer line is copied in parts.
const LINE_MAX: u64 = 64 << 10;
/// The most characters that are kept of a line.
const CAUSE_MAX: usize = 400;
/// The most errors that are kept of a start.
const COMPLAINTS_MAX: usize = 20;
/// The longest wait for the last lines of a server that has ended.
const END_MAX: Duration = Duration::from_millis(200);
/// A crash follows its cause within this time, a dump of its memory included.
const CAUSE_AGE_MAX: Duration = Duration::from_secs(60);

pub struct ServerLog {
    notes: Arc<Mutex<LogNotes>>,
    /// It is disconnected at the log's end.
    ended: Receiver<()>,
}

#[derive(Default)]
struct LogNotes {
    is_ready: bool,
    cause: Option<(Instant, String)>,
    /// The errors of the start, with their hints.
    complaints: Vec<String>,
}

impl LogNotes {
    /// The first such line has the cause, and later ones its effects.
    fn note(&mut self, line: &str) {
        if !self.is_ready && self.complaints.len() < COMPLAINTS_MAX {
            self.complaints.extend(complaint_in(line).map(|message| message.chars().take(CAUSE_MAX).collect()));
        }
        if self.cause().is_none() {
            self.cause =
                cause_in(line, self.is_ready).map(|cause| (Instant::now(), cause.chars().take(CAUSE_MAX).collect()));
        }
    }

    fn cause(&self) -> Option<&str> {
        self.cause.as_ref().filter(|(at, _)| !self.is_ready || at.elapsed() < CAUSE_AGE_MAX).map(|(_, cause)| &**cause)
    }
}

/// The failure of the whole server that a line reports. The status page shows it without a password, and lines may quote
/// statements and rows. So only a line's own severity counts, and only the server's own wording.
fn cause_in(line: &str, is_ready: bool) -> Option<&str> {
    let (severity, message) = severity_and_message(line)?;
    let with_signal = |words| {
        let (before, after) = message.split_once(words)?;
        let rest = after.trim_start_matches(|c: char| c.is_ascii_digit());
        let is_own = !before.contains([':', '\'']) && rest.len() < after.len();
        is_own.then(|| &message[..message.len() - rest.len()])
    };
    match severity {
        "PANIC" => Some(message),
        "LOG" => with_signal(") was terminated by signal "),
        // Later these report the errors of single sessions.
        "FATAL" | "[ERROR]" if !is_ready => Some(message).filter(|message| !message.contains("the database system is")),
        "[ERROR]" if message.split(' ').take_while(|word| word.starts_with('[')).any(|tag| tag == "[FATAL]") => {
            Some(message)
        }
        "[ERROR]" => with_signal(" got signal "),
        _ => None,
    }
}

/// An error of a server that starts. PostgreSQL reports those in its configuration files as ordinary lines.
fn complaint_in(line: &str) -> Option<&str> {
    let Some((severity, message)) = severity_and_message(line) else {
        return Some(line.trim()).filter(|line| line.contains(": "));
    };
    let is_of_recovery =
        ["record", "magic", "the database system is", "Aborting"].iter().any(|word| message.contains(word));
    let is_complaint = match severity {
        "FATAL" | "PANIC" | "DETAIL" | "HINT" | "CONTEXT" | "[ERROR]" => true,
        "LOG" => ["invalid", "unrecognized", "could not", "requires", "only"].iter().any(|word| message.contains(word)),
        _ => false,
    };
    (is_complaint && !is_of_recovery).then_some(message)
}

/// PostgreSQL writes a prefix and `LOG:  `, and indents the further lines of a message. The others write a time and `[Note] `.
fn severity_and_message(line: &str) -> Option<(&str, &str)> {
    let of_postgres = line
        .split_once(":  ")
        .filter(|_| !line.starts_with('\t'))
        .map(|(before, message)| (&before[before.trim_end_matches(|c: char| c.is_ascii_uppercase()).len()..], message));
    let after_time = line.trim_start_matches(|c: char| c.is_ascii_digit() || "-+:. TZ".contains(c));
    let is_severity = |word: &str| ["[ERROR]", "[Warning]", "[Note]", "[System]"].contains(&word);
    let of_mysql = after_time.split_once(' ').filter(|(word, _)| is_severity(word) && after_time != line);
    of_mysql.or(of_postgres).map(|(severity, message)| (severity, message.trim()))
}

impl ServerLog {
    /// Returns it with the pipe for the server's stderr.
    pub fn new() -> Result<(ServerLog, PipeWriter), ClusterError> {
        let pipe =
            std::io::pipe().map_err(|e| ClusterError::new(format!("cannot create a pipe: {e}; raise `ulimit -n`")))?;
        let (open, ended) = crossbeam_channel::bounded(0);
        let notes = Arc::<Mutex<LogNotes>>::default();
        let log = ServerLog { notes: notes.clone(), ended };
        let is_quiet = crate::context::is_quiet();
        let mut lines = BufReader::new(pipe.0);
        crate::cluster::spawn("server log", move || {
            let _open = open;
            let of_ping = format!("[Warning] Access denied for user '{PING_USER}'@'localhost'");
            let mut line = Vec::new();
            let mut is_beginning = true;
            while lines.by_ref().take(LINE_MAX).read_until(b'\n', &mut line).is_ok_and(|len| len > 0) {
                // The server goes on without a log, as it would with a stderr of its own.
                if !is_quiet && !String::from_utf8_lossy(&line).contains(&of_ping) {
                    let _ = std::io::stderr().write_all(&line);
                }
                if std::mem::replace(&mut is_beginning, line.ends_with(b"\n")) {
                    notes.lock().note(&String::from_utf8_lossy(&line));
                }
                line.clear();
            }
        })?;
        Ok((log, pipe.1))
    }

    pub fn server_is_ready(&self) {
        *self.notes.lock() = LogNotes { is_ready: true, ..LogNotes::default() };
    }

    /// All that a server has complained of, after it has failed to start.
    pub fn complaints(&self) -> String {
        let cause = self.cause();
        let all = &self.notes.lock().complaints;
        if all.is_empty() { cause.unwrap_or_else(|| "it has logged no error".into()) } else { all.join("; ") }
    }

    /// The errors of plugins and components. MariaDB and MySQL start without them.
    pub fn missing_plugins(&self) -> Vec<String> {
        let is_of_plugin =
            |line: &&String| ["open shared library", "init function returned"].iter().any(|words| line.contains(words));
        self.notes
            .lock()
            .complaints
            .iter()
            .filter(is_of_plugin)
            .map(|line| format!("a plugin does not load: {line}"))
            .collect()
    }

    /// Call it after the server's end.
    pub fn cause(&self) -> Option<String> {
        // A child of the server may keep the pipe open.
        let _: Result<(), RecvTimeoutError> = self.ended.recv_timeout(END_MAX);
        self.notes.lock().cause().map(String::from)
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
        let unknown = "2026-01-02  3:04:05 0 [ERROR] unknown variable";
        for (is_ready, lines, cause) in [
            (false, &["LOG:  starting", unknown, "3:04:05 0 [ERROR] Aborting"][..], Some("unknown variable")),
            (false, &[starting, full], Some("could not write to log file")),
            (
                true,
                &[login, full, "LOG:  WAL writer (PID 7) was terminated by signal 6"],
                Some("could not write to log file"),
            ),
            (true, &[login, unknown], None),
        ] {
            let mut notes = LogNotes { is_ready, ..LogNotes::default() };
            lines.iter().for_each(|line| notes.note(line));
            assert_eq!(notes.cause(), cause);
        }
    }

    #[test]
    fn no_text_of_a_client_is_a_cause() {
        for (line, cause) in [
            (
                "3:04 [9] LOG:  server process (PID 7) was terminated by signal 9: Killed",
                Some("server process (PID 7) was terminated by signal 9"),
            ),
            ("260102  3:04:05 [ERROR] mysqld got signal 11 ;", Some("mysqld got signal 11")),
            ("3:04:05 0 [ERROR] [FATAL] InnoDB: no memory", Some("[FATAL] InnoDB: no memory")),
        ] {
            assert_eq!(cause_in(line, true), cause);
            let quoting = [
                "3:04 [9] STATEMENT:  ",
                "3:04 [9] LOG:  statement: ",
                "\t",
                "3:04 7 [Warning] ",
                "3:04 7 [ERROR] Duplicate entry '",
            ];
            for (before, quoted) in quoting.into_iter().flat_map(|before| [(before, line), (before, "PANIC:  secret")])
            {
                assert_eq!(cause_in(&format!("{before}{quoted}"), true), None, "{before}{quoted}");
            }
        }
    }
}
