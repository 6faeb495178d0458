//! The encrypted form of a secret that lies beside the log: one line, which names the data key that opens it.

use crate::base::printable::hex;
use crate::base::secret::Secret;
use crate::engine::format::settings::SettingValues;
use crate::engine::seal::cipher;
use crate::engine::seal::keyring::Keyring;
use crate::health::KeyUse;

const MARK: &str = "quorate-encrypted ";

/// Whether the text of a secret's file is encrypted.
pub fn is_sealed(stored: &str) -> bool {
    stored.starts_with(MARK)
}

fn key_of_files(data_key: &Secret) -> Secret {
    cipher::derive(data_key, &[], &[b"quorate secret file 1"])
}

/// Encrypts the text of the file `name` with the newest data key. Equal texts give equal results.
pub fn seal(ring: &Keyring, name: &str, text: &str) -> String {
    let KeyUse { log, number } = ring.list.newest;
    let wrapped = cipher::wrap(&key_of_files(&ring.newest), name.as_bytes(), Secret::copy(text.as_bytes()));
    format!("{MARK}{log} {number} {}\n", hex(&wrapped))
}

/// The text of the file `name`, which need not be encrypted. None if it is damaged, or `ring` lacks its key.
pub fn open(ring: Option<&Keyring>, name: &str, stored: &str) -> Option<String> {
    let Some(fields) = stored.strip_prefix(MARK) else { return Some(stored.into()) };
    let [log, number, digits] = Vec::from_iter(fields.split_whitespace())[..] else { return None };
    let data_key = ring?.key_for(KeyUse { log: log.parse().ok()?, number: number.parse().ok()? })?;
    let byte = |at| u8::from_str_radix(digits.get(at..at + 2)?, 16).ok();
    let mut text: Vec<u8> = (0..digits.len()).step_by(2).map(byte).collect::<Option<_>>()?;
    let tag = text.split_off(text.len().checked_sub(size_of::<cipher::Tag>())?).try_into().ok()?;
    cipher::open(&key_of_files(&data_key), &[0; 12], name.as_bytes(), &mut text, &tag)?;
    String::from_utf8(text).ok()
}

/// The settings that hold free text, and so may hold a password: the server's options, now and at its last start.
pub const SECRET_SETTINGS: [&str; 2] = ["server-options", "server-started-with"];

/// Replaces the value of each secret setting by what `convert` makes of its name and value.
pub fn convert_settings(settings: &mut SettingValues, convert: impl Fn(&str, String) -> String) {
    for (name, value) in settings.iter_mut().filter(|(name, _)| SECRET_SETTINGS.contains(&name.as_str())) {
        *value = convert(name, std::mem::take(value));
        if is_sealed(value) {
            value.truncate(value.trim_end().len());
        }
    }
}

/// Encrypts the secret settings with the newest data key. One that `ring` cannot open stays as it is.
pub fn seal_settings(ring: &Keyring, settings: &mut SettingValues) {
    convert_settings(settings, |name, stored| {
        open(Some(ring), name, &stored).map_or(stored, |it| seal(ring, name, &it))
    });
}

#[cfg(all(test, feature = "encrypt"))]
mod tests {
    use super::*;

    #[test]
    fn a_secret_opens_only_unchanged_under_its_name_and_with_its_key() {
        let new = || Keyring::new(uuid::Uuid::nil(), &crate::Keys::secret(Secret::new(&[1; 32]))).unwrap();
        let (ring, other) = (new(), new());
        let sealed = seal(&ring, "password", "hunter2\n");
        assert!(is_sealed(&sealed) && !sealed.contains("hunter2"));
        assert_eq!(open(Some(&ring), "password", &sealed).as_deref(), Some("hunter2\n"));
        assert_eq!(open(None, "password", "hunter2\n").as_deref(), Some("hunter2\n"));
        assert_eq!(open(Some(&ring), "token.key", &sealed), None);
        assert_eq!(open(Some(&other), "password", &sealed), None);
        assert_eq!(open(None, "password", &sealed), None);
        for len in MARK.len()..sealed.len() - 1 {
            assert_eq!(open(Some(&ring), "password", &sealed[..len]), None);
        }
    }
}
