//! Users' data on its way out. A pipe or a file gets the very bytes. A terminal gets text that cannot steer it.

pub mod copies;
pub mod progress;
pub mod render;

use quorate::printable::steers;
use std::io::{self, IsTerminal, StdoutLock, Write};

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
