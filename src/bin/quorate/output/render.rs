//! Numbers as text for people: bytes, durations, times and counts.

use jiff::tz::TimeZone;
use jiff::{RoundMode, SpanRound, Timestamp, TimestampRound, ToSpan, Unit};
use std::fmt::Display;
use std::time::{Duration, SystemTime};

/// Bytes with a binary unit: `1.5 MiB`.
pub fn bytes(count: u64) -> String {
    bytesize::ByteSize::b(count).display().iec().to_string()
}

/// A duration in the form that the command line accepts: `2h 30m`, `7d`. Less than a millisecond is left out.
pub fn duration(duration: Duration) -> String {
    let units = SpanRound::new().largest(Unit::Day).smallest(Unit::Millisecond).days_are_24_hours();
    let milliseconds = i64::try_from(duration.as_millis()).unwrap_or(i64::MAX);
    let span = 0.seconds().try_milliseconds(milliseconds).and_then(|span| span.round(units));
    span.map_or_else(|_| format!("{duration:?}"), |span| format!("{span:#}"))
}

/// A measured time: `1.25 s`.
pub fn elapsed(duration: Duration) -> String {
    format!("{:.2} s", duration.as_secs_f64())
}

/// A time as in RFC 3339, in UTC.
pub fn rfc3339(time: SystemTime) -> String {
    Timestamp::try_from(time).map_or_else(|_| "unknown".into(), |time| time.to_string())
}

/// A time for people: as in RFC 3339, in their time zone.
pub fn local(time: SystemTime) -> String {
    Timestamp::try_from(time).map_or_else(|_| "unknown".into(), |time| in_zone(time, &TimeZone::system()))
}

/// A time as in RFC 3339, in a time zone. Nothing in a volume is known to less than a microsecond.
pub fn in_zone(time: Timestamp, zone: &TimeZone) -> String {
    let round = TimestampRound::new().smallest(Unit::Microsecond).mode(RoundMode::Trunc);
    let time = time.round(round).unwrap_or(time);
    if is_utc(zone) { time.to_string() } else { time.display_with_offset(zone.to_offset(time)).to_string() }
}

/// As [`local`], always with six decimals, so that columns stay aligned.
pub fn time_column(time: SystemTime) -> String {
    column_in(time, &TimeZone::system())
}

/// A column without a time.
pub fn no_time() -> String {
    " ".repeat(time_column(SystemTime::UNIX_EPOCH).len())
}

fn column_in(time: SystemTime, zone: &TimeZone) -> String {
    match (Timestamp::try_from(time), is_utc(zone)) {
        (Ok(time), true) => format!("{time:.6}"),
        (Ok(time), false) => format!("{:.6}", time.display_with_offset(zone.to_offset(time))),
        (Err(_), _) => format!("{:27}", "unknown"),
    }
}

/// Whether the zone is UTC all year round. London's is in winter only.
fn is_utc(zone: &TimeZone) -> bool {
    // The first days of January and July 2026.
    [1_767_225_600, 1_782_864_000]
        .into_iter()
        .filter_map(|second| Timestamp::from_second(second).ok())
        .all(|time| zone.to_offset(time).is_zero())
}

/// A number and its noun: `1 difference`, `2 differences`.
pub fn count(number: impl Display, noun: &str) -> String {
    let number = number.to_string();
    let plural = if number == "1" { "" } else { "s" };
    format!("{number} {noun}{plural}")
}

/// The slots that belong in one of a volume's directories.
pub fn slots_in(health: &quorate::Health, az: &quorate::AzHealth) -> Vec<quorate::SlotHealth> {
    health.slots.iter().filter(|slot| az.slots.contains(&slot.slot)).cloned().collect()
}

