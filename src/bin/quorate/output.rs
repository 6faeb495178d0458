//! Users' data on its way out. A pipe or a file gets the very bytes. A terminal gets text that cannot steer it.

pub mod copies;
pub mod events;
pub mod progress;
pub mod render;

use crate::cli_error::CliError;
use quorate::printable::steers;
use std::fmt::Display;
use std::io::{self, IsTerminal, StdoutLock, Write};
use std::sync::atomic::{AtomicBool, Ordering};

static IS_PIPE_CLOSED: AtomicBool = AtomicBool::new(false);

/// Values, rows, files and JSON. On a terminal all that steers it is escaped as in JSON, but for line feeds and tabs. A
/// byte that is no UTF-8 becomes `\xff` there.
pub struct DataOutput<W: Write> {
    to: W,
    is_terminal: bool,
    /// The first bytes of a character whose rest comes with the next write.
    begun: Vec<u8>,
}

/// Standard output, for data.
pub fn stdout() -> DataOutput<StdoutLock<'static>> {
    let to = io::stdout().lock();
    DataOutput::new(to.is_terminal(), to)
}

pub fn write_line(line: impl Display) -> io::Result<()> {
    let mut stdout = stdout();
    writeln!(stdout, "{line}")?;
    stdout.flush()
}

/// Prints a line of a command's report. A closed pipe only discards the line, so `| head` can neither stop a change
/// halfway nor hide the exit status of a check.
pub fn report_line(line: impl Display) -> Result<(), CliError> {
    match write_line(line) {
        Ok(()) => (),
        Err(e) if e.kind() == io::ErrorKind::BrokenPipe => IS_PIPE_CLOSED.store(true, Ordering::Relaxed),
        Err(e) => return Err(CliError::new(format!("cannot write to stdout: {e}; changes already made are kept"))),
    }
    Ok(())
}

/// Whether [`report_line`] has discarded a line.
pub fn is_pipe_closed() -> bool {
    IS_PIPE_CLOSED.load(Ordering::Relaxed)
}

impl<W: Write> DataOutput<W> {
    pub fn new(is_terminal: bool, to: W) -> DataOutput<W> {
        DataOutput { to, is_terminal, begun: Vec::new() }
    }

    pub fn is_terminal(&self) -> bool {
        self.is_terminal
    }
}

impl<W: Write> Write for DataOutput<W> {
    fn write(&mut self, bytes: &[u8]) -> io::Result<usize> {
        if !self.is_terminal {
            return self.to.write(bytes);
        }
        let all = [&std::mem::take(&mut self.begun), bytes].concat();
        let mut text = Vec::with_capacity(all.len());
        let mut chunks = all.utf8_chunks().peekable();
        while let Some(chunk) = chunks.next() {
            for c in chunk.valid().chars() {
                match steers(c) && c != '\n' && c != '\t' {
                    true => write!(text, "\\u{:04x}", u32::from(c))?,
                    false => write!(text, "{c}")?,
                }
            }
            let is_cut = std::str::from_utf8(chunk.invalid()).is_err_and(|e| e.error_len().is_none());
            match is_cut && chunks.peek().is_none() {
                true => self.begun = chunk.invalid().to_vec(),
                false => text.extend(chunk.invalid().escape_ascii()),
            }
        }
        self.to.write_all(&text)?;
        Ok(bytes.len())
    }

    fn flush(&mut self) -> io::Result<()> {
        write!(self.to, "{}", std::mem::take(&mut self.begun).escape_ascii())?;
        self.to.flush()
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_terminal_gets_text_and_a_pipe_the_bytes_however_they_are_split() {
        let data = b"\xc3\xbc\t\x1b[2J\r\n\xc2\x9b\x9b\xe6\x97\xa5\xe6\x97";
        let text = "ü\t\\u001b[2J\\u000d\n\\u009b\\x9b日\\xe6\\x97";
        for (is_terminal, expected) in [(true, text.as_bytes()), (false, &data[..])] {
            for len in 1..=data.len() {
                let mut output = DataOutput::new(is_terminal, Vec::new());
                data.chunks(len).for_each(|part| output.write_all(part).unwrap());
                output.flush().unwrap();
                assert_eq!(output.to, expected, "in parts of {len}");
            }
        }
    }
}
