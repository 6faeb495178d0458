//! The lines of a text in any of the encodings in which people save it.
//!
//! A byte-order mark tells the encoding, and so do the zeros of UTF-16. Other text is in the encoding that the user
//! names. If there is none it is UTF-8, or Windows-1252, in which older programs save western languages. The first line
//! that is not plain ASCII tells which of the two, and the others must agree with it.

use super::{LINE_MAX, LineFault};
use encoding_rs::{Decoder, DecoderResult, Encoding, UTF_8, UTF_16BE, UTF_16LE, WINDOWS_1252};
use std::collections::VecDeque;
use std::io::{BufRead, BufReader, Chain, Cursor, Error, ErrorKind, Read, Result as IoResult};

/// The most lines that [`Lines::find_ahead`] looks at.
const AHEAD_LINES: usize = 20;
/// It takes no further line after this many bytes.
const AHEAD_BYTES: usize = 1 << 20;

type NextLine = Result<Option<(u64, String)>, LineFault>;

/// Reads lines. They end with LF, CR or both, and keep their ends.
pub struct Lines<R> {
    /// Lines that were looked at, and not taken yet.
    ahead: VecDeque<NextLine>,
    input: BufReader<Utf8Reader<R>>,
    /// The number of the last line.
    number: u64,
    /// Lines that are not plain ASCII are UTF-8, or else Windows-1252. None if there was no such line yet.
    is_utf8: Option<bool>,
}

impl<R: Read> Lines<R> {
    /// `named` is the encoding of a text without a byte-order mark, if the user has named it.
    pub fn new(mut input: R, named: Option<&'static Encoding>) -> IoResult<Lines<R>> {
        let mut head = Vec::new();
        input.by_ref().take(3).read_to_end(&mut head)?;
        let (encoding, mark) = match (Encoding::for_bom(&head), &head[..]) {
            (Some((encoding, mark)), _) => (Some(encoding), mark),
            (None, _) if named.is_some() => (named, 0),
            // Text has no zeros, except for the half of each ASCII character in UTF-16.
            (None, [(1..), 0, ..]) => (Some(UTF_16LE), 0),
            (None, [0, (1..), ..]) => (Some(UTF_16BE), 0),
            (None, _) => (None, 0),
        };
        let decoder = encoding.filter(|&encoding| encoding != UTF_8).map(Encoding::new_decoder_without_bom_handling);
        let input = BufReader::new(Cursor::new(head.split_off(mark)).chain(input));
        let input = BufReader::with_capacity(64 << 10, Utf8Reader { input, decoder, state: LineState::Reads });
        Ok(Lines { ahead: VecDeque::new(), input, number: 0, is_utf8: encoding.map(|_| true) })
    }

    /// Whether lines were taken for Windows-1252.
    pub fn is_windows_1252(&self) -> bool {
        self.is_utf8 == Some(false)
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

    fn decode(&mut self, line: Vec<u8>) -> Result<String, String> {
        if line.contains(&0) {
            return Err(
                "the line contains a zero byte, so this is not a text file; if it is a spreadsheet, save it as CSV \
                 (UTF-8) first"
                    .into(),
            );
        }
        if line.is_ascii() {
            return Ok(String::from_utf8_lossy(&line).into_owned());
        }
        let text = String::from_utf8(line);
        if *self.is_utf8.get_or_insert(text.is_ok()) != text.is_ok() {
            return Err(
                "the line uses a different encoding than the previous lines: save the entire file as UTF-8".into()
            );
        }
        text.or_else(|e| {
            let bytes = e.into_bytes();
            // No character of Windows-1252 has these numbers.
            if let Some(byte) = bytes.iter().find(|byte| matches!(byte, 0x81 | 0x8d | 0x8f | 0x90 | 0x9d)) {
                return Err(format!(
                    "byte {byte:#x} is neither UTF-8 nor Windows-1252: specify the encoding with --encoding"
                ));
            }
            Ok(WINDOWS_1252.decode_without_bom_handling(&bytes).0.into_owned())
        })
    }
}

/// Makes UTF-8 of a text whose encoding is known, and leaves any other as it is.
struct Utf8Reader<R> {
    input: BufReader<Chain<Cursor<Vec<u8>>, R>>,
    /// None for UTF-8, and for an unknown encoding.
    decoder: Option<Decoder>,
    state: LineState,
}

#[derive(Clone, Copy)]
enum LineState {
    Reads,
    /// The decoder must not be called again.
    Ended,
    /// The text up to the fault was given, and the fault was not.
    Faulty,
}

impl<R: Read> Read for Utf8Reader<R> {
    /// `to` has room for one character at least.
    fn read(&mut self, to: &mut [u8]) -> IoResult<usize> {
        let Some(decoder) = &mut self.decoder else { return self.input.read(to) };
        loop {
            match self.state {
                LineState::Reads => (),
                LineState::Ended => return Ok(0),
                LineState::Faulty => {
                    let name = decoder.encoding().name();
                    let what = format!("the line is not valid {name}: specify another encoding with --encoding");
                    return Err(Error::new(ErrorKind::InvalidData, what));
                }
            }
            let bytes = self.input.fill_buf()?;
            let is_end = bytes.is_empty();
            let (result, read, written) = decoder.decode_to_utf8_without_replacement(bytes, to, is_end);
            self.input.consume(read);
            self.state = match result {
                DecoderResult::Malformed(..) => LineState::Faulty,
                DecoderResult::InputEmpty if is_end => LineState::Ended,
                _ => LineState::Reads,
            };
            if written > 0 {
                return Ok(written);
            }
        }
    }
}
