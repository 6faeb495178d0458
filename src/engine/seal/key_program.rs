//! A user key in a key service, accessed through a program that the user provides.
//!
//! The program wraps a random *intermediate key*. The intermediate key wraps the data key, as the key in a key file
//! would. This detects a wrong answer from the service, even if the service itself checks nothing. It also lets a fork
//! reuse the answer that the service gave for the root volume. The stored bytes are the wrapped data key, followed by
//! the program's output.

use crate::base::clock;
use crate::base::locks::Mutex;
use crate::base::printable::PrintablePath;
use crate::base::secret::{Secret, without_traces};
use crate::config::keys::{KeyFault, KeyProvider};
use crate::engine::seal::keyring::WRAPPED_MAX;
use crate::engine::seal::program_run::{self, ProgramFault};
use crate::engine::seal::raw_key::{LoadedProvider, RawKey};
use crate::health::KeyUse;
use std::collections::{BTreeMap, VecDeque};
use std::path::{Path, PathBuf};
use std::sync::Arc;
use std::time::{Duration, Instant};

/// The bytes of a wrapped data key, with its tag.
const DATA_KEY_BYTES: usize = 48;
const OUTPUT_MAX: usize = WRAPPED_MAX - DATA_KEY_BYTES;
/// The maximum number of intermediate keys (which wrap data keys) that are cached for one key program. Each takes a
/// page of memory.
const CACHED_MAX: usize = 256;
/// A key that has failed to unwrap is not sent to the key service again within this time. Otherwise there would be many
/// such calls, because a command opens a volume several times, and a member retries.
const RETRY_DELAY: Duration = Duration::from_secs(1);

/// The key programs and their cached keys. All handles share them, so that a process can reopen a volume while the key
/// service is down.
static PROGRAMS: Mutex<BTreeMap<PathBuf, Arc<KeyProgram>>> = Mutex::new(BTreeMap::new());

struct KeyProgram {
    path: PathBuf,
    id: String,
    cached: Mutex<VecDeque<IntermediateKey>>,
    failed: Mutex<Option<FailedUnwrap>>,
}

#[derive(Clone)]
struct IntermediateKey {
    /// The number of the data key that this key wraps. A fork's data key has the same number as its root's.
    number: u32,
    wrapped: Vec<u8>,
    key: Arc<dyn KeyProvider>,
}

struct FailedUnwrap {
    at: Instant,
    wrapped: Vec<u8>,
    fault: KeyFault,
}

/// The key provider for a program. The first call asks the program for its key id.
pub fn load(path: &Path) -> LoadedProvider {
    let failed = |fault| describe(path, "id", &fault);
    let path = std::path::absolute(path).map_err(|e| format!("{e}; specify the program's full path"))?;
    if let Some(known) = PROGRAMS.lock().get(&path) {
        return Ok(known.clone());
    }
    let output = program_run::run(&path, "id", &[], OUTPUT_MAX).map_err(failed)?;
    let id = output.bytes().trim_ascii();
    // Refuse an id that looks like a key: ids are public, and a program that ignores its argument may print a key.
    if !(1..=255).contains(&id.len()) || !id.iter().all(u8::is_ascii_graphic) || RawKey::parse(id).is_ok() {
        return Err(failed(ProgramFault::Answer("a name of 1 to 255 ASCII characters without spaces, and not a key")));
    }
    let id = String::from_utf8_lossy(id).into();
    let program = KeyProgram { path: path.clone(), id, cached: Mutex::default(), failed: Mutex::default() };
    Ok(PROGRAMS.lock().entry(path).or_insert(Arc::new(program)).clone())
}

fn describe(path: &Path, operation: &str, fault: &ProgramFault) -> String {
    format!("`{} {operation}` {fault}", path.printable())
}

impl KeyProgram {
    fn fault(&self, operation: &str, fault: &ProgramFault) -> KeyFault {
        KeyFault::Unavailable(describe(&self.path, operation, fault))
    }

