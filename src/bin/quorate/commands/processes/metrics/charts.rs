//! Draws the last hour as inline SVG. This module is pure.
//!
//! The plots stretch to any width. Their labels are HTML, so they keep their size on a narrow screen.

use super::hour::{Gauges, HOUR, LastHour, Period, STEP};
use super::html::{Html, PLOT_HEIGHT, PLOT_WIDTH, Tone, element, plot, remark, section, text};
use crate::output::render;
use quorate::{ConditionKind, Severity};
use std::collections::BTreeSet;
use std::time::Duration;

/// The charts show the shortest of these spans that holds all measurements.
const SPANS: [(Duration, &str); 3] =
    [(Duration::from_secs(300), "Last 5 minutes"), (Duration::from_secs(900), "Last 15 minutes"), (HOUR, "Last hour")];
/// The CSS classes of a chart's lines.
const COLORS: [&str; 3] = ["first", "second", "third"];

type Gauge = fn(&Gauges) -> Option<f64>;

struct Chart {
    title: &'static str,
    unit: Unit,
    /// The text in place of a chart without data. Without one, such a chart is left out.
    if_empty: Option<&'static str>,
    lines: &'static [(&'static str, Gauge)],
}

const CHARTS: [Chart; 5] = [
    Chart {
        title: "Commits",
        unit: Unit::PerSecond,
        if_empty: Some("No data from a writer"),
        lines: &[("rate", |g| g.commit_rate)],
    },
    Chart {
        title: "Commit latency",
        unit: Unit::Seconds,
        if_empty: Some("No commits measured"),
        lines: &[("mean", |g| g.latency_mean), ("p99 at most", |g| g.latency_p99)],
    },
    Chart {
        title: "Lag",
        unit: Unit::Seconds,
        if_empty: None,
        lines: &[("backup", |g| g.backup_lag), ("standby", |g| g.standby_lag), ("slowest replica", |g| g.replica_lag)],
    },
    Chart {
        title: "Changes not yet read by other processes",
        unit: Unit::Bytes,
        if_empty: None,
        lines: &[("slowest", |g| g.member_lag_bytes)],
    },
    Chart {
        title: "Space",
        unit: Unit::Bytes,
        if_empty: Some("No data"),
        lines: &[("on all disks", |g| g.disk_bytes), ("live data", |g| g.live_bytes)],
    },
];

#[derive(Clone, Copy)]
enum Unit {
    PerSecond,
    Seconds,
    Bytes,
}

impl Unit {
    fn show(self, value: f64) -> String {
        let rounded = |value: f64| if value < 10.0 { (value * 100.0).round() / 100.0 } else { value.round() };
        match self {
            Unit::PerSecond => format!("{}/s", rounded(value)),
            Unit::Seconds if value < 1.0 => format!("{} ms", rounded(value * 1e3)),
            Unit::Seconds => format!("{} s", rounded(value)),
            Unit::Bytes => render::bytes(value as u64),
        }
    }

    /// The top of the vertical axis: a round number that is not below `peak`.
    fn top(self, peak: f64) -> f64 {
        let peak = match self {
            Unit::Bytes => return peak.max(1024.0).log2().ceil().exp2(),
            Unit::PerSecond => peak.max(1.0),
            Unit::Seconds => peak.max(1e-3),
        };
        let decade = 10f64.powf(peak.log10().floor());
        [1.0, 2.0, 3.0, 5.0].into_iter().map(|factor| factor * decade).find(|top| *top >= peak).unwrap_or(10.0 * decade)
    }
}

/// The periods to draw, and the time axis that all charts share.
struct Canvas<'a> {
    periods: Vec<&'a Period>,
    now: Duration,
    span: Duration,
}

pub fn render(hour: &LastHour, now: Duration) -> Html {
    let periods = hour.periods(now);
    let age = periods.first().map_or(Duration::ZERO, |first| now.saturating_sub(first.start));
    let (span, title) = SPANS.into_iter().find(|(span, _)| age <= *span).unwrap_or(SPANS[2]);
    let canvas = Canvas { periods, now, span };
    let charts = element("div", "charts", CHARTS.iter().filter_map(|chart| canvas.chart(chart)));
    let note = remark("A gap means that nothing was measured. This process keeps up to one hour, in memory.");
    section(title, [charts, canvas.timeline(), note])
}