/// The effect that the loss of a disk would have.
pub fn loss_of(disk: &quorate::DiskHealth) -> &'static str {
    match disk.copies_elsewhere {
        _ if disk.name.is_none() => "may be the same disk as any other",
        4.. => "can be lost, and commits go on",
        3 => "can be lost, but commits then wait for a new disk",
        _ => "must not be lost",
    }
}

/// Names all directories that share a disk. None if there are none.
pub fn shared_device(health: &quorate::Health) -> Option<String> {
    let is_unknown = health.shared_devices.iter().any(|(az, _)| health.azs[*az].is_disk_unknown);
    shared_by(&health.shared_devices, is_unknown)
}

fn shared_by(pairs: &[(usize, usize)], is_unknown: bool) -> Option<String> {
    const ORDINALS: [&str; 3] = ["first", "second", "third"];
    let azs = match pairs {
        [] => return None,
        [(a, b)] => format!("the {} and {} directories", ORDINALS[*a], ORDINALS[*b]),
        _ => "all three directories".into(),
    };
    Some(if is_unknown {
        format!("{azs} are on devices that cannot be told apart, so the volume may not survive the failure of one")
    } else {
        format!("{azs} are on one device, so the volume would not survive its failure")
    })
}

/// An error of the operating system with its path, and what to do about it.
pub fn path_error(path: &std::path::Path, e: &std::io::Error) -> String {
    let hint = match e.kind() {
        _ if e.raw_os_error() == Some(libc::EMFILE) => "; raise `ulimit -n`",
        std::io::ErrorKind::NotFound => "; check the path",
        std::io::ErrorKind::StorageFull => "; free some space",
        std::io::ErrorKind::PermissionDenied => "; check its permissions",
        _ => "",
    };
    format!("{}: {e}{hint}", path.display())
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn all_azs_on_a_device_are_named() {
        assert_eq!(shared_by(&[], false), None);
        assert!(shared_by(&[(0, 1)], true).unwrap().contains("cannot be told apart"));
        assert!(shared_by(&[(0, 2)], false).unwrap().starts_with("the first and third directories are"));
        assert!(shared_by(&[(0, 1), (0, 2), (1, 2)], false).unwrap().starts_with("all three directories are"));
    }

    #[test]
    fn times_are_in_the_users_zone_with_six_decimals() {
        let text = |micros| column_in(SystemTime::UNIX_EPOCH + Duration::from_micros(micros), &TimeZone::UTC);
        assert_eq!(text(0), "1970-01-01T00:00:00.000000Z");
        assert_eq!(text(951_782_400_000_001), "2000-02-29T00:00:00.000001Z");
        assert_eq!(text(1_795_564_799_999_999), "2026-11-24T23:59:59.999999Z");
        assert_eq!((text(u64::MAX).trim_end(), text(u64::MAX).len()), ("unknown", text(0).len()));
        let zone = TimeZone::fixed(jiff::tz::offset(1));
        assert_eq!(column_in(SystemTime::UNIX_EPOCH, &zone), "1970-01-01T01:00:00.000000+01:00");
        assert_eq!(in_zone(Timestamp::UNIX_EPOCH, &zone), "1970-01-01T01:00:00+01:00");
        assert_eq!(time_column(SystemTime::now()).len(), no_time().len());
    }

    #[test]
    fn durations_have_the_units_that_the_command_line_accepts() {
        let text = |millis| duration(Duration::from_millis(millis));
        assert_eq!([text(9_000_000), text(604_800_000)], ["2h 30m", "7d"]);
        assert_eq!([text(90_000), text(1500), text(0)], ["1m 30s", "1s 500ms", "0s"]);
        assert_eq!(crate::input::parse::window(&text(9_000_000)), Ok(Duration::from_secs(9000)));
        assert!(duration(Duration::MAX).ends_with('s'));
    }

    #[test]
    fn counted_nouns_have_a_plural() {
        assert_eq!([count(0, "page"), count(1, "page"), count(2, "page")], ["0 pages", "1 page", "2 pages"]);
    }
}
