//! User keys from files, from the environment, from passphrases, and from programs.

use crate::base::secret::{Secret, without_traces};
use crate::config::keys::{KeyFault, KeyProvider, Keys};
use crate::engine::seal::raw_key::{LoadedProvider, RawKey, without_mark};
use crate::engine::seal::{cipher, key_program};
use crate::error::KeyError;
use crate::health::KeyUse;
use argon2::{Algorithm, Argon2, Params, Version};
use std::ffi::OsStr;
use std::fs::File;
use std::io::{self, Read, Write};
use std::os::unix::ffi::{OsStrExt, OsStringExt};
use std::os::unix::fs::OpenOptionsExt;
use std::path::{Path, PathBuf};
use std::sync::{Arc, OnceLock};

/// Key files and passphrase files must be shorter than this many bytes.
const FILE_MAX: usize = 4096;
/// The parameters of Argon2id: KiB of memory, passes and lanes. They are the second set that RFC 9106 recommends, and
/// are part of the format.
const ARGON2: (u32, u32, u32) = (64 << 10, 3, 4);
const SALT: usize = 16;
const SEVERAL_LINES: &str = "its file has more than one line; leave only the passphrase in it";

impl Keys {
    /// The key in a file: 64 hexadecimal digits, or 32 bytes. The file is read whenever the key is needed, and a pipe once.
    pub fn file(path: impl Into<PathBuf>) -> Keys {
        Keys::in_file(path.into(), RawKey::parse)
    }

    /// The key in an environment variable, as 64 hexadecimal digits. The environment is visible in core dumps and to child
    /// processes.
    pub fn env(name: &str) -> Keys {
        let variable = name.to_string();
        Keys::from(without_key(format!("${name}")), move || {
            RawKey::parse(&std::env::var_os(&variable).ok_or("the variable is not set")?.into_vec())
        })
    }

    /// A key that the program has in memory.
    pub fn secret(key: Secret) -> Keys {
        let key: Arc<dyn KeyProvider> = Arc::new(RawKey(key));
        Keys(vec![Arc::new(move || Ok(key.clone()))])
    }

    /// A key derived from a passphrase with Argon2id. Each open takes 64 MiB of memory for a fraction of a second.
    pub fn passphrase(text: impl AsRef<[u8]>) -> Keys {
        let key = Passphrase::parse(text.as_ref(), false);
        Keys::from("passphrase".into(), move || key.clone())
    }

    /// A key in a key service, accessed through the given program. Its responses are cached until the process exits.
    ///
    /// [The manual](crate::manual::key_services) describes the program, and has recipes.
    pub fn program(path: impl Into<PathBuf>) -> Keys {
        let path = path.into();
        // Make the path absolute, because the process may change its working directory. If that fails, the error is
        // reported when the key is used.
        let path = std::path::absolute(&path).unwrap_or(path);
        Keys::from(format!("program:{}", path.display()), move || key_program::load(&path))
    }

    /// Parses a key in the command's syntax: `env:VARIABLE`, `passphrase:FILE` for a file of one line, `program:FILE`,
    /// or a key file. The name can start a program, so take it only from a source that you trust.
    pub fn named(name: impl Into<PathBuf>) -> Keys {
        let name = name.into();
        let after_prefix = |kind: &[u8]| name.as_os_str().as_bytes().strip_prefix(kind).map(OsStr::from_bytes);
        match (after_prefix(b"env:").and_then(OsStr::to_str), after_prefix(b"passphrase:")) {
            (Some(variable), _) => Keys::env(variable),
            (_, Some(path)) => Keys::in_file(path.into(), |text| {
                let mut lines = without_mark(text).split(|byte| b"\r\n".contains(byte));
                let first = lines.next().unwrap_or_default();
                Passphrase::parse(first, lines.any(|line| !line.trim_ascii().is_empty()))
            }),
            _ => match after_prefix(b"program:") {
                Some(program) => Keys::program(program),
                None => Keys::file(&name),
            },
        }
    }

