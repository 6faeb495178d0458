//! Parses a restore point as a user writes it: an LSN, a time, or the name of a snapshot.

use crate::output::render;
use jiff::civil::{Date, DateTime, Time};
use jiff::{Span, Timestamp, ZonedDateTime};
use quorate::{Lsn, Point, Snapshot};
use std::time::{Duration, SystemTime};

/// The end of every error here.
const ACCEPTED: &str = "specify an LSN, a snapshot name, or a time: 2026-11-26T16:00:00Z, `2026-11-26 16:00`, `16:00`, `yesterday \
     16:00`, `2h30m ago`";

/// The restore point that `text` names, and a description of how `text` was understood. Digits are an LSN, and RFC 3339
/// is a time; a snapshot's name takes precedence over every other form.
pub fn parse(text: &str, snapshots: &[Snapshot]) -> Result<(Point, String), String> {
    parse_with(text, |name| snapshots.iter().any(|snapshot| snapshot.name == name))
}

fn parse_with(text: &str, is_snapshot: impl Fn(&str) -> bool) -> Result<(Point, String), String> {
    if !text.is_empty() && text.bytes().all(|b| b.is_ascii_digit()) {
        let lsn = text.parse().map_err(|_| format!("{text}: the number is too large for an LSN; {ACCEPTED}"))?;
        return Ok((Point::Lsn(Lsn(lsn)), format!("LSN {lsn}")));
    }
    if is_snapshot(text) && text.parse::<Timestamp>().is_err() {
        return Ok((Point::from(text), format!("the snapshot {text:?}")));
    }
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
    fn numbers_and_rfc_3339_come_before_snapshots_and_snapshots_before_other_times() {
        let snapshots = ["16:00", "7", "2026-11-26T16:00:00Z"];
        let understood = |text: &str| parse_with(text, |name| snapshots.contains(&name)).map(|(_, how)| how);
        assert_eq!(understood("16:00"), Ok("the snapshot \"16:00\"".into()));
        assert_eq!(understood("7"), Ok("LSN 7".into()));
        assert_eq!(understood("2026-11-26T16:00:00Z"), Ok("the time 2026-11-26T16:00:00Z".into()));
        assert!(understood("1969-01-01T00:00:00Z").is_err_and(|e| e.contains("before 1970")));
        assert_eq!(understood("4096"), Ok("LSN 4096".into()));
        assert!(understood("monday").is_err_and(|e| e.contains("neither a snapshot")));
        assert!(understood("99999999999999999999").is_err());
    }

    #[test]
    fn a_new_snapshot_is_found_by_its_name() {
        for name in ["one", "12a", "16:00", "v1.2"] {
            assert!(crate::input::parse::snapshot_name(name).is_ok(), "{name}");
            let point = parse_with(name, |n| n == name);
            assert!(matches!(point, Ok((Point::Snapshot(named), _)) if named == name), "{name}");
        }
    }
}
