//! An object store over a byte stream: the frames, and both ends.

use crate::base::locks::Mutex;
use crate::base::printable::printable;
use crate::bucket::ObjectStore;
#[cfg(feature = "backup")]
use crate::bucket::error::text_of;
use crate::bucket::error::{ObjectStoreError, store_error};
use bytes::{Buf, BufMut};
use std::collections::VecDeque;
use std::io::{self, ErrorKind, Read, Write};
use std::ops::Range;
use std::sync::atomic::{AtomicU64, Ordering};

/// The maximum size of a frame: a log object and its name.
const FRAME_MAX: usize = 12 << 20;
/// The maximum size of the first frame, which carries the token.
#[cfg(feature = "backup")]
const HELLO_MAX: usize = 8 << 10;
/// The maximum size of the answer to the first frame. Any stray text before that answer decodes as a greater length.
const WELCOME_MAX: usize = 2 << 10;
/// The maximum number of names in a listing. Fewer are sent if they do not fit into a frame, which holds at least a
/// thousand paths.
#[cfg(feature = "backup")]
const LIST_MAX: usize = 128_000;
/// The maximum size of a small call. Only small calls may delay the renewal of a lease.
const SMALL_MAX: u64 = 16 << 10;
const VERSION: u64 = 1;

/// The kinds of requests.
pub(crate) const HELLO: u8 = 1;
pub(crate) const CREATE: u8 = 2;
pub(crate) const READ: u8 = 3;
pub(crate) const LIST: u8 = 4;
pub(crate) const REMOVE: u8 = 5;
/// The kinds of answers. `NO` says that a name exists for `CREATE`, and that it does not for `READ`.
const YES: u8 = 16;
const NO: u8 = 17;
#[cfg(feature = "backup")]
const FAILED: u8 = 18;
const REFUSED: u8 = 19;

/// The first number of `FAILED` is a place in this list, counted from 1, or 0 for any other error.
const FAILURES: [ErrorKind; 8] = [
    ErrorKind::PermissionDenied,
    ErrorKind::ReadOnlyFilesystem,
    ErrorKind::StorageFull,
    ErrorKind::QuotaExceeded,
    ErrorKind::NotFound,
    ErrorKind::NotADirectory,
    ErrorKind::InvalidInput,
    ErrorKind::Unsupported,
];

/// A request or an answer. Each kind uses the parts that it needs.
#[derive(Default, PartialEq, Debug)]
pub(crate) struct Message {
    pub kind: u8,
    numbers: [u64; 2],
    pub text: String,
    pub bytes: Vec<u8>,
}

impl Message {
    fn new(kind: u8, text: &str) -> Message {
        Message { kind, text: text.into(), ..Message::default() }
    }

    /// Whether this request or its answer may take long to send. Only log is large, whatever range a read asks for.
    fn is_large(&self) -> bool {
        let reads_log = self.kind == READ && self.text.contains("log/");
        let answer_bytes = if reads_log { self.numbers[1].saturating_sub(self.numbers[0]) } else { 0 };
        answer_bytes.max(self.bytes.len() as u64) > SMALL_MAX
    }

    fn send(&self, to: &mut impl Write) -> io::Result<()> {
        let mut out = vec![0; 8];
        out.put_u8(self.kind);
        for number in &self.numbers {
            out.put_u64_le(*number);
        }
        out.put_u32_le(self.text.len() as u32);
        out.put_slice(self.text.as_bytes());
        out.put_slice(&self.bytes);
        let front = [(out.len() - 8) as u32, crc32fast::hash(&out[8..])].map(u32::to_le_bytes);
        out[..8].copy_from_slice(front.as_flattened());
        to.write_all(&out)?;
        to.flush()
    }

    fn receive(from: &mut impl Read, limit: usize) -> io::Result<Message> {
        let wrong = || io::Error::new(ErrorKind::InvalidData, "the remote side sent an invalid frame");
        let mut front = [0; 8];
        from.read_exact(&mut front)?;
        let len = (&front[..4]).get_u32_le() as usize;
        let crc = (&front[4..]).get_u32_le();
        if len > limit {
            return Err(wrong());
        }
        let mut all = vec![0; len];
        from.read_exact(&mut all)?;
        if crc32fast::hash(&all) != crc {
            return Err(wrong());
        }
        Message::decode(&all).ok_or_else(wrong)
    }

    fn decode(mut bytes: &[u8]) -> Option<Message> {
        let kind = bytes.try_get_u8().ok()?;
        let numbers = [bytes.try_get_u64_le().ok()?, bytes.try_get_u64_le().ok()?];
        let len = bytes.try_get_u32_le().ok()? as usize;
        let text = str::from_utf8(bytes.split_off(..len)?).ok()?.into();
        Some(Message { kind, numbers, text, bytes: bytes.to_vec() })
    }
}

trait Duplex: Read + Write + Send {}
impl<S: Read + Write + Send> Duplex for S {}