    /// Generates a random key, and writes it durably to a new file that only its owner can read.
    ///
    /// # Errors
    /// The file already exists, or cannot be written.
    pub fn create_file(path: impl AsRef<Path>) -> io::Result<Keys> {
        let path = path.as_ref();
        let line = RawKey::draw_line().map_err(io::Error::other)?;
        let mut file = File::options().write(true).create_new(true).mode(0o600).open(path)?;
        if let Err(e) = file.write_all(line.bytes()).and_then(|()| file.sync_all()) {
            let _ = std::fs::remove_file(path);
            return Err(e);
        }
        File::open(path.with_file_name("."))?.sync_all()?;
        Ok(Keys::file(path))
    }

    fn from(id: String, load: impl Fn() -> LoadedProvider + Send + Sync + 'static) -> Keys {
        Keys(vec![Arc::new(move || without_traces(&load).map_err(|why| KeyError::Unavailable { id: id.clone(), why }))])
    }

    fn in_file(path: PathBuf, parse: fn(&[u8]) -> LoadedProvider) -> Keys {
        let piped = OnceLock::new();
        Keys::from(without_key(path.display().to_string()), move || {
            let load = || parse(read(&path).map_err(|e| format!("{e}; check the file"))?.bytes());
            if path.metadata().is_ok_and(|file| !file.is_file()) { piped.get_or_init(load).clone() } else { load() }
        })
    }
}

/// A key's name as messages show it. The name is hidden if the user gave the secret key itself where the name of a file
/// or variable was expected.
fn without_key(name: String) -> String {
    let digits = name.trim().trim_start_matches('$');
    let is_key = digits.len() == 64 && digits.bytes().all(|byte| byte.is_ascii_hexdigit());
    if is_key { "(a name that looks like a key itself)".into() } else { name }
}

/// Reads a file that holds a secret, without leaving a copy in ordinary memory.
fn read(path: &Path) -> io::Result<Secret> {
    let mut file = File::open(path)?;
    let mut text = Secret::zeroed(FILE_MAX);
    let mut len = 0;
    while len < FILE_MAX {
        match file.read(&mut text.bytes_mut()[len..]) {
            Ok(0) => return Ok(Secret::copy(&text.bytes()[..len])),
            Ok(more) => len += more,
            Err(e) if e.kind() == io::ErrorKind::Interrupted => (),
            Err(e) => return Err(e),
        }
    }
    Err(io::ErrorKind::FileTooLarge.into())
}

struct Passphrase {
    text: Secret,
    /// The text is the first of several lines, and so may be a comment. It opens a volume, but protects no new data key.
    has_more_lines: bool,
}

impl Passphrase {
    fn parse(text: &[u8], has_more_lines: bool) -> LoadedProvider {
        if text.is_empty() {
            return Err(if has_more_lines { SEVERAL_LINES } else { "it is empty" }.into());
        }
        Ok(Arc::new(Passphrase { text: Secret::copy(text), has_more_lines }))
    }

    fn stretched(&self, salt: &[u8]) -> Result<RawKey, KeyFault> {
        let mut key = Secret::zeroed(32);
        let (memory, passes, lanes) = ARGON2;
        let done = without_traces(|| {
            let argon2 = Argon2::new(Algorithm::Argon2id, Version::V0x13, Params::new(memory, passes, lanes, None)?);
            argon2.hash_password_into(self.text.bytes(), salt, key.bytes_mut())
        });
        done.map_err(|e| KeyFault::Unavailable(e.to_string()))?;
        Ok(RawKey(key))
    }
}

impl KeyProvider for Passphrase {
    fn id(&self) -> String {
        "passphrase".into()
    }

    fn wrap(&self, of: &KeyUse, key: &[u8; 32]) -> Result<Vec<u8>, KeyFault> {
        if self.has_more_lines {
            return Err(KeyFault::Unavailable(SEVERAL_LINES.into()));
        }
        let mut salt = vec![0; SALT];
        cipher::draw(&mut salt).map_err(|e| KeyFault::Unavailable(e.to_string()))?;
        let wrapped = self.stretched(&salt)?.wrap(of, key)?;
        Ok([salt, wrapped].concat())
    }

    fn unwrap(&self, of: &KeyUse, wrapped: &[u8]) -> Result<Secret, KeyFault> {
        let (salt, wrapped) = wrapped.split_at_checked(SALT).ok_or(KeyFault::Wrong)?;
        self.stretched(salt)?.unwrap(of, wrapped)
    }
}
