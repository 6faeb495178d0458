//! User keys from files, from the environment, and from passphrases.

use crate::base::secret::{Secret, without_traces};
use crate::config::keys::{KeyFault, KeyProvider, Keys};
use crate::engine::seal::cipher;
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

/// Files of keys and passphrases are shorter.
const FILE_MAX: usize = 4096;
/// KiB of memory, passes and lanes of Argon2id: the second choice of RFC 9106. They are part of the format.
const ARGON2: (u32, u32, u32) = (64 << 10, 3, 4);
const SALT: usize = 16;

type LoadedProvider = Result<Arc<dyn KeyProvider>, String>;

impl Keys {
    /// The key in a file: 64 hexadecimal digits, or 32 bytes. The file is read whenever the key is needed, and a pipe once.
    pub fn file(path: impl Into<PathBuf>) -> Keys {
        Keys::in_file(path.into(), RawKey::parse)
    }

    /// The key in an environment variable, as 64 hexadecimal digits. Core dumps and child processes have the environment.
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

    /// A key from a passphrase, by Argon2id. Each open takes 64 MiB of memory for a fraction of a second.
    pub fn passphrase(text: impl AsRef<[u8]>) -> Keys {
        let key = Passphrase::parse(text.as_ref());
        Keys::from("passphrase".into(), move || key.clone())
    }

    /// A key as the command names it: `env:VARIABLE`, `passphrase:FILE` for the first line of a file, or a key's file.
    pub fn named(name: impl Into<PathBuf>) -> Keys {
        let name = name.into();
        let behind = |kind: &[u8]| name.as_os_str().as_bytes().strip_prefix(kind).map(OsStr::from_bytes);
        match (behind(b"env:").and_then(OsStr::to_str), behind(b"passphrase:")) {
            (Some(variable), _) => Keys::env(variable),
            (_, Some(path)) => Keys::in_file(path.into(), |text| {
                Passphrase::parse(without_mark(text).split(|byte| b"\r\n".contains(byte)).next().unwrap_or_default())
            }),
            _ => Keys::file(name),
        }
    }

    /// Draws a key, and writes it durably to a new file that only its owner can read.
    ///
    /// # Errors
    /// The file exists already, or cannot be written.
    pub fn create_file(path: impl AsRef<Path>) -> io::Result<Keys> {
        let (path, mut line) = (path.as_ref(), Secret::zeroed(65));
        cipher::draw(line.bytes_mut()).map_err(io::Error::other)?;
        line.bytes_mut().iter_mut().for_each(|byte| *byte = b"0123456789abcdef"[usize::from(*byte % 16)]);
        line.bytes_mut()[64] = b'\n';
        let mut file = File::options().write(true).create_new(true).mode(0o600).open(path)?;
        let written = file.write_all(line.bytes()).and_then(|()| file.sync_all());
        written.inspect_err(|_| drop(std::fs::remove_file(path)))?;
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

/// A name for messages. The user may have given the key itself in the place of its file or variable.
fn without_key(name: String) -> String {
    let digits = name.trim().trim_start_matches('$');
    let is_key = digits.len() == 64 && digits.bytes().all(|byte| byte.is_ascii_hexdigit());
    if is_key { "(a name that looks like a key itself)".into() } else { name }
}

/// Reads a file without a copy in ordinary memory.
fn read(path: &Path) -> io::Result<Secret> {
    let (mut file, mut text, mut len) = (File::open(path)?, Secret::zeroed(FILE_MAX), 0);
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

/// Text without the byte order mark that some editors add.
fn without_mark(text: &[u8]) -> &[u8] {
    text.strip_prefix("\u{feff}".as_bytes()).unwrap_or(text)
}

struct RawKey(Secret);

impl RawKey {
    fn parse(bytes: &[u8]) -> LoadedProvider {
        // 32 bytes of text are half a key, or a password.
        if bytes.len() == 32 && !bytes.iter().all(|byte| byte.is_ascii_graphic() || byte.is_ascii_whitespace()) {
            return Ok(Arc::new(RawKey(Secret::copy(bytes))));
        }
        let (digits, mut key) = (without_mark(bytes).trim_ascii(), Secret::zeroed(32));
        let wrong = "it is neither 64 hexadecimal digits nor 32 random bytes; `quorate key new` makes a key";
        for (i, digit) in <&[u8; 64]>::try_from(digits).map_err(|_| wrong)?.iter().enumerate() {
            key.bytes_mut()[i / 2] |= (char::from(*digit).to_digit(16).ok_or(wrong)? as u8) << (4 - i % 2 * 4);
        }
        Ok(Arc::new(RawKey(key)))
    }

    fn wrapping(&self) -> Secret {
        cipher::derive(&self.0, &[], &[b"quorate wrap 1"])
    }
}

impl KeyProvider for RawKey {
    fn id(&self) -> String {
        cipher::derive(&self.0, &[], &[b"quorate id 1"]).bytes()[..8].iter().map(|byte| format!("{byte:02x}")).collect()
    }

    fn wrap(&self, of: &KeyUse, key: &[u8; 32]) -> Result<Vec<u8>, KeyFault> {
        Ok(cipher::wrap(&self.wrapping(), &of.to_bytes(), Secret::new(key)))
    }

    fn unwrap(&self, of: &KeyUse, wrapped: &[u8]) -> Result<Secret, KeyFault> {
        cipher::unwrap(&self.wrapping(), &of.to_bytes(), wrapped, 1).ok_or(KeyFault::Wrong)
    }
}

struct Passphrase(Secret);

impl Passphrase {
    fn parse(text: &[u8]) -> LoadedProvider {
        if text.is_empty() { Err("it is empty".into()) } else { Ok(Arc::new(Passphrase(Secret::copy(text)))) }
    }

    fn stretched(&self, salt: &[u8]) -> Result<RawKey, KeyFault> {
        let (mut key, (memory, passes, lanes)) = (Secret::zeroed(32), ARGON2);
        let done = without_traces(|| {
            let argon2 = Argon2::new(Algorithm::Argon2id, Version::V0x13, Params::new(memory, passes, lanes, None)?);
            argon2.hash_password_into(self.0.bytes(), salt, key.bytes_mut())
        });
        done.map(|()| RawKey(key)).map_err(|e| KeyFault::Unavailable(e.to_string()))
    }
}

impl KeyProvider for Passphrase {
    fn id(&self) -> String {
        "passphrase".into()
    }

    fn wrap(&self, of: &KeyUse, key: &[u8; 32]) -> Result<Vec<u8>, KeyFault> {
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
