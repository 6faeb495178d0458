//! Collects what has happened in a torture test, and draws it over time as an SVG.

use crate::dev::svg;
use std::collections::{BTreeMap, BTreeSet};
use std::ops::Range;
use std::time::Duration;

const WIDTH: f64 = 1200.0;
/// The space for the names of the lanes.
const LEFT: f64 = 220.0;
const RIGHT: f64 = 30.0;
const LANE_HEIGHT: f64 = 15.0;
/// The height of a factor of ten in latency.
const DECADE: f64 = 36.0;
/// The latencies that the plot shows, as powers of ten of a second.
const DECADES: Range<i32> = -4..1;
/// The number of points of the plot, however long the test runs.
const POINTS: u32 = 480;

#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Debug)]
pub enum LaneKind {
    Round,
    Fault,
    Operation,
    Condition,
}

impl LaneKind {
    fn heading_and_colour(self) -> (&'static str, &'static str) {
        match self {
            LaneKind::Round => ("Rounds", "#777777"),
            LaneKind::Fault => ("Faults", "#c8501e"),
            LaneKind::Operation => ("Operations", "#1f5fa8"),
            LaneKind::Condition => ("Conditions reported by info --check", "#b8860b"),
        }
    }
}

pub struct TimeLine {
    pub lanes: BTreeMap<(LaneKind, String), Vec<Range<Duration>>>,
    /// How often a person had to do each thing.
    pub counts: BTreeMap<String, u64>,
    /// The conditions that the last check has named, for the volume and for the standby.
    lasting: [BTreeSet<String>; 2],
    /// The latencies of commits, in microseconds, in each `step` of time.
    latencies: BTreeMap<u32, Vec<u32>>,
    step: Duration,
}

impl TimeLine {
    /// A time line for a test of about this length.
    pub fn new(length: Duration) -> TimeLine {
        let step = (length / POINTS).max(Duration::from_millis(100));
        let lasting = Default::default();
        TimeLine { lanes: BTreeMap::new(), counts: BTreeMap::new(), lasting, latencies: BTreeMap::new(), step }
    }

    pub fn add(&mut self, kind: LaneKind, name: String, time: Range<Duration>) {
        self.lanes.entry((kind, name)).or_default().push(time);
    }

    pub fn count(&mut self, what: String) {
        *self.counts.entry(what).or_default() += 1;
    }

    /// Takes the answer of a check. A condition lasts from the first check that names it to the first that does not.
    pub fn see_conditions<'n>(&mut self, of_standby: bool, names: impl Iterator<Item = &'n str>, now: Duration) {
        let prefix = if of_standby { "standby: " } else { "" };
        let names: BTreeSet<String> = names.map(|name| format!("{prefix}{name}")).collect();
        let before = std::mem::replace(&mut self.lasting[usize::from(of_standby)], names.clone());
        for name in before.union(&names) {
            let lane = self.lanes.entry((LaneKind::Condition, name.clone())).or_default();
            match lane.last_mut().filter(|_| before.contains(name)) {
                Some(time) => time.end = now,
                None => lane.push(now..now),
            }
        }
    }

    /// Takes the ends and the latencies of a round's commits. Of each step only the median and the longest are kept.
    pub fn add_latencies(&mut self, commits: &[(Duration, Duration)]) {
        for (ended, latency) in commits {
            let micros = u32::try_from(latency.as_micros()).unwrap_or(u32::MAX);
            self.latencies.entry(ended.div_duration_f64(self.step) as u32).or_default().push(micros);
        }
        for step in self.latencies.values_mut().filter(|step| step.len() > 3) {
            step.sort_unstable();
            *step = vec![step[0], step[step.len() / 2], step[step.len() - 1]];
        }
    }

    pub fn to_svg(&self, title: &str, end: Duration) -> String {
        let x = |time: Duration| LEFT + (WIDTH - LEFT - RIGHT) * time.div_duration_f64(end.max(self.step));
        let mut parts = vec![svg::text((10.0, 22.0), "font-size=\"15\" font-weight=\"bold\"", title)];
        let mut y = self.draw_latencies(&mut parts, 56.0, &x);
        let mut last_kind = None;
        for ((kind, name), times) in &self.lanes {
            let (heading, colour) = kind.heading_and_colour();
            if last_kind.replace(*kind) != Some(*kind) {
                parts.push(svg::text((10.0, y + 22.0), "font-weight=\"bold\"", heading));
                y += 28.0;
            }
            parts.push(svg::label((LEFT - 8.0, y + 11.0), "end", name));
            parts.push(svg::grid_line((LEFT, y + 7.0), (WIDTH - RIGHT, y + 7.0)));
            for time in times {
                let width = (x(time.end) - x(time.start) - 1.0).max(1.5);
                parts.push(svg::bar((x(time.start), y + 1.0), width, colour));
            }
            y += LANE_HEIGHT;
        }
        for time in (0..=10).map(|tenth| end * tenth / 10) {
            parts.insert(0, svg::grid_line((x(time), 56.0), (x(time), y + 6.0)));
            parts.push(svg::label((x(time), y + 20.0), "middle", &format!("{} s", time.as_secs())));
        }
        svg::picture(WIDTH, y + 32.0, &parts)
    }

    /// Draws the plot from `top` on, and returns where it ends.
    fn draw_latencies(&self, parts: &mut Vec<String>, top: f64, x: &impl Fn(Duration) -> f64) -> f64 {
        let lowest = f64::from(DECADES.start);
        let highest = f64::from(DECADES.end);
        let y = |seconds: f64| top + DECADE * (highest - seconds.log10().clamp(lowest, highest));
        let heading = "Commit latency: median (green) and maximum (purple). A gap means no commits";
        parts.push(svg::text((10.0, top - 12.0), "font-weight=\"bold\"", heading));
        for seconds in (DECADES.start..=DECADES.end).map(|power| 10_f64.powi(power)) {
            parts.push(svg::grid_line((LEFT, y(seconds)), (WIDTH - RIGHT, y(seconds))));
            let label = format!("{:?}", Duration::from_secs_f64(seconds));
            parts.push(svg::label((LEFT - 8.0, y(seconds) + 4.0), "end", &label));
        }
        for (step, micros) in &self.latencies {
            let mut micros = micros.clone();
            micros.sort_unstable();
            for (micros, colour) in [(micros[micros.len() - 1], "#7a3e9d"), (micros[micros.len() / 2], "#2e8b57")] {
                parts.push(svg::dot((x(self.step * *step), y(f64::from(micros) / 1e6)), colour));
            }
        }
        y(0.0)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_condition_lasts_until_a_check_does_not_name_it() {
        let mut time_line = TimeLine::new(Duration::from_secs(10));
        let checks: [&[&str]; 5] = [&["a<"], &["a<", "b"], &[], &["a<"], &[]];
        for (second, names) in (0..).zip(checks) {
            time_line.see_conditions(false, names.iter().copied(), Duration::from_secs(second));
        }
        let [t0, t2, t3, t4] = [0, 2, 3, 4].map(Duration::from_secs);
        assert_eq!(time_line.lanes[&(LaneKind::Condition, "a<".into())], [t0..t2, t3..t4]);
        time_line.add_latencies(&[(t2, Duration::ZERO), (t3, Duration::from_secs(500))]);
        let svg = time_line.to_svg("title", t4);
        assert!(svg.contains(">a&lt;<") && svg.matches("<circle").count() == 4, "{svg}");
        assert!(!svg.contains("NaN") && !svg.contains("inf\""), "{svg}");
    }
}