impl Canvas<'_> {
    fn x(&self, time: Duration) -> f64 {
        (PLOT_WIDTH * (1.0 - self.now.saturating_sub(time).div_duration_f64(self.span))).max(0.0).round()
    }

    /// The unbroken runs of periods for which `holds` is true.
    fn runs(&self, holds: impl Fn(&Period) -> bool) -> Vec<&[&Period]> {
        self.periods.chunk_by(|a, b| a.end == b.start && holds(a) && holds(b)).filter(|run| holds(run[0])).collect()
    }

    /// The SVG path of a line. Each run starts with a segment of zero length, which shows a single value as a dot.
    fn line(&self, gauge: Gauge, top: f64) -> String {
        let point = |period: &&Period| {
            Some(format!("{} {:.0}", self.x(period.end), PLOT_HEIGHT * (1.0 - gauge(&period.gauges)? / top)))
        };
        let mut path = String::new();
        for run in self.runs(|period| gauge(&period.gauges).is_some()) {
            let points = run.iter().filter_map(point).enumerate();
            path.extend(points.map(|(i, point)| if i == 0 { format!("M{point}h0") } else { format!("L{point}") }));
        }
        path
    }

    /// The SVG path of the bars that cover the periods for which `holds` is true. Even the shortest bar is visible.
    fn bars(&self, holds: impl Fn(&Period) -> bool) -> String {
        let bar = |run: &[&Period]| {
            let right = self.x(run[run.len() - 1].end);
            let left = self.x(run[0].start).min(right - PLOT_WIDTH / 200.0);
            format!("M{left} 0H{right}V{PLOT_HEIGHT}H{left}z")
        };
        self.runs(holds).into_iter().map(bar).collect()
    }

    fn time_axis(&self) -> Html {
        let ends = [format!("{} min ago", self.span.as_secs() / 60), "now".into()];
        element("div", "times", ends.map(|end| element("span", "", [text(end)])))
    }

    fn chart(&self, chart: &Chart) -> Option<Html> {
        let Chart { title, unit, if_empty, lines } = *chart;
        let heading = element("h3", "", [text(title)]);
        let peak_of = |gauge: Gauge| self.periods.iter().filter_map(|period| gauge(&period.gauges)).reduce(f64::max);
        let Some(peak) = lines.iter().filter_map(|line| peak_of(line.1)).reduce(f64::max) else {
            let caption = element("figcaption", "", [heading]);
            return Some(element("figure", "", [caption, element("p", "empty", [text(if_empty?)])]));
        };
        let top = unit.top(peak);
        let latest = self.periods.last().filter(|period| self.now <= period.end + 3 * STEP);
        let mut caption = vec![heading];
        let mut paths = Vec::new();
        for (&(name, gauge), color) in lines.iter().zip(COLORS).filter(|(line, _)| peak_of(line.1).is_some()) {
            let value = latest.and_then(|period| gauge(&period.gauges)).map_or("–".into(), |value| unit.show(value));
            caption.push(element("span", color, [text(name), text(" "), element("em", "", [text(value)])]));
            paths.push((color, self.line(gauge, top)));
        }
        let scale = element("div", "scale", [text(unit.show(top))]);
        let drawing = plot("lines", &format!("{title}: peak {}", unit.show(peak)), paths);
        Some(element("figure", "", [element("figcaption", "", caption), scale, drawing, self.time_axis()]))
    }

    /// One row for the overall status, and one for each condition that was active.
    fn timeline(&self) -> Html {
        let tone = |period: &Period| Tone::overall(period.conditions.iter().map(|kind| kind.severity()).max());
        let overall = [Tone::Good, Tone::Warning, Tone::Critical].map(|it| (it.class(), self.bars(|p| tone(p) == it)));
        let mut rows = vec![element("h3", "", [text("Status")]), plot("bars", "Overall status", overall)];
        let kinds = self.periods.iter().flat_map(|period| &period.conditions);
        let kinds: BTreeSet<(Severity, ConditionKind)> = kinds.map(|kind| (kind.severity(), *kind)).collect();
        for (severity, kind) in kinds.into_iter().rev() {
            let is_active = |period: &Period| period.conditions.contains(&kind);
            let total: Duration = self.periods.iter().filter(|p| is_active(p)).map(|p| p.end - p.start).sum();
            let total = render::duration(Duration::from_secs(total.max(STEP).as_secs()));
            let label = format!("{} ({severity}): active for about {total}", kind.name());
            rows.push(element("code", "", [text(kind.name())]));
            rows.push(plot("bars", &label, [(Tone::of(severity).class(), self.bars(is_active))]));
        }
        element("div", "timeline", rows.into_iter().chain([self.time_axis()]))
    }
}

