//! The text of the settings: a line for each.

use std::collections::BTreeMap;

/// The most bytes of the text.
pub const SETTINGS_BYTES_MAX: usize = 128 << 10;

/// The values of settings, by name. Only the `quorate` command interprets them.
pub type SettingValues = BTreeMap<String, String>;

/// Returns `None` if the text would be too long, or would not decode to the same settings.
pub fn encode(settings: &SettingValues) -> Option<String> {
    let text: String = settings.iter().map(|(name, value)| format!("{name}={value}\n")).collect();
    (decode(&text).as_ref() == Some(settings) && text.len() <= SETTINGS_BYTES_MAX).then_some(text)
}

pub fn decode(text: &str) -> Option<SettingValues> {
    text.lines().map(|line| line.split_once('=').map(|(name, value)| (name.into(), value.into()))).collect()
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn settings_have_this_text_unless_they_would_be_read_otherwise() {
        let values = [("protection", "on"), ("of-a-later-release", "a=b")];
        let settings = values.map(|(name, value)| (name.into(), value.into())).into();
        assert_eq!(encode(&settings).unwrap(), "of-a-later-release=a=b\nprotection=on\n");
        for value in ["two\nlines".into(), "a\nb=c".into(), "x".repeat(SETTINGS_BYTES_MAX)] {
            assert_eq!(encode(&[("engine".into(), value)].into()), None);
        }
    }
}
