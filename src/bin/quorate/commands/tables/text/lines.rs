//! The lines of a text. It is UTF-8, unless a byte-order mark or the user names another encoding.

use super::{LINE_MAX, LineFault};
use encoding_rs::{Encoding, UTF_8};
use encoding_rs_io::{DecodeReaderBytes, DecodeReaderBytesBuilder};
use std::collections::VecDeque;
use std::io::{BufRead, BufReader, Chain, Cursor, ErrorKind, Read, Result as IoResult};

/// The most lines that [`Lines::find_ahead`] looks at.
const AHEAD_LINES: usize = 20;
/// It takes no further line after this many bytes.
const AHEAD_BYTES: usize = 1 << 20;

type NextLine = Result<Option<(u64, String)>, LineFault>;
type Decoded<R> = DecodeReaderBytes<Chain<Cursor<Vec<u8>>, R>, Vec<u8>>;

/// Reads lines. They end with LF, CR or both, and keep their ends.
pub struct Lines<R> {
    /// Lines that were looked at, and not taken yet.
    ahead: VecDeque<NextLine>,
    input: BufReader<Decoded<R>>,
    /// The number of the last line.
    number: u64,
    encoding: &'static Encoding,
}

impl<R: Read> Lines<R> {
    /// `named` is the encoding of a text without a byte-order mark, if the user has named it.
    pub fn new(mut input: R, named: Option<&'static Encoding>) -> IoResult<Lines<R>> {
        let mut head = Vec::new();
        input.by_ref().take(3).read_to_end(&mut head)?;
        let encoding = Encoding::for_bom(&head).map(|(marked, _)| marked).or(named).unwrap_or(UTF_8);
        let input = DecodeReaderBytesBuilder::new()
            .encoding(Some(encoding).filter(|encoding| *encoding != UTF_8))
            .utf8_passthru(true)
            .strip_bom(true)
            .build(Cursor::new(head).chain(input));
        Ok(Lines { ahead: VecDeque::new(), input: BufReader::with_capacity(64 << 10, input), number: 0, encoding })
    }

    /// The next line and its number. The first line has the number 1.
    pub fn next(&mut self) -> NextLine {
        self.ahead.pop_front().unwrap_or_else(|| self.read_next())
    }

    /// The number of the first line among the next few for which `is_it` holds. `next` still returns them all.
    pub fn find_ahead(&mut self, is_it: impl Fn(&str) -> bool) -> Option<u64> {
        let mut bytes = 0;
        while self.ahead.len() < AHEAD_LINES && bytes < AHEAD_BYTES {
            let next = self.read_next();
            self.ahead.push_back(next);
            let Some(Ok(Some((number, text)))) = self.ahead.back() else { return None };
            if is_it(text) {
                return Some(*number);
            }
            bytes += text.len();
        }
        None
    }

    fn read_next(&mut self) -> NextLine {
        let number = self.number + 1;
        let bytes = self.read_line().map_err(|what| LineFault::new(number, what))?;
        if bytes.is_empty() {
            return Ok(None);
        }
        self.number = number;
        let text = self.decode(bytes).map_err(|what| LineFault::new(number, what))?;
        Ok(Some((number, text)))
    }

    /// The bytes of the next line. None are left at the end of the text.
    fn read_line(&mut self) -> Result<Vec<u8>, String> {
        let mut line = Vec::new();
        loop {
            let bytes = match self.input.fill_buf() {
                Ok(bytes) => bytes,
                Err(e) if e.kind() == ErrorKind::Interrupted => continue,
                Err(e) => return Err(e.to_string()),
            };
            if line.ends_with(b"\r") {
                if bytes.starts_with(b"\n") {
                    line.push(b'\n');
                    self.input.consume(1);
                }
                return Ok(line);
            }
            let end = bytes.iter().position(|byte| matches!(byte, b'\n' | b'\r'));
            let len = end.map_or(bytes.len(), |end| end + 1);
            line.extend_from_slice(&bytes[..len]);
            self.input.consume(len);
            if line.len() > LINE_MAX {
                return Err(format!("the line is longer than {} MiB: is this a text file?", LINE_MAX >> 20));
            }
            if len == 0 || line.ends_with(b"\n") {
                return Ok(line);
            }
        }
    }

    fn decode(&self, line: Vec<u8>) -> Result<String, String> {
        if line.contains(&0) {
            return Err(
                "the line contains a zero byte, so this is not UTF-8 text: save a spreadsheet as CSV, and for \
                        UTF-16 add --encoding utf-16le"
                    .into(),
            );
        }
        // The decoder passes UTF-8 on as it is, and marks each fault in another encoding with a replacement character.
        let is_whole = |text: &String| self.encoding == UTF_8 || !text.contains(char::REPLACEMENT_CHARACTER);
        String::from_utf8(line).ok().filter(is_whole).ok_or_else(|| {
            format!("the line is not valid {}: specify the file's encoding with --encoding", self.encoding.name())
        })
    }
}
