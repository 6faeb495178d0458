//! Parses a restore point as a user writes it: an LSN, a time, or the name of a snapshot.

use crate::output::render;
use jiff::civil::{Date, DateTime, Time};
use jiff::{Span, Timestamp, ZonedDateTime};
use quorate::{Lsn, Point, Snapshot};
use std::time::{Duration, SystemTime};

/// The end of every error here.
const ACCEPTED: &str = "specify an LSN, a snapshot name, or a time: 2026-11-26T16:00:00Z, `2026-11-26 16:00`, `16:00`, `yesterday \
     16:00`, `2h30m ago`";

/// A restore point, and a description of how the user's text was understood.
type Meaning = (Point, String);

/// The restore point that `text` names. A text that is both a snapshot's name and an LSN or a time is refused. The
/// prefixes `snapshot:`, `lsn:` and `time:` choose one meaning.
pub fn parse(text: &str, snapshots: &[Snapshot]) -> Result<Meaning, String> {
    parse_with(text, |name| snapshots.iter().any(|snapshot| snapshot.name == name))
}

fn parse_with(text: &str, is_snapshot: impl Fn(&str) -> bool) -> Result<Meaning, String> {
    let snapshot = |name: &str| (Point::from(name), format!("the snapshot {name:?}"));
    let (other, spelled) = match text.split_once(':') {
        Some(("snapshot", name)) if is_snapshot(name) => (Ok(snapshot(name)), name.to_string()),
        Some(("snapshot", name)) => (Err(format!("there is no snapshot {name:?}; {ACCEPTED}")), String::new()),
        Some(("lsn", number)) => (lsn(number), number.into()),
        Some(("time", time)) => (time_point(time), time.into()),
        _ if !text.is_empty() && text.bytes().all(|b| b.is_ascii_digit()) => (lsn(text), format!("lsn:{text}")),
        _ => (time_point(text), format!("time:{text}")),
    };
    match other {
        _ if !is_snapshot(text) => other,
        Err(_) => Ok(snapshot(text)),
        Ok((_, other)) => Err(format!(
            "{text:?} is ambiguous: write \"snapshot:{text}\" for the snapshot of that name, or {spelled:?} for {other}"
        )),
    }
}

fn lsn(text: &str) -> Result<Meaning, String> {
    let lsn = text.parse().map_err(|_| format!("{text}: this is not a number, or too large for an LSN; {ACCEPTED}"))?;
    Ok((Point::Lsn(Lsn(lsn)), format!("LSN {lsn}")))
}

fn time_point(text: &str) -> Result<Meaning, String> {
    let now = ZonedDateTime::now();
    let time =
        parse_time(text, &now).ok_or_else(|| format!("{text:?} is neither a snapshot nor a time; {ACCEPTED}"))?;
    let before_1970 = |_| format!("{text:?} is before 1970; {ACCEPTED}");
    let micros = u64::try_from(time.timestamp().as_microsecond()).map_err(before_1970)?;
    let point = Point::Time(SystemTime::UNIX_EPOCH + Duration::from_micros(micros));
    Ok((point, format!("the time {}", render::in_zone(time.timestamp(), time.time_zone()))))
}

/// A time, absolute or relative to `now`, in the time zone of `now`.
fn parse_time(text: &str, now: &ZonedDateTime) -> Option<ZonedDateTime> {
    let zone = now.time_zone().clone();
    // A time with an offset comes first, because the parsers for local times below would ignore the offset.
    if let Ok(time) = text.parse::<Timestamp>() {
        return Some(time.to_zoned_datetime(zone));
    }
    if let Some(ago) = text.strip_suffix("ago").map(str::trim) {
        let span: Span = ago.parse().ok().filter(|_| ago.starts_with(|c: char| c.is_ascii_digit()))?;
        return now.checked_sub(span).ok();
    }
    let (day, time) = text.split_once(' ').unwrap_or(("today", text));
    let date: Option<Date> = match day {
        "today" => Some(now.date()),
        "yesterday" => now.yesterday().ok().map(|yesterday| yesterday.date()),
        _ => None,
    };
    if let (Some(date), Some(time)) = (date, parse_time_of_day(time)) {
        return date.to_datetime(time).to_zoned_datetime(zone).ok();
    }
    // `DateTime` would ignore a `Z` or a named zone. A date must have hyphens, so that no number is taken for one.
    let is_local_date = text.contains('-') && !text.ends_with('Z') && !text.contains('[');
    text.parse::<DateTime>().ok().filter(|_| is_local_date)?.to_zoned_datetime(zone).ok()
}

