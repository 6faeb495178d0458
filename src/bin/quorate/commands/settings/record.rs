//! The text of a file of settings, and the choice among six such files.

use super::Settings;
use uuid::Uuid;

/// The most bytes of a file.
pub const RECORD_BYTES_MAX: usize = 64 << 10;
/// A change is on four slots, so any three have it.
pub const READ_MIN: usize = 3;
pub const WRITTEN_MIN: usize = 4;

#[derive(Clone, PartialEq, Eq, Debug)]
pub struct SettingsRecord {
    pub volume: Uuid,
    /// Each change has a higher one.
    pub version: u64,
    pub settings: Settings,
}

/// What one slot has.
#[derive(Clone, PartialEq, Eq, Debug)]
pub enum SettingsCopy {
    /// The slot is missing, or does not answer.
    Away,
    Absent,
    /// The file cannot be read, or fails its checksum.
    Damaged,
    Good(SettingsRecord),
}

impl SettingsRecord {
    /// None if the file would not be read as this record.
    pub fn encode(&self) -> Option<String> {
        let mut text = format!("{} {}\n", self.volume, self.version);
        text.extend(self.settings.0.iter().map(|(name, value)| format!("{name}={value}\n")));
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
        Some(SettingsRecord { volume, version, settings: Settings(values.collect::<Option<_>>()?) })
    }
}

impl SettingsCopy {
    pub fn record(&self) -> Option<&SettingsRecord> {
        match self {
            SettingsCopy::Good(record) => Some(record),
            _ => None,
        }
    }
}

/// The copy that all slots in reach have, if they are enough. One disk of another volume cannot be so many.
pub fn agreed(copies: &[SettingsCopy]) -> Option<&SettingsCopy> {
    let present: Vec<&SettingsCopy> = copies.iter().filter(|copy| **copy != SettingsCopy::Away).collect();
    let is_agreed = present.len() >= READ_MIN && present.iter().all(|copy| *copy == present[0]);
    is_agreed.then(|| present[0]).filter(|copy| **copy != SettingsCopy::Damaged)
}

/// The copy that counts. Without a `volume` the copies of any count. It is `Away` if too few slots are in reach, and
/// `Damaged` if only damaged files may have the newest change.
pub fn newest(copies: &[SettingsCopy], volume: Option<Uuid>) -> SettingsCopy {
    let count = |kind: SettingsCopy| copies.iter().filter(|copy| **copy == kind).count();
    let own = copies.iter().filter_map(SettingsCopy::record).filter(|r| volume.is_none_or(|id| r.volume == id));
    match own.max_by_key(|record| record.version) {
        _ if copies.len() - count(SettingsCopy::Away) < READ_MIN => SettingsCopy::Away,
        _ if count(SettingsCopy::Damaged) >= WRITTEN_MIN => SettingsCopy::Damaged,
        Some(record) => SettingsCopy::Good(record.clone()),
        None if count(SettingsCopy::Damaged) > 0 => SettingsCopy::Damaged,
        None => SettingsCopy::Absent,
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use SettingsCopy::{Absent, Away, Damaged, Good};

    fn record(volume: u128, version: u64) -> SettingsRecord {
        let values = [("protection", "on"), ("of-a-later-release", "a=b")];
        let settings = Settings(values.map(|(name, value)| (name.into(), value.into())).into());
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
            let settings = Settings([("engine".into(), value)].into());
            assert_eq!(SettingsRecord { settings, ..record(1, 7) }.encode(), None);
        }
    }

    #[test]
    fn the_newest_copy_of_the_volume_counts() {
        let copy = |sign| match sign {
            '-' => Away,
            '0' => Absent,
            'x' => Damaged,
            'f' => Good(record(2, 9)),
            version => Good(record(1, u64::from(version))),
        };
        // The copies, the one that counts, and whether they agree.
        let cases = [
            ("000000", '0', true),
            ("111---", '1', true),
            ("11----", '-', false),
            ("111112", '2', false),
            ("0000-1", '1', false),
            ("ff1111", '1', false),
            ("ff0000", '0', false),
            ("xxx221", '2', false),
            ("xxxx11", 'x', false),
            ("x00000", 'x', false),
            ("xxxxxx", 'x', false),
        ];
        for (signs, expected, is_agreed) in cases {
            let copies: Vec<SettingsCopy> = signs.chars().map(copy).collect();
            assert_eq!(newest(&copies, Some(Uuid::from_u128(1))), copy(expected), "{signs}");
            assert_eq!(agreed(&copies), is_agreed.then(|| copy(expected)).as_ref(), "{signs}");
        }
    }

    #[test]
    fn any_text_with_a_good_checksum_is_refused_or_keeps_its_values() {
        let good = b"00000000-0000-0000-0000-000000000001 7\nreaders=1..5\nsleep-after=5m\ncache=1.5GiB\nserver-options=-c 'a=b c'\n";
        for text in crate::dev::random::mutations(good) {
            let bytes = [format!("{:08x}\n", crc32fast::hash(&text)).as_bytes(), &text].concat();
            let Some(read) = SettingsRecord::decode(&bytes) else { continue };
            let mut settings = Settings::default();
            for &setting in super::super::Setting::ALL {
                let is_taken = read.settings.get(setting).is_some_and(|value| settings.set(setting, value).is_ok());
                assert_eq!(is_taken, settings.get(setting).is_some());
            }
            assert!(SettingsRecord { settings, ..read }.encode().is_some(), "{text:?}");
        }
    }
}
