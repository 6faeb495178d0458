//! Parsers for the values of arguments: sizes, names and lengths of time. Each error says what to write instead.

use encoding_rs::Encoding;
use jiff::tz::TimeZone;
use jiff::{Span, Timestamp};
use std::str::FromStr;
use std::time::Duration;

/// The longest name of a stored file or a snapshot, in bytes. A directory page of the smallest size holds several.
const NAME_MAX: usize = 255;

/// A number of bytes with a binary unit. `16K` is refused, because it means 16,000 to some and 16,384 to others.
pub fn size(text: &str) -> Result<u64, String> {
    let refuse = || format!("{text}: expected a whole number followed by B, KiB, MiB, GiB or TiB, such as 16KiB");
    let digits = text.trim_end_matches(|c: char| c.is_ascii_alphabetic());
    let unit = &text[digits.len()..];
    if digits.is_empty()
        || !digits.bytes().all(|b| b.is_ascii_digit())
        || !matches!(unit, "B" | "KiB" | "MiB" | "GiB" | "TiB")
    {
        return Err(refuse());
    }
    bytesize::ByteSize::from_str(text).map(|size| size.as_u64()).map_err(|_| refuse())
}

/// The size of a page.
pub fn page_size(text: &str) -> Result<u32, String> {
    let bytes = size(text)?;
    if !bytes.is_power_of_two() || !(4 << 10..=64 << 10).contains(&bytes) {
        return Err(format!("{text}: the page size must be a power of two from 4KiB to 64KiB"));
    }
    Ok(bytes as u32)
}

/// The size of a protection group.
pub fn pg_size(text: &str) -> Result<u64, String> {
    let bytes = size(text)?;
    if !bytes.is_multiple_of(64 << 20) || !(64 << 20..=1 << 40).contains(&bytes) {
        return Err(format!("{text}: the protection group size must be a multiple of 64MiB, from 64MiB to 1TiB"));
    }
    Ok(bytes)
}

/// An encoding, by one of the names that browsers know.
pub fn encoding(text: &str) -> Result<&'static Encoding, String> {
    Encoding::for_label_no_replacement(text.as_bytes()).ok_or_else(|| {
        format!(
            "{text:?} is not a known encoding: use a standard web encoding name, such as windows-1252, windows-1250, \
             windows-1251, iso-8859-2, macintosh, shift_jis, gb18030, big5 or euc-kr"
        )
    })
}

/// The name of a stored file.
pub fn name(text: &str) -> Result<String, String> {
    if text.is_empty() || text.len() > NAME_MAX {
        return Err(format!(
            "a name must be 1 to {NAME_MAX} bytes long, but this one has {}: choose another",
            text.len()
        ));
    }
    if text.chars().any(char::is_control) {
        return Err(format!("{text:?}: a name must not contain control characters: choose another"));
    }
    Ok(text.to_string())
}

/// The name of a new snapshot. The forms in which the commands print LSNs and times are refused.
pub fn snapshot_name(text: &str) -> Result<String, String> {
    let name = name(text)?;
    if name.bytes().all(|b| b.is_ascii_digit()) {
        return Err(format!("{text:?} would be mistaken for an LSN: choose a name that is not a number"));
    }
    if name.parse::<Timestamp>().is_ok() {
        return Err(format!("{text:?} would be mistaken for a time: choose another name"));
    }
    Ok(name)
}

/// The length of the history window: `2h30m`, `7d`, or `off` for zero.
pub fn window(text: &str) -> Result<Duration, String> {
    if text == "off" {
        return Ok(Duration::ZERO);
    }
    let refuse = || format!("{text}: expected a duration such as 90s, 2h30m or 7d, or `off`");
    let span: Span = text.parse().map_err(|_| refuse())?;
    // In UTC every day has 24 hours.
    let epoch = Timestamp::UNIX_EPOCH.to_zoned_datetime(TimeZone::UTC);
    let end = epoch.checked_add(span).map_err(|_| format!("{text} is too long: the maximum is 8000y"))?;
    let length = end.timestamp().as_duration();
    Duration::try_from(length).ok().filter(|length| !length.is_zero()).ok_or_else(refuse)
}

/// A length of time that is not zero: `90s`, `2h30m`, `7d`.
pub fn time(text: &str) -> Result<Duration, String> {
    let time = window(text).ok().filter(|time| !time.is_zero());
    time.ok_or_else(|| format!("{text}: expected a duration such as 500ms, 90s, 2h30m or 7d"))
}