    fn run(&self, operation: &str, input: &[u8]) -> Result<Secret, KeyFault> {
        program_run::run(&self.path, operation, input, OUTPUT_MAX).map_err(|fault| self.fault(operation, &fault))
    }

    fn find(&self, matches: impl Fn(&IntermediateKey) -> bool) -> Option<IntermediateKey> {
        self.cached.lock().iter().find(|key| matches(key)).cloned()
    }

    fn cache(&self, key: IntermediateKey) {
        let mut cached = self.cached.lock();
        cached.push_front(key);
        cached.truncate(CACHED_MAX);
    }

    /// Generates an intermediate key (which wraps a data key), has the key service wrap it, and checks that the service
    /// can unwrap it.
    fn draw(&self, number: u32) -> Result<IntermediateKey, KeyFault> {
        let line = RawKey::draw_line().map_err(|e| KeyFault::Unavailable(e.to_string()))?;
        let digits = line.bytes().trim_ascii();
        let output = self.run("wrap", line.bytes())?;
        if output.bytes().trim_ascii().is_empty() || output.bytes().windows(digits.len()).any(|part| part == digits) {
            return Err(self.fault("wrap", &ProgramFault::Answer("its input in encrypted form")));
        }
        let answer = self.run("unwrap", output.bytes())?;
        if answer.bytes().trim_ascii() != digits {
            return Err(self.wrong_answer());
        }
        let key = IntermediateKey { number, wrapped: output.bytes().to_vec(), key: self.parse(&answer)? };
        self.cache(key.clone());
        Ok(key)
    }

    /// Asks the key service to unwrap an intermediate key, which in turn wraps a data key.
    fn fetch(&self, wrapped: &[u8]) -> Result<Arc<dyn KeyProvider>, KeyFault> {
        let is_recent = |failed: &&FailedUnwrap| failed.wrapped == wrapped && clock::since(failed.at) < RETRY_DELAY;
        if let Some(failed) = self.failed.lock().as_ref().filter(is_recent) {
            return Err(failed.fault.clone());
        }
        let key = self.run("unwrap", wrapped).and_then(|answer| self.parse(&answer));
        if let Err(fault) = &key {
            let failed = FailedUnwrap { at: clock::now(), wrapped: wrapped.to_vec(), fault: fault.clone() };
            *self.failed.lock() = Some(failed);
        }
        key
    }

    fn parse(&self, answer: &Secret) -> Result<Arc<dyn KeyProvider>, KeyFault> {
        without_traces(|| RawKey::parse(answer.bytes())).map_err(|_| self.wrong_answer())
    }

    fn wrong_answer(&self) -> KeyFault {
        self.fault("unwrap", &ProgramFault::Answer("the line that `wrap` was given"))
    }
}

impl KeyProvider for KeyProgram {
    fn id(&self) -> String {
        self.id.clone()
    }

    fn wrap(&self, of: &KeyUse, key: &[u8; 32]) -> Result<Vec<u8>, KeyFault> {
        let intermediate = match self.find(|known| known.number == of.number) {
            Some(known) => known,
            None => self.draw(of.number)?,
        };
        let data_key = intermediate.key.wrap(of, key)?;
        assert_eq!(data_key.len(), DATA_KEY_BYTES);
        Ok([data_key, intermediate.wrapped].concat())
    }

    fn unwrap(&self, of: &KeyUse, stored: &[u8]) -> Result<Secret, KeyFault> {
        if stored.len() > WRAPPED_MAX {
            return Err(KeyFault::Wrong);
        }
        let (data_key, wrapped) = stored.split_at_checked(DATA_KEY_BYTES).ok_or(KeyFault::Wrong)?;
        if let Some(known) = self.find(|known| known.wrapped == wrapped) {
            return known.key.unwrap(of, data_key);
        }
        let key = self.fetch(wrapped)?;
        let secret = key.unwrap(of, data_key).map_err(|_| self.wrong_answer())?;
        self.cache(IntermediateKey { number: of.number, wrapped: wrapped.to_vec(), key });
        Ok(secret)
    }
}