/// `16:00`, or with seconds.
fn parse_time_of_day(text: &str) -> Option<Time> {
    // `Time` would also accept a date with a time, and ignore the date.
    let only_time = text.bytes().all(|b| b.is_ascii_digit() || matches!(b, b':' | b'.'));
    text.parse().ok().filter(|_| text.contains(':') && only_time)
}

#[cfg(test)]
mod tests {
    use super::*;
    use jiff::tz::TimeZone;

    fn now() -> ZonedDateTime {
        let now: Timestamp = "2026-11-26T21:30:00Z".parse().expect("a time");
        now.to_zoned_datetime(TimeZone::fixed(jiff::tz::offset(1)))
    }

    #[test]
    fn times_are_parsed() {
        for (text, want) in [
            ("2026-11-26T16:00:00Z", "2026-11-26T16:00:00Z"),
            ("2026-11-26T16:00:00+01:00", "2026-11-26T15:00:00Z"),
            ("2026-11-26T16:00:00", "2026-11-26T15:00:00Z"),
            ("2026-11-20T16:00:00", "2026-11-20T15:00:00Z"),
            ("2026-11-20 16:00", "2026-11-20T15:00:00Z"),
            ("2026-11-20", "2026-11-19T23:00:00Z"),
            ("2h30m ago", "2026-11-26T19:00:00Z"),
            ("90 s ago", "2026-11-26T21:28:30Z"),
            ("1d ago", "2026-11-25T21:30:00Z"),
            ("yesterday 16:00", "2026-11-25T15:00:00Z"),
            ("today 16:00:30", "2026-11-26T15:00:30Z"),
            ("16:00", "2026-11-26T15:00:00Z"),
        ] {
            let time = parse_time(text, &now()).map(|time| time.timestamp().to_string());
            assert_eq!(time.as_deref(), Some(want), "{text}");
        }
        for text in [
            "",
            "a",
            "12",
            "ago",
            "-2h ago",
            "yesterday",
            "tomorrow 16:00",
            "25:00",
            "2026-13-01T00:00:00Z",
            "2026-11-26T16:00:00[America/New_York]",
            "x ago",
        ] {
            assert!(parse_time(text, &now()).is_none(), "{text}");
        }
    }

    #[test]
    fn a_text_with_two_meanings_is_refused_and_a_prefix_chooses_one() {
        let snapshots = ["16:00", "7", "2026-11-26T16:00:00Z", "2026-11-26", "1h ago", "lsn:8"];
        let understood = |text: &str| parse_with(text, |name| snapshots.contains(&name)).map(|(_, how)| how);
        for name in snapshots {
            let error = understood(name).unwrap_err();
            let quoted: Vec<&str> = error.split('"').skip(3).step_by(2).collect();
            assert_eq!(understood(quoted[0]), Ok(format!("the snapshot {name:?}")), "{error}");
            assert!(understood(quoted[1]).is_ok_and(|how| !how.contains("snapshot")), "{error}");
        }
        assert_eq!(understood("lsn:7"), Ok("LSN 7".into()));
        assert!(understood("snapshot:9").is_err_and(|e| e.contains("no snapshot \"9\"")));
        assert!(understood("1969-01-01T00:00:00Z").is_err_and(|e| e.contains("before 1970")));
        assert_eq!(understood("4096"), Ok("LSN 4096".into()));
        assert!(understood("monday").is_err_and(|e| e.contains("neither a snapshot")));
        assert!(understood("99999999999999999999").is_err());
    }

    #[test]
    fn a_new_snapshot_is_found_by_its_name() {
        for name in ["one", "12a", "time:out", "v1.2"] {
            assert!(crate::input::parse::snapshot_name(name).is_ok(), "{name}");
            let point = parse_with(name, |n| n == name);
            assert!(matches!(point, Ok((Point::Snapshot(named), _)) if named == name), "{name}");
        }
    }
}