/// A recovery point objective.
pub fn rpo(text: &str) -> Result<Duration, String> {
    Some(time(text)?)
        .filter(|time| time.as_secs() > 0)
        .ok_or_else(|| format!("{text}: the objective must be at least 1s"))
}

/// A number of minutes, also a fraction.
pub fn minutes(text: &str) -> Result<Duration, String> {
    let minutes: f64 = text.parse().map_err(|e| format!("{text}: {e}; expected a number of minutes such as 1.5"))?;
    if !(0.01..=100_000.0).contains(&minutes) {
        return Err(format!("{text}: expected a number of minutes from 0.01 to 100000"));
    }
    Ok(Duration::from_secs_f64(minutes * 60.0))
}

/// A number of seconds.
pub fn seconds(text: &str) -> Result<Duration, String> {
    text.parse().map(Duration::from_secs).map_err(|e| format!("{text}: {e}; expected a whole number of seconds"))
}

/// A range of seeds, `A..B`, without B.
#[cfg(feature = "sim")]
pub fn seeds(text: &str) -> Result<std::ops::Range<u64>, String> {
    let (from, to) = text.split_once("..").ok_or("expected two numbers as A..B")?;
    let number = |s: &str| s.parse::<u64>().map_err(|_| format!("{s:?} is not a number: expected two numbers as A..B"));
    let seeds = number(from)?..number(to)?;
    if seeds.is_empty() { Err("the second number must be larger than the first".into()) } else { Ok(seeds) }
}

/// The name of an environment variable.
pub fn variable(text: &str) -> Result<String, String> {
    let is_name = !text.is_empty() && text.chars().all(|c| c.is_ascii_alphanumeric() || c == '_');
    is_name
        .then(|| text.into())
        .ok_or_else(|| "expected only variable names, such as WALG_S3_PREFIX,HTTPS_PROXY".into())
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn sizes_need_a_binary_unit() {
        assert_eq!((size("16KiB"), size("4096B"), size("2GiB")), (Ok(16 << 10), Ok(4096), Ok(2 << 30)));
        for bad in ["16K", "16k", "16KB", "16", "KiB", "1.5KiB", "-1KiB", "16 KiB", "16kib", "99999999999GiBs", ""] {
            assert!(size(bad).is_err(), "{bad}");
        }
        assert!(page_size("12KiB").is_err() && page_size("128KiB").is_err() && page_size("64KiB").is_ok());
        assert!(pg_size("65MiB").is_err() && pg_size("0MiB").is_err() && pg_size("1088GiB").is_err());
        assert_eq!([pg_size("64MiB"), pg_size("192MiB"), pg_size("1TiB")], [64 << 20, 192 << 20, 1 << 40].map(Ok));
    }

    #[test]
    fn names_have_a_length_and_no_control_characters() {
        assert!(name("grüße.txt").is_ok() && name("a b").is_ok());
        assert!(name("").is_err() && name("a\nb").is_err() && name("a\0").is_err() && name(&"x".repeat(256)).is_err());
    }

    #[test]
    fn a_snapshot_has_no_name_that_is_taken_for_an_lsn_or_a_time() {
        for good in ["one", "12a", "16:00", "v1.2"] {
            assert!(snapshot_name(good).is_ok(), "{good}");
        }
        for bad in ["2026", "2026-11-26T16:00:00Z", ""] {
            assert!(snapshot_name(bad).is_err(), "{bad}");
        }
    }

    #[test]
    fn windows_are_lengths_of_time_or_off() {
        let seconds = |text| window(text).map(|length| length.as_secs());
        assert_eq!(
            [seconds("90s"), seconds("2h30m"), seconds("7d"), seconds("off")].map(Result::ok),
            [Some(90), Some(9000), Some(604_800), Some(0)]
        );
        for text in ["", "0s", "-1h", "week", "12"] {
            assert!(window(text).is_err(), "{text}");
        }
    }

    #[test]
    fn minutes_may_have_a_fraction() {
        assert_eq!(minutes("1.5"), Ok(Duration::from_secs(90)));
        for bad in ["0", "-1", "NaN", "inf", "100001", "soon"] {
            assert!(minutes(bad).is_err(), "{bad}");
        }
    }
}
