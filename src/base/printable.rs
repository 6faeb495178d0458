//! Users' text and durations in messages. Text must not steer a terminal, or pass for a line of its own.

use std::fmt::Display;
use std::path::Path;
use std::time::Duration;

/// Whether a terminal acts on the character: control characters, line separators, and those that reorder a line.
pub fn steers(c: char) -> bool {
    c.is_control() || matches!(c, '\u{2028}'..='\u{202e}' | '\u{2066}'..='\u{2069}')
}

/// The text in one line, with escapes such as `\n` and `\u{1b}` for the characters that steer a terminal.
pub fn printable(text: impl Display) -> String {
    let mut line = String::new();
    for c in text.to_string().chars() {
        if steers(c) { line.extend(c.escape_default()) } else { line.push(c) }
    }
    line
}

/// A duration for people, in its two largest units: `250 ms`, `1.5 s`, `30 s`, `2 min 5 s`, `3 d`. The rest is cut off.
pub(crate) fn readable(time: Duration) -> String {
    const UNITS: [(u64, &str); 4] = [(86_400, "d"), (3_600, "h"), (60, "min"), (1, "s")];
    let seconds = time.as_secs();
    for (&(large, name), &(small, small_name)) in UNITS.iter().zip(&UNITS[1..]) {
        match (seconds / large, seconds % large / small) {
            (0, _) => (),
            (count, 0) => return format!("{count} {name}"),
            (count, rest) => return format!("{count} {name} {rest} {small_name}"),
        }
    }
    match (seconds, time.subsec_millis()) {
        (0, 0) => "less than 1 ms".into(),
        (0, millis) => format!("{millis} ms"),
        (..10, millis @ 100..) => format!("{seconds}.{} s", millis / 100),
        _ => format!("{seconds} s"),
    }
}

/// Paths in messages.
pub(crate) trait PrintablePath {
    /// See [`printable`].
    fn printable(&self) -> String;
}

impl PrintablePath for Path {
    fn printable(&self) -> String {
        printable(self.display())
    }
}

/// Two lowercase hexadecimal digits for each byte.
pub fn hex(bytes: &[u8]) -> String {
    bytes.iter().map(|byte| format!("{byte:02x}")).collect()
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_what_steers_a_terminal_is_escaped() {
        let table = [
            ("grüße \"日本\" \\ 👩‍🔬", "grüße \"日本\" \\ 👩‍🔬"),
            ("a\u{1b}]0;b\u{7}", r"a\u{1b}]0;b\u{7}"),
            ("\r\n\t\0\u{7f}", r"\r\n\t\u{0}\u{7f}"),
            ("\u{9b}2J\u{202e}\u{2066}", r"\u{9b}2J\u{202e}\u{2066}"),
        ];
        for (text, line) in table {
            assert_eq!(printable(text), line);
            assert_eq!(printable(line), line);
        }
    }

    #[test]
    fn durations_have_two_units_at_most() {
        let table = [
            (0, "less than 1 ms"),
            (999, "999 ms"),
            (1_099, "1 s"),
            (1_550, "1.5 s"),
            (59_999, "59 s"),
            (60_000, "1 min"),
            (125_000, "2 min 5 s"),
            (3_601_000, "1 h"),
            (90_060_000, "1 d 1 h"),
        ];
        for (millis, text) in table {
            assert_eq!(readable(Duration::from_millis(millis)), text);
        }
        assert_eq!(readable(Duration::MAX), "213503982334601 d 7 h");
    }

    #[test]
    fn errors_escape_their_paths() {
        let error = crate::Volume::open("/no/such\u{1b}[2J\ndirectory", &crate::Options::default()).unwrap_err();
        assert!(error.to_string().contains(r"/no/such\u{1b}[2J\ndirectory"), "{error}");
    }
}
