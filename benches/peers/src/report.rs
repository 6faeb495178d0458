//! Collects the results of all rounds, and writes them as JSON and as a Markdown table.

use crate::peer::Kind;
use crate::shared::statistics;
use crate::work::{METRICS, Metric};
use serde_json::{Map, Value, json};
use std::fmt::Write;

/// The results of every round, for each metric and engine.
pub struct Report {
    kinds: Vec<&'static Kind>,
    /// One value for each round, indexed by metric and then by engine.
    rounds: Vec<Vec<Vec<f64>>>,
    pub failures: Vec<String>,
}

impl Report {
    /// Makes an empty report for the engines `kinds`.
    pub fn new(kinds: &[&'static Kind]) -> Report {
        let rounds = METRICS.iter().map(|_| vec![Vec::new(); kinds.len()]).collect();
        Report { kinds: kinds.to_vec(), rounds, failures: Vec::new() }
    }

    /// Adds one round's `value` of the metric `what` of `work`, for the engine with the index `kind`.
    pub fn add(&mut self, kind: usize, work: &str, what: &str, value: f64) {
        if let Some(m) = METRICS.iter().position(|m| m.work == work && m.what == what) {
            self.rounds[m][kind].push(value);
        }
    }

    fn medians(&self, metric: usize) -> Vec<Option<f64>> {
        self.rounds[metric].iter().map(|r| median(r)).collect()
    }

    /// Returns all medians and single rounds, with the facts `about` the run.
    pub fn json(&self, about: &Value) -> Value {
        let mut works = Map::new();
        for (m, metric) in METRICS.iter().enumerate() {
            let mut peers = Map::new();
            for (kind, rounds) in self.kinds.iter().zip(&self.rounds[m]) {
                if let Some(median) = median(rounds) {
                    peers.insert(kind.name.to_string(), json!({ "median": median, "rounds": rounds }));
                }
            }
            let facts = json!({ "unit": metric.unit, "more_is_better": metric.more_is_better, "peers": peers });
            if !peers_of(&facts).is_empty() {
                works.insert(title(metric), facts);
            }
        }
        json!({ "about": about, "works": works, "failures": self.failures })
    }

    /// Returns a table of medians with a row for each metric and a column for each engine. The best engine is bold; the
    /// floor does not compete.
    pub fn markdown(&self) -> String {
        let names: Vec<_> = self.kinds.iter().map(|k| k.name).collect();
        let mut text = format!("| | {} |\n|---|{}\n", names.join(" | "), "---:|".repeat(names.len()));
        for (m, metric) in METRICS.iter().enumerate() {
            let medians = self.medians(m);
            if medians.iter().all(Option::is_none) {
                continue;
            }
            let best = self.best(metric, &medians);
            let cell = |(i, value): (usize, &Option<f64>)| match value {
                None => "-".to_string(),
                Some(value) if best == Some(i) => format!("**{}**", number(*value)),
                Some(value) => number(*value),
            };
            let cells: Vec<_> = medians.iter().enumerate().map(cell).collect();
            // Writing to a string cannot fail.
            let _ = writeln!(text, "| {}, {} | {} |", title(metric), metric.unit, cells.join(" | "));
        }
        text
    }

    fn best(&self, metric: &Metric, medians: &[Option<f64>]) -> Option<usize> {
        let those = medians.iter().enumerate().filter(|(i, _)| self.kinds[*i].name != "floor");
        let values = those.filter_map(|(i, value)| value.map(|v| (i, if metric.more_is_better { -v } else { v })));
        values.min_by(|(_, a), (_, b)| a.total_cmp(b)).map(|(i, _)| i)
    }
}

fn peers_of(facts: &Value) -> Map<String, Value> {
    facts["peers"].as_object().cloned().unwrap_or_default()
}

fn title(metric: &Metric) -> String {
    if metric.what.is_empty() { metric.work.to_string() } else { format!("{} {}", metric.work, metric.what) }
}

fn median(rounds: &[f64]) -> Option<f64> {
    (!rounds.is_empty()).then(|| statistics::median(rounds.iter().copied()))
}

/// Formats `value` with two decimals below 10, one below 100 and none above, and with commas between thousands.
fn number(value: f64) -> String {
    let digits = if value >= 99.95 {
        0
    } else if value >= 9.995 {
        1
    } else {
        2
    };
    let text = format!("{value:.digits$}");
    if digits > 0 {
        return text;
    }
    let mut out = String::new();
    for (i, c) in text.chars().enumerate() {
        if i > 0 && (text.len() - i).is_multiple_of(3) {
            out.push(',');
        }
        out.push(c);
    }
    out
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn numbers_have_three_digits_that_count() {
        let all = [0.164, 6.3, 65.25, 99.96, 785.4, 25_400.0, 1_234_567.0].map(number);
        assert_eq!(all, ["0.16", "6.30", "65.2", "100", "785", "25,400", "1,234,567"]);
    }

    #[test]
    fn a_median_is_in_the_middle() {
        assert_eq!([median(&[]), median(&[3.0, 1.0, 2.0]), median(&[4.0, 1.0])], [None, Some(2.0), Some(2.5)]);
    }
}
