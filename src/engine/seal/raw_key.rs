//! A user key of 32 random bytes, and its form as text.

use crate::base::secret::Secret;
use crate::config::keys::{KeyFault, KeyProvider};
use crate::engine::seal::cipher;
use crate::error::KeyError;
use crate::health::KeyUse;
use std::sync::Arc;

pub type LoadedProvider = Result<Arc<dyn KeyProvider>, String>;

/// Text without the byte order mark that some editors add.
pub fn without_mark(text: &[u8]) -> &[u8] {
    text.strip_prefix("\u{feff}".as_bytes()).unwrap_or(text)
}

pub struct RawKey(pub Secret);

impl RawKey {
    /// A new key as a line of hexadecimal digits.
    pub fn draw_line() -> Result<Secret, KeyError> {
        let mut line = Secret::zeroed(65);
        cipher::draw(line.bytes_mut())?;
        for byte in line.bytes_mut() {
            *byte = b"0123456789abcdef"[usize::from(*byte % 16)];
        }
        line.bytes_mut()[64] = b'\n';
        Ok(line)
    }

    pub fn parse(bytes: &[u8]) -> LoadedProvider {
        // Accept 32 bytes as a raw key only if they are not text. Text of that length would be a password, or half of a
        // key in hexadecimal.
        if bytes.len() == 32 && !bytes.iter().all(|byte| byte.is_ascii_graphic() || byte.is_ascii_whitespace()) {
            return Ok(Arc::new(RawKey(Secret::copy(bytes))));
        }
        let digits = without_mark(bytes).trim_ascii();
        let mut key = Secret::zeroed(32);
        let invalid = "it is neither 64 hexadecimal digits nor 32 random bytes; `quorate key new` generates a key";
        for (i, digit) in <&[u8; 64]>::try_from(digits).map_err(|_| invalid)?.iter().enumerate() {
            key.bytes_mut()[i / 2] |= (char::from(*digit).to_digit(16).ok_or(invalid)? as u8) << (4 - i % 2 * 4);
        }
        Ok(Arc::new(RawKey(key)))
    }

    fn wrapping(&self) -> Secret {
        cipher::derive(&self.0, &[], &[b"quorate wrap 1"])
    }
}

impl KeyProvider for RawKey {
    fn id(&self) -> String {
        crate::base::printable::hex(&cipher::derive(&self.0, &[], &[b"quorate id 1"]).bytes()[..8])
    }

    fn wrap(&self, of: &KeyUse, key: &[u8; 32]) -> Result<Vec<u8>, KeyFault> {
        Ok(cipher::wrap(&self.wrapping(), &of.to_bytes(), Secret::new(key)))
    }

    fn unwrap(&self, of: &KeyUse, wrapped: &[u8]) -> Result<Secret, KeyFault> {
        cipher::unwrap(&self.wrapping(), &of.to_bytes(), wrapped, 1).ok_or(KeyFault::Wrong)
    }
}