#[cfg(test)]
mod tests {
    use super::super::hour::Observation;
    use super::*;
    use quorate::{Condition, ConditionKind, Metrics};

    /// From pairs of a second and the bytes on disk. The volume is unreadable where they are unknown.
    fn hour(points: &[(u64, Option<u32>)]) -> LastHour {
        let mut hour = LastHour::default();
        for (second, bytes) in points {
            let metrics = match bytes {
                Some(bytes) => Metrics::from_iter([("disk_bytes", "", vec![(None, f64::from(*bytes))])]),
                None => Metrics::of_conditions(&[Condition::new(ConditionKind::VolumeUnreadable, "")]),
            };
            hour.record(Duration::from_secs(*second), Observation::of(&metrics, None));
        }
        hour
    }

    #[test]
    fn lines_and_bars_stop_at_gaps() {
        let cases: [(&[_], _, _); 5] = [
            (&[], "", ""),
            (&[(10, Some(0)), (20, Some(100))], "M10 100h0L20 0", ""),
            (&[(10, Some(50)), (20, None), (30, None), (40, Some(50))], "M10 50h0M40 50h0", "M10 0H30V100H10z"),
            (&[(10, Some(50)), (90, Some(50))], "M10 50h0M90 50h0", ""),
            (&[(10, None), (90, None)], "", "M5 0H10V100H5zM85 0H90V100H85z"),
        ];
        for (points, line, bars) in cases {
            let hour = hour(points);
            let now = Duration::from_secs(1000);
            let canvas = Canvas { periods: hour.periods(now), now, span: now };
            assert_eq!(canvas.line(|gauges| gauges.disk_bytes, 100.0), line);
            assert_eq!(canvas.bars(|period| !period.conditions.is_empty()), bars);
        }
    }

    #[test]
    fn an_axis_ends_at_a_round_number() {
        let cases = [
            (Unit::PerSecond, 0.0, "1/s"),
            (Unit::PerSecond, 1001.0, "2000/s"),
            (Unit::Seconds, 0.0, "1 ms"),
            (Unit::Seconds, 0.004096, "5 ms"),
            (Unit::Seconds, 0.6, "1 s"),
            (Unit::Bytes, 0.0, "1.0 KiB"),
            (Unit::Bytes, 3e6, "4.0 MiB"),
        ];
        for (unit, peak, top) in cases {
            assert_eq!(unit.show(unit.top(peak)), top);
        }
    }

    #[test]
    fn the_span_grows_and_an_old_value_is_not_shown_as_current() {
        let cases = [
            (10, "Last 5 minutes", "<em>7 B"),
            (301, "Last 15 minutes", "<em>–"),
            (901, "Last hour", "peak 7 B"),
            (3600, "Last 5 minutes", ">No data<"),
        ];
        for (now, title, part) in cases {
            let page = render(&hour(&[(0, Some(7))]), Duration::from_secs(now)).to_string();
            assert!(page.contains(title) && page.contains(part) && !page.contains("Lag"), "{page}");
        }
    }
}
