//! The superuser's first password: from the user's file, or made here.

use crate::cluster::error::{ClusterError, at_path};
use crate::context::warn;
use encoding_rs::{Encoding, UTF_8};
use quorate::side_files::{self, PASSWORD, Secrets};
use std::fs::File;
use std::io::Read;
use std::os::unix::fs::MetadataExt;
use std::path::{Path, PathBuf};

/// MySQL takes no longer one.
const BYTES_MAX: usize = 256;
/// The most bytes of a file that are read.
const FILE_MAX: u64 = 4096;

/// A password, and the file that has it.
#[derive(Clone)]
pub struct Password {
    pub text: String,
    pub file: PathBuf,
}

impl Password {
    /// The one that an earlier run has made in one of a volume's directories, or else a new one.
    pub fn made(secrets: &Secrets) -> Result<Password, ClusterError> {
        if let Some(earlier) = Password::read_made(secrets)? {
            return Ok(earlier);
        }
        let directories = secrets.directories();
        let text = random_secret()?;
        if directories.is_empty() {
            // The server of a rehearsal needs a password that nobody has to know.
            return Ok(Password { text, file: PathBuf::new() });
        }
        let mut failure = String::new();
        for directory in directories {
            match secrets.only(directory).write(PASSWORD, &format!("{text}\n")) {
                Ok(()) => return Ok(Password { text, file: directory.join(PASSWORD) }),
                Err(why) => failure = why.to_string(),
            }
        }
        Err(ClusterError::new(failure))
    }

    /// The file of a password that an earlier run has made.
    pub fn made_earlier(secrets: &Secrets) -> Option<PathBuf> {
        secrets.directories().iter().map(|directory| directory.join(PASSWORD)).find(|file| file.exists())
    }

    /// The password that an earlier run has made.
    pub fn read_made(secrets: &Secrets) -> Result<Option<Password>, ClusterError> {
        let Some(file) = Password::made_earlier(secrets) else { return Ok(None) };
        if !secrets.are_encrypted() {
            return Password::read(&file).map(Some);
        }
        let stored = secrets.only(file.parent().unwrap_or(&file)).read(PASSWORD).pop().transpose();
        let Some(stored) = stored.map_err(at_path(&file))?.flatten() else { return Ok(None) };
        let text = parse(stored.as_bytes()).map_err(|why| ClusterError::new(format!("{}: {why}", file.display())))?;
        Ok(Some(Password { text, file }))
    }

    /// Where the user finds the password that was made in `file`.
    pub fn place_of_made(secrets: &Secrets, file: &Path) -> String {
        match secrets.are_encrypted() {
            true => format!("{}, encrypted: `quorate token VOLUME --initial-password` prints it", file.display()),
            false => file.display().to_string(),
        }
    }

    pub fn read(path: &Path) -> Result<Password, ClusterError> {
        let file = File::open(path).map_err(at_path(path))?;
        let mut bytes = Vec::new();
        (&file).take(FILE_MAX).read_to_end(&mut bytes).map_err(at_path(path))?;
        let text = parse(&bytes).map_err(|why| ClusterError::new(format!("{}: {why}", path.display())))?;
        if file.metadata().is_ok_and(|found| found.is_file() && found.mode() & 0o004 != 0) {
            warn(format!("{}: other users can read the password; run `chmod 600` on it", path.display()));
        }
        Ok(Password { text, file: path.into() })
    }
}

/// The one line of a file. No message shows any of it.
fn parse(bytes: &[u8]) -> Result<String, &'static str> {
    let (encoding, mark) = Encoding::for_bom(bytes).unwrap_or((UTF_8, 0));
    let text = encoding.decode_without_bom_handling_and_without_replacement(&bytes[mark..]);
    let text = text.ok_or("is not UTF-8 text; save it as UTF-8")?;
    let mut lines = text.split(['\r', '\n']).filter(|line| !line.trim().is_empty());
    let line = lines.next().ok_or("is empty; write the password into it")?;
    if side_files::is_sealed(line) {
        Err("is encrypted with the volume's key; keep your own password file outside the volume's directories")
    } else if lines.next().is_some() {
        Err("has more than one line; leave only the password in it")
    } else if line.contains(char::is_control) {
        Err("has a control character, such as a tab; remove it, and save the file as UTF-8")
    } else if line.trim() != line {
        Err("has a space before or after the password; remove it")
    } else if line.len() > BYTES_MAX {
        Err("the password is longer than 256 bytes; choose a shorter one")
    } else {
        Ok(line.into())
    }
}

/// 128 random bits as text that needs no quotes in a URL or a shell. Its beginning satisfies the usual password policies.
pub fn random_secret() -> Result<String, ClusterError> {
    let mut bytes = [0; 16];
    getrandom::fill(&mut bytes)
        .map_err(|e| ClusterError::new(format!("cannot get random numbers from the system: {e}")))?;
    Ok(format!("Qr1-{}", hex(&bytes)))
}

pub fn hex(bytes: &[u8]) -> String {
    bytes.iter().map(|byte| format!("{byte:02x}")).collect()
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_file_is_read_as_editors_save_it() {
        let files: [(&[u8], &str); 9] = [
            (b"secret", "secret"),
            (b"secret\n", "secret"),
            (b"secret\r\n", "secret"),
            (b"\nsecret\r\r\n \n", "secret"),
            (b"\xef\xbb\xbfsecret\r\n", "secret"),
            (b"\xff\xfep\0\xe4\0\r\0\n\0", "p\u{e4}"),
            (b"\xfe\xff\0p\0\xe4", "p\u{e4}"),
            (b"\"it's a \\ #;\"\n", "\"it's a \\ #;\""),
            ("пароль\n".as_bytes(), "пароль"),
        ];
        for (bytes, password) in files {
            assert_eq!(parse(bytes).as_deref(), Ok(password));
        }
    }

    #[test]
    fn a_file_that_could_mean_two_passwords_is_refused() {
        let files: [(&[u8], &str); 9] = [
            (b"", "empty"),
            (b"\xef\xbb\xbf \r\n", "empty"),
            (b"user\nsecret\n", "more than one line"),
            (b"secret \r\n", "a space"),
            ("\u{a0}secret".as_bytes(), "a space"),
            (b"a\tb", "control character"),
            (b"p\0w\0", "control character"),
            (b"p\xe4ss", "UTF-8"),
            (&[b'x'; 257], "256 bytes"),
        ];
        for (bytes, cause) in files {
            assert!(parse(bytes).is_err_and(|why| why.contains(cause)), "{bytes:?}");
        }
    }
}