/// The calling end. Large calls go one after the other, and so do small ones, so a lease never waits behind an upload. A second
/// stream is opened only when one of each is under way.
pub(super) struct StreamStore {
    token: String,
    connect: Box<dyn Fn() -> io::Result<Box<dyn Duplex>> + Send + Sync>,
    /// The open streams that are not in use. They are used in rotation, so that a firewall drops none for being idle.
    idle: Mutex<VecDeque<Box<dyn Duplex>>>,
    small: CallQueue,
    large: CallQueue,
}

#[derive(Default)]
struct CallQueue {
    turn: Mutex<()>,
    /// The number of calls that have run into the time limit.
    timeouts: AtomicU64,
}

impl StreamStore {
    pub fn new<S: Read + Write + Send + 'static>(
        token: &str,
        connect: impl Fn() -> io::Result<S> + Send + Sync + 'static,
    ) -> StreamStore {
        let connect = Box::new(move || Ok(Box::new(connect()?) as Box<dyn Duplex>));
        StreamStore {
            token: token.into(),
            connect,
            idle: Mutex::default(),
            small: CallQueue::default(),
            large: CallQueue::default(),
        }
    }

    fn call(&self, request: &Message) -> io::Result<Message> {
        let queue = if request.is_large() { &self.large } else { &self.small };
        let timeouts = queue.timeouts.load(Ordering::Relaxed);
        let _turn = queue.turn.lock();
        // Calls that have waited behind a silent stream fail with it. Their time limits would add up otherwise.
        if queue.timeouts.load(Ordering::Relaxed) != timeouts {
            return Err(timed_out());
        }
        match self.exchange(request) {
            Err(e) if matches!(e.kind(), ErrorKind::WouldBlock | ErrorKind::TimedOut) => {
                queue.timeouts.fetch_add(1, Ordering::Relaxed);
                Err(timed_out())
            }
            answer => accepted(answer?),
        }
    }

    /// Sends a request on an idle stream or a new one, and receives the answer.
    fn exchange(&self, request: &Message) -> io::Result<Message> {
        let idle = self.idle.lock().pop_front();
        let mut stream = match idle {
            Some(stream) => stream,
            None => self.open()?,
        };
        match request.send(&mut stream).and_then(|()| Message::receive(&mut stream, FRAME_MAX)) {
            Ok(answer) => {
                let mut idle = self.idle.lock();
                if answer.kind != REFUSED {
                    idle.push_back(stream);
                }
                Ok(answer)
            }
            Err(e) => {
                // Drop the stream, because a late answer would be taken for the next one. The idle streams have
                // probably broken too.
                self.idle.lock().clear();
                Err(e)
            }
        }
    }

    fn open(&self) -> io::Result<Box<dyn Duplex>> {
        let mut stream = (self.connect)()?;
        Message { numbers: [VERSION, 0], ..Message::new(HELLO, &self.token) }.send(&mut stream)?;
        match Message::receive(&mut stream, WELCOME_MAX) {
            Err(e) if e.kind() == ErrorKind::InvalidData => Err(store_error(
                ErrorKind::InvalidInput,
                "the remote side sent text before its first frame, such as a greeting printed by its shell",
                "make the shell's startup files (.bashrc and the like) print nothing when there is no terminal",
            )),
            welcome => accepted(welcome?).map(|_| stream),
        }
    }
}

fn timed_out() -> io::Error {
    let cause = "timed out: the remote side did not respond within the time limit";
    store_error(ErrorKind::TimedOut, cause, "check the network and that machine's disk")
}

/// Returns the answer, or the error that it reports.
fn accepted(answer: Message) -> io::Result<Message> {
    let kind = match answer.kind {
        YES | NO => return Ok(answer),
        REFUSED => ErrorKind::PermissionDenied,
        _ => (1..)
            .zip(FAILURES)
            .find(|(place, _)| *place == answer.numbers[0])
            .map_or(ErrorKind::Other, |(_, kind)| kind),
    };
    let text = excerpt(&answer.text);
    // The remote side sends the remedy for a failure of its storage.
    Err(if answer.kind == REFUSED { io::Error::new(kind, text) } else { io::Error::new(kind, ObjectStoreError(text)) })
}

/// Text of the other side, fit for one line of a message.
pub(super) fn excerpt(text: &str) -> String {
    printable(text.chars().take(500).collect::<String>())
}

impl ObjectStore for StreamStore {
    fn create(&self, name: &str, bytes: &[u8]) -> io::Result<bool> {
        Ok(self.call(&Message { bytes: bytes.to_vec(), ..Message::new(CREATE, name) })?.kind == YES)
    }

    fn read(&self, name: &str, range: Range<u64>) -> io::Result<Option<Vec<u8>>> {
        let answer = self.call(&Message { numbers: [range.start, range.end], ..Message::new(READ, name) })?;
        Ok((answer.kind == YES).then_some(answer.bytes))
    }

