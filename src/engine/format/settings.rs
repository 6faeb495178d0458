//! The text format of a settings file. It has a checksum, the volume's identity, the version of the settings, and a
//! line for each setting.

use std::collections::BTreeMap;
use uuid::Uuid;

/// The maximum size of a settings file, in bytes.
pub const RECORD_BYTES_MAX: usize = 128 << 10;

/// The values of settings, by name. Only the `quorate` command interprets them.
pub type SettingValues = BTreeMap<String, String>;

#[derive(Clone, PartialEq, Eq, Debug)]
pub struct SettingsRecord {
    pub volume: Uuid,
    /// The version of the settings, which increases with each change.
    pub version: u64,
    pub settings: SettingValues,
}

impl SettingsRecord {
    /// Encodes the settings file. Returns `None` if it would be too long, or would not decode to the same settings.
    pub fn encode(&self) -> Option<String> {
        let mut text = format!("{} {}\n", self.volume, self.version);
        text.extend(self.settings.iter().map(|(name, value)| format!("{name}={value}\n")));
        let text = format!("{:08x}\n{text}", crc32fast::hash(text.as_bytes()));
        let is_same = SettingsRecord::decode(text.as_bytes()).as_ref() == Some(self);
        (is_same && text.len() <= RECORD_BYTES_MAX).then_some(text)
    }

    pub fn decode(bytes: &[u8]) -> Option<SettingsRecord> {
        let (checksum, text) = str::from_utf8(bytes).ok()?.split_once('\n')?;
        if checksum != format!("{:08x}", crc32fast::hash(text.as_bytes())) {
            return None;
        }
        let mut lines = text.lines();
        let mut words = lines.next()?.split(' ');
        let volume = words.next()?.parse().ok()?;
        let version = words.next()?.parse().ok()?;
        let values = lines.map(|line| line.split_once('=').map(|(name, value)| (name.into(), value.into())));
        Some(SettingsRecord { volume, version, settings: values.collect::<Option<_>>()? })
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn record(volume: u128, version: u64) -> SettingsRecord {
        let values = [("protection", "on"), ("of-a-later-release", "a=b")];
        let settings = values.map(|(name, value)| (name.into(), value.into())).into();
        SettingsRecord { volume: Uuid::from_u128(volume), version, settings }
    }

    #[test]
    fn a_record_has_this_text_and_no_damage_passes() {
        let text = "5c3186cd\n00000000-0000-0000-0000-000000000001 7\nof-a-later-release=a=b\nprotection=on\n";
        assert_eq!(record(1, 7).encode().unwrap(), text);
        assert_eq!(SettingsRecord::decode(text.as_bytes()), Some(record(1, 7)));
        for at in 0..text.len() {
            let mut bytes = text.as_bytes().to_vec();
            assert_eq!(SettingsRecord::decode(&bytes[..at]), None);
            bytes[at] ^= 0x20;
            assert_eq!(SettingsRecord::decode(&bytes), None);
        }
    }

    #[test]
    fn a_record_that_would_be_read_otherwise_has_no_text() {
        for value in ["two\nlines".into(), "a\nb=c".into(), "x".repeat(RECORD_BYTES_MAX)] {
            let settings = [("engine".into(), value)].into();
            assert_eq!(SettingsRecord { settings, ..record(1, 7) }.encode(), None);
        }
    }
}
