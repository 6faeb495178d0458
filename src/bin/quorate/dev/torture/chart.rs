//! Collects what has happened in a torture test, and draws it over time as an SVG.

use crate::dev::svg::{self, Area, Drawn, FONT};
use plotters::prelude::*;
use std::collections::{BTreeMap, BTreeSet};
use std::ops::Range;
use std::time::Duration;

const WIDTH: u32 = 1200;
/// The space for the names of the lanes.
const LEFT: u32 = 220;
const LANE_HEIGHT: u32 = 15;
const PLOT_HEIGHT: u32 = 240;
/// The latencies that the plot shows, in seconds.
const LATENCIES: Range<f64> = 1e-4..10.0;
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
    fn heading_and_colour(self) -> (&'static str, RGBColor) {
        match self {
            LaneKind::Round => ("Rounds", svg::GREY),
            LaneKind::Fault => ("Faults", svg::ORANGE),
            LaneKind::Operation => ("Operations", svg::BLUE),
            LaneKind::Condition => ("Conditions reported by info --check", svg::GOLD),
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

    pub fn to_svg(&self, title: &str, end: Duration) -> std::io::Result<String> {
        let seconds = 0.0..end.max(self.step).as_secs_f64();
        let headings = BTreeSet::from_iter(self.lanes.keys().map(|(kind, _)| kind)).len();
        let height = PLOT_HEIGHT + LANE_HEIGHT * (self.lanes.len() + 2 * headings) as u32 + 50;
        svg::picture(title, (WIDTH, height), |area| {
            let (plot, lanes) = area.margin(0, 0, 0, 30).split_vertically(PLOT_HEIGHT);
            self.draw_latencies(&plot, seconds.clone())?;
            self.draw_lanes(lanes, seconds)
        })
    }

    fn draw_lanes(&self, mut rest: Area<'_>, seconds: Range<f64>) -> Drawn {
        let mut last_kind = None;
        for ((kind, name), times) in &self.lanes {
            let (heading, colour) = kind.heading_and_colour();
            if last_kind.replace(*kind) != Some(*kind) {
                rest.draw(&Text::new(heading, (10, 14), FONT))?;
                rest = rest.margin(2 * LANE_HEIGHT, 0, 0, 0);
            }
            let lane;
            (lane, rest) = rest.split_vertically(LANE_HEIGHT);
            lane.draw(&Text::new(name.as_str(), (20, 2), (FONT.0, 13)))?;
            let mut chart =
                ChartBuilder::on(&lane).margin(1).margin_left(LEFT).build_cartesian_2d(seconds.clone(), 0.0..1.0)?;
            chart.configure_mesh().max_light_lines(0).disable_y_mesh().draw()?;
            // A moment must be visible too.
            let shortest = 2.0 * seconds.end / f64::from(WIDTH);
            chart.draw_series(times.iter().map(|time| {
                let (start, end) = (time.start.as_secs_f64(), time.end.as_secs_f64());
                Rectangle::new([(start, 0.0), (end.max(start + shortest), 1.0)], colour.filled())
            }))?;
        }
        Ok(())
    }

    fn draw_latencies(&self, area: &Area<'_>, seconds: Range<f64>) -> Drawn {
        let mut chart = ChartBuilder::on(area)
            .caption("Commit latency: median (green) and maximum (purple). A gap means no commits", FONT)
            .x_label_area_size(24)
            .y_label_area_size(LEFT)
            .build_cartesian_2d(seconds, LATENCIES.log_scale())?;
        chart
            .configure_mesh()
            .max_light_lines(0)
            .x_label_formatter(&|seconds| format!("{seconds} s"))
            .y_label_formatter(&|seconds| format!("{:?}", Duration::from_secs_f64(*seconds)))
            .draw()?;
        for (step, micros) in &self.latencies {
            let mut micros = micros.clone();
            micros.sort_unstable();
            let dots = [(micros[micros.len() - 1], svg::PURPLE), (micros[micros.len() / 2], svg::GREEN)];
            chart.draw_series(dots.map(|(micros, colour)| {
                let latency = (f64::from(micros) / 1e6).clamp(LATENCIES.start, LATENCIES.end);
                Circle::new(((self.step * *step).as_secs_f64(), latency), 2, colour.filled())
            }))?;
        }
        Ok(())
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
        let svg = time_line.to_svg("title", t4).unwrap();
        assert!(svg.contains("a&lt;") && svg.matches("<circle").count() == 4, "{svg}");
        assert!(!svg.contains("NaN") && !svg.contains("inf\""), "{svg}");
    }
}