    fn list(&self, prefix: &str, after: &str, limit: usize) -> io::Result<Vec<(String, u64)>> {
        let request = Message { numbers: [limit as u64, 0], bytes: after.into(), ..Message::new(LIST, prefix) };
        let entry = |line: &str| line.split_once(' ').and_then(|(len, name)| Some((name.into(), len.parse().ok()?)));
        let all: Option<Vec<_>> = self.call(&request)?.text.lines().map(entry).collect();
        all.ok_or_else(|| io::Error::new(ErrorKind::InvalidData, "the remote side did not send a listing"))
    }

    fn remove(&self, names: &[String]) -> io::Result<()> {
        self.call(&Message::new(REMOVE, &names.join("\n"))).map(drop)
    }
}

/// Answers requests until the stream ends. `allow` gets the token, each request, and the bytes that it moves.
#[cfg(feature = "backup")]
pub(crate) fn answer_all(
    store: &dyn ObjectStore,
    stream: &mut (impl Read + Write),
    mut allow: impl FnMut(&str, u8, u64) -> Result<(), String>,
) -> io::Result<()> {
    let hello = Message::receive(stream, HELLO_MAX)?;
    let admitted = match hello {
        Message { kind: HELLO, numbers: [VERSION, _], .. } => allow(&hello.text, HELLO, 0),
        _ => Err("the two sides run releases with incompatible protocols".into()),
    };
    if let Err(why) = admitted {
        return Message::new(REFUSED, &why).send(stream);
    }
    Message::new(YES, "").send(stream)?;
    loop {
        let request = match Message::receive(stream, FRAME_MAX) {
            Err(e) if e.kind() == ErrorKind::UnexpectedEof => return Ok(()),
            other => other?,
        };
        let mut check = |bytes: usize| allow(&hello.text, request.kind, bytes as u64);
        let mut respond = || -> Result<Message, String> {
            check(request.bytes.len())?;
            let answer = answer(store, &request).unwrap_or_else(failed);
            check(answer.bytes.len())?;
            Ok(answer)
        };
        respond().unwrap_or_else(|why| Message::new(REFUSED, &why)).send(stream)?;
    }
}

/// The text of another store's error may have a path of this machine, so only its kind is sent.
#[cfg(feature = "backup")]
fn failed(error: io::Error) -> Message {
    let why = text_of(&error).map_or_else(|| format!("{}; check that machine's disk", error.kind()), String::from);
    let place = FAILURES.iter().position(|kind| *kind == error.kind()).map_or(0, |index| index as u64 + 1);
    Message { numbers: [place, 0], ..Message::new(FAILED, &format!("the remote side's storage failed: {why}")) }
}

#[cfg(feature = "backup")]
fn answer(store: &dyn ObjectStore, request: &Message) -> io::Result<Message> {
    let [a, b] = request.numbers;
    let name = request.text.as_str();
    Ok(match request.kind {
        CREATE => Message::new(if store.create(name, &request.bytes)? { YES } else { NO }, ""),
        READ if a > b => Message::new(REFUSED, "the range ends before it begins"),
        READ => match store.read(name, a..b.min(a.saturating_add(FRAME_MAX as u64 - 64)))? {
            Some(bytes) => Message { bytes, ..Message::new(YES, "") },
            None => Message::new(NO, ""),
        },
        LIST => {
            let found = store.list(name, &String::from_utf8_lossy(&request.bytes), (a as usize).min(LIST_MAX))?;
            let lines = found.iter().filter(|(name, _)| !name.contains('\n'));
            let mut text = String::new();
            for line in lines.map(|(name, len)| format!("{len} {name}\n")) {
                if text.len() + line.len() > FRAME_MAX - 64 {
                    break;
                }
                text += &line;
            }
            Message::new(YES, &text)
        }
        REMOVE => {
            store.remove(&name.lines().map(String::from).collect::<Vec<_>>())?;
            Message::new(YES, "")
        }
        _ => Message::new(REFUSED, "the remote side does not support this request"),
    })
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_frame_returns_and_each_damaged_one_is_refused() {
        let frame = Message { kind: READ, numbers: [7, 9], text: "log/a".into(), bytes: vec![1, 2, 3] };
        let mut sent = Vec::new();
        frame.send(&mut sent).unwrap();
        assert_eq!(Message::receive(&mut &sent[..], FRAME_MAX).unwrap(), frame);
        assert!(Message::receive(&mut &sent[..], 10).is_err());
        for i in 0..sent.len() {
            let mut changed = sent.clone();
            changed[i] ^= 0x10;
            assert!(Message::receive(&mut &changed[..], FRAME_MAX).is_err(), "byte {i}");
            assert!(Message::receive(&mut &sent[..i], FRAME_MAX).is_err(), "{i} bytes");
        }
    }
}
